//! Adds new counts to the sheets of the own origin, and sums up its hours.

use std::collections::BTreeMap;

use redb::ReadableTable;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::services::limits::{HOUR_BOUNDS, MINUTE_BOUNDS};
use spandrel_model::services::{CallCounts, Counted, Detail, Minute, Rows};

use super::origin::{Gap, GapCause};
use super::schema::{Found, Writer, find, key_of};
use super::sheet::{self, SheetId};
use super::{CountStore, CountsError};
use crate::block::{BlockError, corrupt};
use crate::guard::GuardedWrites;
use crate::limits::{MAX_SUMS_PER_SAVE, SUM_AFTER_MINUTES};

/// The changes of one save.
#[derive(Debug, Clone, Copy)]
pub struct Save<'a> {
    /// All counts since the last save.
    pub counts: &'a [(TenantId, Vec<Counted>)],
    /// The losses since then.
    pub gaps: &'a [Gap],
    /// The time before `counts` were taken.
    pub at: UnixNanos,
    /// The number of the node's start.
    pub boot: u64,
    /// The node will count nothing more.
    pub closes: bool,
}

impl CountStore {
    /// Writes changed sheets, the sums of hours that have ended, and the header, in one transaction.
    ///
    /// # Errors
    /// When the disk fails. The counts may have been saved nevertheless, so they must not be saved again.
    pub fn save(&self, save: Save<'_>) -> Result<(), CountsError> {
        self.write(|writer| {
            let header = writer.overview.origins.get(&writer.overview.own).cloned();
            let mut header = header.ok_or_else(|| corrupt("the own origin"))?;
            let mut saving = Saving {
                writer,
                seed: self.seed,
                damaged: Vec::new(),
            };
            for (tenant, sheets) in save.counts {
                saving.add(tenant, sheets)?;
            }
            saving.sum_hours(Minute::containing(save.at).minus(SUM_AFTER_MINUTES).hour())?;
            let node = header.node;
            let damaged = saving.damaged.into_iter().map(|id| Gap {
                node,
                from: id.minute.start(),
                to: id.end().start(),
                cause: GapCause::Disk,
            });
            for gap in damaged.chain(save.gaps.iter().copied()) {
                gap.add_to(&mut header.gaps);
            }
            (header.saved_at, header.boot, header.is_closed) = (save.at, save.boot, save.closes);
            writer.put_header(header)
        })
    }
}

struct Saving<'w, 't> {
    writer: &'w mut Writer<'t>,
    seed: u64,
    /// The sheets whose earlier counts are lost.
    damaged: Vec<SheetId>,
}

impl Saving<'_, '_> {
    fn add(&mut self, tenant: &TenantId, sheets: &[Counted]) -> Result<(), BlockError> {
        let mut sums: BTreeMap<SheetId, Vec<&Rows<CallCounts>>> = BTreeMap::new();
        for counted in sheets {
            let id = SheetId {
                minute: counted.at.minute,
                is_hour: false,
                subject: counted.subject,
                origin: self.writer.overview.own,
            };
            self.merge(tenant, id, &[&counted.rows])?;
            sums.entry(id.sum()).or_default().push(&counted.rows);
        }
        for (sum, new) in sums {
            if self.writer.sheets.get(key_of(tenant, sum))?.is_some() {
                self.merge(tenant, sum, &new)?;
            } else {
                let open = (sum.minute.0, tenant.as_str(), sum.shape());
                self.writer.open_hours.put(open, ())?;
            }
        }
        Ok(())
    }

    /// Adds rows to a sheet. Its own rows come first, and so keep their names.
    fn merge(
        &mut self,
        tenant: &TenantId,
        id: SheetId,
        new: &[&Rows<CallCounts>],
    ) -> Result<(), BlockError> {
        let bounds = if id.is_hour {
            HOUR_BOUNDS
        } else {
            MINUTE_BOUNDS
        };
        let mut rows = Rows::new(bounds, self.seed);
        self.load(tenant, id, &mut rows, Detail::Stored)?;
        for row in new.iter().flat_map(|new| new.rows()) {
            rows.update(row.key(), Detail::Full, |sum| sum.add(&row.value));
        }
        self.put(tenant, id, &rows)
    }

    fn load(
        &mut self,
        tenant: &TenantId,
        id: SheetId,
        rows: &mut Rows<CallCounts>,
        detail: Detail,
    ) -> Result<(), BlockError> {
        let mut room = CallCounts::default();
        let loaded = match find(&self.writer.sheets, &self.writer.records, tenant, id)? {
            Found::Absent => Some(()),
            Found::Damaged => None,
            Found::Rows(stored) => stored.visit(|key, tally| {
                let tally = tally.read(&mut room)?;
                rows.update(key, detail, |sum| sum.add(tally));
                Some(())
            }),
        };
        self.damaged.extend(loaded.is_none().then_some(id));
        Ok(())
    }

    fn put(
        &mut self,
        tenant: &TenantId,
        id: SheetId,
        rows: &Rows<CallCounts>,
    ) -> Result<(), BlockError> {
        let (key, record) = (self.writer.next_key(), sheet::encode(tenant, id, rows)?);
        self.writer.append_sheet(key, &record, (tenant, id))
    }

    /// Writes some of the sums of the hours before this one. Queries read the minutes of the others meanwhile.
    fn sum_hours(&mut self, before: Minute) -> Result<(), BlockError> {
        for _ in 0..MAX_SUMS_PER_SAVE {
            let first = self.writer.open_hours.first()?.map(|(key, _)| {
                let (hour, tenant, shape) = key.value();
                (hour, tenant.to_owned(), shape)
            });
            let Some((hour, tenant, shape)) = first.filter(|(hour, ..)| *hour < before.0) else {
                break;
            };
            self.writer
                .open_hours
                .delete((hour, tenant.as_str(), shape))?;
            let id = SheetId::of(shape, hour, self.writer.overview.own);
            let named = tenant.parse::<TenantId>().ok().zip(id);
            let (tenant, sum) = named.ok_or_else(|| corrupt("the open hours"))?;
            let mut rows = Rows::new(HOUR_BOUNDS, self.seed);
            for minute in (hour..sum.end().0).map(Minute) {
                let is_hour = false;
                let id = SheetId {
                    minute,
                    is_hour,
                    ..sum
                };
                self.load(&tenant, id, &mut rows, Detail::Full)?;
            }
            if !rows.rows().is_empty() {
                self.put(&tenant, sum, &rows)?;
            }
        }
        Ok(())
    }
}
