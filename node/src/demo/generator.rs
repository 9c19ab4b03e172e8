//! Generates the stream of export requests. It depends only on the seed and the times at which requests are taken.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use spandrel_model::ids::{SpanId, TraceId, UnixNanos};
use spandrel_model::splitmix::mix;

use super::flows::Outcome;
use super::instance::Instance;
use super::library::{Library, RESOURCES, ResourceIndex};
use super::options::{Grouping, Shape};
use super::outbox::{Outbox, Pending};
use super::plan::LinkTarget;
use super::release::{self, Payment};
use super::services::{INSTANCES, Service};
use super::template::LinkTo;

/// Interval in nanoseconds at which a process exports its spans: the default of the SDKs' batch span processors.
const EXPORT_INTERVAL_NANOS: u64 = 5_000_000_000;
/// Longest delay of a batch of whole traces in nanoseconds, so that a slow stream is visible soon.
const TRACE_BATCH_AGE_NANOS: u64 = 1_000_000_000;
/// Share of the traces with one span that arrives seconds after the others.
const LATE_SHARE: f64 = 0.005;
/// Delay of late spans in nanoseconds.
const LATENESS_NANOS: std::ops::Range<u64> = 2_000_000_000..20_000_000_000;
/// Microseconds that a message waits for a linked notification, before the stretch factor.
const QUEUE_WAIT_US: u64 = 1_500_000;
/// The ratio of the greatest stretch factor to the least, rounded up.
const MOST_STRETCH_RATIO: u64 = 3;
/// The share of linked checkouts that fail after their message, as a part of the share of failed traces. As many
/// notifications fail alone.
const MISHAP_SHARE: f64 = 0.2;
/// Number of recent messages that new traces may link to.
const REMEMBERED_MESSAGES: usize = 64;
/// Example traces of each kind in the final report.
const EXAMPLES_OF_A_KIND: usize = 2;

/// One export request.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The bytes of an `ExportTraceServiceRequest`.
    pub request: Bytes,
    /// When to send it, by the clock that paces the generator.
    pub due: UnixNanos,
    /// Spans in it.
    pub spans: u32,
    /// The contents by trace; empty unless the shape requests a record.
    pub traces: Vec<TracePart>,
}

/// The spans of one trace in one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TracePart {
    /// The trace.
    pub trace_id: TraceId,
    /// Number of spans of the trace in all batches.
    pub trace_spans: u32,
    /// The spans in this batch.
    pub spans: Vec<SpanId>,
    /// Whether a span in this batch has status error.
    pub error: bool,
    /// Whether the trace takes more than a second.
    pub slow: bool,
}

/// An example trace for the final report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Example {
    /// The trace.
    pub trace_id: TraceId,
    /// `failed`, `slow`, `linked`, `unlinked` or `late span`.
    pub kind: &'static str,
}

/// A late span. Sorted by time, then by number, which makes the order total.
struct Late {
    due: u64,
    number: u64,
    resource: ResourceIndex,
    pending: Pending,
}

/// Generates the stream of one connection.
pub struct Generator {
    library: Arc<Library>,
    shape: Shape,
    rng: ChaCha8Rng,
    outbox: Outbox,
    late: BinaryHeap<Reverse<Late>>,
    /// Unix nanoseconds up to which traces are generated.
    timeline: u64,
    /// The time of the payment service's faulty release.
    release_at: u64,
    /// The next export time of each process (grouping by service), or the latest export time of the batch (grouping by
    /// trace, in the first entry).
    export_at: Vec<u64>,
    messages: VecDeque<LinkTo>,
    examples: Vec<Example>,
    made_spans: u64,
    made_traces: u64,
}

impl Generator {
    /// Stream number `stream` of a seed, starting at `start`.
    #[must_use]
    pub fn new(shape: Shape, stream: u64, start: UnixNanos) -> Self {
        Self::with_library(Arc::new(Library::new(&shape)), shape, stream, start)
    }

    /// As [`Generator::new`], with encoded traces that other streams share.
    pub(super) fn with_library(
        library: Arc<Library>,
        shape: Shape,
        stream: u64,
        start: UnixNanos,
    ) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(shape.seed);
        rng.set_stream(stream + 1);
        let export_at = match shape.grouping {
            Grouping::Trace => vec![start.0 + TRACE_BATCH_AGE_NANOS],
            Grouping::Service => (0..RESOURCES)
                .map(|_| start.0 + rng.random_range(0..EXPORT_INTERVAL_NANOS))
                .collect(),
        };
        Self {
            library,
            shape,
            rng,
            outbox: Outbox::new(),
            late: BinaryHeap::new(),
            timeline: start.0,
            release_at: start.0 + release::AFTER_NANOS,
            export_at,
            messages: VecDeque::with_capacity(REMEMBERED_MESSAGES),
            examples: Vec::new(),
            made_spans: 0,
            made_traces: 0,
        }
    }

    /// The next request. With a pace, `now` is ignored and the batch has its due time. Without one, traces end at `now`
    /// and the batch is due at once.
    pub fn next_batch(&mut self, now: UnixNanos) -> Batch {
        if self.shape.nanos_per_span.is_none() {
            self.timeline = self.timeline.max(now.0);
        }
        loop {
            if let Some(resources) = self.ready() {
                return self.batch(resources);
            }
            self.release_late(self.timeline);
            let before = self.made_spans;
            self.add_trace();
            if let Some(nanos) = self.shape.nanos_per_span {
                // Positive and far below 2^53: the duration of a trace at this pace.
                #[allow(
                    clippy::cast_possible_truncation,
                    clippy::cast_sign_loss,
                    clippy::cast_precision_loss
                )]
                let step = (nanos * (self.made_spans - before) as f64) as u64;
                self.timeline += step;
            }
        }
    }

    /// The remaining requests at the end of the stream, including late spans.
    pub fn drain(&mut self) -> Vec<Batch> {
        self.release_late(u64::MAX);
        let mut batches = Vec::new();
        match self.shape.grouping {
            Grouping::Trace if self.outbox.total() > 0 => batches.push(self.batch(0..RESOURCES)),
            Grouping::Trace => {}
            Grouping::Service => {
                for resource in 0..RESOURCES {
                    if self.outbox.waiting(resource) > 0 {
                        batches.push(self.batch(resource..resource + 1));
                    }
                }
            }
        }
        batches
    }

    /// Number of traces generated so far.
    #[must_use]
    pub fn traces(&self) -> u64 {
        self.made_traces
    }

    /// Number of spans generated so far, including pending ones.
    #[must_use]
    pub fn spans(&self) -> u64 {
        self.made_spans
    }

    /// Example traces.
    #[must_use]
    pub fn examples(&self) -> &[Example] {
        &self.examples
    }

    /// The processes of the next request, if one is full or due.
    fn ready(&mut self) -> Option<std::ops::Range<ResourceIndex>> {
        let batch = self.shape.batch_spans;
        if self.shape.grouping == Grouping::Trace {
            let due = self
                .export_at
                .first()
                .is_some_and(|at| *at <= self.timeline);
            if due {
                self.export_at = vec![self.timeline + TRACE_BATCH_AGE_NANOS];
            }
            let full = self.outbox.total() >= batch;
            return (full || due && self.outbox.total() > 0).then_some(0..RESOURCES);
        }
        for resource in 0..RESOURCES {
            let waiting = self.outbox.waiting(resource);
            let at = &mut self.export_at[resource];
            let due = *at <= self.timeline;
            if due {
                *at = self.timeline + EXPORT_INTERVAL_NANOS;
            }
            if waiting >= batch || due && waiting > 0 {
                return Some(resource..resource + 1);
            }
        }
        None
    }

    fn batch(&mut self, resources: std::ops::Range<ResourceIndex>) -> Batch {
        if self.shape.grouping == Grouping::Trace {
            self.export_at = vec![self.timeline + TRACE_BATCH_AGE_NANOS];
        }
        let mut spans = 0;
        let mut record = Record::default();
        let recorded = self.shape.record;
        let library = Arc::clone(&self.library);
        let request = self
            .outbox
            .take(resources, &library, &mut |pending, template| {
                spans += 1;
                if recorded {
                    record.add(pending, template.error, &library);
                }
            });
        Batch {
            request,
            due: UnixNanos(self.timeline),
            spans,
            traces: record.parts,
        }
    }

    /// Generates a trace, and its follow-up trace if it has one.
    fn add_trace(&mut self) {
        let dice: f64 = self.rng.random();
        let errors = if self.is_released() {
            self.shape.errors
        } else {
            self.shape.errors_before
        };
        let outcome = match dice {
            dice if dice < errors => Outcome::Failed,
            dice if dice < errors + self.shape.slow => Outcome::Slow,
            _ => Outcome::Healthy,
        };
        let library = Arc::clone(&self.library);
        let number = self.choose(&library, outcome);
        let mut instance = self.instance();
        let number = with_mishap(&library, number, instance, errors);
        let template = library.trace(number);
        // The notification must be over too, because no span may lie in the future.
        let flow_us = template.follow_up.map_or(0, |number| {
            template.produced_us()
                + QUEUE_WAIT_US
                + library.trace(number).duration_us * MOST_STRETCH_RATIO
        });
        let took = instance.moment(template.duration_us.max(flow_us)) - instance.start;
        let gap = self.rng.random_range(200_000..50_000_000);
        instance.start = self.timeline.saturating_sub(took + gap);
        if self.place(&library, number, instance, &[]) {
            self.example(instance, "late span");
        }
        match outcome {
            Outcome::Failed => self.example(instance, "failed"),
            Outcome::Slow => self.example(instance, "slow"),
            Outcome::Healthy => {}
        }
        let Some(producer) = template.producer else {
            return;
        };
        let message = LinkTo {
            trace_id: instance.trace_id,
            span_id: instance.span_id(producer),
        };
        if let Some(number) = template.follow_up {
            let follow_up = Instance {
                request: instance.request,
                start: instance.moment(template.produced_us() + QUEUE_WAIT_US),
                ..self.instance()
            };
            self.place(&library, number, follow_up, &[message]);
            let is_broken = self.shape.breaks_propagation;
            self.example(follow_up, if is_broken { "unlinked" } else { "linked" });
        }
        if self.messages.len() == REMEMBERED_MESSAGES {
            self.messages.pop_back();
        }
        self.messages.push_front(message);
    }

    /// Chooses the template of a trace. Once the release runs, it causes most failures and delays its share of payments.
    fn choose(&mut self, library: &Library, outcome: Outcome) -> usize {
        if !self.is_released() {
            return library.choose(outcome, &mut self.rng);
        }
        if outcome == Outcome::Failed && self.rng.random_bool(release::FAILURE_SHARE) {
            return library.choose_faulty(&mut self.rng);
        }
        let number = library.choose(outcome, &mut self.rng);
        let is_ordinary = library.trace(number).payment == Some(Payment::Ordinary);
        if is_ordinary && self.rng.random_bool(release::TRAFFIC_SHARE) {
            return library.choose_delayed(outcome, &mut self.rng);
        }
        number
    }

    fn is_released(&self) -> bool {
        self.timeline >= self.release_at
    }

    /// Draws the ids and the stretch factor of a new trace. The caller sets the start.
    fn instance(&mut self) -> Instance {
        let mut trace_id = [0; 16];
        self.rng.fill_bytes(&mut trace_id);
        Instance {
            trace_id,
            seed: self.rng.next_u64(),
            request: self.rng.next_u64(),
            start: 0,
            // A factor of 0.6 to 1.5.
            stretch: self.rng.random_range(39_322..98_304),
        }
    }

    /// Adds the spans of a trace to the outbox, sorted by their end. Returns true if one of them is held back.
    fn place(
        &mut self,
        library: &Library,
        number: usize,
        instance: Instance,
        producers: &[LinkTo],
    ) -> bool {
        let template = library.trace(number);
        let pods = self.rng.next_u64();
        let held_back = (self.rng.random::<f64>() < LATE_SHARE)
            .then(|| self.rng.random_range(0..template.spans.len()));
        for (index, span) in template.spans.iter().enumerate().rev() {
            let service = span.service as usize;
            let mut pod = usize::from((pods >> (service * 5)).to_le_bytes()[0]) % INSTANCES;
            if let (Service::Payment, Some(payment)) = (span.service, template.payment) {
                pod = payment.instance(pod);
            }
            let resource = service * INSTANCES + pod;
            let target = |target: &LinkTarget| match target {
                LinkTarget::Producer => producers.first().copied(),
                LinkTarget::Earlier(n) => self.messages.get(*n).copied(),
            };
            let pending = Pending {
                trace: number,
                span: index,
                instance,
                links: span.link_targets.iter().filter_map(target).collect(),
            };
            self.made_spans += 1;
            // Without the option nothing is drawn, so that a seed gives the same traffic.
            let share = self.shape.late_spans;
            if held_back == Some(index) || (share > 0.0 && self.rng.random_bool(share)) {
                let due = self.timeline + self.rng.random_range(LATENESS_NANOS);
                self.late.push(Reverse(Late {
                    due,
                    number: self.made_spans,
                    resource,
                    pending,
                }));
            } else {
                self.outbox.push(resource, span.scope, pending);
            }
        }
        self.made_traces += 1;
        held_back.is_some()
    }

    fn release_late(&mut self, until: u64) {
        while self
            .late
            .peek()
            .is_some_and(|Reverse(late)| late.due <= until)
        {
            if let Some(Reverse(late)) = self.late.pop() {
                let scope = self.library.span(&late.pending).scope;
                self.outbox.push(late.resource, scope, late.pending);
            }
        }
    }

    fn example(&mut self, instance: Instance, kind: &'static str) {
        let same = self.examples.iter().filter(|example| example.kind == kind);
        if same.count() < EXAMPLES_OF_A_KIND {
            self.examples.push(Example {
                trace_id: TraceId(instance.trace_id),
                kind,
            });
        }
    }
}

/// The template of a trace, or now and then that of its failure on one side of the queue. The trace's own random number
/// decides, so that the traces after it are the same in both cases.
fn with_mishap(library: &Library, number: usize, instance: Instance, errors: f64) -> usize {
    let dice = (mix(!instance.seed) >> 11) as f64 / (1_u64 << 53) as f64;
    match library.trace(number).mishaps {
        Some([of_producer, _]) if dice < errors * MISHAP_SHARE => of_producer,
        Some([_, of_consumer]) if dice < 2.0 * errors * MISHAP_SHARE => of_consumer,
        _ => number,
    }
}

/// Collects the contents of a batch by trace.
#[derive(Default)]
struct Record {
    parts: Vec<TracePart>,
    by_trace: std::collections::BTreeMap<[u8; 16], usize>,
}

impl Record {
    fn add(&mut self, pending: &Pending, error: bool, library: &Library) {
        let template = library.trace(pending.trace);
        let instance = &pending.instance;
        let at = *self.by_trace.entry(instance.trace_id).or_insert_with(|| {
            let took = instance.moment(template.duration_us) - instance.start;
            self.parts.push(TracePart {
                trace_id: TraceId(instance.trace_id),
                trace_spans: u32::try_from(template.spans.len()).unwrap_or(u32::MAX),
                spans: Vec::new(),
                error: false,
                slow: took > 1_000_000_000,
            });
            self.parts.len() - 1
        });
        if let Some(part) = self.parts.get_mut(at) {
            part.spans.push(SpanId(instance.span_id(pending.span)));
            part.error |= error;
        }
    }
}

impl PartialEq for Late {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Late {}

impl PartialOrd for Late {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Late {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.due, self.number).cmp(&(other.due, other.number))
    }
}
