//! Decides which hour's block gets the spans of each record. It reads only the records and their keep, so all replicas agree,
//! whenever they write their pages. Otherwise a node that copies one hour from one holder, and the next from another, could
//! miss a span that both have.
//!
//! The spans that a keep has read go to its hour, and later ones to the hour of their receipt. So that the end of an hour
//! divides few traces, those of its next minute still follow a keep of its last minute. Spans that a node repeats for other
//! replicas go with the record before them.

use spandrel_model::ids::{Bucket, Lsn, UnixNanos};
use spandrel_model::verdict::VerdictRecord;

use crate::entry::{Entry, Kept};

const MINUTES_OF_HOUR: u64 = 60;

/// When a primary received a record, as far as that decides its hour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReceiptTime {
    hour: Bucket,
    /// In the first minute of the hour: when the last minute of the hour before began.
    last_minute: Option<UnixNanos>,
}

impl ReceiptTime {
    pub(crate) fn at(time: UnixNanos, hour_nanos: u64) -> Self {
        let hour = Bucket::containing(time, hour_nanos);
        let (start, minute) = (hour.start(hour_nanos), hour_nanos / MINUTES_OF_HOUR);
        let last_minute = (time.since(start) < minute).then(|| start.minus(minute));
        Self { hour, last_minute }
    }

    fn hour_after(self, keep: &VerdictRecord) -> Bucket {
        let is_next = keep.bucket.0.checked_add(1) == Some(self.hour.0);
        if is_next && self.last_minute.is_some_and(|it| it <= keep.decided_at) {
            keep.bucket
        } else {
            self.hour
        }
    }
}

/// The records of an entry at which the receipt changes, in their order. Repeated spans have none.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReceiptTimes(Vec<(Lsn, Option<ReceiptTime>)>);

impl ReceiptTimes {
    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.0.capacity() * size_of::<(Lsn, Option<ReceiptTime>)>()
    }
}

/// The first records of a kept entry that go to one block.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NextPart {
    pub(crate) hour: Bucket,
    /// Its last record, if the entry has further ones.
    pub(crate) until: Option<Lsn>,
}

impl Entry {
    /// Notes the receipt of the newest record.
    pub(crate) fn note_receipt(&mut self, lsn: Lsn, receipt: Option<ReceiptTime>) {
        if self.receipt_of(lsn) != receipt {
            self.receipts.get_or_insert_default().0.push((lsn, receipt));
        }
    }

    fn receipt_of(&self, lsn: Lsn) -> Option<ReceiptTime> {
        let changes = self.receipts.as_ref().map_or(&[][..], |it| &it.0);
        let before = &changes[..changes.partition_point(|(from, _)| *from <= lsn)];
        let usual = ReceiptTime {
            hour: self.bucket,
            last_minute: None,
        };
        before.last().map_or(Some(usual), |(_, receipt)| *receipt)
    }

    /// The hour of each record; `None` if it only repeats spans.
    pub(crate) fn hours(&self, keep: &VerdictRecord) -> impl Iterator<Item = Option<Bucket>> {
        self.references.iter().map(|&lsn| {
            if lsn <= keep.input_lsn {
                return Some(keep.bucket);
            }
            Some(self.receipt_of(lsn)?.hour_after(keep))
        })
    }

    pub(crate) fn next_part(&self, kept: &Kept) -> NextPart {
        let keep = &kept.record;
        if self.receipts.is_none() && self.bucket == keep.bucket {
            let (hour, until) = (keep.bucket, None);
            return NextPart { hour, until };
        }
        let mut hours = self.hours(keep);
        let of_repeated = if kept.stored {
            self.bucket
        } else {
            keep.bucket
        };
        let hour = hours.next().flatten().unwrap_or(of_repeated);
        let last = hours.position(|next| next.is_some_and(|next| next != hour));
        let until = last.map(|last| self.references[last]);
        NextPart { hour, until }
    }

    /// Whether its next page has all of its trace, so that the entry can give the summary and the primary the page.
    pub(crate) fn is_paged_whole(&self, kept: &Kept) -> bool {
        self.is_all_in(self.next_part(kept), kept)
    }

    pub(super) fn is_all_in(&self, part: NextPart, kept: &Kept) -> bool {
        !self.partial && part.until.is_none() && part.hour == kept.record.bucket
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::TenantId;

    use super::*;
    use crate::Depth;
    use crate::counting::Arrival;
    use crate::test_shard::{ERRORS_ONLY, EVERYTHING, SECOND, TestShard, error_span, span};

    /// Writes all pages, and returns the hour of each record that they have.
    fn write_pages(shard: &mut TestShard) -> Vec<(Lsn, Bucket)> {
        let mut hours = Vec::new();
        loop {
            let (until, name) = (UnixNanos(u64::MAX), |_: &VerdictRecord| "errors".into());
            let taken = shard.state.collect_kept(until, EVERYTHING, &name);
            let Some(kept) = taken.first() else {
                return hours;
            };
            let summary = kept.summary.as_ref();
            assert!(summary.is_none_or(|it| it.bucket == kept.bucket && !kept.has_rest));
            hours.extend(kept.references.iter().map(|lsn| (*lsn, kept.bucket)));
            shard.state.paged(&[kept.paged()]);
        }
    }

    /// The hours of a trace's records, counted from that of the first. Each comes at its second, and the first is kept at
    /// once. Pages are written after each record whose bit is set in `paged_after`, and at the end.
    fn hours_of(records: &[(u64, Arrival)], paged_after: u32) -> Vec<u32> {
        let (mut shard, mut hours) = (TestShard::new(ERRORS_ONLY), Vec::new());
        let start = shard.now;
        for (number, (second, arrival)) in (0..).zip(records) {
            shard.now = start.plus(second * SECOND);
            let sent = if number == 0 {
                error_span(1, 0)
            } else {
                span(number + 1, 1)
            };
            shard.send_as(*arrival, 1, &[sent]);
            shard.commit();
            shard.confirm();
            if paged_after >> number & 1 == 1 {
                hours.extend(write_pages(&mut shard));
            }
        }
        hours.extend(write_pages(&mut shard));
        let first = Bucket::containing(start, 3_600 * SECOND);
        Vec::from_iter(hours.iter().map(|(_, hour)| hour.0 - first.0))
    }

    #[test]
    fn the_hour_of_a_span_does_not_depend_on_when_pages_are_written() {
        for (seconds, expected) in [
            ([3_000, 3_590, 3_610, 7_300], [0, 0, 1, 2]),
            ([3_590, 3_610, 3_659, 3_660], [0, 0, 0, 1]),
            ([3_590, 7_210, 7_270, 7_280], [0, 2, 2, 2]),
            ([10, 20, 100, 3_599], [0, 0, 0, 0]),
        ] {
            let records = seconds.map(|second| (second, Arrival::Other));
            for paged_after in 0..8 {
                let hours = hours_of(&records, paged_after);
                assert_eq!(hours, expected, "{seconds:?}, {paged_after:03b}");
            }
        }
    }

    #[test]
    fn a_trace_with_spans_of_two_hours_is_named_before_its_first_page() {
        let mut shard = TestShard::new(ERRORS_ONLY);
        let (start, tenant) = (shard.now, TenantId::default());
        for (id, second, named) in [(1, 100, 0), (2, 200, 0), (3, 3_700, 1)] {
            shard.now = start.plus(second * SECOND);
            shard.send(1, &[error_span(id, id - 1)]);
            shard.commit();
            shard.confirm();
            let partial = shard.state.partial_traces(&tenant, Bucket(0), Depth::Live);
            assert_eq!(partial.len(), named, "{second}");
        }
    }

    #[test]
    fn repeated_spans_go_with_the_record_before_them() {
        let (sent, repeated) = (Arrival::Other, Arrival::Repeated);
        let records = [
            (100, sent),
            (3_700, repeated),
            (3_710, sent),
            (7_300, repeated),
        ];
        assert_eq!(hours_of(&records, 0), [0, 0, 1, 1]);
    }
}
