//! The traces that a block continues: those with spans in another hour, or whose probability has risen. Queries need the
//! list where the newest summary of such a trace is not enough.

use redb::{ReadableTable, TableDefinition, TableError, WriteTransaction};
use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::varint::put_varint;
use xxhash_rust::xxh3::xxh3_64;

use super::error::{BlockError, KeyOrder, corrupt, panic_as_damage};
use super::file::{BlockFile, View};
use super::open_files::Purpose;
use super::schema::META;
use super::store::BlockStore;
use super::write::commit;
use crate::guard::GuardedWrites;
use crate::wire::Wire;

/// Tenant and trace to a [`ContinuedTrace`] with a checksum. Early blocks lack it.
pub(crate) const CONTINUED: TableDefinition<'_, (&str, &[u8; 16]), &[u8]> =
    TableDefinition::new("continued");
/// The key of a row of [`META`] which says that the list is whole. Early blocks get it once they are examined.
pub(crate) const LISTED_KEY: &str = "continued";
/// The value of that row: the version of the list.
const LIST_VERSION: &[u8] = &[1];

const DIVIDED: u8 = 1;
const REWEIGHED: u8 = 2;

/// A trace in the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ContinuedTrace {
    /// Its shard.
    pub shard: ShardId,
    /// The trace.
    pub trace_id: TraceId,
    /// The earliest start of the spans that its summary covers.
    pub start: UnixNanos,
    /// The probability with which it is kept, in 2^-32.
    pub probability: u64,
    /// Its summary lacks spans that are in archives or on other nodes.
    pub is_divided: bool,
    /// The marks of some of its fragments have a lower probability.
    pub is_reweighed: bool,
}

impl ContinuedTrace {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.trace_id.0);
        for number in [self.shard.0.into(), self.start.0, self.probability] {
            put_varint(out, number);
        }
        out.push((u8::from(self.is_divided) * DIVIDED) | (u8::from(self.is_reweighed) * REWEIGHED));
    }

    pub(crate) fn decode(wire: &mut Wire<'_>) -> Option<Self> {
        let (trace_id, shard) = (
            TraceId(wire.array()?),
            ShardId(wire.minimal_varint()?.try_into().ok()?),
        );
        let (start, probability, flags) = (
            UnixNanos(wire.minimal_varint()?),
            wire.minimal_varint()?,
            wire.byte()?,
        );
        Some(Self {
            shard,
            trace_id,
            start,
            probability,
            is_divided: flags & DIVIDED != 0,
            is_reweighed: flags & REWEIGHED != 0,
        })
    }

    fn of_row(row: &[u8]) -> Option<Self> {
        let (covered, checksum) = row.split_last_chunk::<8>()?;
        (xxh3_64(covered) == u64::from_le_bytes(*checksum)).then_some(())?;
        Self::decode(&mut Wire::new(covered))
    }

    fn with(self, other: Self) -> Self {
        Self {
            start: self.start.min(other.start),
            probability: self.probability.max(other.probability),
            is_divided: self.is_divided || other.is_divided,
            is_reweighed: self.is_reweighed || other.is_reweighed,
            ..self
        }
    }
}

impl BlockStore {
    /// Adds traces to the list of a block, or adds to what it says of them.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub fn add_continued(
        &self,
        bucket: Bucket,
        tenant: &TenantId,
        traces: &[ContinuedTrace],
    ) -> Result<(), BlockError> {
        self.put_continued(bucket, tenant, traces, ContinuedTrace::with)
    }

    /// The same for traces whose earlier spans have arrived from another node, so that they are no longer divided.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub fn add_united(
        &self,
        bucket: Bucket,
        tenant: &TenantId,
        traces: &[ContinuedTrace],
    ) -> Result<(), BlockError> {
        self.put_continued(bucket, tenant, traces, |trace, known| ContinuedTrace {
            is_divided: false,
            ..trace.with(known)
        })
    }

    fn put_continued(
        &self,
        bucket: Bucket,
        tenant: &TenantId,
        traces: &[ContinuedTrace],
        merge: impl Fn(ContinuedTrace, ContinuedTrace) -> ContinuedTrace,
    ) -> Result<(), BlockError> {
        self.change(bucket, |transaction| {
            let mut table = transaction.open_table(CONTINUED)?;
            for trace in traces {
                let (key, mut row) = ((tenant.as_str(), &trace.trace_id.0), Vec::new());
                let known = table
                    .get(key)?
                    .and_then(|row| ContinuedTrace::of_row(row.value()));
                known
                    .map_or(*trace, |known| merge(*trace, known))
                    .encode(&mut row);
                row.extend(xxh3_64(&row).to_le_bytes());
                table.put(key, row.as_slice())?;
            }
            Ok(())
        })
    }

    /// The traces of a tenant that a block continues, and that `is_wanted` selects.
    ///
    /// # Errors
    /// When the block cannot be read.
    pub fn continued(
        &self,
        bucket: Bucket,
        tenant: &TenantId,
        is_wanted: &dyn Fn(&ContinuedTrace) -> bool,
    ) -> Result<Vec<ContinuedTrace>, BlockError> {
        panic_as_damage(|| continued_in(&self.view(bucket)?, tenant, is_wanted))
    }

    /// What the list of a block says of one trace.
    ///
    /// # Errors
    /// When the block has no list, or cannot be read.
    pub fn continued_trace(
        &self,
        bucket: Bucket,
        tenant: &TenantId,
        trace: TraceId,
    ) -> Result<Option<ContinuedTrace>, BlockError> {
        panic_as_damage(|| {
            let row = self
                .view(bucket)?
                .table(CONTINUED)?
                .get_owned((tenant.as_str(), &trace.0))?;
            Ok(row.and_then(|row| ContinuedTrace::of_row(row.value())))
        })
    }

    /// Whether the list of a block is whole.
    ///
    /// # Errors
    /// When the block cannot be read.
    pub fn has_listed_continued(&self, bucket: Bucket) -> Result<bool, BlockError> {
        panic_as_damage(|| {
            let row = self.view(bucket)?.table(META)?.get_owned(LISTED_KEY)?;
            Ok(row.is_some_and(|row| row.value() == LIST_VERSION))
        })
    }

    /// Notes that the list of an early block is whole.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub fn note_listed_continued(&self, bucket: Bucket) -> Result<(), BlockError> {
        self.file(bucket)?;
        self.change(bucket, note_listed)
    }

    pub(super) fn change(
        &self,
        bucket: Bucket,
        work: impl FnOnce(&WriteTransaction) -> Result<(), BlockError>,
    ) -> Result<(), BlockError> {
        let file = self.writable(bucket)?;
        panic_as_damage(|| {
            let _writer = file.lock()?;
            let database = self.open.get(bucket, &file.path, Purpose::Write)?;
            let transaction = commit::begin(&database)?;
            work(&transaction)?;
            transaction.commit()?;
            file.may_have_divided.lock().take_if(|may| !*may);
            Ok(())
        })
    }

    /// False if a block certainly continues no trace whose earlier spans this node lacked.
    pub(super) fn may_have_divided(&self, file: &BlockFile) -> bool {
        let read = || {
            let view = file.view(&self.open)?;
            // The list of an early block is not whole yet, so the answer must not be remembered.
            let listed = view.table(META)?.get_owned(LISTED_KEY)?;
            listed.ok_or_else(|| corrupt("continued traces"))?;
            let table = match view.transaction.open_table(CONTINUED) {
                Err(TableError::TableDoesNotExist(_)) => return Ok(false),
                table => table?,
            };
            for row in table.iter()? {
                if ContinuedTrace::of_row(row?.1.value()).is_none_or(|trace| trace.is_divided) {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        let mut known = file.may_have_divided.lock();
        *known = known.or_else(|| panic_as_damage(read).ok());
        known.unwrap_or(true)
    }
}

pub(crate) fn note_listed(transaction: &WriteTransaction) -> Result<(), BlockError> {
    transaction
        .open_table(META)?
        .put(LISTED_KEY, LIST_VERSION)?;
    Ok(())
}

pub(crate) fn continued_in(
    view: &View,
    tenant: &TenantId,
    is_wanted: &dyn Fn(&ContinuedTrace) -> bool,
) -> Result<Vec<ContinuedTrace>, BlockError> {
    let table = match view.transaction.open_table(CONTINUED) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
        table => table?,
    };
    let (name, mut traces, mut order) = (
        tenant.as_str(),
        Vec::new(),
        KeyOrder::of_table("continued traces"),
    );
    for row in table.range((name, &[0; 16])..=(name, &[u8::MAX; 16]))? {
        let (key, row) = row?;
        let (owner, id) = key.value();
        order.check(*id, owner == name)?;
        let trace =
            ContinuedTrace::of_row(row.value()).ok_or_else(|| corrupt("continued traces"))?;
        traces.extend(Some(trace).filter(is_wanted));
    }
    Ok(traces)
}
