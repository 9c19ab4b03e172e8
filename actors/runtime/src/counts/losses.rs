//! The losses of counts that a node has noticed and not saved yet.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_storage::counts::{Gap, GapCause};

use crate::env::Clock;

struct Noted {
    node: NodeId,
    clock: Arc<dyn Clock>,
    gaps: Mutex<Vec<Gap>>,
    /// The number of [`OwnRecord`]s for each time of receipt.
    uncounted: Mutex<BTreeMap<UnixNanos, u32>>,
}

/// The gaps that are not saved yet, and the records that may become gaps.
pub struct Losses(Arc<Noted>);

/// The duty to count a record of spans, which the process that numbered it has. Other replicas may commit the record
/// without this node, and none of them counts it. So dropping the duty notes a gap.
pub struct OwnRecord {
    noted: Arc<Noted>,
    is_counted: bool,
    received_at: UnixNanos,
}

impl Losses {
    pub(super) fn new(node: NodeId, clock: Arc<dyn Clock>) -> Self {
        let (gaps, uncounted) = Default::default();
        Self(Arc::new(Noted {
            node,
            clock,
            gaps,
            uncounted,
        }))
    }

    /// The duty for a record that this process numbers.
    pub fn own(&self, received_at: UnixNanos) -> OwnRecord {
        *self.0.uncounted.lock().entry(received_at).or_default() += 1;
        OwnRecord {
            noted: Arc::clone(&self.0),
            is_counted: false,
            received_at,
        }
    }

    /// The receipt of the oldest numbered record that has yet to be counted.
    pub fn uncounted_since(&self) -> Option<UnixNanos> {
        self.0.uncounted.lock().keys().next().copied()
    }

    pub fn note(&self, gap: Gap) {
        gap.add_to(&mut self.0.gaps.lock());
    }

    /// Notes that a node has counted spans from a time on without the earlier ones of their traces.
    pub fn note_unread(&self, node: NodeId, from: UnixNanos) {
        let to = self.0.clock.now().max(from);
        self.note(Gap {
            node,
            from,
            to,
            cause: GapCause::Unread,
        });
    }

    /// The gaps that are not saved yet.
    pub fn unsaved(&self) -> Vec<Gap> {
        self.0.gaps.lock().clone()
    }

    /// Forgets gaps that were saved. One that has grown since stays.
    pub fn note_saved(&self, saved: &[Gap]) {
        self.0.gaps.lock().retain(|gap| !saved.contains(gap));
    }
}

impl OwnRecord {
    /// The record has been counted.
    pub fn counted(mut self) {
        self.is_counted = true;
    }
}

impl Drop for OwnRecord {
    fn drop(&mut self) {
        let noted = &self.noted;
        if !self.is_counted {
            let gap = Gap {
                node: noted.node,
                from: self.received_at,
                to: noted.clock.now().max(self.received_at),
                cause: GapCause::LostShard,
            };
            gap.add_to(&mut noted.gaps.lock());
        }
        if let Entry::Occupied(mut records) = noted.uncounted.lock().entry(self.received_at) {
            *records.get_mut() -= 1;
            if *records.get() == 0 {
                records.remove();
            }
        }
    }
}
