//! The fault to find in the demonstration: a release of the payment service that is slower, and fails with one of its
//! two providers. It starts some minutes after the first trace, so that charts over time show its beginning.

use spandrel_model::ids::UnixNanos;

use super::services::INSTANCES;

/// `service.version` of the payment service before the release.
pub(super) const OLD_VERSION: &str = "2.4.0";
/// `service.version` of the faulty release.
pub(super) const NEW_VERSION: &str = "2.4.1";
/// Time of the release after the start of the stream.
pub(super) const AFTER_NANOS: u64 = 5 * 60 * UnixNanos::PER_SECOND;
/// Share of the later failures that the release causes.
pub(super) const FAILURE_SHARE: f64 = 0.95;
/// Share of the later payments by the working provider that the release handles: that of one instance.
#[allow(clippy::cast_precision_loss)] // a small constant
pub(super) const TRAFFIC_SHARE: f64 = 1.0 / INSTANCES as f64;
/// Microseconds that the release adds to each payment. A healthy trace must still take less than a second.
const DELAY_US: u64 = 180_000;
/// The instance of the payment service with the new release: the last one, as a canary.
const NEW_INSTANCE: usize = INSTANCES - 1;

/// The payment of a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Payment {
    /// By the provider that works with the release, with the old version.
    Ordinary,
    /// By the same provider, with the new release, which takes longer.
    Delayed,
    /// By the other provider, with the old version.
    Spared,
    /// By the other provider, with the new release, which fails.
    Faulty,
}

impl Payment {
    /// `payment.provider`.
    pub(super) fn provider(self) -> &'static str {
        match self {
            Self::Ordinary | Self::Delayed => "psp-a",
            Self::Spared | Self::Faulty => "psp-b",
        }
    }

    /// The instance of the payment service for a trace. `instance` is the random choice.
    pub(super) fn instance(self, instance: usize) -> usize {
        match self {
            Self::Delayed | Self::Faulty => NEW_INSTANCE,
            Self::Ordinary | Self::Spared => instance % NEW_INSTANCE,
        }
    }

    /// Microseconds by which the payment service is slower than with its old version.
    pub(super) fn delay_us(self) -> u64 {
        match self {
            Self::Delayed | Self::Faulty => DELAY_US,
            Self::Ordinary | Self::Spared => 0,
        }
    }
}

/// The version that an instance of the payment service runs.
pub(super) fn version(instance: usize) -> &'static str {
    if instance == NEW_INSTANCE {
        NEW_VERSION
    } else {
        OLD_VERSION
    }
}
