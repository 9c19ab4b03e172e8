//! Reads the spans of fragments. Many fragments are read page by page: decompressing a page again for each of its
//! fragments takes hundreds of times as long.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::RangeInclusive;

use redb::{ReadOnlyTable, ReadableTable};
use spandrel_model::evaluate::Projection;
use spandrel_model::ids::{Bucket, SpanId, UnixNanos};
use spandrel_model::otlp::RawContext;
use xxhash_rust::xxh3::xxh3_64;

use super::stored_page::{PageCache, page_error, read_resource};
use super::{FragmentLocation, current_location, stored_page, tenant_of};
use crate::block::error::{BlockError, corrupt, panic_as_damage};
use crate::block::limits::FEW_FRAGMENTS;
use crate::block::schema::{PAGES, RESOURCES};
use crate::block::store::BlockStore;
use crate::page::{ContextHash, PageReader, PlacedFragment, RebuiltSpan, read_context};

/// A page whose columns stay decompressed while its fragments are read.
struct OpenPage<'p> {
    bucket: Bucket,
    page: u64,
    tenant: u16,
    reader: PageReader<'p>,
    resources: ReadOnlyTable<&'static [u8; 18], &'static [u8]>,
}

/// Reads the fragments of one page in the order of their rows, each with its index in the request.
type ReadPage<'r> =
    &'r mut dyn FnMut(&mut OpenPage<'_>, &[(usize, PlacedFragment)]) -> Result<(), BlockError>;

/// Receives a span: the index of its fragment in the request, its resource and scope, its id, and its message.
pub type VisitSpan<'v> = &'v mut dyn FnMut(usize, &RawContext<'_>, SpanId, &[u8]);

impl BlockStore {
    /// Calls `visit` with each span of a fragment: its resource and scope, its id and its message.
    ///
    /// # Errors
    /// When the block or the page cannot be read; spans before the error were visited.
    pub fn visit(
        &self,
        location: &FragmentLocation,
        visit: &mut dyn FnMut(&RawContext<'_>, SpanId, &[u8]),
    ) -> Result<(), BlockError> {
        panic_as_damage(|| {
            self.read_page(&[(0, location)], None, &mut |page, fragments| {
                page.visit(fragments, &mut |_, context, id, span| {
                    visit(context, id, span);
                })
            })
        })
    }

    /// [`Self::visit`] for many fragments; `visit` also gets the index of the fragment in `locations`. Damaged data
    /// is skipped; spans on the same page may then be visited twice.
    ///
    /// # Errors
    /// When a block cannot be read.
    pub fn visit_all(
        &self,
        locations: &[FragmentLocation],
        visit: VisitSpan<'_>,
    ) -> Result<(), BlockError> {
        self.read_pages(locations, None, &mut |page, fragments| {
            page.visit(fragments, visit)
        })
    }

    /// As [`Self::visit_all`], but the spans may lack what a query does not read, so their bytes do not identify them.
    ///
    /// # Errors
    /// When a block cannot be read.
    pub fn visit_projected(
        &self,
        locations: &[FragmentLocation],
        projection: &Projection,
        visit: VisitSpan<'_>,
    ) -> Result<(), BlockError> {
        self.read_pages(locations, Some(projection), &mut |page, fragments| {
            page.visit(fragments, visit)
        })
    }

    /// Calls `visit` with the index of each fragment and the ids of its spans, read from the id column alone. A fragment is
    /// left out if that column is damaged.
    ///
    /// # Errors
    /// When a block cannot be read.
    pub fn visit_span_ids(
        &self,
        locations: &[FragmentLocation],
        visit: &mut dyn FnMut(usize, Vec<SpanId>),
    ) -> Result<(), BlockError> {
        self.read_pages(locations, None, &mut |page, fragments| {
            let failed = page_error(page.bucket, page.page);
            for (at, fragment) in fragments {
                visit(*at, page.reader.ids_of(fragment).map_err(&failed)?);
            }
            Ok(())
        })
    }

    /// Calls `visit` with the index of each fragment and the hashes of its spans. A damaged fragment is left out.
    ///
    /// # Errors
    /// When a block cannot be read.
    pub fn visit_span_hashes(
        &self,
        locations: &[FragmentLocation],
        visit: &mut dyn FnMut(usize, Vec<u64>),
    ) -> Result<(), BlockError> {
        self.read_pages(locations, None, &mut |page, fragments| {
            let mut hashes = BTreeMap::<usize, Vec<u64>>::new();
            page.visit(fragments, &mut |at, _, _, span| {
                hashes.entry(at).or_default().push(xxh3_64(span))
            })?;
            hashes
                .into_iter()
                .for_each(|(at, hashes)| visit(at, hashes));
            Ok(())
        })
    }

    /// Removes fragments of a trace whose pages have no span with such a start. Equal spans start at the same time, so new
    /// spans of a long trace are compared with its last pages only.
    pub fn retain_with_starts(
        &self,
        fragments: &mut Vec<FragmentLocation>,
        starts: &RangeInclusive<UnixNanos>,
    ) {
        if fragments.len() <= FEW_FRAGMENTS {
            return;
        }
        let row_of = |fragment: &FragmentLocation| {
            let view = self.view(fragment.bucket)?;
            let place = (tenant_of(&view, &fragment.tenant)?, fragment.page);
            Ok(view.table(PAGES)?.get(place)?.map(|row| row.value()))
        };
        fragments.retain(|fragment| match panic_as_damage(|| row_of(fragment)) {
            Ok(Some((_, _, first, last))) => first <= starts.end().0 && starts.start().0 <= last,
            Ok(None) | Err(_) => true,
        });
    }

    fn read_pages(
        &self,
        locations: &[FragmentLocation],
        projection: Option<&Projection>,
        read: ReadPage<'_>,
    ) -> Result<(), BlockError> {
        let mut order: Vec<(usize, &FragmentLocation)> = locations.iter().enumerate().collect();
        order.sort_by_key(|(_, one)| (one.bucket, &one.tenant, one.page));
        let page_of = |one: &FragmentLocation| (one.bucket, one.page);
        let pages =
            order.chunk_by(|(_, a), (_, b)| page_of(a) == page_of(b) && a.tenant == b.tenant);
        for on_page in pages {
            let whole = panic_as_damage(|| self.read_page(on_page, projection, read));
            if !matches!(&whole, Err(error) if error.is_damage()) {
                whole?;
                continue;
            }
            for one in on_page {
                match panic_as_damage(|| {
                    self.read_page(std::slice::from_ref(one), projection, read)
                }) {
                    Err(error) if error.is_damage() => {
                        let trace = one.1.trace_id;
                        tracing::warn!(%trace, %error, "skipping a damaged fragment");
                    }
                    read => read?,
                }
            }
        }
        Ok(())
    }

    /// Reads fragments that were on the same page when they were located.
    fn read_page(
        &self,
        located: &[(usize, &FragmentLocation)],
        projection: Option<&Projection>,
        read: ReadPage<'_>,
    ) -> Result<(), BlockError> {
        let Some((_, first)) = located.first() else {
            return Ok(());
        };
        let bucket = first.bucket;
        let file = self.file(bucket)?;
        let view = file.view(&self.open)?;
        let tenant = tenant_of(&view, &first.tenant)?;
        let located = located.iter();
        let located = located.map(|(at, one)| Ok((*at, current_location(&view, tenant, one)?)));
        let mut located = located.collect::<Result<Vec<_>, BlockError>>()?;
        located.sort_by_key(|(_, one)| (one.page, one.first_row));
        for on_page in located.chunk_by(|(_, a), (_, b)| a.page == b.page) {
            let page = on_page.first().map_or(0, |(_, one)| one.page);
            let mut source = stored_page(&view, tenant, page)?;
            // Searches share the few columns that they read; all columns of a page would displace those.
            source.cache = projection.map(|_| PageCache {
                columns: &self.columns,
                block_id: file.meta().block_id,
            });
            let mut reader = PageReader::open(&source).map_err(page_error(bucket, page))?;
            if let Some(projection) = projection {
                reader.project(projection);
            }
            let mut open = OpenPage {
                bucket,
                page,
                tenant,
                reader,
                resources: view.table(RESOURCES)?,
            };
            let fragments = on_page.iter();
            let fragments = fragments.map(|(at, location)| (*at, location.placed()));
            read(&mut open, &fragments.collect::<Vec<_>>())?;
        }
        Ok(())
    }
}

impl OpenPage<'_> {
    fn visit(
        &mut self,
        fragments: &[(usize, PlacedFragment)],
        visit: VisitSpan<'_>,
    ) -> Result<(), BlockError> {
        let failed = page_error(self.bucket, self.page);
        // Read first, because `visit` cannot return an error.
        let mut contexts: BTreeMap<ContextHash, Vec<u8>> = BTreeMap::new();
        for (_, fragment) in fragments {
            for hash in self.reader.contexts_of(fragment).map_err(&failed)? {
                if let Entry::Vacant(place) = contexts.entry(hash) {
                    place.insert(read_resource(&self.resources, self.tenant, hash)?);
                }
            }
        }
        let mut malformed = false;
        let mut visit_rebuilt = |number: usize, span: RebuiltSpan<'_>| {
            let stored = contexts.get(&span.context);
            let context = stored.and_then(|stored| read_context(stored));
            match fragments.get(number).zip(context) {
                Some(((at, _), context)) => visit(*at, &context, span.span_id, span.span),
                None => malformed = true,
            }
        };
        let placed: Vec<&PlacedFragment> = fragments.iter().map(|(_, one)| one).collect();
        self.reader
            .visit_all(&placed, &mut visit_rebuilt)
            .map_err(&failed)?;
        if malformed {
            Err(corrupt("resource"))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
#[path = "fragments_test.rs"]
mod fragments_test;
