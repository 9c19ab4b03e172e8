//! Writes the sampling threshold of OpenTelemetry's probability sampling into returned spans, from which clients
//! compute the adjusted count.

use std::borrow::Cow;

use super::number;
use super::wire::{Reader, WireFault, put_bytes_field};
use crate::ids::TraceId;
use crate::tracestate::{
    ALL, CERTAIN, OtelState, derived_randomness, member_value, otel_member, randomness_of,
};

/// The span with the `th` subkey of the `ot` member in its `trace_state` set to the threshold for the probability (in
/// 2^-32) with which its trace was kept. Returns the span unchanged when the probability is at least 1, when the span
/// is malformed, or when its `trace_state` is not UTF-8.
///
/// The probability applies to the traces that Spandrel received, so it is multiplied by that of a threshold from the
/// client. A decision by a hash of the trace id can keep a trace whose randomness is below the new threshold: a
/// sufficient `rv` is then written too. Other members and subkeys stay; the changed member moves to the front, as W3C
/// Trace Context requires. With the probability 0 no sampler has chosen the trace, so its threshold is removed.
#[must_use]
pub fn with_sampling_threshold(span: &[u8], probability_2_32: u64) -> Cow<'_, [u8]> {
    if probability_2_32 >= CERTAIN {
        return Cow::Borrowed(span);
    }
    match rewritten(span, probability_2_32) {
        Ok(Some(bytes)) => Cow::Owned(bytes),
        Ok(None) | Err(_) => Cow::Borrowed(span),
    }
}

fn rewritten(span: &[u8], probability: u64) -> Result<Option<Vec<u8>>, WireFault> {
    let mut out = Vec::with_capacity(span.len() + 32);
    let (mut trace_state, mut trace_id): (&[u8], &[u8]) = (&[], &[]);
    let mut rest = Reader::new(span, 0);
    while !rest.is_empty() {
        let before = rest.rest();
        match rest.field()? {
            (number::TRACE_STATE, field) => trace_state = field.bytes()?.rest(),
            (number, field) => {
                if number == number::TRACE_ID {
                    trace_id = field.bytes()?.rest();
                }
                out.extend_from_slice(before.get(..before.len() - rest.len()).unwrap_or_default());
            }
        }
    }
    let Ok(trace_state) = std::str::from_utf8(trace_state) else {
        return Ok(None);
    };
    let trace_id = TraceId(trace_id.try_into().unwrap_or([u8::MAX; 16]));
    if probability == 0 && OtelState::parse(trace_state).threshold.is_none() {
        return Ok(None);
    }
    let trace_state = with_threshold(trace_state, trace_id, probability);
    put_bytes_field(&mut out, number::TRACE_STATE, trace_state.as_bytes());
    Ok(Some(out))
}

/// `probability` must be between 1 and 2^32 - 1.
fn threshold_subkeys(earlier: &OtelState, trace_id: TraceId, probability: u64) -> Vec<String> {
    let threshold = combined(earlier.threshold.unwrap_or(0), probability);
    let mut subkeys = vec![format!("th:{}", threshold_text(threshold))];
    if earlier.randomness.is_none() && randomness_of(trace_id) < threshold {
        let randomness = derived_randomness(trace_id).max(threshold);
        subkeys.push(format!("rv:{randomness:014x}"));
    }
    subkeys
}

fn with_threshold(trace_state: &str, trace_id: TraceId, probability: u64) -> String {
    let mut subkeys = match probability {
        0 => Vec::new(),
        _ => threshold_subkeys(&OtelState::parse(trace_state), trace_id, probability),
    };
    let ours = otel_member(trace_state).unwrap_or_default().split(';');
    let ours = ours.filter(|subkey| !subkey.is_empty() && !subkey.starts_with("th:"));
    subkeys.extend(ours.map(str::to_owned));
    let own = (!subkeys.is_empty()).then(|| format!("ot={}", subkeys.join(";")));
    let others = trace_state.split(',');
    let others =
        others.filter(|member| !member.trim().is_empty() && member_value(member).is_none());
    let members = own.as_deref().into_iter().chain(others.map(str::trim));
    Vec::from_iter(members).join(",")
}

/// The threshold that corresponds to two sampling decisions in a row.
fn combined(earlier: u64, probability: u64) -> u64 {
    let all = ALL;
    let accepted = (u128::from(all - earlier.min(all - 1)) * u128::from(probability)) >> 32;
    // Less than 2^56, since both factors are at most 1. At least 1, so that the threshold stays below 2^56.
    all - u64::try_from(accepted).unwrap_or(all).clamp(1, all)
}

fn threshold_text(threshold: u64) -> String {
    let text = format!("{threshold:014x}");
    match text.trim_end_matches('0') {
        "" => "0".to_owned(),
        digits => digits.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::trace::v1::Span;
    use prost::Message;

    const HALF: u64 = CERTAIN / 2;

    #[test]
    fn thresholds_are_set_and_multiplied() {
        for (before, probability, after) in [
            ("", HALF, "ot=th:8"),
            ("", 0, ""),
            ("a=b,ot=th:8", 0, "a=b"),
            ("", CERTAIN / 100, "ot=th:fd70a3d8"),
            ("a=1, b=2", CERTAIN / 4, "ot=th:c,a=1,b=2"),
            (
                "a=1,ot=rv:abcdef;th:8,b=2",
                HALF,
                "ot=th:c;rv:abcdef,a=1,b=2",
            ),
            ("ot=th:zz", HALF, "ot=th:8"),
            ("ot=th:0", HALF, "ot=th:8"),
            ("other=th:8", HALF, "ot=th:8,other=th:8"),
            ("", 1, "ot=th:ffffffff"),
            ("ot=th:ffffffffffffff", 1, "ot=th:ffffffffffffff"),
        ] {
            let id = TraceId([0xff; 16]);
            assert_eq!(with_threshold(before, id, probability), after, "{before}");
        }
    }

    #[test]
    fn randomness_is_written_when_the_trace_id_is_below_the_threshold() {
        for number in 0..100_u8 {
            let id = TraceId([number; 16]);
            let text = with_threshold("a=1", id, HALF);
            let state = OtelState::parse(&text);
            let randomness = state.randomness.unwrap_or_else(|| randomness_of(id));
            assert!(randomness >= state.threshold.unwrap(), "{text}");
            assert!(text.ends_with(",a=1"));
        }
        let text = with_threshold("ot=rv:00000000000001", TraceId([1; 16]), HALF);
        assert_eq!(text, "ot=th:8;rv:00000000000001");
    }

    #[test]
    fn only_the_trace_state_is_rewritten() {
        let span = Span {
            trace_state: "a=1".to_owned(),
            name: "checkout".to_owned(),
            trace_id: vec![0xff; 16],
            span_id: vec![1; 8],
            ..Span::default()
        };
        let bytes = span.encode_to_vec();
        let rendered = Span::decode(with_sampling_threshold(&bytes, HALF).as_ref()).unwrap();
        assert_eq!(
            rendered,
            Span {
                trace_state: "ot=th:8,a=1".to_owned(),
                ..span
            }
        );
        assert_eq!(with_sampling_threshold(&bytes, CERTAIN), bytes);
        assert_eq!(with_sampling_threshold(&[0xff], HALF).as_ref(), [0xff]);
    }
}
