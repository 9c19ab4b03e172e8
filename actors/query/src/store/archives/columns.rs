//! Loads large pages by the columns that a query names.

use std::sync::Arc;

use futures_util::future::join_all;
use spandrel_model::credit::Credit;
use spandrel_model::evaluate::Projection;
use spandrel_storage::archive::PartColumns;
use spandrel_storage::page::EncodedPage;

use super::parts::{Loaded, Piece, Place};
use crate::coverage::Gap;
use crate::store::Store;

impl Loaded {
    /// Loads the columns of the parts of a round. Returns the parts that must be loaded whole instead.
    pub(crate) async fn load_columns(
        &mut self,
        store: &Arc<Store>,
        projection: &Projection,
        round: &[Place],
    ) -> Vec<Place> {
        let reads = Vec::from_iter(
            round
                .iter()
                .map(|place| read_columns(store, place, projection)),
        );
        let mut whole = Vec::new();
        for (place, read) in round.iter().zip(join_all(reads).await) {
            match read {
                Ok(Some(page)) => drop(self.projected.insert(place.key(), Arc::new(page))),
                Ok(None) => whole.push(place.clone()),
                Err(gap) => self.insert(Piece::Page, place, Err(gap)),
            }
        }
        whole
    }
}

async fn read_columns(
    store: &Arc<Store>,
    place: &Place,
    projection: &Projection,
) -> Result<Option<(EncodedPage, Credit)>, Gap> {
    let Some(columns) = PartColumns::new(&place.head, place.part, projection) else {
        return Ok(None);
    };
    let (archives, head, first) = (store.archives()?, &**place.head, columns.front_request());
    let front = archives.read(&head.entry.id, &first).await?;
    let Some(mut requests) = front
        .pieces
        .first()
        .and_then(|bytes| columns.requests(bytes))
    else {
        return Ok(None);
    };
    let reads = archives.read_all(requests.iter().map(|one| (head, one)).collect());
    let mut reads = reads.await.into_iter().collect::<Result<Vec<_>, _>>()?;
    requests.push(first);
    reads.push(front);
    let credit = store.shared.reads.pool.try_take(place.facts().page_bytes());
    let credit = credit.ok_or(Gap::Memory)?;
    let page = store.step(move |_| {
        let pieces = reads.iter().flat_map(|read| &read.pieces);
        Ok(columns.decode(requests.iter().zip(pieces)))
    });
    // The step fails only if it gets no turn in time.
    let page = page.await.map_err(|_| Gap::ArchiveTime)?;
    Ok(page.map(|page| (page, credit)))
}
