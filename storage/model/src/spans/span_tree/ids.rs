//! Resolves parent ids. Span ids are not unique: a client span and the server span that it calls can share an id.
//! Zipkin's libraries send such spans, and the Collector's receiver keeps the ids.

use foldhash::fast::FixedState;
use hashbrown::hash_map::Entry;

use super::{Subject, TreeSpan};
use crate::batch::SpanKind;

type HashMap<Key, Value> = hashbrown::HashMap<Key, Value, FixedState>;

/// The spans of a trace by their ids.
pub(super) struct Ids<'a> {
    spans: &'a [TreeSpan],
    /// The earliest span with each id.
    first: HashMap<u64, usize>,
    /// Ids with more than one span.
    shared: HashMap<u64, Shared>,
}

/// Spans with the same id. Lookups take constant time, independent of their number.
#[derive(Default)]
struct Shared {
    client: Option<usize>,
    server: Option<usize>,
    /// For each service, the span that becomes the parent of its spans.
    by_service: HashMap<usize, usize>,
}

impl<'a> Ids<'a> {
    /// `by_start` has each span once, sorted by start.
    pub(super) fn new(spans: &'a [TreeSpan], by_start: &[usize]) -> Self {
        let mut first = HashMap::with_capacity_and_hasher(spans.len(), FixedState::default());
        let mut shared: HashMap<u64, Shared> = HashMap::default();
        for &at in by_start {
            let id = spans[at].id;
            match first.entry(id) {
                Entry::Vacant(entry) => {
                    entry.insert(at);
                }
                Entry::Occupied(entry) => {
                    let shared = shared.entry(id).or_insert_with(|| {
                        let mut shared = Shared::default();
                        shared.add(spans, *entry.get());
                        shared
                    });
                    shared.add(spans, at);
                }
            }
        }
        Self {
            spans,
            first,
            shared,
        }
    }

    /// The parent of a span. For a server span that shares its id, this is the client span.
    pub(super) fn parent(&self, at: usize) -> Option<Subject> {
        let span = &self.spans[at];
        let twins = self
            .shared
            .get(&span.id)
            .filter(|_| span.kind == SpanKind::Server);
        if let Some(client) = twins.and_then(|twins| twins.client) {
            return Some(Subject::Span(client));
        }
        if span.parent_id == 0 {
            return None;
        }
        let shared = self.shared.get(&span.parent_id);
        let chosen = shared.and_then(|shared| shared.parent_of(span.service));
        let parent = chosen.or_else(|| self.first.get(&span.parent_id).copied());
        Some(parent.map_or(Subject::Missing(span.parent_id), Subject::Span))
    }
}

impl Shared {
    fn add(&mut self, spans: &[TreeSpan], at: usize) {
        let span = &spans[at];
        if span.kind == SpanKind::Client {
            self.client.get_or_insert(at);
        }
        if span.kind == SpanKind::Server {
            self.server.get_or_insert(at);
        }
        let parent = self.by_service.entry(span.service).or_insert(at);
        // If a service calls itself, its children belong to the server span.
        if span.kind == SpanKind::Server && spans[*parent].kind != SpanKind::Server {
            *parent = at;
        }
    }

    /// The span of the same service, or the server span: other services were called by the server.
    fn parent_of(&self, service: usize) -> Option<usize> {
        self.by_service.get(&service).copied().or(self.server)
    }
}
