//! Deletes sheets: after their tenant's retention, minutes after a day, and the oldest when the store is too large.

use std::ops::Bound;

use redb::{ReadOnlyTable, ReadableTable};
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::services::Minute;
use spandrel_model::services::limits::MINUTE_HOURS;

use super::schema::{SHEETS, SheetKey, key_of};
use super::sheet::SheetId;
use super::{CountStore, CountsError, Origin};
use crate::block::{BlockError, corrupt};
use crate::limits::{DAMAGED_COUNTS_NANOS, MAX_EXPIRED_SHEETS};

/// The terms of a deletion.
#[derive(Clone, Copy)]
pub struct Expiry<'a> {
    /// The time.
    pub now: UnixNanos,
    /// The time before which the counts of a tenant may be deleted.
    pub kept_from: &'a dyn Fn(&TenantId) -> UnixNanos,
    /// The earliest such time of all tenants.
    pub all_kept_from: UnixNanos,
    /// The most bytes of records.
    pub most_bytes: u64,
}

/// The hours before which sheets go, whatever their retention.
#[derive(Clone, Copy)]
struct Cutoffs {
    minutes: Minute,
    all: Minute,
}

/// The result of a search for sheets to delete.
struct Doomed {
    sheets: Vec<(TenantId, SheetId)>,
    /// The hours before which these leave holes within the retention.
    holes: Cutoffs,
    /// The first hours that stay: of minutes that have a sum, and of all sheets.
    oldest: Cutoffs,
}

impl CountStore {
    /// Deletes what has expired, a bounded number of sheets at a time. Returns their number.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn expire(&self, expiry: &Expiry<'_>) -> Result<usize, CountsError> {
        let (overview, hour) = (self.overview(), Minute::containing(expiry.now).hour());
        let own = overview.origins.get(&overview.own);
        if own.is_some_and(|own| expiry.now.since(own.began) > DAMAGED_COUNTS_NANOS) {
            self.remove_if_there(super::SET_ASIDE);
        }
        // Two hours more than queries read: their clock may differ.
        let by_age = hour.minus((MINUTE_HOURS + 2) * Minute::PER_HOUR);
        // The hours from here on get most of the new counts.
        let settled = hour.minus(Minute::PER_HOUR);
        let mut cutoffs = Cutoffs {
            minutes: by_age.max(overview.minutes_from.min(settled)),
            all: overview.hours_from.min(settled),
        };
        let mut doomed = self.doomed(expiry, cutoffs)?;
        if doomed.sheets.is_empty() && overview.bytes > expiry.most_bytes {
            // Minutes go first, because they take most of the space and their sums remain.
            let next = |hour: Minute| hour.plus(Minute::PER_HOUR).min(settled);
            if doomed.oldest.minutes < settled {
                cutoffs.minutes = next(doomed.oldest.minutes);
            } else {
                cutoffs.all = next(doomed.oldest.all);
            }
            doomed = self.doomed(expiry, cutoffs)?;
        }
        let is_past = |time: UnixNanos| time < expiry.all_kept_from;
        let has_expired = |id: u64, origin: &Origin| {
            if id == overview.own {
                origin.gaps.iter().any(|gap| is_past(gap.to))
            } else {
                is_past(origin.saved_at)
            }
        };
        let origins = overview
            .origins
            .iter()
            .filter(|(id, it)| has_expired(**id, it));
        let origins: Vec<u64> = origins.map(|(id, _)| *id).collect();
        if doomed.sheets.is_empty() && origins.is_empty() {
            return Ok(0);
        }
        self.write(|writer| {
            for (tenant, id) in &doomed.sheets {
                writer.remove_sheet(tenant, *id)?;
            }
            for origin in origins {
                match writer.overview.origins.get(&origin).cloned() {
                    Some(mut own) if origin == writer.overview.own => {
                        own.gaps.retain(|gap| !is_past(gap.to));
                        writer.put_header(own)?;
                    }
                    Some(other) if is_past(other.saved_at) => writer.remove_header(origin)?,
                    _ => {}
                }
            }
            let overview = &mut writer.overview;
            overview.minutes_from = overview.minutes_from.max(doomed.holes.minutes);
            overview.hours_from = overview.hours_from.max(doomed.holes.all);
            Ok(doomed.sheets.len())
        })
    }

    /// Looks at the first sheets of each tenant and shape.
    fn doomed(&self, expiry: &Expiry<'_>, cutoffs: Cutoffs) -> Result<Doomed, CountsError> {
        let both = |hour| Cutoffs {
            minutes: hour,
            all: hour,
        };
        let mut doomed = Doomed {
            sheets: Vec::new(),
            holes: both(Minute(0)),
            oldest: both(Minute(u32::MAX)),
        };
        self.reading(|transaction| {
            let sheets = transaction.open_table(SHEETS)?;
            let mut next = sheets.first()?;
            while let Some((key, _)) = next.filter(|_| doomed.sheets.len() < MAX_EXPIRED_SHEETS) {
                let (name, shape, ..) = key.value();
                let tenant = name.parse().map_err(|_| corrupt("the name of a sheet"))?;
                let kept_from = Minute::containing((expiry.kept_from)(&tenant));
                doomed.add(&sheets, (&tenant, shape), kept_from, cutoffs)?;
                let after = Bound::Excluded((name, shape, u32::MAX, u64::MAX));
                next = sheets
                    .range((after, Bound::Unbounded))?
                    .next()
                    .transpose()?;
                // A damaged page could lead back, and the loop would never end.
                if next
                    .as_ref()
                    .is_some_and(|(later, _)| later.value() <= key.value())
                {
                    return Err(corrupt("the order of the sheets"));
                }
            }
            Ok(())
        })?;
        Ok(doomed)
    }
}

impl Doomed {
    fn add(
        &mut self,
        sheets: &ReadOnlyTable<SheetKey, u64>,
        (tenant, shape): (&TenantId, u8),
        kept_from: Minute,
        cutoffs: Cutoffs,
    ) -> Result<(), BlockError> {
        let name = tenant.as_str();
        for row in sheets.range((name, shape, 0, 0)..=(name, shape, u32::MAX, u64::MAX))? {
            let (key, _) = row?;
            let (_, _, minute, origin) = key.value();
            let id = SheetId::of(shape, minute, origin);
            let id = id.ok_or_else(|| corrupt("the name of a sheet"))?;
            let (hour, next_hour) = (id.minute.hour(), id.sum().end());
            let has_sum = !id.is_hour && sheets.get(key_of(tenant, id.sum()))?.is_some();
            if id.end() <= kept_from {
                // No query reads it, so it leaves no hole.
            } else if id.minute < cutoffs.all {
                self.holes.all = self.holes.all.max(next_hour);
            } else if has_sum && id.minute < cutoffs.minutes {
                self.holes.minutes = self.holes.minutes.max(next_hour);
            } else {
                self.oldest.all = self.oldest.all.min(hour);
                if has_sum {
                    self.oldest.minutes = self.oldest.minutes.min(hour);
                }
                // An origin that is gone has left its last minutes without a sum. Later ones may have one.
                if id.is_hour || has_sum {
                    break;
                }
                continue;
            }
            self.sheets.push((tenant.clone(), id));
            if self.sheets.len() >= MAX_EXPIRED_SHEETS {
                break;
            }
        }
        Ok(())
    }
}
