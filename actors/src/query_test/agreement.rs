//! Every kind of query meets the same traces while they are open, in blocks, on several holders and in archives. Each
//! answer is complete, and equals an evaluation of the spans that were sent.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span};
use spandrel_model::ids::UnixNanos;
use spandrel_model::otlp::visit_spans;
use spandrel_model::ports::{Query, TraceLookup};
use spandrel_model::search::{NamesKind, SearchOrder, SearchRequest};
use spandrel_model::tenancy::Author;
use spandrel_runtime::Clock;
use spandrel_test_spans::text;

use super::cluster::support::cold::{finished, turn_on};
use super::cluster::support::members::{Cluster, stop_all};
use super::cluster::support::{TestNode, pass};
use super::cluster::{id, read, tenant, uncached};
use super::cold::{next_hour, send, settle};
use super::lists::listed;
use super::predicates::Numbers;
use super::series::{complete, instant, sum};
use super::survey::check_survey;
use super::traceql::{
    duration_of, evaluated, is_in_range, pages, random_request, search_for, spans_of,
};
use crate::archive_scan::ArchiveScan;

const SECOND: u64 = UnixNanos::PER_SECOND;
const WAVE_TRACES: u8 = 8;

/// The spans that were sent, by trace.
struct Sent {
    traces: BTreeMap<u8, Vec<ResourceSpans>>,
    /// The first spans of the last wave, which are sent last.
    held: Vec<(u8, ResourceSpans)>,
    /// The earliest start of each wave.
    waves: Vec<UnixNanos>,
    numbers: Numbers,
}

fn start_of(trace: &[ResourceSpans]) -> u64 {
    spans_of(trace)
        .map(|span| span.start_time_unix_nano)
        .min()
        .unwrap()
}

impl Sent {
    fn new(seed: u64) -> Self {
        Self {
            traces: BTreeMap::new(),
            held: Vec::new(),
            waves: Vec::new(),
            numbers: Numbers(seed),
        }
    }

    /// Sends a wave of traces without their first spans, which start up to seven seconds before all others.
    async fn begin_wave(&mut self, node: &TestNode) {
        let (first, known) = (
            node.clock.now().minus(20 * SECOND),
            u8::try_from(self.traces.len()).unwrap(),
        );
        self.waves.push(first);
        for trace in known + 1..=known + WAVE_TRACES {
            let mut spans = self.numbers.tree(
                trace,
                first.plus(7 * SECOND + u64::from(trace - known) * SECOND / 4),
            );
            let mut root = spans.remove(0);
            root.scope_spans[0].spans[0].start_time_unix_nano -=
                self.numbers.of(&[0, 2, 5, 7]) * SECOND;
            spans[0].scope_spans[0].spans[0]
                .attributes
                .push(text("job", format!("job-{}", trace / 2)));
            send(node, &tenant(), spans.clone()).await;
            self.held.push((trace, root));
            self.traces.insert(trace, spans);
        }
        pass(1).await;
    }

    async fn end_wave(&mut self, node: &TestNode) {
        for (trace, root) in self.held.drain(..) {
            send(node, &tenant(), vec![root.clone()]).await;
            self.traces.get_mut(&trace).unwrap().insert(0, root);
        }
        pass(1).await;
    }

    async fn check(&mut self, node: &TestNode, when: &str) {
        let port = &*uncached(node);
        for request in self.searches() {
            self.check_search(port, &request, when).await;
        }
        self.check_series(port, when).await;
        self.check_lists(port, when).await;
        for (trace, spans) in &self.traces {
            let TraceLookup::Found(answer) = port.trace(&tenant(), id(*trace)).await.unwrap()
            else {
                panic!("{when}: trace {trace} is absent");
            };
            assert_eq!(
                (&answer.missing, answer.extent.unwrap().start.0),
                (&Vec::new(), start_of(spans)),
                "{when}"
            );
            let sent = spans_of(spans).map(|span| <[u8; 8]>::try_from(&span.span_id[..]).unwrap());
            assert_eq!(read(answer).await.0, sent.collect(), "{when}");
        }
    }

    /// Searches by each way to find candidates, in all times and on both sides of an edge that runs through each wave.
    fn searches(&mut self) -> Vec<SearchRequest> {
        let mut requests = Vec::new();
        for (wave, first) in self.waves.iter().enumerate() {
            let job = format!(
                r#"{{ span.job = "job-{}" }}"#,
                wave * usize::from(WAVE_TRACES) / 2 + 1 + self.numbers.below(3)
            );
            for query in [
                "{}",
                "{ status = error }",
                &job,
                r#"{ span.job =~ "job.*" }"#,
                "{} | count() > 2",
            ] {
                for (from, to) in [(0, 6), (6, 12), (0, 12)] {
                    let mut request = search_for(query, self.numbers.of(&[1, 3, 50]));
                    (request.filter.from, request.filter.to) =
                        (first.plus(from * SECOND), first.plus(to * SECOND));
                    request.filter.overlaps = self.numbers.below(4) == 0;
                    request.order = self.numbers.of(&[
                        SearchOrder::Newest,
                        SearchOrder::Newest,
                        SearchOrder::Slowest,
                    ]);
                    requests.push(request);
                }
            }
            requests.extend([(); 2].map(|()| SearchRequest {
                include_dropped: false,
                ..random_request(&mut self.numbers, *first)
            }));
        }
        requests
    }

    async fn check_search(&self, port: &dyn Query, request: &SearchRequest, when: &str) {
        let matching = self.traces.iter().filter(|(_, spans)| {
            is_in_range(&request.filter, spans) && evaluated(&request.filter.query, spans).is_some()
        });
        let mut expected = Vec::from_iter(
            matching
                .map(|(trace, spans)| (*trace, start_of(spans), duration_of(spans), spans.len())),
        );
        expected.sort_by_key(|one| {
            Reverse(if request.order == SearchOrder::Newest {
                one.1
            } else {
                one.2
            })
        });
        let found = pages(port, request.clone()).await.into_iter();
        let found = Vec::from_iter(found.map(|one| {
            (
                one.trace_id.0[15],
                one.start.0,
                one.duration,
                one.span_count as usize,
            )
        }));
        assert_eq!(
            found, expected,
            "{when}: {} {request:?}",
            request.filter.query
        );
        check_survey(port, request).await;
    }

    async fn check_series(&self, port: &dyn Query, when: &str) {
        type Counts = fn(&[ResourceSpans], &Span) -> bool;
        let selections: [(&str, Counts); 3] = [
            ("{}", |_, _| true),
            ("{ status = error }", |_, span| span.status.is_some()),
            ("{} > {}", |trace, span| {
                spans_of(trace).any(|one| one.span_id == span.parent_span_id)
            }),
        ];
        for (selection, counts) in selections {
            let spans = self
                .traces
                .values()
                .flat_map(|trace| spans_of(trace).map(move |span| f64::from(counts(trace, span))));
            let answer = complete(port, instant(&format!("{selection} | count_over_time()"))).await;
            assert!(
                (sum(&answer) - spans.sum::<f64>()).abs() < 0.01,
                "{when}: {selection}: {}",
                sum(&answer)
            );
        }
    }

    async fn check_lists(&self, port: &dyn Query, when: &str) {
        let of = |service: &str| {
            let name = text("service.name", service);
            Vec::from_iter(
                self.traces
                    .values()
                    .flatten()
                    .filter(|one| one.resource.as_ref().unwrap().attributes.contains(&name))
                    .cloned(),
            )
        };
        let services = ["shop", "cart", "mail"]
            .into_iter()
            .filter(|one| !of(one).is_empty());
        let attributes = self
            .traces
            .values()
            .flat_map(|trace| spans_of(trace))
            .flat_map(|span| &span.attributes);
        for (kind, expected) in [
            (
                NamesKind::Services,
                BTreeSet::from_iter(services.map(str::to_owned)),
            ),
            (
                NamesKind::Operations {
                    service: "cart".into(),
                },
                spans_of(&of("cart"))
                    .map(|span| span.name.clone())
                    .collect(),
            ),
            (
                NamesKind::Tags,
                attributes
                    .map(|one| one.key.clone())
                    // The events have no time, so ingest marks their spans.
                    .chain(["service.name".into(), "spandrel.changed".into()])
                    .collect(),
            ),
            (
                NamesKind::TagValues { key: "job".into() },
                self.traces
                    .keys()
                    .map(|trace| format!("job-{}", trace / 2))
                    .collect(),
            ),
        ] {
            assert_eq!(listed(port, kind).await, expected, "{when}");
        }
    }

    /// Reads the store without the cluster, on both sides of the edge in each wave.
    async fn check_export(&self, node: &TestNode) {
        let url = node
            .node
            .shared
            .cold
            .settings(&node.node.cluster())
            .tier
            .clone()
            .unwrap()
            .url;
        for from in self
            .waves
            .iter()
            .flat_map(|first| [*first, first.plus(6 * SECOND)])
        {
            let (range, store) = (
                from..from.plus(6 * SECOND),
                node.node.shared.cold.store(url.as_deref()).unwrap(),
            );
            let (mut scan, mut found) = (
                ArchiveScan::open(store, &tenant(), range.clone())
                    .await
                    .unwrap(),
                (0, 0),
            );
            while let Some(pieces) = scan.next_page().await.unwrap() {
                for piece in pieces {
                    found.0 += usize::from(piece.is_new_trace);
                    visit_spans(&piece.traces_data, &mut |_, _| found.1 += 1).unwrap();
                }
            }
            let sent = self
                .traces
                .values()
                .filter(|spans| range.contains(&UnixNanos(start_of(spans))));
            assert_eq!(
                found,
                (sent.clone().count(), sent.flatten().count()),
                "{range:?}"
            );
        }
    }

    /// Divides a wave between two hours, and then moves one hour after the other.
    async fn check_hours(&mut self, nodes: &[&TestNode]) {
        let (node, asked) = (nodes[0], nodes[nodes.len() - 1]);
        next_hour(node).await;
        self.begin_wave(node).await;
        settle(nodes).await;
        next_hour(node).await;
        self.end_wave(node).await;
        settle(nodes).await;
        self.check(asked, "in two hours").await;
        // A follower may store its last spans after it has archived the hour, and then archives it again.
        for _ in 0..4 {
            next_hour(node).await;
            settle(nodes).await;
        }
        for (older_than, blocks) in [(4 * 3_600, 1), (0, 0)] {
            node.node
                .cold()
                .start_move(&Author::default(), older_than)
                .await
                .unwrap();
            assert_eq!(finished(&node.node).await.error, None);
            assert_eq!(
                node.node.shared.storage.blocks.buckets().unwrap().len(),
                blocks
            );
            self.check(asked, &format!("archived, with {blocks} blocks left"))
                .await;
        }
        self.check_export(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn all_tiers_agree_with_the_sent_spans() {
    let (cluster, mut sent) = (Cluster::new(), Sent::new(64));
    let node = cluster.test_node(cluster.found().await);
    turn_on(&node.node).await;
    sent.begin_wave(&node).await;
    sent.check(&node, "without their first spans").await;
    sent.end_wave(&node).await;
    sent.check(&node, "in memory").await;
    sent.begin_wave(&node).await;
    settle(&[&node]).await;
    sent.end_wave(&node).await;
    sent.check(&node, "partly in a block").await;
    settle(&[&node]).await;
    sent.check(&node, "in a block").await;
    sent.check_hours(&[&node]).await;
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn all_holders_agree_with_the_sent_spans() {
    let (cluster, mut sent) = (Cluster::new(), Sent::new(65));
    let first = super::drops::found_with_two_replicas(&cluster).await;
    turn_on(&first.node).await;
    sent.begin_wave(&first).await;
    settle(&[&first]).await;
    let nodes = super::drops::grow(&cluster, first).await;
    sent.end_wave(&nodes[1]).await;
    sent.check(&nodes[2], "after two joins").await;
    settle(&nodes.each_ref()).await;
    sent.check(&nodes[0], "in the blocks of several holders")
        .await;
    sent.check_hours(&nodes.each_ref()).await;
    stop_all(nodes.map(|node| node.node)).await;
}
