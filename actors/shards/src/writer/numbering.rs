//! Assigning numbers to records. A record of a paused shard is deferred, one of a shard that is not led here refused.

use spandrel_cluster::LiveSet;
use spandrel_cluster::placement::has_enough_without;
use spandrel_model::ids::NodeId;
use spandrel_runtime::Site;

use super::WriterState;
use super::frames::Group;
use super::work::{BuildItem, ForwardedFrame, Record, disk_reserve, repack};
use crate::limits::{FRAME_RAW_BYTES, MAX_READY_FRAMES};

impl WriterState {
    pub(super) fn enqueue(&mut self, record: Record) {
        // Other verdicts go with the next tick, so that those of all shards share frames.
        let is_urgent = record.is_awaited() || self.feeds.is_empty();
        self.queue.is_urgent |= is_urgent || self.shared.pressure.own() > 0;
        self.queue.push(record);
    }

    /// Takes records off the queue and numbers them: spans first, then verdicts, which have frames of their own.
    pub(super) fn take_groups(&mut self) -> (Vec<Group>, usize) {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while bytes < MAX_READY_FRAMES / 4 * FRAME_RAW_BYTES {
            let Some((record, raw_bytes)) = self.queue.pop() else {
                break;
            };
            bytes += raw_bytes;
            taken.push(record);
            if self.shared.env.buggify.triggers(Site::SmallFrame) {
                break;
            }
        }
        // Stable: the records of a kind keep their order.
        taken.sort_by_key(|record| matches!(record, Record::Verdicts(..)));
        let full = self.full_nodes();
        let mut groups: Vec<Group> = Vec::new();
        for record in taken {
            self.number(record, &full, &mut groups);
        }
        (groups, bytes)
    }

    /// Numbers the records in frames of entry nodes, unless a build is under way: the records of a shard go to the disk and
    /// to its followers in order. The frames go to the followers at once.
    pub(super) fn number_forwarded(&mut self) {
        if self.queue.forwarded.is_empty() || self.pipeline.is_building() {
            return;
        }
        let full = self.full_nodes();
        for frame in std::mem::take(&mut self.queue.forwarded) {
            let Some(followers) = self.common_followers(&frame, &full) else {
                for part in frame.parts {
                    part.ticket.fail(repack());
                }
                continue;
            };
            let mut heads = frame.heads;
            for (head, part) in heads.iter_mut().zip(frame.parts) {
                if let Some(primary) = self.shards.led_mut(head.shard) {
                    head.term = primary.term;
                    let record = Record::Spans(part).owned(&self.shared.counts.losses);
                    head.lsn = primary.number(record);
                }
            }
            match frame.encoded.numbered(frame.received_at, &heads) {
                Ok(numbered) => self.ready(numbered, &followers),
                // The numbers were assigned: without the frame they would be missing.
                Err(error) => return self.fail(error.to_string()),
            }
        }
    }

    /// The followers that get a frame as the entry node built it: this node must lead all of its shards and accept spans
    /// for them now, and the shards must have the same followers, which read such frames.
    fn common_followers(&self, frame: &ForwardedFrame, full: &[NodeId]) -> Option<LiveSet> {
        if full.contains(&self.shared.node) || !self.takes_spans() {
            return None;
        }
        let mut common: Option<LiveSet> = None;
        for head in &frame.heads {
            let primary = self.shards.led(head.shard)?;
            let is_paused = self.pauses.is_paused(head.shard);
            if is_paused || !primary.accepts_spans() || primary.has_follower_among(full) {
                return None;
            }
            let followers = primary.live();
            if *common.get_or_insert_with(|| followers.clone()) != followers {
                return None;
            }
        }
        common
    }

    fn takes_spans(&self) -> bool {
        !self.refuses_spans && !self.shared.env.buggify.triggers(Site::SpansNotTaken)
    }

    /// Returns the nodes whose disks have no room for spans, of this node and its followers.
    fn full_nodes(&self) -> Vec<NodeId> {
        let mut full = self.shared.pressure.followers.with_full_disk();
        if self.shared.pressure.disk.refuses() {
            full.push(self.shared.node);
        }
        full
    }

    /// Numbers a record. Defers it while writes of its shard are paused; refuses it when this node does not lead the shard.
    fn number(&mut self, record: Record, full: &[NodeId], groups: &mut Vec<Group>) {
        let (me, shard) = (self.shared.node, record.shard());
        let is_refused = matches!(record, Record::Spans(_)) && !self.takes_spans();
        let Some(primary) = self.shards.led_mut(shard) else {
            // Verdicts of a term that is over are dropped: the next primary decides.
            if let Record::Spans(part) = record {
                part.ticket.refuse(shard);
            }
            return;
        };
        if self.pauses.is_paused(shard) {
            return self.pauses.defer(record);
        }
        if let Record::Spans(part) = &record {
            if is_refused || !primary.accepts_spans() {
                return part.ticket.clone().refuse(shard);
            }
            let lacks_disk = full.contains(&me) || primary.has_follower_among(full);
            if lacks_disk && !part.spans.repeated {
                // Other nodes take the shard soon, and the entry node sends the spans there.
                return if has_enough_without(&self.map, full) {
                    part.ticket.clone().refuse(shard)
                } else {
                    part.ticket.clone().fail(disk_reserve())
                };
            }
        }
        let (term, content, followers) = (primary.term, record.content(), primary.live());
        let lsn = primary.number(record.owned(&self.shared.counts.losses));
        let item = BuildItem {
            shard,
            term,
            lsn,
            content,
        };
        match groups.iter_mut().find(|group| group.followers == followers) {
            Some(group) => group.items.push(item),
            None => groups.push(Group {
                followers,
                items: vec![item],
            }),
        }
    }
}
