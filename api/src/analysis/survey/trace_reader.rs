//! Reads the spans of found traces. The list of a page and its differences need many of the same traces, so they can
//! share them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::otlp::visit_spans;
use spandrel_model::ports::Query;
use tokio::time::Instant;

use crate::analysis::budget::Budget;
use crate::analysis::read::read_each;
use crate::analysis::slots::offloaded;
use crate::limits::{MAX_SHARED_SPAN_BYTES, MAX_SHARED_SPAN_TRACES, SHARED_SAMPLE_MS};

/// Reads traces of one tenant.
#[derive(Clone, Copy)]
pub(crate) struct TraceReader<'a> {
    pub(crate) query: &'a dyn Query,
    pub(crate) tenant: &'a TenantId,
    /// The spans that other queries have read; `None` to read all anew.
    pub(crate) shared: Option<&'a SharedSpans>,
}

/// A trace with the number of its spans, so that one that has grown is read again.
pub(super) type Wanted = (TraceId, u32);

/// The traces that were read last.
///
/// Invariant: they are at most [`MAX_SHARED_SPAN_TRACES`], with at most [`MAX_SHARED_SPAN_BYTES`].
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedSpans(Arc<Mutex<VecDeque<Held>>>);

#[derive(Debug)]
struct Held {
    tenant: TenantId,
    trace: Wanted,
    expires: Instant,
    spans: Bytes,
}

impl TraceReader<'_> {
    /// As [`read_each`], with the results in the order of the traces.
    pub(super) async fn read<T: Send + 'static>(
        self,
        traces: Vec<Wanted>,
        budget: Budget,
        work: impl Fn(usize, &[Bytes]) -> T + Send + Sync + 'static,
    ) -> Result<Vec<(usize, T)>, PortError> {
        let now = Instant::now();
        let (mut held, mut unread) = (Vec::new(), Vec::new());
        for (number, trace) in traces.into_iter().enumerate() {
            match self
                .shared
                .and_then(|shared| shared.get(self.tenant, trace, now))
            {
                Some(spans) => held.push((number, spans)),
                None => unread.push((number, trace)),
            }
        }
        let (mut results, work) = offloaded(move || {
            let done = held
                .into_iter()
                .map(|(number, spans)| (number, work(number, &[spans])));
            Ok((done.collect::<Vec<_>>(), work))
        })
        .await?;
        let ids = unread.iter().map(|(_, (id, _))| *id).collect();
        let (shared, tenant) = (self.shared.cloned(), self.tenant.clone());
        let read = read_each(self.query, self.tenant, ids, budget, move |at, pieces| {
            let (number, trace) = *unread.get(at)?;
            if let Some(shared) = &shared {
                shared.put(&tenant, trace, pieces, now);
            }
            Some((number, work(number, pieces)))
        });
        match read.await {
            Ok(read) => results.extend(read.into_iter().filter_map(|(_, result)| result)),
            Err(error) if results.is_empty() => return Err(error),
            Err(_) => {}
        }
        results.sort_by_key(|(number, _)| *number);
        Ok(results)
    }
}

impl SharedSpans {
    fn get(&self, tenant: &TenantId, trace: Wanted, now: Instant) -> Option<Bytes> {
        let mut held = self.0.lock();
        held.retain(|one| one.expires > now);
        let found = held
            .iter()
            .find(|one| one.trace == trace && one.tenant == *tenant);
        found.map(|one| one.spans.clone())
    }

    /// Holds a trace, unless it lacks spans or would displace many others.
    fn put(&self, tenant: &TenantId, trace: Wanted, pieces: &[Bytes], now: Instant) {
        let (mut spans, mut bytes) = (0, 0);
        for piece in pieces {
            // Invalid spans are not counted, so their trace is not held.
            let _ = visit_spans(piece, &mut |_, _| spans += 1);
            bytes += piece.len();
        }
        if pieces.is_empty() || spans < trace.1 || bytes > MAX_SHARED_SPAN_BYTES / 16 {
            return;
        }
        let new = Held {
            tenant: tenant.clone(),
            trace,
            expires: now + Duration::from_millis(SHARED_SAMPLE_MS),
            // Protobuf messages can be joined. The copy keeps no larger buffer alive.
            spans: pieces.concat().into(),
        };
        let mut held = self.0.lock();
        held.push_back(new);
        while held.len() > MAX_SHARED_SPAN_TRACES
            || held.iter().map(|one| one.spans.len()).sum::<usize>() > MAX_SHARED_SPAN_BYTES
        {
            held.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::differences::test_support::{process, span};
    use super::*;

    #[test]
    fn whole_traces_are_held_for_their_tenant_and_for_a_while() {
        let (shared, now, id) = (SharedSpans::default(), Instant::now(), TraceId([1; 16]));
        let [own, other]: [TenantId; 2] = ["a", "b"].map(|name| name.parse().unwrap());
        let pieces = [process(&[], vec![span(&[])])];
        shared.put(&own, (id, 1), &pieces, now);
        shared.put(&own, (id, 2), &pieces, now);
        assert_eq!(shared.get(&own, (id, 1), now).as_ref(), pieces.first());
        assert_eq!(shared.get(&own, (id, 2), now), None);
        assert_eq!(shared.get(&other, (id, 1), now), None);
        let later = now + Duration::from_millis(SHARED_SAMPLE_MS);
        assert_eq!(shared.get(&own, (id, 1), later), None);

        let large = "x".repeat(MAX_SHARED_SPAN_BYTES / 20);
        let pieces = [process(&[("a", &large)], vec![span(&[])])];
        (0..30).for_each(|number| shared.put(&own, (TraceId([number; 16]), 1), &pieces, now));
        assert_eq!(shared.0.lock().len(), 19);
    }
}
