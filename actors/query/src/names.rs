//! Lists services, operations, tags and values, from live traces, recent summaries, the index and pages.

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_assembler::{CompiledSettings, LiveNames};
use spandrel_model::added_keys::is_standard;
use spandrel_model::amount::counted;
use spandrel_model::batch::SpanKind;
use spandrel_model::error::PortError;
use spandrel_model::otlp::{RawValue, visit_all_attributes, visit_context_attributes};
use spandrel_model::search::{MissingPart, Name, NamesAnswer, NamesKind, NamesRequest, Receipt};
use spandrel_model::shard_set::ShardSet;
use spandrel_model::summary::TraceSummary;
use spandrel_runtime::{AssemblerMessage, Shared, Stage};
use spandrel_storage::block::{AttributeScope, BlockInfo};
use spandrel_storage::index::IndexError;
use spandrel_storage::journal::Frame;
use spandrel_storage::page::ValueKind;

use super::found::NamesPart;
use super::needles::oldest_needed;
use super::part::NodePart;
use super::sources::visit_unindexed;
use super::{QueryPort, storage_error};
use crate::limits::{MAX_NAME_FRAME_BYTES, MAX_NAME_FRAMES};

/// The names found so far, with details from the first source that had them.
struct Names<'a> {
    request: &'a NamesRequest,
    settings: Arc<CompiledSettings>,
    names: BTreeMap<(String, Option<SpanKind>), Name>,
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
                names: BTreeMap::new(),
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
                names: names.names.into_values().take(request.limit).collect(),
                receipt: Receipt {
                    complete: true,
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
    fn add(&mut self, name: &str, kind: Option<SpanKind>) {
        if !name.starts_with(&self.request.prefix) {
            return;
        }
        let is_tag = matches!(self.request.kind, NamesKind::Tags);
        let is_value = matches!(self.request.kind, NamesKind::TagValues { .. });
        self.names
            .entry((name.to_owned(), kind))
            .or_insert_with(|| Name {
                name: name.to_owned(),
                kind,
                scope: is_value.then_some("string"),
                indexed: is_tag.then(|| self.settings.is_indexed(name)),
            });
    }

    fn operation(&mut self, service: &str, operation: &str, kind: SpanKind) {
        match &self.request.kind {
            NamesKind::Services => self.add(service, None),
            NamesKind::Operations { service: wanted } if wanted == service => {
                self.add(operation, Some(kind));
            }
            _ => {}
        }
    }

    fn attribute(&mut self, key: &str, value: &str) {
        match &self.request.kind {
            NamesKind::Tags => self.add(key, None),
            NamesKind::TagValues { key: wanted } if wanted == key => {
                self.add(value, None);
            }
            _ => {}
        }
    }

    /// Adds a key from the pages, with its scope, which the index does not have.
    fn tag(&mut self, key: &str, scope: AttributeScope) {
        self.add(key, None);
        if let Some(name) = self.names.get_mut(&(key.to_owned(), None)) {
            name.scope = Some(match scope {
                AttributeScope::Resource => "resource",
                AttributeScope::Span => "span",
            });
        }
    }

    fn value(&mut self, text: &str, kind: ValueKind) {
        self.add(text, None);
        if let Some(name) = self.names.get_mut(&(text.to_owned(), None)) {
            name.scope = Some(match kind {
                ValueKind::Int => "int",
                ValueKind::Double => "double",
                ValueKind::Bool => "bool",
                ValueKind::Text | ValueKind::Other => "string",
            });
        }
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
        let request = self.request;
        if !matches!(request.kind, NamesKind::Tags | NamesKind::TagValues { .. }) {
            return;
        }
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
            self.frame(&frame);
            bytes += frame.raw_bytes();
            if bytes >= MAX_NAME_FRAME_BYTES {
                break;
            }
        }
    }

    /// Adds the attributes in a frame of the journal, those of each context once.
    fn frame(&mut self, frame: &Frame) {
        let request = self.request;
        let mut contexts: HashSet<u32, FixedState> = HashSet::default();
        let records = (0..frame.records().len()).filter(|number| {
            let received = frame.received_at(*number).unwrap_or_default();
            let in_range = (request.from..request.to).contains(&received);
            in_range && frame.tenant(*number) == Some(&request.tenant)
        });
        for span in records.flat_map(|number| frame.spans(number)) {
            let mut add = |scope, key: &str, value: RawValue<'_>| match &request.kind {
                NamesKind::TagValues { key: wanted } if wanted == key => {
                    value.visit_single(&mut |single| {
                        if let Some(text) = single.text() {
                            self.value(&text, ValueKind::of(&single));
                        }
                        true
                    });
                }
                NamesKind::Tags => self.tag(key, scope),
                _ => {}
            };
            // The scanner has accepted these messages.
            if contexts.insert(span.context_number) {
                let _ = visit_context_attributes(&span.context, &mut |key, value| {
                    add(AttributeScope::Resource, key, value);
                });
            }
            let _ = visit_all_attributes(span.bytes, &mut |key, value| {
                add(AttributeScope::Span, key, value);
            });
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
        let mut unreadable =
            visit_unindexed(shared, &blocks, &mut |_, summary| self.summary(summary))?;
        for block in blocks {
            let (tenant, limit) = (&request.tenant, request.limit);
            let index = &shared.storage.index;
            let known = index.names(block.bucket, tenant, &request.kind, &request.prefix, limit);
            match known {
                // The lookup has deleted the damaged index: the names come from the block's summaries.
                Err(IndexError::Corrupt { .. }) => {
                    let block = std::slice::from_ref(&block);
                    unreadable +=
                        visit_unindexed(shared, block, &mut |_, summary| self.summary(summary))?;
                }
                known => known
                    .map_err(storage_error)?
                    .iter()
                    .for_each(|name| self.add(&name.name, name.kind)),
            }
            self.page_attributes(shared, &block)?;
        }
        Ok(unreadable)
    }

    /// Adds keys, and values that the index may lack, from the dictionaries of the pages.
    fn page_attributes(&mut self, shared: &Shared, block: &BlockInfo) -> Result<(), PortError> {
        let (request, bucket) = (self.request, block.bucket);
        // Any summary may have left out an added key.
        let has_all_values = |key: &String| {
            let (index, keys) = (&shared.storage.index, std::slice::from_ref(key));
            is_standard(key) && index.has_keys(bucket, block.block_id.into(), keys)
        };
        match &request.kind {
            NamesKind::Tags => {
                let keys = shared
                    .storage
                    .blocks
                    .attribute_keys(bucket, &request.tenant);
                for (key, scope) in keys.map_err(storage_error)? {
                    self.tag(&key, scope);
                }
            }
            NamesKind::TagValues { key } if !has_all_values(key) => {
                let values = shared.storage.blocks.attribute_values(
                    bucket,
                    &request.tenant,
                    key,
                    request.limit,
                );
                for (value, kind) in values.map_err(storage_error)? {
                    self.value(&value, kind);
                }
            }
            _ => {}
        }
        Ok(())
    }
}
