//! Finds the consumers of announced traces among the links of this node's own records. It is pure.
//!
//! A link may come before the announcement or after it. So new announcements are compared with a ring of the last
//! links, and new links with the announcements. When either is full, the tenant with the most loses its oldest.

use std::collections::{BTreeMap, VecDeque};

use spandrel_assembler::Link;
use spandrel_model::ids::{NodeId, TenantId, TraceId, UnixNanos};
use spandrel_model::policy::Flows;

use super::note::Note;
use crate::limits::{MAX_ANNOUNCEMENTS, MAX_RING_LINKS};

/// A target and an owner.
type RingLink = (TraceId, TraceId);
/// An announced trace, and the node and the job that want its consumers.
type Key = (TraceId, NodeId, u64);

/// Bytes of an announcement without its reports: its places in the map, which is half empty, and in two lists.
const ANNOUNCEMENT_BYTES: usize = 256;

#[derive(Debug)]
struct Announcement {
    hop: u32,
    /// The most matches, and the last bytes of the ids of those so far.
    most: usize,
    reported: Vec<[u8; 8]>,
}

impl Announcement {
    /// Its memory with all reports.
    fn bytes(&self) -> usize {
        ANNOUNCEMENT_BYTES + self.most.next_power_of_two().max(4) * 8
    }
}

/// Invariants: `order` has each key of `announced` once; `bytes` is the sum of the announcements' memory.
#[derive(Debug, Default)]
struct TenantBoard {
    ring: VecDeque<RingLink>,
    announced: BTreeMap<Key, Announcement>,
    /// The keys with the ends of their waits, oldest first.
    order: VecDeque<(UnixNanos, Key)>,
    /// The announced traces that were not compared with the ring yet.
    fresh: Vec<TraceId>,
    bytes: usize,
}

impl TenantBoard {
    fn forget_oldest(&mut self) {
        let oldest = self.order.pop_front();
        if let Some(announcement) = oldest.and_then(|(_, key)| self.announced.remove(&key)) {
            self.bytes -= announcement.bytes();
        }
    }
}

/// Matches by the nodes that want them.
pub(super) type Matches = BTreeMap<NodeId, Vec<Note>>;

#[derive(Debug)]
pub(super) struct Board {
    tenants: BTreeMap<TenantId, TenantBoard>,
    most_links: usize,
    most_announced_bytes: usize,
    pub(super) matches: Matches,
}

impl Board {
    /// An empty board whose links and whose announcements each take at most about `bytes`.
    pub(super) fn new(bytes: usize) -> Self {
        Self {
            tenants: BTreeMap::new(),
            most_links: MAX_RING_LINKS.min(bytes / size_of::<RingLink>()),
            most_announced_bytes: bytes,
            matches: Matches::new(),
        }
    }

    pub(super) fn add_links(&mut self, links: &[Link]) {
        for links in links.chunk_by(|one, other| one.tenant == other.tenant) {
            let tenant = &links[0].tenant;
            let board = self.tenants.entry(tenant.clone()).or_default();
            // Doubling would waste up to half of the ring.
            if board.ring.capacity() < board.ring.len() + links.len() {
                board.ring.reserve_exact(links.len() + board.ring.len() / 8);
            }
            for link in links {
                let link = (link.target, link.owner);
                report(&mut board.announced, tenant, link, &mut self.matches);
                board.ring.push_back(link);
            }
        }
        let mut excess = self
            .sum(|board| board.ring.len())
            .saturating_sub(self.most_links);
        while excess > 0
            && let Some(board) = self.largest(|board| board.ring.len())
        {
            let lost = excess.min(board.ring.len().div_ceil(16));
            board.ring.drain(..lost);
            excess -= lost;
        }
    }

    pub(super) fn announce(&mut self, from: NodeId, notes: &[Note], flows: Flows, now: UnixNanos) {
        let end = now.plus(flows.max_wait_ms * UnixNanos::PER_MILLI);
        for note in notes {
            let board = self.tenants.entry(note.tenant.clone()).or_default();
            let announcement = Announcement {
                hop: note.hop,
                most: flows.traces as usize,
                reported: Vec::new(),
            };
            let key = (note.trace_id, from, note.job);
            board.bytes += announcement.bytes();
            match board.announced.insert(key, announcement) {
                Some(replaced) => board.bytes -= replaced.bytes(),
                None => board.order.push_back((end, key)),
            }
            board.fresh.push(note.trace_id);
        }
        while (self.sum(|board| board.order.len()) > MAX_ANNOUNCEMENTS
            || self.sum(|board| board.bytes) > self.most_announced_bytes)
            && let Some(board) = self.largest(|board| board.bytes)
        {
            for _ in 0..board.order.len().div_ceil(64) {
                board.forget_oldest();
            }
        }
    }

    /// Compares the new announcements with the ring, and forgets those whose wait has ended.
    pub(super) fn search(&mut self, now: UnixNanos) {
        self.tenants.retain(|tenant, board| {
            let mut fresh = std::mem::take(&mut board.fresh);
            fresh.sort_unstable();
            if !fresh.is_empty() {
                let links = board.ring.iter();
                for link in links.filter(|(target, _)| fresh.binary_search(target).is_ok()) {
                    report(&mut board.announced, tenant, *link, &mut self.matches);
                }
            }
            while board.order.front().is_some_and(|(end, _)| *end < now) {
                board.forget_oldest();
            }
            shrink(&mut board.ring);
            shrink(&mut board.order);
            !board.ring.is_empty() || !board.order.is_empty()
        });
    }

    pub(super) fn clear(&mut self) {
        self.tenants.clear();
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.sum(|board| board.ring.capacity() * size_of::<RingLink>() + board.bytes)
    }

    fn sum(&self, measure: fn(&TenantBoard) -> usize) -> usize {
        self.tenants.values().map(measure).sum()
    }

    fn largest(&mut self, measure: fn(&TenantBoard) -> usize) -> Option<&mut TenantBoard> {
        self.tenants.values_mut().max_by_key(|board| measure(board))
    }
}

/// Returns the memory of a tenant that has had to give way.
fn shrink<T>(list: &mut VecDeque<T>) {
    if list.capacity() > list.len() * 3 / 2 + 64 {
        list.shrink_to(list.len() + list.len() / 8);
    }
}

/// Reports the owner of a link to the jobs that have announced its target.
fn report(
    announced: &mut BTreeMap<Key, Announcement>,
    tenant: &TenantId,
    (target, owner): RingLink,
    matches: &mut Matches,
) {
    let [_, _, _, _, _, _, _, _, short @ ..] = owner.0;
    let all = (target, NodeId(0), 0)..=(target, NodeId(u64::MAX), u64::MAX);
    for (&(_, node, job), announcement) in announced.range_mut(all) {
        let reported = &mut announcement.reported;
        if reported.len() < announcement.most && !reported.contains(&short) {
            reported.push(short);
            matches.entry(node).or_default().push(Note {
                tenant: tenant.clone(),
                trace_id: owner,
                job,
                hop: announcement.hop,
            });
        }
    }
}
