//! The periods in which the counts of a store may be too low.

use std::collections::BTreeSet;

use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_model::search::{MissingPart, add_missing};
use spandrel_raft::ClusterState;
use spandrel_storage::counts::{Gap, GapCause, Origin, Overview};

use super::Counts;
use crate::limits::{COUNTING_DELAY_MS, COUNTS_GAP_REACH_MS, COUNTS_SILENT_MS};

const BEFORE_COUNTING: &str =
    "the node had not begun to count: it did so after its upgrade, or with a new file of counts";
const NOT_COPIED: &str =
    "the latest counts of the node have not been copied: it does not answer, or cannot save them";
const NOT_SAVED: &str = "this node cannot save its counts: its log says why";
const NO_SPACE: &str = "these counts were deleted to keep their store within its size";

fn reason(cause: GapCause) -> &'static str {
    match cause {
        GapCause::Crashed => "the node ended without saving its last counts",
        GapCause::LostShard => "the node lost the lead of a shard while spans were in flight",
        GapCause::Disk => "the node could not write its counts, or they were damaged",
        GapCause::OldVersion => "the node ran a release that did not count",
        GapCause::Removed => "the node was removed before its last counts were copied",
        GapCause::Unread => {
            "the node could not read the earlier spans of some traces, so late and repeated spans may count twice"
        }
    }
}

fn part(node: NodeId, from: UnixNanos, to: UnixNanos, reason: &str) -> MissingPart {
    MissingPart {
        node,
        shards: Vec::new(),
        from,
        to: to.max(from.plus(1)),
        reason: reason.to_owned(),
    }
}

/// The receipt of the oldest span that a save may lack.
#[must_use]
pub fn first_unsaved(saved_at: UnixNanos) -> UnixNanos {
    saved_at.minus(COUNTING_DELAY_MS * UnixNanos::PER_MILLI)
}

/// The origins of a node.
fn origins_of(overview: &Overview, node: NodeId) -> impl Iterator<Item = &Origin> {
    let origins = overview.origins.values();
    origins.filter(move |origin| origin.node == node)
}

/// The origin that a node has written last.
fn latest(overview: &Overview, node: NodeId) -> Option<&Origin> {
    origins_of(overview, node).max_by_key(|origin| origin.began)
}

/// Whether an origin has all counts of a node whose last start is `boot`. The copy of a clean stop may precede that start.
fn is_final(origin: &Origin, boot: u64) -> bool {
    origin.is_closed && origin.boot >= boot
}

/// The instant after which a member may have counts that the store lacks; `None` if it has stopped cleanly.
fn unsaved_since(overview: &Overview, state: &ClusterState, node: NodeId) -> Option<UnixNanos> {
    let origin = latest(overview, node);
    let boot = state.nodes.get(&node).map_or(0, |member| member.boot);
    let has_stopped = state.is_down(node) && origin.is_some_and(|it| is_final(it, boot));
    (!has_stopped).then(|| origin.map_or(UnixNanos(0), |origin| origin.saved_at))
}

impl Counts {
    /// Remembers the starts of the members, which the cluster forgets when it removes them. Notes the gaps of those that have gone.
    pub fn note_members(&self, state: &ClusterState, now: UnixNanos) {
        for gap in self.removals(state, now) {
            self.losses.note(gap);
        }
        let mut boots = self.boots.lock();
        boots.retain(|node, _| state.nodes.contains_key(node));
        for (node, member) in &state.nodes {
            boots.entry(*node).or_insert((0, now)).0 = member.boot;
        }
    }

    /// The gaps of former members that did not stop cleanly, unless an origin has noted them. They end now.
    fn removals(&self, state: &ClusterState, now: UnixNanos) -> Vec<Gap> {
        let overview = self.store.overview();
        let is_noted = |node: NodeId| {
            let mut gaps = overview.origins.values().flat_map(|origin| &origin.gaps);
            gaps.any(|gap| (gap.node, gap.cause) == (node, GapCause::Removed))
        };
        let boots = self.boots.lock().clone();
        let known = overview
            .origins
            .values()
            .map(|origin| origin.node)
            .chain(boots.keys().copied());
        let gone = BTreeSet::from_iter(
            known.filter(|node| !state.nodes.contains_key(node) && !is_noted(*node)),
        );
        let unsaved = |node: NodeId| {
            let (boot, seen_at) = boots.get(&node).copied().unwrap_or_default();
            match latest(&overview, node) {
                Some(origin) => (!is_final(origin, boot)).then_some((node, origin.saved_at)),
                // It was lost before its first counts were copied, unless it has never started.
                None => (boot > 0)
                    .then(|| (node, seen_at.minus(COUNTS_SILENT_MS * UnixNanos::PER_MILLI))),
            }
        };
        let gaps = |(node, since)| {
            let cause = GapCause::Removed;
            let periods = [(first_unsaved(since), now)]
                .into_iter()
                .chain(self.backlogs.of(node, since));
            periods.map(move |(from, to)| Gap {
                node,
                from,
                to,
                cause,
            })
        };
        gone.into_iter()
            .filter_map(unsaved)
            .flat_map(gaps)
            .collect()
    }

    /// The instant up to which this store has the counts of all members, apart from their gaps.
    pub fn saved_until(&self, state: &ClusterState, now: UnixNanos) -> UnixNanos {
        let overview = self.store.overview();
        let saved = state
            .nodes
            .keys()
            .filter_map(|node| unsaved_since(&overview, state, *node));
        saved.fold(now, UnixNanos::min)
    }

    /// The members whose latest counts the store may lack, each with the time of its last save. `boot_of` tells which start
    /// of another node has a session now.
    pub fn silent(
        &self,
        (state, me): (&ClusterState, NodeId),
        boot_of: &dyn Fn(NodeId) -> Option<u64>,
    ) -> Vec<(NodeId, UnixNanos)> {
        let overview = self.store.overview();
        // The process that saved last may have crashed, and then its last counts will never come.
        let is_interrupted = |node: NodeId| {
            let is_gone = |it: &Origin| !it.is_closed && boot_of(node) != Some(it.boot);
            node != me && latest(&overview, node).is_some_and(is_gone)
        };
        let silent = state.nodes.keys().copied();
        let silent = silent.filter(|node| !self.is_current(*node) || is_interrupted(*node));
        silent
            .filter_map(|node| Some((node, unsaved_since(&overview, state, node)?)))
            .collect()
    }

    /// The periods in which nodes received spans that may be missing in a range. A span is received after it has started,
    /// so periods in the hour after the range count too.
    pub fn missing(
        &self,
        (state, me): (&ClusterState, NodeId),
        boot_of: &dyn Fn(NodeId) -> Option<u64>,
        (from, to): (UnixNanos, UnixNanos),
        now: UnixNanos,
    ) -> Vec<MissingPart> {
        // The unsaved gaps come first: a save moves them to the overview.
        let (unsaved, removals) = (self.losses.unsaved(), self.removals(state, now));
        let overview = self.store.overview();
        let saved = overview.origins.values().flat_map(|origin| &origin.gaps);
        let gaps = saved.chain(&unsaved).chain(&removals);
        // The beginning of an upgraded node names the same period.
        let gaps = gaps.filter(|gap| {
            let is_upgrade = |origin: &Origin| origin.has_past && origin.began >= gap.to;
            gap.cause != GapCause::OldVersion || !origins_of(&overview, gap.node).any(is_upgrade)
        });
        let gaps = gaps.map(|gap| part(gap.node, gap.from, gap.to, reason(gap.cause)));
        let beginnings = overview.origins.values().filter(|origin| origin.has_past);
        let beginnings = beginnings.map(|origin| {
            let earlier = origins_of(&overview, origin.node).filter(|it| it.began < origin.began);
            let since = earlier.map(|earlier| earlier.saved_at).max();
            part(
                origin.node,
                since.map(first_unsaved).unwrap_or_default(),
                origin.began,
                BEFORE_COUNTING,
            )
        });
        let mut silent = Vec::new();
        for (node, since) in self.silent((state, me), boot_of) {
            let reason = if node == me { NOT_SAVED } else { NOT_COPIED };
            // Without a replica of its spans, nobody knows whether they were old.
            let from = if state.replication == 1 && node != me {
                UnixNanos(0)
            } else {
                first_unsaved(since.min(now))
            };
            let periods = self
                .backlogs
                .of(node, since)
                .into_iter()
                .chain([(from, now)]);
            silent.extend(periods.map(|(from, to)| part(node, from, to, reason)));
        }
        let reach = to.plus(COUNTS_GAP_REACH_MS * UnixNanos::PER_MILLI);
        let parts = gaps.chain(beginnings).chain(silent);
        let mut parts: Vec<_> = parts.filter(|it| it.from < reach && it.to > from).collect();
        if from < overview.hours_from.start() {
            parts.push(part(
                me,
                from,
                to.min(overview.hours_from.start()),
                NO_SPACE,
            ));
        }
        parts.sort_by_key(|part| (part.from, part.node));
        let mut missing = Vec::new();
        add_missing(&mut missing, parts);
        for part in &mut missing {
            part.from = part.from.max(from);
        }
        missing
    }
}
