//! The beginning of a term on the follower's side. A primary tells its follower which record both have last; the follower
//! drops later ones, or discards everything for a resync, and accepts frames from then on.

use std::sync::Arc;

use ractor::ActorRef;
use spandrel_model::ids::{Lsn, NodeId, ShardId};
use spandrel_runtime::{AssemblerMessage, Shared};
use tokio::sync::oneshot;

use super::pipeline::Landing;
use super::{WriterMessage, WriterState};
use crate::replication::{BeginShard, Begun};

/// Work of a beginning for the disk and the assembler of a shard.
struct Preparation {
    shard: ShardId,
    /// Records behind this one are discarded, up to `last`.
    keep: Lsn,
    last: Lsn,
    resync: Option<Resync>,
}

/// Where a shard starts over.
#[derive(Clone, Copy)]
struct Resync {
    /// The emptied assembler relies on the replayed records up to this one.
    settled: Lsn,
    /// The shard receives the records after this one.
    after: Lsn,
}

impl WriterState {
    /// Announces the beginnings whose maps have arrived. The primary may get its map sooner; refused, it would retry after a
    /// while in which the shard acknowledges nothing.
    pub(super) fn announce_known(&mut self) {
        let epoch = self.map.epoch;
        let early = &mut self.followed.early;
        let known = early.extract_if(.., |(wanted, _)| *wanted <= epoch);
        let known: Vec<_> = known.map(|(_, beginning)| beginning).collect();
        for (from, shards, reply) in known {
            self.announce(from, shards, reply);
        }
    }

    /// Refuses frames of these shards from now on, until the beginning is done.
    fn announce(
        &mut self,
        from: NodeId,
        shards: Vec<BeginShard>,
        reply: oneshot::Sender<Vec<Begun>>,
    ) {
        for begin in &shards {
            if let Some(follower) = self.shards.followed_mut(begin.shard) {
                follower.begin(from, begin.term, begin.attempt);
            }
        }
        self.pipeline.add_step(Landing::Begin(from, shards, reply));
    }

    /// Prepares a beginning, once every frame before it is durable. The disk and the assemblers work beside the writer, which
    /// accepts nothing for these shards meanwhile.
    pub(super) fn prepare(
        &mut self,
        myself: &ActorRef<WriterMessage>,
        from: NodeId,
        shards: Vec<BeginShard>,
        reply: oneshot::Sender<Vec<Begun>>,
    ) {
        // Before pending records are dropped, the assemblers get the committed ones.
        self.send_followed_commits();
        let preparations = shards.iter();
        let preparations = preparations.filter_map(|begin| self.prepare_shard(from, begin));
        let preparations: Vec<Preparation> = preparations.collect();
        let resets = preparations.iter().filter_map(|one| {
            let assembler = self.shards.get(one.shard)?.assembler();
            Some((assembler.clone(), one.resync?.settled))
        });
        let resets: Vec<_> = resets.collect();
        let (shared, writer) = (Arc::clone(&self.shared), myself.clone());
        self.shared.spawn_job("beginning", async move {
            let mut emptied = Vec::new();
            for (assembler, committed) in resets {
                let (reply, is_empty) = oneshot::channel();
                let _ = assembler.cast(AssemblerMessage::Reset(committed, reply));
                emptied.push(is_empty);
            }
            for is_empty in emptied {
                let _ = is_empty.await;
            }
            let stores = Arc::clone(&shared);
            let prepared = shared.env.block(move || {
                let (journal, checkpoints) = (&stores.storage.journal, &stores.storage.checkpoints);
                for one in preparations {
                    let resync_after = one.resync.map(|resync| resync.after);
                    checkpoints.begin(journal, one.shard, (one.keep, one.last), resync_after)?;
                }
                // A restart must not read discarded records.
                checkpoints.write(journal)
            });
            match prepared.await {
                Ok(()) => {
                    let _ = writer.cast(WriterMessage::Prepared(from, shards, reply));
                }
                // Not retried: the node would never follow again.
                Err(error) => {
                    let reason = format!("cannot save where this replica resumes: {error}");
                    (shared.env.halt)(&reason);
                }
            }
        });
    }

    fn prepare_shard(&mut self, from: NodeId, begin: &BeginShard) -> Option<Preparation> {
        let shared = Arc::clone(&self.shared);
        let shard = self.shards.get_mut(begin.shard)?;
        let follower = shard.follower_mut()?;
        let keep = begin.keep?;
        let is_newest = follower.is_current_attempt(from, begin.term, begin.attempt);
        if !is_newest || last_held_before(&shared, begin).is_some() {
            return None;
        }
        // No record behind it is in flight, and later numbers are not affected.
        let last = shared.storage.journal.last_lsn(begin.shard);
        tracing::debug!(
            node = shared.node.0,
            shard = begin.shard.0,
            term = begin.term.0,
            keep = keep.0,
            last = last.0,
            resync = begin.fill,
            "begins with a primary"
        );
        if !(begin.fill || follower.can_resume(keep)) {
            return None;
        }
        // This node may have to lead the shard before the beginning is done.
        follower.discard_after(keep);
        let settled = keep.min(begin.settled);
        if begin.fill {
            let checkpoints = &shared.storage.checkpoints;
            checkpoints.discard(begin.shard, begin.term);
            checkpoints.set_reset_time(begin.shard, shared.env.now());
            let committed = follower.take_settled(settled).into_iter();
            let commits = committed.map(|(lsn, record)| record.into_commit(lsn));
            let commits = commits.collect();
            shard.send_commits(commits);
        }
        Some(Preparation {
            shard: begin.shard,
            keep,
            last,
            resync: begin.fill.then_some(Resync {
                settled,
                after: keep.max(begin.settled),
            }),
        })
    }

    /// Begins with a primary and answers it, shard by shard.
    pub(super) fn begin(
        &mut self,
        from: NodeId,
        shards: &[BeginShard],
        reply: oneshot::Sender<Vec<Begun>>,
    ) {
        let begun = shards.iter().map(|begin| {
            let outcome = self.begin_shard(from, begin);
            let checkpoints = &self.shared.storage.checkpoints;
            let whole = matches!(outcome, Ok((_, true))) && checkpoints.is_complete(begin.shard);
            Begun {
                shard: begin.shard,
                outcome: outcome.map(|(last, _)| last),
                whole,
            }
        });
        let _ = reply.send(begun.collect());
    }

    /// The last record that this node has, and whether it accepts frames behind it. An error says why not, and whether the
    /// replica has diverged.
    fn begin_shard(
        &mut self,
        from: NodeId,
        begin: &BeginShard,
    ) -> Result<(Lsn, bool), (String, bool)> {
        let refused = |reason: &str, diverged| Err((reason.to_owned(), diverged));
        let Some(follower) = self.shards.followed_mut(begin.shard) else {
            return refused("this node does not follow the shard", false);
        };
        if !follower.is_current_attempt(from, begin.term, begin.attempt) {
            let reason = "this node expects another primary, term or attempt";
            return refused(reason, false);
        }
        if let Some(lower) = last_held_before(&self.shared, begin) {
            return Ok((lower, false));
        }
        match begin.keep {
            None => {}
            Some(keep) if begin.fill => follower.begin_resync(keep.max(begin.settled)),
            Some(keep) if follower.can_resume(keep) => follower.resume(keep),
            Some(_) => return refused("the replica has diverged from the primary", true),
        }
        Ok((follower.last, true))
    }
}

/// When this node does not hold the record that it is to keep: the last one before it that it holds.
fn last_held_before(shared: &Shared, begin: &BeginShard) -> Option<Lsn> {
    let keep = begin.keep.filter(|keep| *keep > Lsn(0))?;
    // An unreadable journal does not decide, nor a trimmed one: trimmed records were applied.
    let floor = shared.storage.journal.floor(begin.shard, keep);
    let floor = floor.ok().flatten()?;
    (floor < keep).then_some(floor)
}
