//! Reads whole traces, each span once. Traces are read together as far as memory allows, so that a page of a block is
//! decoded once for all of them.

use std::collections::VecDeque;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::evaluate::{Projection, TraceQuery};
use spandrel_model::otlp::RawContext;
use spandrel_runtime::{Shared, TraceSpans};
use spandrel_storage::block::FragmentLocation;
use xxhash_rust::xxh3::xxh3_64;

use crate::limits::{
    EVALUATION_BYTES_PER_BYTE, EVALUATION_BYTES_PER_SPAN, MAX_EVALUATION_BYTES, MAX_GROUP_BYTES,
    SEARCH_GROUP,
};
use crate::paid::Paid;
use crate::reader::{TraceParts, visit_record};

/// The spans of a trace.
#[derive(Debug, Default)]
pub(crate) struct WholeTrace {
    pub(crate) spans: TraceSpans,
    /// The number of its records and fragments that cannot be read.
    pub(crate) unreadable: u64,
    seen: HashSet<u64, FixedState>,
}

impl WholeTrace {
    /// Adds a span unless it has it.
    pub(crate) fn push(&mut self, context: &RawContext<'_>, span: &[u8]) {
        if self.is_new(span) {
            self.spans.push(context, span);
        }
    }

    /// Returns true the first time that it sees a span.
    fn is_new(&mut self, span: &[u8]) -> bool {
        self.seen.insert(xxh3_64(span))
    }

    /// Its memory, with the unused half of a buffer that grows, and with so many bytes for evaluating each span.
    pub(crate) fn memory_bytes(&self, span_bytes: usize) -> usize {
        self.spans.bytes() * EVALUATION_BYTES_PER_BYTE + self.spans.len() * span_bytes
    }
}

/// Reads the traces of one search in their order.
pub(crate) struct WholeReader {
    /// Traces that were read ahead.
    ahead: VecDeque<WholeTrace>,
    /// The credit for these, and for the trace that was returned last.
    paid: Paid,
    /// How many traces are tried together. It shrinks if they are large.
    together: usize,
    /// Memory for evaluating a span, beside what grows with its size.
    span_bytes: usize,
    projection: Projection,
}

impl WholeReader {
    pub(crate) fn new(shared: &Shared, query: &TraceQuery) -> Self {
        Self {
            span_bytes: EVALUATION_BYTES_PER_SPAN + query.bytes_per_span(),
            projection: query.projection().clone(),
            ahead: VecDeque::new(),
            paid: Paid::new(&shared.pool),
            together: SEARCH_GROUP,
        }
    }

    /// The first of the traces; `None` if there is no memory for it. The next call must name the remaining ones.
    pub(crate) fn next<'a>(
        &mut self,
        shared: &Shared,
        traces: impl Iterator<Item = &'a TraceParts>,
    ) -> Option<WholeTrace> {
        self.next_from(shared, traces, |group, traces, projection| {
            group.read(shared, traces, projection);
        })
    }

    /// [`Self::next`] for traces whose spans `read` adds to a group.
    pub(crate) fn next_from<'a, T: 'a>(
        &mut self,
        shared: &Shared,
        traces: impl Iterator<Item = &'a T>,
        read: impl Fn(&mut Group<'_>, &[&T], &Projection),
    ) -> Option<WholeTrace> {
        if self.ahead.is_empty() {
            let traces: Vec<&T> = traces.take(self.together).collect();
            self.read_ahead(shared, &traces, read);
        }
        self.ahead.pop_front()
    }

    /// Reads as many of the first traces as fit.
    fn read_ahead<T>(
        &mut self,
        shared: &Shared,
        mut traces: &[&T],
        read: impl Fn(&mut Group<'_>, &[&T], &Projection),
    ) {
        while !traces.is_empty() {
            self.paid = Paid::new(&shared.pool);
            let most_bytes = match traces.len() {
                1 => MAX_EVALUATION_BYTES,
                _ => MAX_GROUP_BYTES,
            };
            let empty = traces.iter().map(|_| WholeTrace::default()).collect();
            let mut group = Group::new(empty, (self.span_bytes, most_bytes), &mut self.paid);
            read(&mut group, traces, &self.projection);
            if group.fits {
                if group.bytes < MAX_GROUP_BYTES / 4 {
                    self.together = (self.together * 2).min(SEARCH_GROUP);
                }
                self.ahead = group.traces.into();
                return;
            }
            self.together = traces.len().div_ceil(4);
            traces = &traces[..self.together.min(traces.len() - 1)];
        }
    }
}

/// Traces that are being read together.
pub(crate) struct Group<'a> {
    traces: Vec<WholeTrace>,
    /// The memory for their spans and for evaluating them.
    bytes: usize,
    span_bytes: usize,
    most_bytes: usize,
    paid: &'a mut Paid,
    /// False once a span was left out for lack of memory.
    fits: bool,
}

impl<'a> Group<'a> {
    /// A group that pays for the spans that it adds to these traces.
    pub(crate) fn new(
        traces: Vec<WholeTrace>,
        (span_bytes, most_bytes): (usize, usize),
        paid: &'a mut Paid,
    ) -> Self {
        Self {
            traces,
            bytes: 0,
            span_bytes,
            most_bytes,
            paid,
            fits: true,
        }
    }

    /// The traces; `None` if a span did not fit.
    pub(crate) fn into_traces(self) -> Option<Vec<WholeTrace>> {
        self.fits.then_some(self.traces)
    }

    /// Adds the `stored` fragments of each trace.
    pub(crate) fn read_stored(
        &mut self,
        shared: &Shared,
        stored: &[Vec<FragmentLocation>],
        projection: Option<&Projection>,
    ) {
        let (mut single, mut others) = (Vec::new(), Vec::new());
        for (trace, (fragments, whole)) in stored.iter().zip(&self.traces).enumerate() {
            let is_single = fragments.len() == 1 && whole.spans.is_empty();
            let list = if is_single { &mut single } else { &mut others };
            list.extend(fragments.iter().map(|one| (trace, one.clone())));
        }
        if let Some(projection) = projection {
            self.read_projected(shared, single.clone(), projection);
            single.retain(|(trace, _)| self.traces[*trace].spans.is_empty());
        }
        let (owners, fragments): (Vec<_>, Vec<_>) = single.into_iter().chain(others).unzip();
        if self.fits {
            self.read_fragments(shared, &owners, &fragments);
        }
    }

    fn read(&mut self, shared: &Shared, traces: &[&TraceParts], projection: &Projection) {
        let single = traces.iter().enumerate().filter_map(|(trace, parts)| {
            let is_single = parts.references.is_empty() && parts.fragments.len() == 1;
            Some((
                trace,
                parts.fragments.front().filter(|_| is_single)?.clone(),
            ))
        });
        self.read_projected(shared, single.collect(), projection);
        if !self.fits {
            return;
        }
        let unread = traces.iter().enumerate();
        let unread =
            Vec::from_iter(unread.filter(|(trace, _)| self.traces[*trace].spans.is_empty()));
        for &(trace, parts) in &unread {
            for &lsn in &parts.references {
                let mut push = |context: &RawContext<'_>, span: &[u8]| {
                    self.push(trace, context, span);
                };
                if let Err(error) = visit_record(shared, parts, lsn, &mut push) {
                    self.traces[trace].unreadable += 1;
                    tracing::warn!(%error, trace = %parts.trace_id, "record left out of a search");
                }
                if !self.fits {
                    return;
                }
            }
        }
        let fragments = unread
            .into_iter()
            .flat_map(|(trace, parts)| parts.fragments.iter().map(move |one| (trace, one.clone())));
        let (owners, fragments): (Vec<usize>, Vec<FragmentLocation>) = fragments.unzip();
        self.read_fragments(shared, &owners, &fragments);
    }

    /// Reads only what the query needs of the traces that are one fragment, because that has no span twice. A trace stays
    /// empty if this fails.
    fn read_projected(
        &mut self,
        shared: &Shared,
        single: Vec<(usize, FragmentLocation)>,
        projection: &Projection,
    ) {
        let (owners, fragments): (Vec<usize>, Vec<FragmentLocation>) = single.into_iter().unzip();
        let blocks = &shared.storage.blocks;
        let _ = blocks.visit_projected(&fragments, projection, &mut |at, context, _, span| {
            self.push_distinct(owners[at], context, span);
        });
        for (fragment, trace) in fragments.iter().zip(owners) {
            if self.traces[trace].spans.len() != fragment.rows as usize {
                self.traces[trace] = WholeTrace::default();
            }
        }
    }

    fn read_fragments(
        &mut self,
        shared: &Shared,
        owners: &[usize],
        fragments: &[FragmentLocation],
    ) {
        let blocks = &shared.storage.blocks;
        let mut added = vec![0_u32; fragments.len()];
        // This skips damage and stops at other errors. A fragment that lacks spans then is read again, to learn why.
        let _ = blocks.visit_all(fragments, &mut |at, context, _, span| {
            added[at] += 1;
            self.push(owners[at], context, span);
        });
        for ((fragment, &trace), added) in fragments.iter().zip(owners).zip(added) {
            if added >= fragment.rows || !self.fits {
                continue;
            }
            let read = blocks.visit(fragment, &mut |context, _, span| {
                self.push(trace, context, span);
            });
            if let Err(error) = read {
                self.traces[trace].unreadable += 1;
                tracing::warn!(%error, trace = %fragment.trace_id, "fragment left out of a query");
            }
        }
    }

    /// Counts a fragment of a trace that cannot be read.
    pub(crate) fn note_unreadable(&mut self, trace: usize) {
        self.traces[trace].unreadable += 1;
    }

    /// Returns false if the trace has the span already, or if it does not fit.
    pub(crate) fn push(&mut self, trace: usize, context: &RawContext<'_>, span: &[u8]) -> bool {
        self.traces[trace].is_new(span) && self.push_distinct(trace, context, span)
    }

    /// Returns false if the span does not fit.
    pub(crate) fn push_distinct(
        &mut self,
        trace: usize,
        context: &RawContext<'_>,
        span: &[u8],
    ) -> bool {
        let trace = &mut self.traces[trace];
        if !self.fits {
            return false;
        }
        let before = trace.memory_bytes(self.span_bytes);
        trace.spans.push(context, span);
        self.bytes += trace.memory_bytes(self.span_bytes) - before;
        self.fits = self.bytes <= self.most_bytes && self.paid.covers(self.bytes);
        self.fits
    }
}
