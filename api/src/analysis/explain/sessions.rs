//! Allows for requests that are not independent. Those of one sender resemble each other, and those of one session even
//! more, so fifty slow requests may be a single user with a large cart.

use std::collections::BTreeMap;

use spandrel_model::ids::UnixNanos;
use spandrel_model::services::Minute;

use super::BEFORE;
use super::mix::names_sender;
use super::record::{Key, Observation, Record};
use super::statistics::{LEAST_SPREAD, LEAST_TRACES, Points, Scale, ratio};

/// The requests of a sender within such a time count as one session.
const SESSION_NANOS: u64 = 3 * Minute::NANOS;
/// The senders from which sessions are told from a change of all, and the pairs of requests that show their spread.
const LEAST_SENDERS: usize = 5;
const LEAST_PAIRS: usize = 20;
/// The median of the squared difference of two normal values, in units of their variance.
const MEDIAN_SQUARE: f64 = 0.91;

/// The variances of the logarithm of a measure between senders, and between the sessions of one sender.
#[derive(Clone, Copy, Default)]
pub(super) struct Spreads {
    senders: f64,
    sessions: f64,
}

/// The starts of one sender's requests in their order, each with the logarithm of its value.
type History = Vec<(UnixNanos, f64)>;

impl Record {
    /// Call it when the traces have their weights.
    pub(super) fn find_spreads(&mut self) {
        let mut numbers = BTreeMap::new();
        let senders = self.traces.iter().map(|trace| {
            let own = Vec::from_iter(trace.traits.iter().filter(|(key, _)| names_sender(key)));
            let next = numbers.len();
            (!own.is_empty()).then(|| *numbers.entry(own).or_insert(next))
        });
        self.senders = senders.collect();
        let keys = self.suspect_keys().chain(self.root_keys());
        let keys = keys.filter(|key| matches!(key.1.scale(), Scale::Time | Scale::Calls));
        let of_key = |key| {
            let sides = self.compared(key).map(|side| self.histories(&side));
            let (senders, sessions) = (between_senders(&sides), between_sessions(&sides[BEFORE]));
            (key, Spreads { senders, sessions })
        };
        self.spreads = keys.map(of_key).collect();
    }

    /// The standard errors between two sides of a key, if the requests of a sender or session count together.
    pub(super) fn errors_between(&self, key: Key, sides: [&Points; 2]) -> f64 {
        let spreads = self.spreads.get(&key).copied().unwrap_or_default();
        let shared = spreads.senders * self.imbalance(sides, u64::MAX)
            + spreads.sessions * self.imbalance(sides, SESSION_NANOS);
        let [before, after] = sides;
        after.errors_beyond(before, key.1.scale(), shared)
    }

    /// The part of the variance between groups that remains in the difference of two means, beyond that of single traces.
    /// A group has the requests of one sender within `nanos`. One with equal shares of both sides adds nothing.
    fn imbalance(&self, sides: [&Points; 2], nanos: u64) -> f64 {
        let (mut groups, mut alone) = (BTreeMap::<_, f64>::new(), 0.0);
        for (side, sign) in sides.into_iter().zip([-1.0, 1.0]) {
            for (trace, share) in side.shares() {
                if let Some(sender) = self.senders[trace] {
                    let time = self.traces[trace].planned.found.start.0 / nanos;
                    *groups.entry((sender, time)).or_default() += sign * share;
                    alone += share * share;
                }
            }
        }
        (groups.values().map(|share| share * share).sum::<f64>() - alone).max(0.0)
    }

    fn histories(&self, side: &[Observation]) -> Vec<History> {
        let mut senders = BTreeMap::<_, History>::new();
        for own in side.chunk_by(|one, other| one.trace == other.trace) {
            if let Some(sender) = self.senders[own[0].trace] {
                let start = self.traces[own[0].trace].planned.found.start;
                senders
                    .entry(sender)
                    .or_default()
                    .push((start, own[0].value().max(0.0).ln_1p()));
            }
        }
        senders.retain(|_, own| own.len() >= LEAST_TRACES);
        senders
            .values_mut()
            .for_each(|own| own.sort_by_key(|one| one.0));
        senders.into_values().collect()
    }
}

/// Both periods count, because a short baseline may have only one or two senders.
fn between_senders(sides: &[Vec<History>; 2]) -> f64 {
    let (mut squares, mut freedom) = (0.0, 0);
    for side in sides {
        let mean = |own: &History| own.iter().map(|one| one.1).sum::<f64>() / own.len() as f64;
        let overall = ratio(side.iter().map(mean).sum(), side.len() as f64);
        squares += side
            .iter()
            .map(|own| (mean(own) - overall).powi(2))
            .sum::<f64>();
        freedom += side.len().saturating_sub(1);
    }
    // Of two senders, neither is the usual one.
    if freedom > sides.len() {
        squares / freedom as f64
    } else {
        0.0
    }
}

/// The amount by which a sender's distant requests differ more than its successive ones, if that is clear.
fn between_sessions(baseline: &[History]) -> f64 {
    let variance = |is_distant: bool| {
        let pairs = baseline.iter().flat_map(|own| {
            own.iter()
                .zip(&own[if is_distant { own.len() / 2 } else { 1 }..])
        });
        let pairs =
            pairs.filter(|(one, later)| (later.0.since(one.0) > SESSION_NANOS / 2) == is_distant);
        let mut squares = Vec::from_iter(pairs.map(|(one, later)| (later.1 - one.1).powi(2)));
        squares.sort_by(f64::total_cmp);
        (squares.len() >= LEAST_PAIRS).then(|| squares[squares.len() / 2] / MEDIAN_SQUARE)
    };
    match (variance(false), variance(true)) {
        (Some(near), Some(far))
            if baseline.len() >= LEAST_SENDERS && far - near > LEAST_SPREAD.powi(2) =>
        {
            far - near
        }
        _ => 0.0,
    }
}
