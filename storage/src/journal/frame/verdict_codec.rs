//! Encodes verdicts as columns: after compression, a dropped trace takes little more space than its id.
//!
//! The records of one tenant are sorted by trace id. Columns put repeated numbers next to each other, where zstd
//! compresses them well.

use smallvec::SmallVec;
use spandrel_model::ids::{Bucket, Lsn, TenantId, TraceId, UnixNanos};
use spandrel_model::varint::put_varint;
use spandrel_model::verdict::{LimiterReading, Trigger, Verdict, VerdictRecord};

use crate::journal::wire::{put_difference, put_varint_wide};
use crate::wire::Wire;

/// Smallest record in bytes: its id and one byte in each of the fourteen other columns.
const MIN_RECORD_BYTES: usize = 30;

/// Appends the records of one tenant, which the caller has sorted by trace id.
pub(crate) fn encode(records: &[&VerdictRecord], out: &mut Vec<u8>) {
    for record in records {
        out.extend_from_slice(&record.trace_id.0);
    }
    for record in records {
        out.push(record.verdict as u8 | (record.trigger as u8) << 1);
    }
    out.extend(records.iter().map(|record| record.pressure));
    for record in records {
        put_varint(out, u64::from(record.policy_version));
    }
    for record in records {
        put_varint(out, u64::from(record.policy));
    }
    for record in records {
        put_varint_wide(out, record.votes);
    }
    for record in records {
        put_varint(out, record.probability);
    }
    for record in records {
        put_limiters(record, out);
    }
    let mut previous = 0;
    for record in records {
        put_difference(out, previous, record.decided_at.0);
        previous = record.decided_at.0;
    }
    let mut previous = 0;
    for record in records {
        put_difference(out, previous, u64::from(record.bucket.0));
        previous = u64::from(record.bucket.0);
    }
    let lowest = records.iter().map(|record| record.input_lsn.0).min();
    put_varint(out, lowest.unwrap_or_default());
    for record in records {
        put_varint(out, record.input_lsn.0 - lowest.unwrap_or_default());
    }
    for record in records {
        put_difference(out, record.start.0, record.decided_at.0);
    }
    for record in records {
        put_difference(out, record.start.0, record.end.0);
    }
    for record in records {
        put_varint(out, u64::from(record.span_count));
    }
    for record in records {
        put_references(record, out);
    }
}

fn put_limiters(record: &VerdictRecord, out: &mut Vec<u8>) {
    put_varint(out, record.limiters.len() as u64);
    for reading in &record.limiters {
        out.push(reading.limiter);
        put_varint(out, reading.level);
    }
}

fn put_references(record: &VerdictRecord, out: &mut Vec<u8>) {
    put_varint(out, record.references.len() as u64);
    let mut previous = record.input_lsn.0;
    for reference in &record.references {
        put_difference(out, reference.0, previous);
        previous = reference.0;
    }
}

/// Reads past `count` records of `tenant`, and returns the wanted ones. Skipping a record costs far less than building it.
pub(crate) fn decode(
    reader: &mut Wire<'_>,
    tenant: &TenantId,
    count: usize,
    is_wanted: impl Fn(usize) -> bool,
) -> Option<Vec<VerdictRecord>> {
    if count.checked_mul(MIN_RECORD_BYTES)? > reader.remaining() {
        return None;
    }
    let places = Vec::from_iter((0..count).filter(|place| is_wanted(*place)));
    let mut columns = Columns {
        records: vec![empty(tenant); places.len()],
        places,
        count,
        reader,
    };
    let bytes =
        |each: usize| move |reader: &mut Wire<'_>, count| reader.take(each * count).map(drop);
    columns.read(bytes(16), |reader, record| {
        reader.array().map(|id| record.trace_id = TraceId(id))
    })?;
    columns.read(bytes(1), |reader, record| {
        let shape = reader.byte()?;
        record.verdict = match shape & 1 {
            0 => Verdict::Drop,
            _ => Verdict::Keep,
        };
        Trigger::from_number(shape >> 1).map(|trigger| record.trigger = trigger)
    })?;
    columns.read(bytes(1), |reader, record| {
        reader.byte().map(|level| record.pressure = level)
    })?;
    columns.read(skip_varints, |reader, record| {
        reader
            .varint_u32()
            .map(|version| record.policy_version = version)
    })?;
    columns.read(skip_varints, |reader, record| {
        record.policy = u16::try_from(reader.fitting_varint()?).ok()?;
        Some(())
    })?;
    columns.read(skip_varints, |reader, record| {
        reader.varint_wide().map(|votes| record.votes = votes)
    })?;
    columns.read(skip_varints, |reader, record| {
        reader
            .fitting_varint()
            .map(|chance| record.probability = chance)
    })?;
    columns.read(skip_limiters, |reader, record| {
        read_limiters(reader).map(|limiters| record.limiters = limiters)
    })?;
    columns.read_differences(|time, record| {
        record.decided_at = UnixNanos(time);
        Some(())
    })?;
    columns.read_differences(|bucket, record| {
        record.bucket = Bucket(u32::try_from(bucket).ok()?);
        Some(())
    })?;
    let lowest = columns.reader.fitting_varint()?;
    columns.read(skip_varints, |reader, record| {
        record.input_lsn = Lsn(lowest.checked_add(reader.fitting_varint()?)?);
        Some(())
    })?;
    columns.read(skip_varints, |reader, record| {
        record.start = UnixNanos(record.decided_at.0.wrapping_sub(reader.difference(0)?));
        Some(())
    })?;
    columns.read(skip_varints, |reader, record| {
        reader
            .difference(record.start.0)
            .map(|end| record.end = UnixNanos(end))
    })?;
    columns.read(skip_varints, |reader, record| {
        reader.varint_u32().map(|spans| record.span_count = spans)
    })?;
    columns.read(skip_references, |reader, record| {
        read_references(reader, record.input_lsn).map(|lsns| record.references = lsns)
    })?;
    Some(columns.records)
}

/// Fills the wanted records, a column at a time.
struct Columns<'r, 'a> {
    reader: &'r mut Wire<'a>,
    /// The values in each column.
    count: usize,
    /// The place of each wanted record in a column, ascending.
    places: Vec<usize>,
    records: Vec<VerdictRecord>,
}

impl Columns<'_, '_> {
    /// Reads the next column. `skip` passes a number of values.
    fn read(
        &mut self,
        skip: impl Fn(&mut Wire<'_>, usize) -> Option<()>,
        read: impl Fn(&mut Wire<'_>, &mut VerdictRecord) -> Option<()>,
    ) -> Option<()> {
        let mut next = 0;
        for (place, record) in self.places.iter().zip(&mut self.records) {
            skip(self.reader, place - next)?;
            read(self.reader, record)?;
            next = place + 1;
        }
        skip(self.reader, self.count - next)
    }

    /// Reads a column in which each value is given by its difference from the value before.
    fn read_differences(
        &mut self,
        store: impl Fn(u64, &mut VerdictRecord) -> Option<()>,
    ) -> Option<()> {
        let (mut next, mut value) = (0, 0);
        for (place, record) in self.places.iter().zip(&mut self.records) {
            value = (next..=*place).try_fold(value, |before, _| self.reader.difference(before))?;
            store(value, record)?;
            next = place + 1;
        }
        skip_varints(self.reader, self.count - next)
    }
}

/// Each varint ends with its only byte below 128, and takes a byte at least.
fn skip_varints(reader: &mut Wire<'_>, mut count: usize) -> Option<()> {
    while count > 0 {
        count = reader
            .take(count)?
            .iter()
            .filter(|byte| **byte >= 0x80)
            .count();
    }
    Some(())
}

fn skip_limiters(reader: &mut Wire<'_>, count: usize) -> Option<()> {
    for _ in 0..count {
        for _ in 0..reader.count(2)? {
            reader.byte()?;
            reader.fitting_varint()?;
        }
    }
    Some(())
}

fn skip_references(reader: &mut Wire<'_>, count: usize) -> Option<()> {
    for _ in 0..count {
        let references = reader.count(1)?;
        skip_varints(reader, references)?;
    }
    Some(())
}

fn read_limiters(reader: &mut Wire<'_>) -> Option<SmallVec<[LimiterReading; 2]>> {
    let count = reader.count(2)?;
    (0..count)
        .map(|_| {
            Some(LimiterReading {
                limiter: reader.byte()?,
                level: reader.fitting_varint()?,
            })
        })
        .collect()
}

fn read_references(reader: &mut Wire<'_>, input_lsn: Lsn) -> Option<SmallVec<[Lsn; 4]>> {
    let count = reader.count(1)?;
    let mut previous = input_lsn.0;
    (0..count)
        .map(|_| {
            previous = previous.wrapping_sub(reader.difference(0)?);
            Some(Lsn(previous))
        })
        .collect()
}

fn empty(tenant: &TenantId) -> VerdictRecord {
    VerdictRecord {
        tenant: tenant.clone(),
        trace_id: TraceId([0; 16]),
        verdict: Verdict::Drop,
        trigger: Trigger::Idle,
        pressure: 0,
        policy_version: 0,
        policy: 0,
        votes: 0,
        probability: 0,
        limiters: SmallVec::new(),
        decided_at: UnixNanos::default(),
        bucket: Bucket::default(),
        input_lsn: Lsn::default(),
        start: UnixNanos::default(),
        end: UnixNanos::default(),
        span_count: 0,
        references: SmallVec::new(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// A record with numbers of all lengths.
    #[allow(clippy::cast_possible_truncation, reason = "any bits will do")]
    fn record(seed: u64) -> VerdictRecord {
        let number = |column: u32| seed.rotate_left(column * 7) >> (seed.rotate_right(column) % 64);
        let reading = |limiter: u8| LimiterReading {
            limiter: limiter * 80,
            level: number(limiter.into()),
        };
        VerdictRecord {
            trace_id: TraceId(u128::from(seed).to_be_bytes()),
            pressure: number(1) as u8,
            policy_version: number(2) as u32,
            policy: number(3) as u16,
            votes: u128::from(number(4)) * u128::from(number(5)),
            probability: number(6),
            limiters: (0..(seed % 4) as u8).map(reading).collect(),
            decided_at: UnixNanos(number(7)),
            bucket: Bucket(number(8) as u32),
            input_lsn: Lsn(number(9)),
            start: UnixNanos(number(10)),
            end: UnixNanos(number(11)),
            span_count: number(12) as u32,
            references: (0..(seed % 7) as u32).map(number).map(Lsn).collect(),
            ..empty(&TenantId::default())
        }
    }

    proptest! {
        #[test]
        fn any_choice_of_records_is_read_as_it_was_written(chosen in vec(any::<(u64, bool)>(), 0..30)) {
            let records = Vec::from_iter(chosen.iter().map(|(seed, _)| record(*seed)));
            let mut bytes = Vec::new();
            encode(&Vec::from_iter(&records), &mut bytes);
            let mut reader = Wire::new(&bytes);
            let read = decode(&mut reader, &TenantId::default(), records.len(), |at| chosen[at].1);
            let wanted = chosen.iter().filter(|it| it.1).map(|(seed, _)| record(*seed));
            prop_assert_eq!(read, Some(wanted.collect()));
            prop_assert_eq!(reader.remaining(), 0);
        }
    }
}
