//! Seals a slice: writes its indexes to disk, so that it opens without reading its frames.

use redb::{ReadableTable, WriteTransaction};

use super::rows::{FILTER, LOCATIONS, META, SEALED, Sealed, VERDICTS};
use super::verdict_index;
use super::{Index, Slice, State, decoded};
use crate::bloom::Filter;
use crate::guard::GuardedWrites;
use crate::journal::store::{self, Commit, StoreError, open_blob, seal_blob};
use crate::limits::FRAME_CHUNK_BYTES;

/// Bits of the filter for each verdict: about one unknown trace in 2,500 passes it. A new trace meets the filters of
/// all slices, and a large journal has hundreds.
const FILTER_BITS: u64 = 20;

impl Slice {
    /// Stores the indexes of a closed slice and releases them from memory.
    pub(crate) fn seal(&self) -> Result<(), StoreError> {
        let (sealed, filter, verdicts, locations) = {
            let state = self.state.read();
            let Index::Open {
                locations,
                verdicts,
            } = &state.index
            else {
                return Ok(());
            };
            let mut filter = Filter::new(verdicts.len(), FILTER_BITS);
            verdicts.entries().for_each(|(hash, _)| filter.insert(hash));
            let chunks = verdict_index::encode_chunks(verdicts.entries());
            let sealed = Sealed {
                first_sequence: state.first_sequence,
                frames: state.frames,
                bytes: state.bytes,
                first_commit: state.first_commit,
                last_commit: state.last_commit,
                ranges: state.ranges.clone(),
            };
            (sealed, filter, chunks, locations.encode_chunks())
        };
        // Quick repair: the file stays open for an hour, and a start after a crash must not have to read all of it.
        store::write(&self.database, Commit::QuickRepair, |transaction| {
            let mut table = transaction.open_table(VERDICTS)?;
            for (first, chunk) in &verdicts {
                table.put(*first, &*seal_blob(chunk))?;
            }
            let mut table = transaction.open_table(LOCATIONS)?;
            for (shard, first, chunk) in &locations {
                table.put((shard.0, *first), &*seal_blob(chunk))?;
            }
            write_filter(transaction, &filter)?;
            let mut meta = transaction.open_table(META)?;
            meta.put(SEALED, &*seal_blob(&sealed.encode()))?;
            Ok(())
        })?;
        let open = std::mem::replace(&mut self.state.write().index, Index::Sealed(filter));
        drop(open); // after the lock is released
        Ok(())
    }
}

/// Loads the totals and the filter of a sealed slice.
pub(crate) fn restore(
    state: &mut State,
    sealed: Sealed,
    transaction: &redb::ReadTransaction,
) -> Result<(), StoreError> {
    state.first_sequence = sealed.first_sequence;
    state.frames = sealed.frames;
    state.bytes = sealed.bytes;
    state.first_commit = sealed.first_commit;
    state.last_commit = sealed.last_commit;
    state.ranges = sealed.ranges;
    state.closed = true;
    state.index = Index::Sealed(read_filter(transaction)?);
    Ok(())
}

fn write_filter(transaction: &WriteTransaction, filter: &Filter) -> Result<(), StoreError> {
    let mut table = transaction.open_table(FILTER)?;
    let bytes = filter.to_bytes();
    for (number, piece) in (0_u32..).zip(bytes.chunks(FRAME_CHUNK_BYTES)) {
        table.put(number, &*seal_blob(piece))?;
    }
    Ok(())
}

fn read_filter(transaction: &redb::ReadTransaction) -> Result<Filter, StoreError> {
    let mut bytes = Vec::new();
    for piece in transaction.open_table(FILTER)?.range(..)? {
        bytes.extend_from_slice(open_blob(piece?.1.value())?);
    }
    decoded(Filter::from_bytes(&bytes))
}
