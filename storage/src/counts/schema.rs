//! The tables of the store, and the changes that keep them consistent.

use redb::{ReadableTable, Table, TableDefinition, WriteTransaction};
use spandrel_model::ids::TenantId;
use spandrel_model::services::Minute;

use super::sheet::{Sheet, SheetId, SheetRows};
use super::{Origin, Overview};
use crate::block::{BlockError, corrupt};
use crate::guard::GuardedWrites;

/// Origin and revision.
pub(super) type RecordKey = (u64, u64);
/// Tenant, [`SheetId::shape`], minute and origin.
pub(super) type SheetKey = (&'static str, u8, u32, u64);

/// The logs of all origins.
pub(super) const RECORDS: TableDefinition<RecordKey, &[u8]> = TableDefinition::new("records");
/// The revision of each sheet. It is apart from the records, so that a query skips sheets without reading them.
pub(super) const SHEETS: TableDefinition<SheetKey, u64> = TableDefinition::new("sheets");
/// The last revision of each origin, and that of its header or 0.
pub(super) const ORIGINS: TableDefinition<u64, (u64, u64)> = TableDefinition::new("origins");
/// The sums that this origin has yet to write: hour, tenant and shape.
pub(super) const OPEN_HOURS: TableDefinition<(u32, &str, u8), ()> =
    TableDefinition::new("open_hours");
/// The own origin, `minutes_from`, `hours_from` and the bytes of the records.
const META: TableDefinition<(), (u64, u32, u32, u64)> = TableDefinition::new("meta");

pub(super) fn key_of(tenant: &TenantId, id: SheetId) -> (&str, u8, u32, u64) {
    (tenant.as_str(), id.shape(), id.minute.0, id.origin)
}

/// A sheet as the tables have it.
pub(super) enum Found {
    Absent,
    Damaged,
    Rows(SheetRows),
}

pub(super) fn find(
    sheets: &impl ReadableTable<SheetKey, u64>,
    records: &impl ReadableTable<RecordKey, &'static [u8]>,
    tenant: &TenantId,
    id: SheetId,
) -> Result<Found, BlockError> {
    let Some(revision) = sheets.get(key_of(tenant, id))? else {
        return Ok(Found::Absent);
    };
    let record = records.get((id.origin, revision.value()))?;
    let sheet = record
        .as_ref()
        .and_then(|record| Sheet::parse(record.value()));
    let sheet = sheet.filter(|sheet| sheet.tenant == *tenant && sheet.id == id);
    let rows = sheet.and_then(|sheet| sheet.rows());
    Ok(rows.map_or(Found::Damaged, Found::Rows))
}

/// The open tables of a transaction, and the overview that it will leave.
pub(super) struct Writer<'t> {
    pub(super) overview: Overview,
    pub(super) records: Table<'t, RecordKey, &'static [u8]>,
    pub(super) sheets: Table<'t, SheetKey, u64>,
    pub(super) open_hours: Table<'t, (u32, &'static str, u8), ()>,
    pub(super) origins: Table<'t, u64, (u64, u64)>,
    meta: Table<'t, (), (u64, u32, u32, u64)>,
}

impl<'t> Writer<'t> {
    pub(super) fn new(
        transaction: &'t WriteTransaction,
        overview: Overview,
    ) -> Result<Self, BlockError> {
        Ok(Self {
            overview,
            records: transaction.open_table(RECORDS)?,
            sheets: transaction.open_table(SHEETS)?,
            open_hours: transaction.open_table(OPEN_HOURS)?,
            origins: transaction.open_table(ORIGINS)?,
            meta: transaction.open_table(META)?,
        })
    }

    /// Reads the overview from the tables.
    pub(super) fn load(transaction: &'t WriteTransaction) -> Result<Self, BlockError> {
        let mut writer = Self::new(transaction, Overview::default())?;
        let overview = &mut writer.overview;
        if let Some(row) = writer.meta.get(())? {
            let (own, minutes_from, hours_from, bytes) = row.value();
            (overview.own, overview.bytes) = (own, bytes);
            (overview.minutes_from, overview.hours_from) =
                (Minute(minutes_from), Minute(hours_from));
        }
        for row in writer.origins.iter()? {
            let (origin, revisions) = row?;
            let (origin, (last, of_header)) = (origin.value(), revisions.value());
            overview.revisions.insert(origin, last);
            if of_header > 0 {
                let record = writer.records.get((origin, of_header))?;
                let header = record.and_then(|record| Origin::decode(record.value()));
                let header = header.ok_or_else(|| corrupt("the header of an origin"))?;
                overview.origins.insert(origin, header);
            }
        }
        Ok(writer)
    }

    pub(super) fn finish(mut self) -> Result<Overview, BlockError> {
        let it = &self.overview;
        let row = (it.own, it.minutes_from.0, it.hours_from.0, it.bytes);
        self.meta.put((), row)?;
        Ok(self.overview)
    }

    /// The last revision of an origin; 0 if it has none.
    pub(super) fn revision(&self, origin: u64) -> u64 {
        self.overview.revisions.get(&origin).copied().unwrap_or(0)
    }

    /// The key of the own origin's next record.
    pub(super) fn next_key(&self) -> RecordKey {
        (self.overview.own, self.revision(self.overview.own) + 1)
    }

    /// Writes the own header.
    pub(super) fn put_header(&mut self, header: Origin) -> Result<(), BlockError> {
        self.append_header(self.next_key(), &header.encode(), header)
    }

    pub(super) fn append_header(
        &mut self,
        key: RecordKey,
        record: &[u8],
        header: Origin,
    ) -> Result<(), BlockError> {
        let earlier = self.header_revision(key.0)?;
        self.replace_record(key, record, earlier)?;
        self.overview.origins.insert(key.0, header);
        self.advance(key, key.1)
    }

    pub(super) fn append_sheet(
        &mut self,
        key: RecordKey,
        record: &[u8],
        (tenant, id): (&TenantId, SheetId),
    ) -> Result<(), BlockError> {
        let earlier = self.sheets.put(key_of(tenant, id), key.1)?;
        let earlier = earlier.map_or(0, |revision| revision.value());
        self.replace_record(key, record, earlier)?;
        self.skip(key)
    }

    /// Notes that a revision has been copied.
    pub(super) fn skip(&mut self, key: RecordKey) -> Result<(), BlockError> {
        self.advance(key, self.header_revision(key.0)?)
    }

    pub(super) fn remove_sheet(
        &mut self,
        tenant: &TenantId,
        id: SheetId,
    ) -> Result<(), BlockError> {
        let removed = self.sheets.delete(key_of(tenant, id))?;
        let revision = removed.map_or(0, |revision| revision.value());
        self.remove_record((id.origin, revision))
    }

    /// Removes the header of an origin. Its revision stays, so that it is not copied again.
    pub(super) fn remove_header(&mut self, origin: u64) -> Result<(), BlockError> {
        self.remove_record((origin, self.header_revision(origin)?))?;
        self.overview.origins.remove(&origin);
        self.advance((origin, self.revision(origin)), 0)
    }

    fn header_revision(&self, origin: u64) -> Result<u64, BlockError> {
        Ok(self.origins.get(origin)?.map_or(0, |row| row.value().1))
    }

    fn advance(&mut self, (origin, last): RecordKey, of_header: u64) -> Result<(), BlockError> {
        self.origins.put(origin, (last, of_header))?;
        self.overview.revisions.insert(origin, last);
        Ok(())
    }

    fn replace_record(
        &mut self,
        key: RecordKey,
        record: &[u8],
        earlier: u64,
    ) -> Result<(), BlockError> {
        self.remove_record((key.0, earlier))?;
        self.records.put(key, record)?;
        self.overview.bytes = self.overview.bytes.saturating_add(record.len() as u64);
        Ok(())
    }

    fn remove_record(&mut self, key: RecordKey) -> Result<(), BlockError> {
        let removed = self.records.delete(key)?.map_or(0, |it| it.value().len());
        self.overview.bytes = self.overview.bytes.saturating_sub(removed as u64);
        Ok(())
    }
}
