//! Packs spans into journal frames for their primaries.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_assembler::CompiledSettings;
use spandrel_cluster::LiveSet;
use spandrel_model::batch::SpanBatch;
use spandrel_model::credit::Credit;
use spandrel_model::ids::{Lsn, NodeId, ShardId, Term};
use spandrel_raft::ClusterState;
use spandrel_storage::journal::{EncodedFrame, FrameBuilder, JournalError};

use super::ShardRows;
use crate::limits::{FRAME_RAW_BYTES, REPLICATE_MESSAGE_BYTES};
use crate::writer::Ticket;

/// The spans of a request, until they are packed.
pub(super) struct Parcel {
    pub(super) batch: Arc<SpanBatch>,
    pub(super) settings: Arc<CompiledSettings>,
    pub(super) rows: Arc<[u32]>,
    /// The parts for each primary.
    pub(super) nodes: BTreeMap<NodeId, Vec<ShardRows>>,
    /// The credit for the request's bytes.
    pub(super) _request: Arc<Credit>,
    pub(super) ticket: Ticket,
}

/// A shard's part of a parcel.
pub(super) type Part<'a> = (&'a Parcel, ShardRows);

/// A frame for a primary, and the tickets of the requests with spans in it.
pub(super) struct PackedFrame {
    pub(super) frame: EncodedFrame,
    pub(super) shares: Vec<(ShardId, Ticket)>,
}

impl PackedFrame {
    pub(super) fn bytes(&self) -> usize {
        self.frame.sent_bytes()
    }
}

/// Groups frames into calls.
pub(super) fn group_into_calls(frames: Vec<PackedFrame>) -> Vec<Vec<PackedFrame>> {
    let (mut calls, mut bytes): (Vec<Vec<PackedFrame>>, _) = (Vec::new(), 0);
    for frame in frames {
        bytes += frame.bytes();
        match calls.last_mut() {
            Some(call) if bytes <= REPLICATE_MESSAGE_BYTES => call.push(frame),
            _ => {
                bytes = frame.bytes();
                calls.push(vec![frame]);
            }
        }
    }
    calls
}

/// Packs frames for one primary. Shards with the same followers share frames, each with its scan. Groups of shards with
/// fewer than `least` raw bytes share frames without a scan, and the primary packs their spans again.
pub(super) fn pack(
    builder: &mut FrameBuilder,
    cluster: &ClusterState,
    parts: &[Part<'_>],
    least: usize,
) -> Result<Vec<PackedFrame>, JournalError> {
    let mut groups: BTreeMap<LiveSet, Vec<Part<'_>>> = BTreeMap::new();
    for part in parts {
        let followers = followers(cluster, part.1.shard);
        groups.entry(followers).or_default().push(*part);
    }
    let bytes = |group: &[Part<'_>]| group.iter().map(|(_, part)| part.bytes).sum();
    let (mut frames, mut rest) = (Vec::new(), Vec::new());
    for group in groups.into_values() {
        let bytes: usize = bytes(&group);
        if bytes < least {
            rest.extend(group);
        } else {
            // As few frames as possible, of equal size.
            let full = bytes.div_ceil(bytes.div_ceil(FRAME_RAW_BYTES));
            pack_frames(builder, &group, full, Scan::Included, &mut frames)?;
        }
    }
    pack_frames(builder, &rest, FRAME_RAW_BYTES, Scan::Omitted, &mut frames)?;
    Ok(frames)
}

/// The other nodes with replicas of a shard.
fn followers(cluster: &ClusterState, shard: ShardId) -> LiveSet {
    let Some(record) = cluster.shard(shard) else {
        return LiveSet::new();
    };
    let others = record.nodes().filter(|node| *node != record.primary);
    let mut others: LiveSet = others.collect();
    others.sort_unstable();
    others.dedup();
    others
}

/// Whether a frame has a scan.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scan {
    Included,
    Omitted,
}

/// Packs spans into frames that are closed at `full` raw bytes.
fn pack_frames(
    builder: &mut FrameBuilder,
    parts: &[Part<'_>],
    full: usize,
    scan: Scan,
    frames: &mut Vec<PackedFrame>,
) -> Result<(), JournalError> {
    let mut shares = Vec::new();
    let mut parts = parts.iter().peekable();
    while let Some((parcel, part)) = parts.next() {
        if scan == Scan::Included {
            builder.scanned_with(parcel.settings.rules().interests());
        }
        let rows = parcel.rows.get(part.start..part.end).unwrap_or_default();
        builder.push_spans(part.shard, Term(0), Lsn(0), &parcel.batch, rows)?;
        shares.push((part.shard, parcel.ticket.clone()));
        if builder.raw_bytes() >= full || parts.peek().is_none() {
            frames.push(PackedFrame {
                frame: builder.finish()?,
                shares: std::mem::take(&mut shares),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use spandrel_model::credit::CreditPool;
    use spandrel_model::ids::UnixNanos;
    use spandrel_model::policy::PolicySet;
    use spandrel_model::routing::ShardRouter;
    use spandrel_raft::state::ShardRecord;
    use spandrel_storage::journal::Frame;
    use tokio::sync::oneshot;

    use super::super::route;
    use super::super::tests::batch_of;
    use super::*;
    use crate::limits::FORWARDED_FRAME_BYTES;
    use crate::writer::{AppendAnswer, FRAME_LEVEL};

    const SHARDS: u16 = 8;

    /// Shards that node 2 leads. The even ones have a follower on node 1; the odd ones have one on node 3, which moves
    /// to node 4.
    pub(in crate::route) fn cluster() -> ClusterState {
        let record = |shard: u16| {
            let is_odd = shard % 2 == 1;
            ShardRecord {
                term: Term(1),
                primary: NodeId(2),
                isr: vec![NodeId(if is_odd { 3 } else { 1 }), NodeId(2)],
                joining: if is_odd { vec![NodeId(4)] } else { Vec::new() },
                moving_to: is_odd.then_some(NodeId(4)),
            }
        };
        ClusterState {
            shard_map: (0..SHARDS).map(record).collect(),
            ..ClusterState::default()
        }
    }

    pub(in crate::route) fn settings() -> Arc<CompiledSettings> {
        let set = PolicySet::parse("policies: [{name: all, type: always_sample}]", 1);
        Arc::new(CompiledSettings::new(&[], &[Arc::new(set.unwrap())]))
    }

    /// A request with spans of as many traces, and the receiver of its response.
    pub(in crate::route) fn parcel(
        settings: &Arc<CompiledSettings>,
        spans: u8,
    ) -> (Parcel, oneshot::Receiver<AppendAnswer>) {
        let batch = batch_of(spans, |id| vec![id; 16], 960, 0);
        let (rows, parts) = route(ShardRouter::new(1, SHARDS).unwrap(), &batch);
        let (ticket, answer) = Ticket::new(parts.len());
        let parcel = Parcel {
            batch: Arc::new(batch),
            settings: Arc::clone(settings),
            rows,
            nodes: BTreeMap::from([(NodeId(2), parts)]),
            _request: Arc::new(CreditPool::new(1).try_take(0).unwrap()),
            ticket,
        };
        (parcel, answer)
    }

    fn parts_of(parcels: &[Parcel]) -> Vec<Part<'_>> {
        let parts = |parcel: &Parcel| parcel.nodes[&NodeId(2)].clone();
        let parts = parcels
            .iter()
            .map(|parcel| parts(parcel).into_iter().map(move |part| (parcel, part)));
        parts.flatten().collect()
    }

    #[test]
    fn a_frame_with_a_scan_has_only_shards_with_the_same_followers() {
        let settings = settings();
        let (parcels, mut answers): (Vec<_>, Vec<_>) =
            (0..3).map(|_| parcel(&settings, 200)).unzip();
        let mut builder = FrameBuilder::new(FRAME_LEVEL).unwrap();
        for (least, as_built) in [
            (0, true),
            (FORWARDED_FRAME_BYTES, true),
            (usize::MAX, false),
        ] {
            let frames = pack(&mut builder, &cluster(), &parts_of(&parcels), least).unwrap();
            let (mut spans, mut is_any_mixed) = (0, false);
            for outgoing in &frames {
                let frame = Frame::decode(outgoing.frame.bytes()).unwrap();
                let heads = frame.records();
                assert_eq!(outgoing.frame.scan().is_empty(), !as_built);
                let kinds = heads.iter().map(|head| head.shard.0 % 2);
                is_any_mixed |= kinds.clone().min() != kinds.max();
                assert!(frame.raw_bytes() <= FRAME_RAW_BYTES + FRAME_RAW_BYTES / 4);
                let shares = outgoing.shares.iter().map(|(shard, _)| *shard);
                assert!(shares.eq(heads.iter().map(|head| head.shard)));
                spans += (0..heads.len())
                    .map(|number| frame.span_count(number))
                    .sum::<usize>();
            }
            assert_eq!((spans, is_any_mixed), (600, !as_built));
        }

        // and each request is answered when all frames with its spans are
        let frames = pack(&mut builder, &cluster(), &parts_of(&parcels), 0).unwrap();
        drop(parcels);
        let refused = frames[0].shares[0].0;
        let mut shares = frames.into_iter().flat_map(|outgoing| outgoing.shares);
        let (last, mut heard) = (shares.next().unwrap(), Vec::new());
        for (shares, requests) in [(shares.collect(), 2), (vec![last], 3)] {
            for (shard, ticket) in shares {
                if shard == refused {
                    ticket.refuse(shard)
                } else {
                    ticket.durable()
                }
            }
            heard.extend(
                answers
                    .iter_mut()
                    .filter_map(|answer| answer.try_recv().ok()),
            );
            assert_eq!(heard.len(), requests);
        }
        for answer in heard {
            assert_eq!(answer.unwrap(), [refused]);
        }
    }

    #[test]
    fn a_span_without_times_gets_the_time_of_receipt_by_the_primary() {
        let (settings, received_at) = (settings(), UnixNanos(1_800_000_000_700_000_000));
        let interests = settings.rules().interests();
        let (parcel, _answer) = parcel(&settings, 200);
        let mut builder = FrameBuilder::new(FRAME_LEVEL).unwrap();
        for least in [0, usize::MAX] {
            let frames = pack(
                &mut builder,
                &cluster(),
                &parts_of(std::slice::from_ref(&parcel)),
                least,
            );
            let mut spans = 0;
            for PackedFrame { frame, .. } in frames.unwrap() {
                let (bytes, scan) = (frame.bytes().clone(), frame.scan());
                let scanned = EncodedFrame::parse_scanned(bytes.clone(), scan, interests);
                let batches = match scanned.unwrap() {
                    Some((_, found)) => found.batches,
                    None => Frame::decode(&bytes).unwrap().batches(interests).unwrap(),
                };
                for mut one in batches {
                    one.receive(received_at);
                    let mut times = one.batch.spans.iter().map(|span| (span.start, span.end));
                    assert!(times.all(|times| times == (received_at, received_at)));
                    spans += one.batch.spans.len();
                }
            }
            assert_eq!(spans, 200);
        }
    }
}
