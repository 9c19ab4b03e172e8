//! The current hour and the one before it are copied together, from one holder.
//!
//! Holders may divide a trace differently between two hours: a node stores a repeated span with its trace as long as that
//! waits for its page. A node that took one hour from one holder, and the other from a second holder or from its own disk,
//! could have the span in neither. Older hours need no such care, because their holders have compared them.

use std::collections::BTreeSet;

use spandrel_model::ids::{Bucket, NodeId};
use spandrel_raft::limits::MAX_HOLDER_CHANGES;

use super::{CopyJob, CopyPlanner};
use crate::withdrawal::held_by;

/// The data that a copy of one of the last two hours also fetches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherHour {
    /// The same shards from the same holder.
    pub fetched: CopyJob,
    /// The part of it for which the node should become a holder.
    pub lacking: CopyJob,
}

/// The hour that is copied together with `bucket` during the hour `now`.
pub fn paired_with(bucket: Bucket, now: Bucket) -> Option<Bucket> {
    let before = Bucket(now.0.checked_sub(1)?);
    let pairs = [(now, before), (before, now)];
    let pair = pairs.into_iter().find(|(one, _)| *one == bucket);
    pair.map(|(_, other)| other)
}

impl CopyPlanner<'_> {
    /// The data that node `me` must fetch with a job during the hour `now`.
    pub fn other_hour(&self, me: NodeId, job: &CopyJob, now: Bucket) -> Option<OtherHour> {
        let bucket = paired_with(job.bucket, now).filter(|it| *it >= self.oldest)?;
        let shards = BTreeSet::from_iter(job.keys.iter().map(|key| key.shard));
        let held = held_by(self.state, job.from, bucket).map(|(key, _)| key);
        let held = held.filter(|key| shards.contains(&key.shard) && self.has_ended(*key));
        let fetched = BTreeSet::from_iter(held.take(MAX_HOLDER_CHANGES));
        let wanted = self.wanted_by(me);
        let lacking = wanted.filter(|(of, key, _)| *of == bucket && fetched.contains(key));
        let lacking = BTreeSet::from_iter(lacking.map(|(_, key, _)| key));
        let from = job.from;
        let job = |keys| CopyJob { bucket, from, keys };
        (!fetched.is_empty()).then(|| OtherHour {
            fetched: job(fetched),
            lacking: job(lacking),
        })
    }
}
