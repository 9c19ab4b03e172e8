//! Requests and responses of searches and name lists, already parsed and validated.

use std::cmp::Ordering;

use crate::added_keys::{KEY_SEPARATORS, is_standard};
use crate::batch::{SpanKind, StatusCode};
use crate::evaluate::is_other_text_of_double;
use crate::ids::{NodeId, ShardId, SpanId, TenantId, TraceId, UnixNanos};
use crate::predicate::{Predicate, Test};
use crate::query::{Field, Scope, Spansets, Value};

/// The reason of the [`MissingPart`] of a list that its limit has cut.
pub const LIST_IS_CUT: &str = "there are more names than the limit: raise it, or give a prefix";
/// The reason of the [`MissingPart`] before [`Receipt::dropped_since`]. Clients compare this text.
pub const DROPS_HAVE_EXPIRED: &str =
    "dropped traces of this time are older than the recovery window, and are no longer known";
/// The reason of the [`MissingPart`] of a replica that cannot tell whether its last records of a trace count.
pub const SPANS_ARE_UNCONFIRMED: &str =
    "this replica has newer spans, which the shard's primary has not confirmed";

/// A condition on one attribute, compared by the value's text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagCondition {
    /// The attribute's key.
    pub key: String,
    /// The text of its value (`200` matches the integer 200).
    pub value: String,
}

/// The traces that a search asks for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SearchFilter {
    /// A trace matches if this leaves a set of its spans.
    pub query: Spansets,
    /// Start of the range, inclusive.
    pub from: UnixNanos,
    /// End of the range, exclusive.
    pub to: UnixNanos,
    /// If false, a trace must start in the range. If true, it may also start earlier and end at `from` or later.
    pub overlaps: bool,
}

impl SearchFilter {
    /// The traces of all times that match a query.
    pub fn of(query: impl Into<Spansets>) -> Self {
        Self {
            query: query.into(),
            from: UnixNanos(0),
            to: UnixNanos(u64::MAX),
            overlaps: false,
        }
    }

    /// The traces of all times with a span that passes all these tests.
    pub fn of_span(tests: impl IntoIterator<Item = Test>) -> Self {
        Self::of(Predicate::from_iter(tests))
    }
}

/// The order of results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SearchOrder {
    /// Newest start first.
    #[default]
    Newest,
    /// Longest duration first.
    Slowest,
}

impl SearchOrder {
    /// The place of a trace with this start and this duration in nanoseconds.
    #[must_use]
    pub fn place(self, trace_id: TraceId, start: UnixNanos, duration: u64) -> Cursor {
        let rank = match self {
            Self::Newest => start.0,
            Self::Slowest => duration,
        };
        Cursor { rank, trace_id }
    }

    /// The place of a result.
    #[must_use]
    pub fn place_of(self, found: &FoundTrace) -> Cursor {
        self.place(found.trace_id, found.start, found.duration)
    }

    /// A place before all traces that start at `latest` or earlier.
    #[must_use]
    pub fn before(self, latest: UnixNanos) -> Cursor {
        self.place(Cursor::FIRST.trace_id, latest, u64::MAX)
    }

    /// The latest start that a trace can have at this place or after it.
    #[must_use]
    pub fn latest_start(self, place: Option<Cursor>) -> UnixNanos {
        let known = place.filter(|_| self == Self::Newest);
        UnixNanos(known.map_or(u64::MAX, |place| place.rank))
    }
}

/// A place in the total order of results: the highest rank comes first, then the least trace id. A page begins after the
/// place of the last trace before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
    /// The value by which the [`SearchOrder`] sorts, in nanoseconds.
    pub rank: u64,
    /// The trace.
    pub trace_id: TraceId,
}

impl Cursor {
    /// The place before all traces.
    pub const FIRST: Self = Self {
        rank: u64::MAX,
        trace_id: TraceId([0; 16]),
    };

    /// Whether this place is on a page that begins after `cursor`.
    #[must_use]
    pub fn is_after(self, cursor: Option<Self>) -> bool {
        cursor.is_none_or(|cursor| self > cursor)
    }

    /// The last place before this one.
    #[must_use]
    pub fn previous(self) -> Self {
        let earlier = u128::from_be_bytes(self.trace_id.0).saturating_sub(1);
        Self {
            trace_id: TraceId(earlier.to_be_bytes()),
            ..self
        }
    }
}

impl Ord for Cursor {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.rank, &self.trace_id).cmp(&(self.rank, &other.trace_id))
    }
}

impl PartialOrd for Cursor {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// One search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SearchRequest {
    /// The tenant that owns the traces.
    pub tenant: TenantId,
    /// The conditions.
    pub filter: SearchFilter,
    /// Most traces to return, 1 to 1,000.
    pub limit: usize,
    /// The order of the results.
    pub order: SearchOrder,
    /// Return only traces that come after this position.
    pub cursor: Option<Cursor>,
    /// Include dropped traces that the journal still holds.
    pub include_dropped: bool,
    /// Most spans that [`FoundTrace::details`] describes of each set; 0 for no details.
    pub spans_per_set: usize,
    /// Milliseconds after which the search returns what it has found, with `complete: false`.
    pub timeout_ms: u64,
}

/// The state of a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TraceState {
    /// Not decided.
    Open,
    /// Kept: stored in a block, or about to be.
    Kept,
    /// Dropped, but the journal still holds it.
    Dropped,
}

impl TraceState {
    /// The word that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Kept => "kept",
            Self::Dropped => "dropped",
        }
    }
}

/// One trace of a result.
#[derive(Debug, Clone, PartialEq)]
pub struct FoundTrace {
    /// The trace.
    pub trace_id: TraceId,
    /// Service of its root span, if one was seen.
    pub root_service: String,
    /// Name of its root span.
    pub root_operation: String,
    /// Whether the earliest span stands in for the root, because every span has a parent.
    pub root_is_guessed: bool,
    /// The earliest start of its spans, by which ranges select and results are ordered.
    pub start: UnixNanos,
    /// Duration in nanoseconds.
    pub duration: u64,
    /// `Error` when any span has it, else the status of the root span.
    pub status: StatusCode,
    /// Number of spans.
    pub span_count: u32,
    /// Number of spans with status error.
    pub error_count: u32,
    /// Its services, sorted.
    pub services: Vec<String>,
    /// Open, kept or dropped.
    pub state: TraceState,
    /// Name of the policy that kept or dropped it; empty while it is open, and when no policy voted.
    pub policy: String,
    /// Probability with which such a trace is kept, 0 to 1; 1 while it is open.
    pub probability: f64,
    /// Spans that meet the conditions, at most [`MAX_MATCHED_SPANS`](crate::limits::MAX_MATCHED_SPANS), ordered by
    /// start.
    pub matched_spans: Vec<SpanId>,
    /// Its spans, if the search asked for them.
    pub details: Option<SpanDetails>,
}

/// A set of spans that a query has left of a trace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FoundSpanset {
    /// Its first spans by start.
    pub spans: Vec<FoundSpan>,
    /// The number of all its spans.
    pub matched: u32,
    /// The values of `by` and of aggregates, each under its text in the query.
    pub attributes: Vec<(String, Value)>,
}

/// A span of a result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundSpan {
    /// Its id.
    pub span_id: SpanId,
    /// Its service.
    pub service: String,
    /// Its name.
    pub name: String,
    /// Its status.
    pub status: StatusCode,
    /// Its start.
    pub start: UnixNanos,
    /// Its duration in nanoseconds.
    pub duration: u64,
    /// The fields that the query names, as far as the span has them.
    pub fields: Vec<(Field, Value)>,
}

/// The spans of one service in a trace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceCount {
    /// The service.
    pub service: String,
    /// Number of its spans.
    pub spans: u32,
    /// Number of its spans with status error.
    pub errors: u32,
}

/// What a result shows of the spans of a trace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SpanDetails {
    /// The sets that the query has left.
    pub spansets: Vec<FoundSpanset>,
    /// The spans of each service, sorted by service.
    pub services: Vec<ServiceCount>,
}

/// A part of the requested data that could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingPart {
    /// The node that failed to answer.
    pub node: NodeId,
    /// The affected shards; empty means all shards of the node.
    pub shards: Vec<ShardId>,
    /// Start of the affected time range.
    pub from: UnixNanos,
    /// End of that range, exclusive.
    pub to: UnixNanos,
    /// Why, for people.
    pub reason: String,
}

impl MissingPart {
    /// Whether it consists of dropped spans that have expired, which no further attempt would find.
    #[must_use]
    pub fn has_expired(&self) -> bool {
        self.reason == DROPS_HAVE_EXPIRED
    }
}

/// The part of an answer that says what the answer covers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Receipt {
    /// Start of the requested range.
    pub from: UnixNanos,
    /// End of that range, exclusive.
    pub to: UnixNanos,
    /// Everything kept before this instant is in the index; younger traces were read from memory and blocks.
    pub index_watermark: UnixNanos,
    /// The parts that could not be read.
    pub missing: Vec<MissingPart>,
    /// Number of spans inspected.
    pub inspected_spans: u64,
    /// Bytes read.
    pub inspected_bytes: u64,
    /// Dropped traces whose spans arrived before this instant are no longer known. 0 when none is missing or the
    /// search did not include dropped traces.
    pub dropped_since: UnixNanos,
    /// The reads of the cold tier; `None` if no archive was in range.
    pub cold: Option<ColdReads>,
    /// The node has not reached its cold store since its start. If it runs from a backup, the store may have hours that it
    /// does not know.
    pub store_unchecked: bool,
}

/// The work of a query in the cold tier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ColdReads {
    /// The archives that the query has looked into.
    pub archives: u64,
    /// Its requests to the store. Restored and cached archives need none.
    pub requests: u64,
    /// The bytes of these requests.
    pub bytes: u64,
}

impl ColdReads {
    /// The sum of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            archives: self.archives.saturating_add(other.archives),
            requests: self.requests.saturating_add(other.requests),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

impl Receipt {
    /// The receipt of a range of which nothing has been read yet. Those of the parts are added to it.
    #[must_use]
    pub fn empty(from: UnixNanos, to: UnixNanos) -> Self {
        Self {
            from,
            to,
            index_watermark: UnixNanos(u64::MAX),
            ..Self::default()
        }
    }

    /// Whether nothing was left out.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }

    /// Removes the parts with [`DROPS_HAVE_EXPIRED`], for a caller that asks only about the traces that still exist.
    pub fn accept_expired_drops(&mut self) {
        self.missing.retain(|part| !part.has_expired());
    }

    /// Adds the receipt of another answer: its counters, its missing parts, and its watermark if that is older.
    pub fn add(&mut self, other: Self) {
        self.store_unchecked |= other.store_unchecked;
        self.index_watermark = self.index_watermark.min(other.index_watermark);
        self.inspected_spans = self.inspected_spans.saturating_add(other.inspected_spans);
        self.inspected_bytes = self.inspected_bytes.saturating_add(other.inspected_bytes);
        self.dropped_since = self.dropped_since.max(other.dropped_since);
        self.cold = self
            .cold
            .into_iter()
            .chain(other.cold)
            .reduce(ColdReads::plus);
        add_missing(&mut self.missing, other.missing);
    }

    /// Notes the reasons for which a node has left out something, anywhere in the range.
    pub fn add_reasons(&mut self, node: NodeId, reasons: impl IntoIterator<Item = String>) {
        for reason in reasons {
            let part = MissingPart {
                node,
                shards: Vec::new(),
                from: self.from,
                to: self.to,
                reason,
            };
            add_missing(&mut self.missing, [part]);
        }
    }
}

/// Adds missing parts. A part extends one with the same node, shards and reason if their ranges touch. So a search of
/// many rounds names a silent node once, and a range that was read is never called missing.
pub fn add_missing(sum: &mut Vec<MissingPart>, parts: impl IntoIterator<Item = MissingPart>) {
    for part in parts {
        let touches = |known: &&mut MissingPart| {
            (known.node, &known.shards, &known.reason) == (part.node, &part.shards, &part.reason)
                && known.from <= part.to
                && part.from <= known.to
        };
        match sum.iter_mut().find(touches) {
            Some(known) => {
                (known.from, known.to) = (known.from.min(part.from), known.to.max(part.to))
            }
            None => sum.push(part),
        }
    }
}

/// The answer to a search.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct SearchAnswer {
    /// In the order of the request.
    pub traces: Vec<FoundTrace>,
    /// Position for the next page; `None` when there are no more traces.
    pub next: Option<Cursor>,
    /// The coverage of the answer.
    pub receipt: Receipt,
}

/// A request for names: services, operations, tags or tag values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamesRequest {
    /// The tenant that owns the data.
    pub tenant: TenantId,
    /// The kind of names.
    pub kind: NamesKind,
    /// Earliest trace start, inclusive.
    pub from: UnixNanos,
    /// Latest trace start, exclusive.
    pub to: UnixNanos,
    /// Most names to return.
    pub limit: usize,
    /// Only names with this prefix.
    pub prefix: String,
}

/// The kind of names that a [`NamesRequest`] lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NamesKind {
    /// Services.
    Services,
    /// Operations of a service.
    Operations {
        /// The service.
        service: String,
    },
    /// Attribute keys, each once: with the first of the [scopes](Scope::NAMED) in which it occurs.
    Tags,
    /// Values of an attribute, each once.
    TagValues {
        /// The key.
        key: String,
    },
    /// Attribute keys, once for each scope in which they occur.
    ScopedTags {
        /// Only those of this scope, unless it is [`Scope::Unscoped`].
        scope: Scope,
    },
    /// Values of an attribute, once for each type that they have.
    ScopedValues {
        /// Only those of this scope, unless it is [`Scope::Unscoped`].
        scope: Scope,
        /// The key.
        key: String,
    },
}

impl NamesKind {
    /// The scope of a request for attributes, and the key if it asks for values.
    #[must_use]
    pub fn attribute(&self) -> Option<(Scope, Option<&str>)> {
        match self {
            Self::Services | Self::Operations { .. } => None,
            Self::Tags => Some((Scope::Unscoped, None)),
            Self::TagValues { key } => Some((Scope::Unscoped, Some(key))),
            Self::ScopedTags { scope } => Some((*scope, None)),
            Self::ScopedValues { scope, key } => Some((*scope, Some(key))),
        }
    }
}

impl Scope {
    /// The scopes in which attributes occur, each with its name in TraceQL.
    pub const NAMED: [(Self, &'static str); 5] = [
        (Self::Span, "span"),
        (Self::Resource, "resource"),
        (Self::Event, "event"),
        (Self::Link, "link"),
        (Self::Instrumentation, "instrumentation"),
    ];

    /// Whether a request for this scope lists the attributes of `other`.
    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        self == Self::Unscoped || self == other
    }
}

impl Name {
    /// The scope of a key.
    #[must_use]
    pub fn tag_scope(&self) -> Option<Scope> {
        let mut named = Scope::NAMED.into_iter();
        named.find_map(|(scope, word)| (Some(word) == self.scope).then_some(scope))
    }
}

/// One name of an answer. Which of the details are set depends on [`NamesKind`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// The service, operation, key or value.
    pub name: String,
    /// For an operation: the kind of its spans.
    pub kind: Option<SpanKind>,
    /// For a tag: the name of its scope; for a tag value: its type (`string`, `int`, `double`, `bool`).
    pub scope: Option<&'static str>,
    /// For a tag: whether it is indexed.
    pub indexed: Option<bool>,
}

/// The answer to a [`NamesRequest`]: sorted, distinct.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NamesAnswer {
    /// The names.
    pub names: Vec<Name>,
    /// The coverage of the answer.
    pub receipt: Receipt,
}

/// Whether the listed values of a key decide a condition on it. They do not if the text may be that of a whole array, or
/// of a double that is listed otherwise, as `3.0` is as `3`. For an added key the text may also continue the key:
/// `guid:x-request-id:7` finds the key `guid:x-request-id`.
#[must_use]
pub fn is_decided_by_list(tag: &TagCondition) -> bool {
    !tag.value.starts_with('[')
        && !is_other_text_of_double(&tag.value)
        && (is_standard(&tag.key) || !tag.value.contains(KEY_SEPARATORS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipts_add_up_and_join_only_missing_ranges_that_touch() {
        let mut sum = Receipt::empty(UnixNanos(0), UnixNanos(99));
        for (from, reason) in [
            (20, "down"),
            (20, "down"),
            (10, "down"),
            (10, "slow"),
            (50, "down"),
        ] {
            sum.add(Receipt {
                index_watermark: UnixNanos(from),
                missing: vec![MissingPart {
                    node: NodeId(1),
                    shards: Vec::new(),
                    from: UnixNanos(from),
                    to: UnixNanos(from + 10),
                    reason: reason.to_owned(),
                }],
                inspected_spans: 2,
                inspected_bytes: 3,
                ..Receipt::default()
            });
        }
        assert_eq!((sum.is_complete(), sum.index_watermark.0), (false, 10));
        assert_eq!((sum.inspected_spans, sum.inspected_bytes), (10, 15));
        let missing = sum.missing.iter().map(|part| (part.from.0, part.to.0));
        assert_eq!(missing.collect::<Vec<_>>(), [(10, 30), (10, 20), (50, 60)]);
    }
}
