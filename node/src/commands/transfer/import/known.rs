//! Leaves out the spans that the cluster has already. A node merges only equal bytes, and a span that has been JSON is
//! seldom encoded as its SDK encoded it, so it would be stored and counted twice.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use spandrel_api::client::{Client, TraceReply};
use spandrel_model::ids::TraceId;
use spandrel_model::otlp::{
    RawContext, RawSpan, TracesDataWriter, marked_as_imported, may_have_placeholders, service_of,
    visit_placeholders, visit_spans,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::commands::query::is_absence;
use crate::commands::transfer::limits::{PROMOTIONS_AT_ONCE, REMEMBERED_SPANS, ROUNDED_NANOS};
use crate::commands::transfer::retry::Retries;
use crate::commands::transfer::trace_id;

/// A span as far as every format keeps it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SpanKey {
    trace: TraceId,
    /// A hash of its id, kind, service and name. Some tracers give both sides of a call the same id. A placeholder has another
    /// hash than the span that it stands for.
    names: u64,
    start: u64,
    end: u64,
}

impl SpanKey {
    fn of(context: &RawContext<'_>, span: &[u8]) -> Option<Self> {
        let span = RawSpan::read(span);
        let names = [
            span.span_id,
            service_of(context.resource).as_bytes(),
            span.name,
            &[span.is_placeholder.into()],
        ];
        Some(Self {
            trace: trace_id(span.trace_id)?,
            names: names
                .iter()
                .fold(span.kind as u64, |seed, name| xxh3_64_with_seed(name, seed)),
            start: span.start,
            end: span.end,
        })
    }
}

/// The spans that the cluster has of the latest traces of an import, including those that the import has sent.
#[derive(Default)]
pub(super) struct KnownSpans {
    traces: BTreeSet<TraceId>,
    spans: BTreeSet<SpanKey>,
    /// The traces that were not read whole, each with the cause.
    unread: BTreeMap<TraceId, String>,
    /// One for each of these traces of which spans are sent, and one for the first placeholder. The caller takes them.
    pub(super) warnings: Vec<String>,
    has_sent_placeholder: bool,
}

impl KnownSpans {
    /// Fetches the traces that it does not know.
    pub(super) async fn look_up(
        &mut self,
        client: &Client,
        retries: &Retries,
        mut traces: BTreeSet<TraceId>,
    ) -> anyhow::Result<()> {
        if self.spans.len() > REMEMBERED_SPANS {
            self.traces.retain(|id| traces.contains(id));
            self.unread.retain(|id, _| traces.contains(id));
            self.spans.retain(|key| traces.contains(&key.trace));
        }
        traces.retain(|id| self.traces.insert(*id));
        let fetches = stream::iter(traces).map(async |id| {
            let text = id.to_string();
            (id, retries.call(async || client.trace(&text).await).await)
        });
        let mut fetches = fetches.buffer_unordered(PROMOTIONS_AT_ONCE);
        while let Some((id, fetched)) = fetches.next().await {
            match fetched {
                Ok(trace) => self.add(id, &trace)?,
                Err(error) if error.is_retryable() || error.refusal().is_none() => {
                    return Err(error).with_context(|| {
                        format!("it is unknown whether the cluster has the trace {id}")
                    });
                }
                Err(error) if error.refusal().is_some_and(is_absence) => {}
                Err(error) => drop(self.unread.insert(id, error.to_string())),
            }
        }
        Ok(())
    }

    fn add(&mut self, id: TraceId, trace: &TraceReply) -> anyhow::Result<()> {
        visit_spans(&trace.traces_data, &mut |context, span| {
            self.spans.extend(SpanKey::of(context, span))
        })?;
        if let Some(part) = trace.head.missing.first() {
            self.unread
                .insert(id, format!("node {}: {}", part.node, part.reason));
        }
        Ok(())
    }

    /// Whether it knows a span with these names, whose times differ only by rounding. Jaeger rounds the duration and not the end.
    /// A span without a time is stored with a substitute, so any time fits it.
    fn has(&self, key: SpanKey) -> bool {
        let first = SpanKey {
            start: key.start.saturating_sub(ROUNDED_NANOS),
            end: 0,
            ..key
        };
        let last = SpanKey {
            start: if key.start == 0 {
                u64::MAX
            } else {
                key.start.saturating_add(ROUNDED_NANOS)
            },
            end: u64::MAX,
            ..key
        };
        let nanos = |it: &SpanKey| it.end.saturating_sub(it.start);
        let differences = |known: &SpanKey| {
            known
                .end
                .abs_diff(key.end)
                .min(nanos(known).abs_diff(nanos(&key)))
        };
        self.spans
            .range(first..=last)
            .any(|known| key.start == 0 || differences(known) <= ROUNDED_NANOS)
    }

    /// A request with the new spans, marked as imported, and the trace of each known one.
    pub(super) fn remove_from(
        &mut self,
        request: &[u8],
    ) -> anyhow::Result<(Bytes, Vec<Option<TraceId>>)> {
        let (mut new, mut known) = (TracesDataWriter::new(), Vec::new());
        visit_spans(
            request,
            &mut |context, span| match SpanKey::of(context, span) {
                Some(key) if self.has(key) => known.push(Some(key.trace)),
                key => {
                    self.spans.extend(key);
                    if let Some((id, cause)) =
                        key.and_then(|key| self.unread.remove_entry(&key.trace))
                    {
                        self.warnings.push(format!(
                            "the trace {id} was not read whole, so some of its spans may now be there twice; {cause}"
                        ));
                    }
                    let resource = &marked_as_imported(context.resource);
                    new.push(
                        &RawContext {
                            resource,
                            ..*context
                        },
                        span,
                    );
                }
            },
        )?;
        let new = new.finish();
        if may_have_placeholders(&new) {
            visit_placeholders(&new, &mut |limit| {
                if !std::mem::replace(&mut self.has_sent_placeholder, true) {
                    self.warnings.push(format!(
                        "the limit {} has cut some traces: set it for this tenant too, or search results do not mark them",
                        limit.name()
                    ));
                }
            });
        }
        Ok((new, known))
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::Span;
    use spandrel_model::otlp::CUT_KEY;
    use spandrel_test_spans::{encoded, of_service, text};

    use super::*;

    #[test]
    fn a_placeholder_stands_only_for_itself_and_a_partial_trace_gets_a_warning() {
        let span = |id, is_cut: bool| Span {
            trace_id: vec![1; 16],
            span_id: vec![id; 8],
            attributes: Vec::from_iter(is_cut.then(|| text(CUT_KEY, "trace_spans"))),
            ..Span::default()
        };
        let stored = [span(1, false), span(2, true)];
        let part = serde_json::json!({"node": "2", "shards": [], "from": "2026-01-01T00:00:00Z", "to": "2026-01-01T00:00:00Z", "reason": "it is down"});
        let head = serde_json::json!({"traceId": "01", "state": "kept", "complete": false, "missing": [part], "cutBy": ["trace_spans"]});
        let trace = TraceReply {
            head: serde_json::from_value(head).unwrap(),
            traces_data: encoded([of_service("shop", stored)]).into(),
        };
        let mut known = KnownSpans::default();
        known.add(TraceId([1; 16]), &trace).unwrap();
        for (id, is_cut, is_known) in [(1, false, true), (2, true, true), (2, false, false)] {
            let request = encoded([of_service("shop", [span(id, is_cut)])]);
            assert_eq!(known.remove_from(&request).unwrap().0.is_empty(), is_known);
            assert_eq!(known.warnings.len(), usize::from(!is_known));
        }
        assert!(known.warnings[0].ends_with("twice; node 2: it is down"));
        let cut = encoded([of_service("shop", [span(3, true), span(4, true)])]);
        known.remove_from(&cut).unwrap();
        assert!(matches!(&known.warnings[1..], [only] if only.contains("trace_spans")));
    }

    #[test]
    fn a_span_is_known_despite_rounded_times_but_not_with_another_name_or_kind() {
        let mut known = KnownSpans::default();
        let mut is_known = |service, name: &str, kind, (start, end)| {
            let span = Span {
                trace_id: vec![1; 16],
                span_id: vec![2; 8],
                name: name.to_owned(),
                kind,
                start_time_unix_nano: start,
                end_time_unix_nano: end,
                ..Span::default()
            };
            let (new, removed) = known
                .remove_from(&encoded([of_service(service, [span])]))
                .unwrap();
            assert_ne!(new.is_empty(), removed.is_empty());
            visit_spans(&new, &mut |context, _| {
                assert!(spandrel_model::otlp::is_imported(context.resource))
            })
            .unwrap();
            new.is_empty()
        };
        assert!(!is_known("shop", "GET", 2, (5_900, 9_800)));
        assert!(
            is_known("shop", "GET", 2, (5_000, 8_000)),
            "as Jaeger rounds it"
        );
        assert!(is_known("shop", "GET", 2, (6_000, 10_000)));
        assert!(!is_known("shop", "GET", 2, (5_900, 10_900)));
        assert!(!is_known("shop", "GET", 2, (4_000, 9_800)));
        assert!(!is_known("pay", "GET", 2, (5_900, 9_800)));
        assert!(!is_known("shop", "PUT", 2, (5_900, 9_800)));
        assert!(!is_known("shop", "GET", 3, (5_900, 9_800)));
        assert!(is_known("shop", "GET", 3, (0, 0)), "without a time");
        assert!(!is_known("shop", "GET", 4, (0, 0)));
    }
}
