//! Reads whole traces, each span once. Traces are read together as far as memory allows, so that a page is
//! decoded once for all of them.

use std::collections::VecDeque;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::evaluate::{Projection, TraceQuery};
use spandrel_model::otlp::RawContext;
use spandrel_model::stop;
use spandrel_runtime::{Shared, TraceSpans};
use spandrel_storage::block::FragmentLocation;
use spandrel_storage::page::{EncodedPage, PlacedFragment};
use xxhash_rust::xxh3::xxh3_64;

use super::{Located, by_part};
use crate::coverage::Gap;
use crate::limits::{
    EVALUATION_BYTES_PER_BYTE, EVALUATION_BYTES_PER_SPAN, FRAGMENTS_READ_AT_ONCE,
    MAX_EVALUATION_BYTES, MAX_GROUP_BYTES, SEARCH_GROUP, UNREDUCED_TRACE_BYTES,
};
use crate::paid::Paid;
use crate::store::Store;
use crate::store::archives::parts::Loaded;

/// The spans of a trace.
#[derive(Debug, Clone, Default)]
pub(crate) struct WholeTrace {
    pub(crate) spans: TraceSpans,
    /// Some of its spans cannot be read, which the store has noted.
    pub(crate) has_gaps: bool,
    seen: HashSet<u64, FixedState>,
}

impl WholeTrace {
    /// Adds a span unless it has it. Once the trace is large, it takes only the parts that the query reads.
    pub(crate) fn push(
        &mut self,
        context: &RawContext<'_>,
        span: &[u8],
        read: Option<&Projection>,
    ) {
        if self.seen.insert(xxh3_64(span)) {
            let read = read.filter(|_| self.spans.bytes() > UNREDUCED_TRACE_BYTES);
            let reduced = read.and_then(|read| read.reduce(span));
            self.spans.push(context, reduced.as_deref().unwrap_or(span));
        }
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
            paid: Paid::new(shared),
            together: SEARCH_GROUP,
        }
    }

    /// The first of the traces; `None` if there is no memory for it. The next call must name the remaining ones.
    pub(crate) fn next<'a>(
        &mut self,
        store: &Store,
        loaded: &Loaded,
        traces: impl Iterator<Item = &'a Located>,
    ) -> Option<WholeTrace> {
        let mut located = Vec::from_iter(traces.take(if self.ahead.is_empty() {
            self.together
        } else {
            0
        }));
        while !located.is_empty() {
            self.paid = Paid::new(&store.shared);
            let most_bytes = match located.len() {
                1 => MAX_EVALUATION_BYTES,
                _ => MAX_GROUP_BYTES,
            };
            let empty = located.iter().map(|_| WholeTrace::default()).collect();
            let group = Group::new(
                store,
                (&located, empty),
                (self.span_bytes, most_bytes),
                &mut self.paid,
            );
            if let Some(traces) = group.read(loaded, Some(&self.projection)) {
                if traces
                    .iter()
                    .map(|one| one.memory_bytes(self.span_bytes))
                    .sum::<usize>()
                    < MAX_GROUP_BYTES / 4
                {
                    self.together = (self.together * 2).min(SEARCH_GROUP);
                }
                self.ahead = traces.into();
                break;
            }
            self.together = located.len().div_ceil(4);
            located.truncate(self.together.min(located.len() - 1));
        }
        self.ahead.pop_front()
    }
}

/// Traces that are being read together.
pub(crate) struct Group<'a> {
    store: &'a Store,
    located: &'a [&'a Located],
    traces: Vec<WholeTrace>,
    /// The memory for their spans and for evaluating them.
    bytes: usize,
    span_bytes: usize,
    most_bytes: usize,
    paid: &'a mut Paid,
    /// The parts of spans that the query reads; `None` for all.
    projection: Option<&'a Projection>,
    /// False once a span was left out for lack of memory.
    fits: bool,
}

impl<'a> Group<'a> {
    /// A group that pays for the spans that it adds to these traces.
    pub(crate) fn new(
        store: &'a Store,
        (located, traces): (&'a [&'a Located], Vec<WholeTrace>),
        (span_bytes, most_bytes): (usize, usize),
        paid: &'a mut Paid,
    ) -> Self {
        Self {
            store,
            located,
            traces,
            bytes: 0,
            span_bytes,
            most_bytes,
            paid,
            projection: None,
            fits: true,
        }
    }

    /// Adds the spans of all places; `None` if they do not fit. Of a trace that is one fragment it reads only the
    /// projection, because that has no span twice.
    pub(crate) fn read(
        mut self,
        loaded: &Loaded,
        projection: Option<&'a Projection>,
    ) -> Option<Vec<WholeTrace>> {
        self.projection = projection;
        let store = self.store;
        for (at, trace) in self.located.iter().enumerate() {
            for &lsn in &trace.records {
                if let Err(error) = store.visit_record(trace.key(), lsn, &mut |context, span| {
                    self.push((at, None), context, span)
                }) {
                    self.lacks(at, Gap::damaged(error));
                }
                self.fits.then_some(())?;
            }
        }
        let is_single = |at: &usize| {
            projection.is_some()
                && self.located[*at].pages() == 1
                && self.traces[*at].spans.is_empty()
        };
        let (single, others): (Vec<usize>, Vec<usize>) =
            (0..self.traces.len()).partition(is_single);
        self.read_fragments(&single, projection);
        self.read_fragments(&others, None);
        for (place, owners) in by_part(self.located) {
            let read = loaded.page(place).and_then(|page| {
                let is_single = |at: &&usize| {
                    single.binary_search(at).is_ok()
                        && page.fragments_of(self.located[**at].key()).len() == 1
                };
                let (single, others): (Vec<usize>, Vec<usize>) = owners.iter().partition(is_single);
                self.read_part(page, &single, projection)?;
                self.read_part(page, &others, None)
            });
            if let Err(gap) = read {
                owners
                    .into_iter()
                    .for_each(|at| self.lacks(at, gap.clone()));
            }
        }
        self.fits.then_some(self.traces)
    }

    fn read_fragments(&mut self, traces: &[usize], projection: Option<&Projection>) {
        let all = traces.iter().flat_map(|&at| {
            self.located[at]
                .fragments
                .iter()
                .map(move |one| (at, one.clone()))
        });
        let (owners, fragments): (Vec<usize>, Vec<FragmentLocation>) = all.unzip();
        // A visit cannot end early, and a large trace has many pages.
        let at_once = FRAGMENTS_READ_AT_ONCE * traces.len().max(1);
        for (owners, fragments) in owners.chunks(at_once).zip(fragments.chunks(at_once)) {
            if self.fits {
                self.visit_fragments(owners, fragments, projection);
            }
        }
    }

    fn visit_fragments(
        &mut self,
        owners: &[usize],
        fragments: &[FragmentLocation],
        projection: Option<&Projection>,
    ) {
        let (blocks, mut added) = (
            &self.store.shared.storage.blocks,
            vec![0_u32; fragments.len()],
        );
        let mut push = |at: usize, context: &RawContext<'_>, _, span: &[u8]| {
            added[at] += 1;
            self.push((owners[at], projection), context, span);
        };
        // This skips damage and stops at other errors. A fragment that lacks spans then is read again, to learn why.
        let _ = match projection {
            Some(projection) => blocks.visit_projected(fragments, projection, &mut push),
            None => blocks.visit_all(fragments, &mut push),
        };
        for ((fragment, &at), added) in fragments.iter().zip(owners).zip(added) {
            if added == fragment.rows || !self.fits {
                continue;
            }
            if projection.is_some() {
                self.traces[at].spans = TraceSpans::default();
            }
            if let Err(error) = blocks.visit(fragment, &mut |context, _, span| {
                self.push((at, None), context, span)
            }) {
                self.lacks(at, Gap::of_block(error));
            }
        }
    }

    fn read_part(
        &mut self,
        page: &EncodedPage,
        traces: &[usize],
        projection: Option<&Projection>,
    ) -> Result<(), Gap> {
        let (owners, fragments) = fragments_in(page, self.located, traces);
        if fragments.is_empty() || !self.fits {
            return Ok(());
        }
        let read = page.visit(&fragments, projection, &mut |at, context, span| {
            self.push((owners[at], projection), context, span)
        });
        read.map_err(Gap::unreadable)
    }

    fn lacks(&mut self, at: usize, gap: Gap) {
        self.traces[at].has_gaps = true;
        self.store.note_of(gap, self.located[at]);
    }

    /// Adds a span unless the trace has it. The bytes of a projected one do not tell that.
    fn push(
        &mut self,
        (at, projection): (usize, Option<&Projection>),
        context: &RawContext<'_>,
        span: &[u8],
    ) {
        stop::check();
        let trace = &mut self.traces[at];
        if self.fits {
            let before = trace.memory_bytes(self.span_bytes);
            match projection {
                Some(_) => trace.spans.push(context, span),
                None => trace.push(context, span, self.projection),
            }
            self.bytes += trace.memory_bytes(self.span_bytes) - before;
            self.fits = self.bytes <= self.most_bytes && self.paid.covers(self.bytes);
        }
    }
}

/// The fragments that a page has of the traces at some positions, in the order of their rows, each with that position.
pub(crate) fn fragments_in<'a>(
    page: &'a EncodedPage,
    traces: &[&Located],
    positions: &[usize],
) -> (Vec<usize>, Vec<&'a PlacedFragment>) {
    let of = |&at: &usize| {
        page.fragments_of(traces[at].key())
            .iter()
            .map(move |one| (at, one))
    };
    let mut fragments = Vec::from_iter(positions.iter().flat_map(of));
    fragments.sort_by_key(|(_, fragment)| fragment.first_row);
    fragments.into_iter().unzip()
}
