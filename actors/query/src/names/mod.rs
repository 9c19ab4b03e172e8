//! Lists services, operations, tags and values, from live traces, recent summaries, the index and pages.

mod seen;
mod set;

use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_assembler::{CompiledSettings, LiveNames};
use spandrel_model::added_keys::is_standard;
use spandrel_model::amount::counted;
use spandrel_model::batch::SpanKind;
use spandrel_model::error::PortError;
use spandrel_model::limits::MAX_INDEXED_VALUE_BYTES;
use spandrel_model::otlp::{RawValue, span_start, visit_context_scopes, visit_span_scopes};
use spandrel_model::query::Scope;
use spandrel_model::search::{MissingPart, Name, NamesAnswer, NamesKind, NamesRequest, Receipt};
use spandrel_model::shard_set::ShardSet;
use spandrel_model::summary::TraceSummary;
use spandrel_runtime::{AssemblerMessage, Shared, Stage};
use spandrel_storage::block::BlockInfo;
use spandrel_storage::index::IndexError;
use spandrel_storage::journal::Frame;
use spandrel_storage::page::{ValueKind, visit_texts};

use self::seen::SeenNames;
use self::set::NameSet;
pub(crate) use self::set::merge_names;
use super::found::NamesPart;
use super::needles::oldest_needed;
use super::part::NodePart;
use super::removals::Attempts;
use super::sources::visit_unindexed;
use super::{QueryPort, storage_error};
use crate::limits::{MAX_NAME_FRAME_BYTES, MAX_NAME_FRAMES};
use crate::plan::first_bucket;

/// The names found so far.
struct Names<'a> {
    request: &'a NamesRequest,
    settings: Arc<CompiledSettings>,
    names: NameSet<'a>,
    seen: SeenNames,
    /// A summary or the index listed a value that may be cut. Only the pages have it whole.
    has_met_cut_value: bool,
}

impl QueryPort {
    /// Lists the names in live traces of the part's shards, and in all data that is stored here: the index does not
    /// know the shards of its terms. Names from other shards do no harm.
    pub(crate) async fn list(
        &self,
        request: NamesRequest,
        part: &NodePart,
    ) -> Result<NamesPart, PortError> {
        let _credit = self.credit(&request.tenant)?;
        let mut attempts = Attempts::begin(&self.shared);
        loop {
            let listed = self.list_once(request.clone(), part).await;
            let is_sound = listed.as_ref().is_ok_and(|listed| listed.damage.is_none());
            if !attempts.must_repeat(!is_sound)? {
                return listed;
            }
        }
    }

    async fn list_once(
        &self,
        request: NamesRequest,
        part: &NodePart,
    ) -> Result<NamesPart, PortError> {
        let live = self
            .ask_shards(part, |depth, reply| {
                let range = (request.from, request.to);
                AssemblerMessage::Names(request.tenant.clone(), range, depth, reply)
            })
            .await?;
        let (shared, shards) = (Arc::clone(&self.shared), part.stored.clone());
        let watermark = self.index_watermark();
        let collect = move || -> Result<NamesPart, PortError> {
            let mut names = Names {
                request: &request,
                settings: shared.settings.load(),
                names: NameSet::new(&request.kind, request.limit),
                seen: SeenNames::default(),
                has_met_cut_value: false,
            };
            live.iter().for_each(|live| names.live(live));
            names.journal(&shared, &shards);
            let unreadable = names.stored(&shared)?;
            let damage = (unreadable > 0).then(|| MissingPart {
                node: shared.node,
                shards: Vec::new(),
                from: request.from,
                to: request.to,
                reason: format!(
                    "summaries of {} cannot be read",
                    counted(unreadable, "block", "blocks")
                ),
            });
            let answer = NamesAnswer {
                names: names.names.into_names(),
                receipt: Receipt {
                    from: request.from,
                    to: request.to,
                    index_watermark: watermark,
                    ..Receipt::default()
                },
            };
            Ok(NamesPart {
                answer,
                cut: false,
                damage,
            })
        };
        self.shared.block(Stage::Query, collect).await
    }
}

impl Names<'_> {
    fn add(&mut self, name: &str, kind: Option<SpanKind>, scope: Option<&'static str>) {
        if !name.starts_with(&self.request.prefix) || self.seen.repeats(name, (kind, scope)) {
            return;
        }
        let is_tag = matches!(wanted(self.request), Some((_, None)));
        self.names.insert(Name {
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

    fn tag(&mut self, key: &str, scope: Scope) {
        let shown = match (&self.request.kind, scope) {
            (NamesKind::Tags, Scope::Event | Scope::Link) => Scope::Span,
            (NamesKind::Tags, Scope::Instrumentation) => Scope::Resource,
            _ => scope,
        };
        let named = Scope::NAMED.into_iter().find(|(one, _)| *one == shown);
        self.add(key, None, named.map(|(_, word)| word));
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

    fn live(&mut self, live: &LiveNames) {
        for (service, operation, kind) in &live.operations {
            self.operation(service, operation, *kind);
        }
        for (key, value) in &live.attributes {
            self.attribute(key, value);
        }
    }

    /// Adds the attributes of the newest spans that are not stored yet: their entries know only indexed ones.
    fn journal(&mut self, shared: &Shared, shards: &ShardSet) {
        let Some(wanted) = wanted(self.request) else {
            return;
        };
        // Names are a help for people: what cannot be read here is left out.
        let Ok(Some(oldest)) = oldest_needed(shared, shards) else {
            return;
        };
        let frames = shared.storage.journal.frames_with(&[]);
        let frames = frames.take_while(|found| found.id >= oldest);
        let mut bytes = 0;
        for found in frames.take(MAX_NAME_FRAMES) {
            let Ok(frame) = shared.storage.journal.frame(found.id) else {
                continue;
            };
            self.frame(&frame, wanted);
            bytes += frame.raw_bytes();
            if bytes >= MAX_NAME_FRAME_BYTES {
                break;
            }
        }
    }

    /// Adds the attributes in a frame of the journal, those of each context once.
    fn frame(&mut self, frame: &Frame, (wanted_scope, wanted_key): (Scope, Option<&str>)) {
        let request = self.request;
        let range = request.from..request.to;
        let mut add = |scope, key: &str, value: RawValue<'_>| match wanted_key {
            _ if !wanted_scope.includes(scope) => {}
            Some(wanted) => {
                visit_texts(wanted, key, value, &mut |kind, text| self.value(text, kind))
            }
            None => value.visit_leaves(key, &mut |key, _| self.tag(key, scope)),
        };
        let mut contexts: HashSet<u32, FixedState> = HashSet::default();
        for number in 0..frame.records().len() {
            if frame.tenant(number) != Some(&request.tenant) {
                continue;
            }
            let received = frame.received_at(number).unwrap_or_default();
            for span in frame.spans(number) {
                let starts_in_range =
                    || span_start(span.bytes).is_some_and(|at| range.contains(&at));
                if !range.contains(&received) && !starts_in_range() {
                    continue;
                }
                if contexts.insert(span.context_number) {
                    visit_context_scopes(&span.context, &mut add);
                }
                visit_span_scopes(span.bytes, &mut add);
            }
        }
    }

    /// Adds the names in a summary that is not in the index.
    fn summary(&mut self, summary: &TraceSummary) {
        let request = self.request;
        let in_range = summary.start >= request.from && summary.start < request.to;
        if summary.tenant != request.tenant || !in_range {
            return;
        }
        for class in &summary.classes {
            self.operation(&class.service, &class.operation, class.kind);
        }
        for text in &summary.attributes {
            self.attribute(&text.key, &text.value);
        }
    }

    /// Adds the names in the stores. Summaries that are not indexed come first, because they are in the index before
    /// they leave the memory. Returns how many blocks have summaries that cannot be read.
    fn stored(&mut self, shared: &Shared) -> Result<u64, PortError> {
        let request = self.request;
        let mut blocks = shared.storage.blocks.buckets().map_err(storage_error)?;
        let oldest = shared.hidden_before(&request.tenant);
        blocks.retain(|block| {
            let in_range = block.max_start >= request.from && block.min_start < request.to;
            in_range && block.bucket >= oldest
        });
        let unopenable = shared.storage.blocks.unopenable().into_iter();
        let first = first_bucket(request.from, shared.storage.bucket_nanos).max(oldest);
        let unopenable = unopenable.filter(|bucket| *bucket >= first).count() as u64;
        if let NamesKind::ScopedTags { .. } | NamesKind::ScopedValues { .. } = request.kind {
            for block in &blocks {
                self.page_attributes(shared, block)?;
            }
            return Ok(unopenable);
        }
        let mut unreadable =
            unopenable + visit_unindexed(shared, &blocks, &mut |_, summary| self.summary(summary))?;
        for block in blocks {
            unreadable += self.indexed(shared, &block)?;
            if !self.has_all_values(shared, &block) {
                self.page_attributes(shared, &block)?;
            }
        }
        Ok(unreadable)
    }

    /// Adds the names in the index of a block. Returns 1 if neither the index nor the summaries can be read.
    fn indexed(&mut self, shared: &Shared, block: &BlockInfo) -> Result<u64, PortError> {
        let request = self.request;
        let (index, tenant, limit) = (&shared.storage.index, &request.tenant, request.limit);
        let known = index.names(block.bucket, tenant, &request.kind, &request.prefix, limit);
        if let Err(IndexError::Corrupt { .. }) = known {
            // The lookup has deleted the damaged index: the names come from the block's summaries.
            let block = std::slice::from_ref(block);
            return visit_unindexed(shared, block, &mut |_, summary| self.summary(summary));
        }
        for name in known.map_err(storage_error)? {
            match request.kind {
                NamesKind::TagValues { .. } => self.listed_value(&name.name),
                _ => self.add(&name.name, name.kind, None),
            }
        }
        Ok(0)
    }

    /// Whether values are asked for, and the index of a block had them all. Any summary may have left out an added key.
    fn has_all_values(&self, shared: &Shared, block: &BlockInfo) -> bool {
        let NamesKind::TagValues { key } = &self.request.kind else {
            return false;
        };
        let (index, keys) = (&shared.storage.index, std::slice::from_ref(key));
        is_standard(key)
            && !self.has_met_cut_value
            && index.has_keys(block.bucket, block.block_id.into(), keys)
    }

    /// Adds keys or values from the resources of a block and the dictionaries of its pages.
    fn page_attributes(&mut self, shared: &Shared, block: &BlockInfo) -> Result<(), PortError> {
        let (request, bucket) = (self.request, block.bucket);
        let (blocks, tenant) = (&shared.storage.blocks, &request.tenant);
        match wanted(request) {
            Some((scope, None)) => {
                blocks
                    .attribute_keys(bucket, tenant, scope, &mut |scope, key| {
                        self.tag(key, scope)
                    })
                    .map_err(storage_error)?;
            }
            Some((scope, Some(key))) => {
                let (prefix, limit) = (&request.prefix, request.limit);
                let values = blocks.attribute_values(bucket, tenant, (scope, key), prefix, limit);
                for (value, kind) in values.map_err(storage_error)? {
                    self.value(&value, kind);
                }
            }
            None => {}
        }
        Ok(())
    }
}

/// The scope of a request for attributes, and the key if it asks for values.
fn wanted(request: &NamesRequest) -> Option<(Scope, Option<&str>)> {
    match &request.kind {
        NamesKind::Services | NamesKind::Operations { .. } => None,
        NamesKind::Tags => Some((Scope::Unscoped, None)),
        NamesKind::TagValues { key } => Some((Scope::Unscoped, Some(key))),
        NamesKind::ScopedTags { scope } => Some((*scope, None)),
        NamesKind::ScopedValues { scope, key } => Some((*scope, Some(key))),
    }
}
