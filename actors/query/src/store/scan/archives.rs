//! Brings the parts of archives to a counter, the newest first.

use spandrel_model::error::PortError;
use spandrel_storage::archive::PartColumns;

use super::counter::Counter;
use super::{Scan, SpanSink};
use crate::coverage::{Fault, Gap, overlap};
use crate::limits::REQUESTS_FOR_COLUMNS;
use crate::store::archives::parts::{Loaded, Piece, Place, rounds};
use crate::store::task::Task;

impl<Sink: SpanSink> Task<Counter<Sink>> {
    pub(crate) async fn count_archives(&self, scan: &Scan) -> Result<(), PortError> {
        let (store, lookup) = (&self.store, self.store.lookup(&scan.selection.any));
        let mut listed = Vec::from_iter(scan.archives.values().cloned());
        listed.retain(|one| {
            overlap(&one.entry.starts, &store.starts)
                && one
                    .shards
                    .iter()
                    .any(|shard| store.counts(one.entry.id.bucket, shard))
        });
        for archives in store.batches(&listed) {
            let mut places = Vec::from_iter(
                store
                    .open_readable(archives, &lookup)
                    .await?
                    .into_iter()
                    .flat_map(|one| Place::all_in(one).rev()),
            );
            places.retain(|place| overlap(&place.facts().span_starts, &store.starts));
            for round in rounds(&places) {
                let mut loaded = Loaded::default();
                let whole = match &scan.selection.columns {
                    Some(columns) => loaded.load_columns(store, columns, &round).await,
                    None => round.clone(),
                };
                loaded.load(store, Piece::ManyPages, whole).await;
                for place in &round {
                    store.tolerate(
                        self.count_part(place, &mut loaded).await,
                        &place.facts().span_starts,
                    )?;
                }
                self.count_waiting(&loaded).await?;
            }
        }
        Ok(())
    }

    async fn count_part(&self, place: &Place, loaded: &mut Loaded) -> Result<(), Fault> {
        loop {
            loaded.check_page(place)?;
            let (part, pieces) = (place.clone(), loaded.clone());
            if self
                .step(move |counter, _| counter.count_part(&part, &pieces))
                .await?
            {
                return Ok(());
            }
            loaded
                .load(&self.store, Piece::Summaries, vec![place.clone()])
                .await;
        }
    }
}

impl Scan {
    /// About the share of this node's bound that reading a part takes, if it shares no request with a neighbour.
    #[expect(dead_code, reason = "for choosing a sample of parts")]
    fn share_of_bound(&self, place: &Place) -> Result<f64, Gap> {
        let projection = self.selection.columns.as_ref();
        let (requests, bytes) =
            match projection.and_then(|it| PartColumns::new(&place.head, place.part, it)) {
                Some(columns) => (REQUESTS_FOR_COLUMNS, columns.likely_bytes()),
                None => (1, place.facts().page_bytes()),
            };
        let object = place.head.page_request(place.part..=place.part, 0)?.object;
        if self.store.shared.cold.restored.contains(&object) {
            return Ok(0.0);
        }
        Ok(self.store.archives()?.used.lock().share_of(requests, bytes))
    }
}
