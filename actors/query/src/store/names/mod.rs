//! Lists services, operations, keys and values. Entries, summaries, indexes and vocabularies are shortcuts; spans are read
//! for whatever these lack. Names of other shards, and of other times in the same hour, do no harm.

mod archived;
mod local;
mod seen;

use std::sync::Arc;

use spandrel_assembler::CompiledSettings;
use spandrel_model::batch::SpanKind;
use spandrel_model::error::PortError;
use spandrel_model::evaluate::{RowsError, SpanRows};
use spandrel_model::limits::MAX_INDEXED_VALUE_BYTES;
use spandrel_model::otlp::RawValue;
use spandrel_model::query::Scope;
use spandrel_model::search::{Name, NamesKind, NamesRequest};
use spandrel_storage::page::{
    Contexts, PageError, PageReader, PageRows, ValueKind, visit_operations, visit_texts,
};

use self::seen::SeenNames;
use super::Store;
use super::task::Task;

/// Takes the names of a list.
pub(crate) trait NameSink: Send + 'static {
    fn insert(&mut self, name: Name);
    /// Whether the list is cut anyway, so that no further page is read for it.
    fn is_full(&self) -> bool;
}

/// The names found so far.
pub(crate) struct Names<Sink> {
    request: Arc<NamesRequest>,
    settings: Arc<CompiledSettings>,
    sink: Sink,
    seen: SeenNames,
    /// A summary or the index listed a value that may be cut. Only the pages have it whole.
    has_met_cut_value: bool,
}

impl Store {
    pub(crate) async fn names<Sink: NameSink>(
        self: &Arc<Self>,
        request: &NamesRequest,
        sink: Sink,
    ) -> Result<Sink, PortError> {
        let _credit = self.credit().await?;
        let names = Names {
            request: Arc::new(request.clone()),
            settings: self.shared.settings.load(),
            sink,
            seen: SeenNames::default(),
            has_met_cut_value: false,
        };
        let task = Task::new(self, names);
        let listed = if self.is_local() {
            task.list_local().await
        } else {
            task.list_archived().await
        };
        self.tolerate(listed, &self.starts)?;
        Ok(task.into_state()?.sink)
    }
}

impl<Sink: NameSink> Names<Sink> {
    fn add(&mut self, name: &str, kind: Option<SpanKind>, scope: Option<&'static str>) {
        if !name.starts_with(&self.request.prefix) || self.seen.repeats(name, (kind, scope)) {
            return;
        }
        let is_tag = matches!(self.request.kind.attribute(), Some((_, None)));
        self.sink.insert(Name {
            name: name.to_owned(),
            kind,
            scope,
            indexed: is_tag.then(|| self.settings.is_indexed(name)),
        });
    }

    fn operation(&mut self, service: &str, operation: &str, kind: SpanKind) {
        match &self.request.kind {
            NamesKind::Services => self.add(service, None, None),
            NamesKind::Operations { service: wanted } if wanted == service => {
                self.add(operation, Some(kind), None);
            }
            _ => {}
        }
    }

    /// Adds an attribute that an entry or a summary lists. These know neither its scope nor its type.
    fn attribute(&mut self, key: &str, value: &str) {
        match &self.request.kind {
            NamesKind::Tags => self.add(key, None, None),
            NamesKind::TagValues { key: wanted } if wanted == key => self.listed_value(value),
            _ => {}
        }
    }

    /// Adds a value of an entry, a summary or the index, unless it may be the beginning of a longer one: a search for
    /// that beginning would find nothing. Values are cut between characters, which have up to four bytes.
    fn listed_value(&mut self, text: &str) {
        if text.len() + 4 > MAX_INDEXED_VALUE_BYTES {
            self.has_met_cut_value = true;
        } else {
            self.value(text, ValueKind::Text);
        }
    }

    fn value(&mut self, text: &str, kind: ValueKind) {
        let word = match kind {
            ValueKind::Int => "int",
            ValueKind::Double => "double",
            ValueKind::Bool => "bool",
            ValueKind::Text | ValueKind::Other => "string",
        };
        self.add(text, None, Some(word));
    }

    fn key(&mut self, scope: Scope, key: &str) {
        if matches!(self.request.kind.attribute(), Some((wanted, None)) if wanted.includes(scope)) {
            let named = Scope::NAMED.into_iter().find(|(one, _)| *one == scope);
            self.add(key, None, named.map(|(_, word)| word));
        }
    }

    /// Adds an attribute as it was sent.
    fn raw_attribute(&mut self, kind: &NamesKind, scope: Scope, key: &str, value: RawValue<'_>) {
        match kind
            .attribute()
            .filter(|(wanted, _)| wanted.includes(scope))
        {
            Some((_, Some(wanted))) => {
                visit_texts(wanted, key, value, &mut |kind, text| self.value(text, kind))
            }
            Some((_, None)) => value.visit_leaves(key, &mut |key, _| self.key(scope, key)),
            None => {}
        }
    }

    fn operations(&mut self, rows: &mut dyn SpanRows) -> Result<(), RowsError> {
        visit_operations(rows, &mut |service, name, kind| {
            self.operation(service, name, kind)
        })
    }

    /// Adds the names in a page, without the attributes of its resources and scopes. Values are read in these scopes.
    fn page(
        &mut self,
        reader: &mut PageReader<'_>,
        contexts: &mut Contexts,
        scopes: &[Scope],
    ) -> Result<(), PageError> {
        match Arc::clone(&self.request).kind.attribute() {
            None => self
                .operations(&mut PageRows::new(reader, contexts))
                .map_err(|error| PageError::Source(error.into_inner())),
            Some((_, None)) => reader.attribute_keys(&mut |scope, key| self.key(scope, key)),
            Some((_, Some(key))) => scopes.iter().try_for_each(|scope| {
                reader
                    .attribute_texts((*scope, key), &mut |kind, text| {
                        self.value(text, kind);
                        true
                    })
                    .map(drop)
            }),
        }
    }
}
