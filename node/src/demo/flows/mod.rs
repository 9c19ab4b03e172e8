//! The flows of the shop, with a file for each kind of trace.

mod browse;
mod checkout;
mod mishaps;
mod settlement;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

pub(super) use self::mishaps::mishaps;
use super::plan::TracePlan;
use super::release::Payment;

/// The outcome of a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    /// No error, and shorter than a second.
    Healthy,
    /// One call takes more than a second.
    Slow,
    /// One call fails, and with it all calls that wait for it.
    Failed,
}

impl Outcome {
    /// All outcomes, in the order of their numbers.
    pub(super) const ALL: [Self; 3] = [Self::Healthy, Self::Slow, Self::Failed];
}

/// The kinds of traces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Flow {
    /// Gateway, auth, order, inventory, payment with its provider, queue. The notification is in the same trace or in a
    /// linked one.
    Checkout,
    /// Gateway, catalog, cache, database, inventory.
    Product,
    /// The same for a product that is no longer sold, without inventory.
    MissingProduct,
    /// Gateway, catalog, search engine.
    Search,
    /// Gateway, auth, order, cache.
    Cart,
    /// A worker that processes a batch of messages and links to their producers.
    Settlement,
}

impl Flow {
    /// All flows.
    pub(super) const ALL: [Self; 6] = [
        Self::Checkout,
        Self::Product,
        Self::MissingProduct,
        Self::Search,
        Self::Cart,
        Self::Settlement,
    ];

    /// Share of the traces, in percent.
    pub(super) fn weight(self) -> u32 {
        match self {
            Self::Checkout => 61,
            Self::Product => 14,
            Self::MissingProduct => 5,
            Self::Search => 5,
            Self::Cart => 11,
            Self::Settlement => 4,
        }
    }

    /// Plans a trace of this kind.
    pub(super) fn plan(self, outcome: Outcome, rng: &mut ChaCha8Rng) -> TracePlan {
        match self {
            Self::Checkout => {
                let payment = if rng.random_bool(0.4) {
                    Payment::Spared
                } else {
                    Payment::Ordinary
                };
                checkout::plan(outcome, payment, rng)
            }
            Self::Product => browse::product(outcome, rng),
            Self::MissingProduct => browse::missing_product(outcome, rng),
            Self::Search => browse::search(outcome, rng),
            Self::Cart => browse::cart(outcome, rng),
            Self::Settlement => settlement::plan(outcome, rng),
        }
    }
}

/// A checkout that fails because of the payment service's new release.
pub(super) fn faulty_checkout(rng: &mut ChaCha8Rng) -> TracePlan {
    checkout::plan(Outcome::Failed, Payment::Faulty, rng)
}

/// A checkout that the payment service's new release makes slower.
pub(super) fn delayed_checkout(outcome: Outcome, rng: &mut ChaCha8Rng) -> TracePlan {
    checkout::plan(outcome, Payment::Delayed, rng)
}

/// A random number of microseconds between two thirds and four thirds of `typical`.
fn around(rng: &mut ChaCha8Rng, typical: u64) -> u64 {
    rng.random_range(typical * 2 / 3..=typical * 4 / 3)
}

/// Duration of a slow call in microseconds. The generator shortens traces by at most 40 percent, and a slow trace must
/// still take more than a second.
fn slow_call(rng: &mut ChaCha8Rng) -> u64 {
    rng.random_range(1_800_000..4_000_000)
}
