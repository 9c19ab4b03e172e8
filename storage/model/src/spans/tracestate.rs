//! OpenTelemetry's `ot` member of a `tracestate`: the sampling threshold that earlier samplers applied and, when it
//! is not taken from the trace id, the randomness of the trace. Both are in units of 2^-56; a trace is sampled when
//! its randomness reaches the threshold.

use crate::ids::TraceId;

/// A probability of one, in 2^-56.
pub(crate) const ALL: u64 = 1 << 56;

/// The subkeys of the member; malformed ones are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct OtelState {
    /// `th`: the threshold.
    pub(crate) threshold: Option<u64>,
    /// `rv`: the randomness.
    pub(crate) randomness: Option<u64>,
}

impl OtelState {
    pub(crate) fn parse(trace_state: &str) -> Self {
        let mut state = Self::default();
        for subkey in otel_member(trace_state).unwrap_or_default().split(';') {
            match subkey.split_once(':') {
                Some(("th", text)) => state.threshold = threshold(text),
                Some(("rv", text)) if text.len() == 14 => state.randomness = threshold(text),
                _ => {}
            }
        }
        state
    }
}

/// The randomness of a trace id: its low 56 bits.
pub(crate) fn randomness_of(trace_id: TraceId) -> u64 {
    let [.., a, b, c, d, e, f, g, h] = trace_id.0;
    u64::from_be_bytes([a, b, c, d, e, f, g, h]) & (ALL - 1)
}

/// The value of the member `ot`.
pub(crate) fn otel_member(trace_state: &str) -> Option<&str> {
    trace_state.split(',').find_map(member_value)
}

/// The value of a member if its key is `ot`.
pub(crate) fn member_value(member: &str) -> Option<&str> {
    let (key, value) = member.split_once('=')?;
    (key.trim() == "ot").then(|| value.trim())
}

/// Parses 1 to 14 hexadecimal digits; omitted digits on the right are zeros.
fn threshold(text: &str) -> Option<u64> {
    if !(1..=14).contains(&text.len()) || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    u64::from_str_radix(&format!("{text:0<14}"), 16).ok()
}

/// Seed for the randomness of traces whose `tracestate` has none.
const FALLBACK_SEED: u64 = 0x7461_696c_2073_616d;

/// The 56-bit randomness of traces whose samplers reported none.
pub(crate) fn derived_randomness(trace_id: crate::ids::TraceId) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(&trace_id.0, FALLBACK_SEED) >> 8
}

/// The probability of a trace that is always kept. Probabilities are in 2^-32.
pub const CERTAIN: u64 = 1 << 32;
