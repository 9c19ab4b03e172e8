//! The losses of counts that a node has noticed and not saved yet.

use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_storage::counts::{Gap, GapCause};

use crate::env::Clock;

struct Noted {
    node: NodeId,
    clock: Arc<dyn Clock>,
    gaps: Mutex<Vec<Gap>>,
}

/// Invariant: every other reference to its content is an [`OwnRecord`].
pub struct Losses(Arc<Noted>);

/// The duty to count a record of spans, which the process that numbered it has. Other replicas may commit the record
/// without this node, and none of them counts it. So dropping the duty notes a gap.
pub struct OwnRecord {
    noted: Option<Arc<Noted>>,
    received_at: UnixNanos,
}

impl Losses {
    pub(super) fn new(node: NodeId, clock: Arc<dyn Clock>) -> Self {
        let gaps = Mutex::default();
        Self(Arc::new(Noted { node, clock, gaps }))
    }

    /// The duty for a record that this process numbers.
    pub fn own(&self, received_at: UnixNanos) -> OwnRecord {
        let noted = Some(Arc::clone(&self.0));
        OwnRecord { noted, received_at }
    }

    /// Whether a numbered record has yet to be counted.
    pub fn has_uncounted(&self) -> bool {
        Arc::strong_count(&self.0) > 1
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
        self.noted = None;
    }
}

impl Drop for OwnRecord {
    fn drop(&mut self) {
        if let Some(noted) = &self.noted {
            let gap = Gap {
                node: noted.node,
                from: self.received_at,
                to: noted.clock.now().max(self.received_at),
                cause: GapCause::LostShard,
            };
            gap.add_to(&mut noted.gaps.lock());
        }
    }
}
