//! Lists the names in the memory and on the disk of this node.

use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_assembler::LiveNames;
use spandrel_model::added_keys::is_standard;
use spandrel_model::error::PortError;
use spandrel_model::evaluate::{MessageRows, RowsError};
use spandrel_model::ids::{Bucket, ShardId, UnixNanos};
use spandrel_model::otlp::{RawValue, span_start, visit_context_scopes, visit_span_scopes};
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::Scope;
use spandrel_model::search::NamesKind;
use spandrel_runtime::AssemblerMessage;
use spandrel_runtime::TraceSpans;
use spandrel_storage::block::BlockInfo;
use spandrel_storage::index::IndexError;
use spandrel_storage::journal::{Frame, JournalError};

use super::{NameSink, Names};
use crate::coverage::{Fault, Gap, overlap};
use crate::limits::{MAX_NAME_FRAME_BYTES, MAX_NAME_FRAMES, SCAN_TIME_PERCENT};
use crate::store::Store;
use crate::store::blocks::pages::PageWalk;
use crate::store::blocks::starts_of;
use crate::store::blocks::summaries::visit_unindexed;
use crate::store::live::frames::oldest_needed;
use crate::store::port::storage_error;
use crate::store::task::{Task, has_passed};

impl<Sink: NameSink> Task<Names<Sink>> {
    pub(crate) async fn list_local(&self) -> Result<(), Fault> {
        let request = Arc::clone(&self.state().request);
        let ask = |depth, reply| {
            AssemblerMessage::Names(
                request.tenant.clone(),
                (request.from, request.to),
                depth,
                reply,
            )
        };
        let live = self.store.ask_shards(&self.store.shards(), ask).await?;
        self.step(move |names, store| {
            for (_, live) in &live {
                live.operations
                    .iter()
                    .for_each(|(service, name, kind)| names.operation(service, name, *kind));
                live.attributes
                    .iter()
                    .for_each(|(key, value)| names.attribute(key, value));
            }
            let is_idle = live
                .iter()
                .all(|(_, live)| live.operations.is_empty() && live.unlisted.is_empty());
            let read = match request.kind.attribute() {
                Some(_) if !is_idle => names.journal(store),
                _ => names.unlisted(store, &live),
            };
            store.tolerate(read, &store.starts)?;
            names.stored(store)
        })
        .await
    }
}

impl<Sink: NameSink> Names<Sink> {
    /// Adds the names of the newest spans that are not stored yet.
    fn journal(&mut self, store: &Store) -> Result<(), Fault> {
        let (journal, mut bytes) = (&store.shared.storage.journal, 0);
        let oldest = oldest_needed(store).map_err(Gap::damaged)?;
        let frames = journal
            .frames_with(&[])
            .take_while(|found| oldest.is_some_and(|oldest| found.id >= oldest));
        for (read, found) in frames.enumerate() {
            if read >= MAX_NAME_FRAMES || bytes >= MAX_NAME_FRAME_BYTES {
                return Err(Gap::JournalBytes(MAX_NAME_FRAME_BYTES as u64).into());
            }
            match journal.frame(found.id) {
                Ok(frame) => {
                    self.frame(store, &frame)?;
                    bytes += frame.raw_bytes();
                }
                // Trimmed meanwhile: its traces are in blocks.
                Err(JournalError::Gone { .. }) => {}
                Err(error) => store.note(Gap::damaged(error)),
            }
        }
        Ok(())
    }

    /// Adds the operations that entries lack.
    fn unlisted(&mut self, store: &Store, live: &[(ShardId, LiveNames)]) -> Result<(), Fault> {
        for (shard, live) in live {
            for (trace_id, records) in &live.unlisted {
                for lsn in records {
                    if has_passed(store.after_percent(SCAN_TIME_PERCENT)) {
                        return Err(Gap::Time.into());
                    }
                    let mut spans = TraceSpans::default();
                    store
                        .visit_record((*shard, *trace_id), *lsn, &mut |context, span| {
                            spans.push(context, span)
                        })
                        .map_err(Gap::damaged)?;
                    self.operations(&mut spans.rows())?;
                }
            }
        }
        Ok(())
    }

    /// Adds the names in a frame of the journal, those of each context once.
    fn frame(&mut self, store: &Store, frame: &Frame) -> Result<(), RowsError> {
        let (request, mut rows) = (Arc::clone(&self.request), MessageRows::default());
        let mut add = |scope, key: &str, value: RawValue<'_>| {
            self.raw_attribute(&request.kind, scope, key, value)
        };
        let mut contexts: HashSet<u32, FixedState> = HashSet::default();
        for number in
            (0..frame.records().len()).filter(|number| frame.tenant(*number) == Some(&store.tenant))
        {
            let is_in_range =
                |at: Option<UnixNanos>| at.is_some_and(|at| store.starts.contains(&at));
            let has_arrived = is_in_range(frame.received_at(number));
            for span in frame
                .spans(number)
                .filter(|span| has_arrived || is_in_range(span_start(span.bytes)))
            {
                if request.kind.attribute().is_none() {
                    rows.push(&span.context, span.bytes);
                    continue;
                }
                if contexts.insert(span.context_number) {
                    visit_context_scopes(&span.context, &mut add);
                }
                visit_span_scopes(span.bytes, &mut add);
            }
        }
        self.operations(&mut rows)
    }

    /// Summaries that are not indexed come first, because they are in the index before they leave the memory.
    fn stored(&mut self, store: &Store) -> Result<(), Fault> {
        let request = Arc::clone(&self.request);
        let mut blocks = store.blocks(request.from)?;
        blocks.retain(|block| overlap(&starts_of(block), &store.starts));
        let mut truncated = BTreeSet::new();
        if !matches!(
            request.kind,
            NamesKind::ScopedTags { .. } | NamesKind::ScopedValues { .. }
        ) {
            self.unindexed(store, &blocks, &mut truncated);
            for block in &blocks {
                self.indexed(store, block, &mut truncated)?;
            }
        }
        for block in blocks.iter().rev() {
            let index = &store.shared.storage.index;
            let is_listed = match &request.kind {
                NamesKind::Services | NamesKind::Operations { .. } => true,
                // Any summary may have left out an added key.
                NamesKind::TagValues { key } => {
                    is_standard(key)
                        && !self.has_met_cut_value
                        && index.has_keys(
                            block.bucket,
                            block.block_id.into(),
                            std::slice::from_ref(key),
                        )
                }
                _ => false,
            };
            if !is_listed || truncated.contains(&block.bucket) {
                self.block(store, block)?;
            }
        }
        Ok(())
    }

    /// Adds the names in summaries, and collects the buckets in which one had no room for all.
    fn unindexed(&mut self, store: &Store, blocks: &[BlockInfo], truncated: &mut BTreeSet<Bucket>) {
        visit_unindexed(store, blocks.iter(), &mut |_, summary| {
            if summary.tenant == store.tenant
                && overlap(&(summary.start..=summary.end), &store.starts)
            {
                summary
                    .classes
                    .iter()
                    .for_each(|class| self.operation(&class.service, &class.operation, class.kind));
                summary
                    .attributes
                    .iter()
                    .for_each(|text| self.attribute(&text.key, &text.value));
                let omits = matches!(&self.request.kind, NamesKind::TagValues { key } if !summary.lists(key));
                truncated.extend((summary.truncated || omits).then_some(summary.bucket));
            }
        });
    }

    fn indexed(
        &mut self,
        store: &Store,
        block: &BlockInfo,
        truncated: &mut BTreeSet<Bucket>,
    ) -> Result<(), PortError> {
        let request = Arc::clone(&self.request);
        let known = store.shared.storage.index.names(
            block.bucket,
            &store.tenant,
            &request.kind,
            &request.prefix,
            request.limit,
        );
        if let Err(IndexError::Corrupt { .. }) = known {
            // The lookup has deleted the damaged index: the names come from the block's summaries.
            self.unindexed(store, std::slice::from_ref(block), truncated);
            return Ok(());
        }
        let (names, is_truncated) = known.map_err(storage_error)?;
        truncated.extend(is_truncated.then_some(block.bucket));
        for name in names {
            match request.kind {
                NamesKind::TagValues { .. } => self.listed_value(&name.name),
                _ => self.add(&name.name, name.kind, None),
            }
        }
        Ok(())
    }

    /// Adds names from the resources of a block, its lists of keys, and the pages that these do not rule out.
    fn block(&mut self, store: &Store, block: &BlockInfo) -> Result<(), Gap> {
        let (request, blocks) = (Arc::clone(&self.request), &store.shared.storage.blocks);
        let (mut scopes, mut predicate) = (BTreeSet::new(), Predicate::default());
        if let Some((wanted, values)) = request.kind.attribute() {
            let read =
                blocks.attribute_keys(block.bucket, &store.tenant, wanted, &mut |scope, key| {
                    self.key(scope, key);
                    scopes.extend((values == Some(key)).then_some(scope));
                });
            store.unless_damaged(read, block);
        }
        let lists_services = request.kind == NamesKind::Services;
        if scopes.remove(&Scope::Resource) | scopes.remove(&Scope::Instrumentation) | lists_services
        {
            let read = blocks.visit_resources(
                block.bucket,
                &store.tenant,
                &mut |scope, key, value| match (scope, key) {
                    (Scope::Resource, "service.name") if lists_services => value
                        .text()
                        .iter()
                        .filter(|name| !name.is_empty())
                        .for_each(|name| self.add(name, None, None)),
                    _ => self.raw_attribute(&request.kind, scope, key, value),
                },
            );
            store.unless_damaged(read, block);
        }
        match &request.kind {
            NamesKind::Operations { service } => predicate = Test::service(service).into(),
            _ if scopes.is_empty() => return Ok(()),
            _ => {}
        }
        let (mut pages, scopes) = (
            PageWalk::new(store, predicate, std::slice::from_ref(block)),
            Vec::from_iter(scopes),
        );
        while pages.latest_start().is_some() && !self.sink.is_full() {
            if has_passed(store.after_percent(SCAN_TIME_PERCENT)) {
                return Err(Gap::Time);
            }
            pages.read_next(store, |reader, _, contexts| {
                self.page(reader, contexts, &scopes)
            });
        }
        Ok(())
    }
}
