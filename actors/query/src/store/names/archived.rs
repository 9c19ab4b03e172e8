//! Lists the names in archives. The catalogue remembers the vocabulary of each one that a list has needed. An early
//! archive has none, so lists build it from the pages, each as far as its bound allows.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use spandrel_model::otlp::visit_context_scopes;
use spandrel_model::predicate::Predicate;
use spandrel_storage::archive::Vocabulary;
use spandrel_storage::page::{EncodedPage, PageError, PageReader, distinct_parts};

use super::{NameSink, Names};
use crate::coverage::{Fault, Gap, overlap};
use crate::limits::{COLD_REQUESTS_AT_ONCE, MAX_LISTED_COLD_BYTES};
use crate::store::Store;
use crate::store::archives::ListedArchive;
use crate::store::archives::heads::HeldHead;
use crate::store::archives::parts::{Loaded, Piece, Place, rounds};
use crate::store::task::Task;

impl<Sink: NameSink> Task<Names<Sink>> {
    pub(crate) async fn list_archived(&self) -> Result<(), Fault> {
        let list = |store: &Store| {
            let archives = store.archives()?;
            Ok(archives.list(archives.needed(), |entry| {
                overlap(&entry.starts, &store.starts)
            })?)
        };
        let (mut listed, mut bytes) = (self.store.step(list).await?, 0);
        listed.reverse();
        self.store.archives()?.used.lock().is_in_range = !listed.is_empty();
        for archives in self.store.batches(&listed) {
            self.store.check_time()?;
            let mut learned = Vec::new();
            for (head, mut vocabulary, mut is_new) in self.vocabularies(archives).await? {
                let known = vocabulary.parts;
                self.state().vocabulary(&vocabulary);
                let read = self.read_pages(&head, &mut vocabulary, &mut bytes).await;
                self.store.tolerate(read, &head.entry.starts)?;
                is_new |= vocabulary.parts > known;
                learned.extend(is_new.then(|| (head.entry.id.clone(), vocabulary)));
            }
            if !learned.is_empty() {
                // If this fails, the next list reads them again.
                self.store
                    .step(move |store| {
                        Ok(store
                            .shared
                            .cold
                            .catalogue
                            .add_vocabularies(&learned)
                            .is_ok())
                    })
                    .await?;
            }
        }
        Ok(())
    }

    /// The head and the vocabulary of each archive that can be read, and whether the catalogue lacks that.
    async fn vocabularies(
        &self,
        listed: &[ListedArchive],
    ) -> Result<Vec<(Arc<HeldHead>, Vocabulary, bool)>, Fault> {
        let opened = self
            .store
            .open_readable(listed, &self.store.lookup(&Predicate::default()))
            .await?;
        let known = self.store.step(|store| {
            let catalogue = &store.shared.cold.catalogue;
            Ok(Vec::from_iter(opened.into_iter().map(|(head, _)| {
                (catalogue.vocabulary(&head.entry.id).ok().flatten(), head)
            })))
        });
        let complete = |(known, head): (Option<Vocabulary>, Arc<HeldHead>)| async move {
            let Some(request) = head.vocabulary_request().filter(|_| known.is_none()) else {
                return Some((head, known.unwrap_or_default(), false));
            };
            let read = self
                .store
                .archives()
                .ok()?
                .read(&head.entry.id, &request)
                .await;
            let read = read.and_then(|read| Ok(Vocabulary::decode(&read.pieces.concat())?));
            let vocabulary = read
                .map_err(|gap| self.store.note_in(gap, &head.entry.starts, None))
                .ok()?;
            Some((head, vocabulary, true))
        };
        let all = Vec::from_iter(known.await?.into_iter().map(complete));
        let all: Vec<_> = stream::iter(all)
            .buffered(COLD_REQUESTS_AT_ONCE)
            .collect()
            .await;
        Ok(all.into_iter().flatten().collect())
    }

    /// Reads the pages with names that a vocabulary may lack, and extends it by them. `bytes` are those of all pages so far.
    async fn read_pages(
        &self,
        head: &Arc<HeldHead>,
        vocabulary: &mut Vocabulary,
        bytes: &mut u64,
    ) -> Result<(), Fault> {
        let (lacks, is_whole) = (
            vocabulary.lacks(&self.state().request.kind),
            vocabulary.parts >= head.parts.len(),
        );
        let first = if lacks { 0 } else { vocabulary.parts };
        let mut places = Vec::from_iter(Place::all_in((
            Arc::clone(head),
            (first..head.parts.len()).collect(),
        )));
        places.retain(|place| !is_whole || overlap(&place.facts().starts(), &self.store.starts));
        for round in rounds(&places) {
            if self.state().sink.is_full() {
                break;
            }
            if *bytes >= MAX_LISTED_COLD_BYTES {
                return Err(Gap::ListedBytes.into());
            }
            *bytes += round
                .iter()
                .map(|place| place.facts().page_bytes())
                .sum::<u64>();
            let (mut loaded, mut extended) = (Loaded::default(), vocabulary.clone());
            loaded
                .load(&self.store, Piece::ManyPages, round.clone())
                .await;
            let read = move |names: &mut Names<Sink>, _: &Store| {
                for place in &round {
                    names.part(loaded.page(place)?).map_err(Gap::unreadable)?;
                    extended.add(place.part, loaded.page(place)?);
                }
                Ok(extended)
            };
            *vocabulary = self.step(read).await?;
        }
        Ok(())
    }
}

impl<Sink: NameSink> Names<Sink> {
    fn vocabulary(&mut self, vocabulary: &Vocabulary) {
        vocabulary
            .operations()
            .for_each(|(service, name, kind)| self.operation(service, name, kind));
        vocabulary
            .keys()
            .for_each(|(scope, key)| self.key(scope, key));
    }

    fn part(&mut self, page: &EncodedPage) -> Result<(), PageError> {
        let request = Arc::clone(&self.request);
        for context in distinct_parts(&page.contexts) {
            visit_context_scopes(&context, &mut |scope, key, value| {
                self.raw_attribute(&request.kind, scope, key, value)
            });
        }
        let scope = request.kind.attribute().map(|(scope, _)| scope);
        self.page(
            &mut PageReader::open(&page.bytes)?,
            &mut page.open_contexts(),
            scope.as_slice(),
        )
    }
}
