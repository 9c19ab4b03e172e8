//! Corrects times that cannot be nanoseconds since 1970: some clients send seconds, milliseconds or microseconds, or
//! no time at all. Viewers would show such spans in 1970, or as bars of half a million hours.

use super::number;
use super::report::{ChangeReason, ChangedSpans};
use super::wire::{Reader, WireFault, put_bytes_field, put_fixed64_field};
use crate::batch::SpanHeader;
use crate::ids::UnixNanos;
use crate::limits::{MAX_TIME_NANOS, MIN_TIME_NANOS};

/// Nanoseconds in a nanosecond, microsecond, millisecond and second. A number that is a valid time in one unit is
/// invalid in the others.
const UNITS: [u64; 4] = [1, 1_000, 1_000_000, 1_000_000_000];

/// Whether a time can be nanoseconds since 1970. The limits are constants: a wrong clock of the node must not change
/// stored data.
#[inline(always)]
fn is_likely(time: UnixNanos) -> bool {
    (MIN_TIME_NANOS..=MAX_TIME_NANOS).contains(&time.0)
}

/// Whether both times of a span are plausible.
#[inline(always)]
pub(super) fn are_likely(header: &SpanHeader) -> bool {
    is_likely(header.start) && is_likely(header.end)
}

/// A time as nodes store it, in whichever unit it was sent; `None` if they replace it.
#[must_use]
pub fn in_nanos(time: u64) -> Option<u64> {
    let likely = |unit: &u64| {
        time.checked_mul(*unit)
            .filter(|nanos| is_likely(UnixNanos(*nanos)))
    };
    UNITS.iter().find_map(likely)
}

/// The span with plausible times in it and in its events, and the changes; `None` when nothing had to change.
pub(super) fn corrected(
    span: &[u8],
    received_at: UnixNanos,
) -> Result<Option<(Vec<u8>, ChangedSpans)>, WireFault> {
    let (mut start, mut end) = (0, 0);
    let mut rest = Reader::new(span, 0);
    while !rest.is_empty() {
        match rest.field()? {
            (number::SPAN_START, field) => start = field.fixed64()?,
            (number::SPAN_END, field) => end = field.fixed64()?,
            _ => {}
        }
    }
    let mut changes = ChangedSpans::default();
    // The span's other time is a closer estimate than the time of receipt, and gives the same result when the span is
    // sent again.
    let other = in_nanos(start).or(in_nanos(end));
    let other = other.unwrap_or(received_at.0);
    let start = correct(start, other, &mut changes);
    let end = correct(end, other, &mut changes);
    let mut out = Vec::with_capacity(span.len() + 32);
    put_fixed64_field(&mut out, number::SPAN_START, start);
    put_fixed64_field(&mut out, number::SPAN_END, end);
    let mut rest = Reader::new(span, 0);
    while !rest.is_empty() {
        let before = rest.rest();
        match rest.field()? {
            (number::SPAN_START | number::SPAN_END, _) => {}
            (number::SPAN_EVENTS, field) => {
                let event = field.bytes()?.rest();
                let event = corrected_event(event, start, &mut changes)?;
                put_bytes_field(&mut out, number::SPAN_EVENTS, &event);
            }
            _ => {
                let raw = before.get(..before.len() - rest.len());
                out.extend_from_slice(raw.unwrap_or_default());
            }
        }
    }
    Ok((!changes.is_empty()).then_some((out, changes)))
}

fn corrected_event(
    event: &[u8],
    start: u64,
    changes: &mut ChangedSpans,
) -> Result<Vec<u8>, WireFault> {
    let mut time = 0;
    let mut others = Vec::with_capacity(event.len() + 16);
    let mut rest = Reader::new(event, 0);
    while !rest.is_empty() {
        let before = rest.rest();
        if let (number::EVENT_TIME, field) = rest.field()? {
            time = field.fixed64()?;
        } else {
            let raw = before.get(..before.len() - rest.len());
            others.extend_from_slice(raw.unwrap_or_default());
        }
    }
    // Only the lower bound is checked: the scan requests a rewrite by it alone.
    let time = if time < MIN_TIME_NANOS {
        correct(time, start, changes)
    } else {
        time
    };
    put_fixed64_field(&mut others, number::EVENT_TIME, time);
    Ok(others)
}

fn correct(time: u64, otherwise: u64, changes: &mut ChangedSpans) -> u64 {
    match in_nanos(time) {
        Some(nanos) => {
            changes.add(ChangeReason::TimeScaled, u64::from(nanos != time));
            nanos
        }
        None => {
            changes.add(ChangeReason::TimeClamped, 1);
            otherwise
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_is_detected_by_the_size_of_the_number() {
        for seconds in [946_684_800, 1_782_000_000, 7_258_118_400] {
            for unit in UNITS {
                let nanos = seconds * 1_000_000_000;
                assert_eq!(in_nanos(nanos / unit), Some(nanos), "{unit}");
            }
        }
        for wrong in [0, 1, 946_684_799, 7_258_118_401, u64::MAX] {
            assert_eq!(in_nanos(wrong), None, "{wrong}");
        }
    }
}
