//! Finds the places at which the traces of a flow hand work over.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::meaning::Role;

use super::digest::{Digest, Link, Mark};
use super::walk::Member;
use crate::dto::{Handover, HandoverSpan};
use crate::input::time::{Instant, nanos_to_ms};
use crate::limits::MAX_HANDOVERS;

/// The handovers in order of time, and whether there were more than [`MAX_HANDOVERS`]. Then every pair of traces keeps
/// its first ones, the nearest pairs first.
pub(super) fn handovers(members: &BTreeMap<TraceId, Member>) -> (Vec<Handover>, bool) {
    let (mut chosen, mut has_more) = (BTreeMap::new(), false);
    for (trace_id, member) in members {
        let Some(digest) = &member.digest else {
            continue;
        };
        let links = digest.links.iter().copied();
        let links = links.filter(|link| members.contains_key(&link.trace_id));
        let mut seen = BTreeSet::new();
        let links = links.filter(|link| seen.insert((link.owner.id, link.trace_id, link.span_id)));
        let mut counts: BTreeMap<TraceId, usize> = BTreeMap::new();
        for link in links.chain(consumers(*trace_id, digest)) {
            let count = counts.entry(link.trace_id).or_default();
            *count += 1;
            let rank = (*count, member.distance.abs(), *trace_id, link.trace_id);
            chosen.insert(rank, (*trace_id, digest, link));
            if chosen.len() > MAX_HANDOVERS {
                has_more = chosen.pop_last().is_some();
            }
        }
    }
    let mut chosen: Vec<_> = chosen.into_values().collect();
    chosen.sort_by_key(|(.., link)| link.owner.start);
    let described = chosen.into_iter().map(|(trace_id, digest, link)| {
        let source = members.get(&link.trace_id);
        let source = source.and_then(|member| member.digest.as_ref());
        handover((trace_id, digest), &link, source)
    });
    (described.collect(), has_more)
}

/// The consumers whose parents are producers, by start, each as a link into its own trace.
fn consumers(trace_id: TraceId, digest: &Digest) -> impl Iterator<Item = Link> {
    let is_producer = |span: &Mark| span.role == Role::Send;
    let is_handed_over =
        |span: &&Mark| span.role.consumes() && digest.span(span.parent_id).is_some_and(is_producer);
    let mut spans: Vec<&Mark> = digest.table.spans.iter().filter(is_handed_over).collect();
    spans.sort_by_key(|span| span.start);
    spans.into_iter().map(move |span| Link {
        owner: *span,
        trace_id,
        span_id: span.parent_id,
    })
}

/// `source` is the trace that the link leads to.
fn handover(
    (trace_id, digest): (TraceId, &Digest),
    link: &Link,
    source: Option<&Digest>,
) -> Handover {
    let from = source.and_then(|source| Some((source.span(link.span_id)?, &source.table)));
    let end = |trace_id: TraceId, span_id: u64, service: &str, time: Option<u64>| HandoverSpan {
        trace_id: trace_id.to_string(),
        span_id: format!("{span_id:016x}"),
        service: service.to_owned(),
        time: time.map(UnixNanos).map(Instant),
    };
    let to = link.owner;
    let queue = match (digest.table.queues.text(to.queue), from) {
        ("", Some((span, table))) => table.queues.text(span.queue),
        (queue, _) => queue,
    };
    let sender = from.map_or("", |(span, table)| table.services.text(span.service));
    let is_own = link.trace_id == trace_id;
    Handover {
        from: end(
            link.trace_id,
            link.span_id,
            sender,
            from.map(|(span, _)| span.end),
        ),
        to: end(
            trace_id,
            to.id,
            digest.table.services.text(to.service),
            Some(to.start),
        ),
        via: if is_own { "parent" } else { "link" }.to_owned(),
        queue: queue.to_owned(),
        wait_ms: from.map(|(span, _)| nanos_to_ms(to.start.saturating_sub(span.end))),
    }
}
