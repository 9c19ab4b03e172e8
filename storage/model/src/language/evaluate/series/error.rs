//! Why series cannot be computed.

use crate::error::{ErrorClass, PortError};
use crate::evaluate::RowsError;
use crate::limits::{MAX_LABEL_BYTES, MAX_QUANTILE_BUCKETS, MAX_SAMPLES, MAX_SERIES};

/// Why series cannot be computed.
#[derive(Debug, thiserror::Error)]
pub enum SeriesError {
    /// The limit is [`MAX_SERIES`].
    #[error(
        "the query has more than {MAX_SERIES} series: group by fields with fewer values, add a condition, or let `topk` follow the function directly"
    )]
    TooManySeries,
    /// The limit is [`MAX_SAMPLES`].
    #[error(
        "the query has more than {} series of {steps} steps, the limit is {MAX_SAMPLES} samples: use a longer step, group by fields with fewer values, or add a condition",
        MAX_SAMPLES / steps.max(&1)
    )]
    TooManySamples {
        /// The steps of each series.
        steps: usize,
    },
    /// The limit is [`MAX_LABEL_BYTES`].
    #[error(
        "the labels of the series take more than {} MiB: group by fields with shorter values, or add a condition",
        MAX_LABEL_BYTES >> 20
    )]
    LabelsTooLarge,
    /// The limit is [`MAX_QUANTILE_BUCKETS`].
    #[error(
        "the quantiles need more than {MAX_QUANTILE_BUCKETS} buckets: use a longer step, or group by fields with fewer values"
    )]
    TooManyBuckets,
    /// The operands of arithmetic have labels by which no series can be paired.
    #[error(
        "series by ({left}) cannot be paired with series by ({right}): group both sides by the same fields, or one side by some fields of the other"
    )]
    UnmatchedLabels {
        /// The labels on the left.
        left: String,
        /// The labels on the right.
        right: String,
    },
    /// The result of `compare` is an operand.
    #[error("`compare` must be the last step of a query: remove what follows it")]
    CompareIsOperand,
    /// Accumulators of different queries were merged or finished together.
    #[error("the sums belong to another query")]
    Mismatch,
    /// Bytes are not the encoding of an accumulator for this query.
    #[error("the encoded sums are damaged")]
    Damaged,
    /// The spans could not be read.
    #[error(transparent)]
    Rows(#[from] RowsError),
}

impl SeriesError {
    /// The limit that was passed, with its unit.
    fn limit(&self) -> Option<String> {
        Some(match self {
            Self::TooManySeries => format!("{MAX_SERIES} series"),
            Self::TooManySamples { .. } => format!("{MAX_SAMPLES} samples"),
            Self::LabelsTooLarge => format!("{MAX_LABEL_BYTES} bytes"),
            Self::TooManyBuckets => format!("{MAX_QUANTILE_BUCKETS} buckets"),
            _ => return None,
        })
    }

    /// Refuses more series than an answer may have.
    pub(super) fn check_size(series: usize, steps: usize) -> Result<(), Self> {
        if series > MAX_SERIES {
            return Err(Self::TooManySeries);
        }
        if series.saturating_mul(steps) > MAX_SAMPLES {
            return Err(Self::TooManySamples { steps });
        }
        Ok(())
    }
}

impl From<SeriesError> for PortError {
    /// The class is `Invalid` unless the fault is not that of the query.
    fn from(error: SeriesError) -> Self {
        let message = error.to_string();
        match error {
            SeriesError::Mismatch => Self::internal(message),
            SeriesError::Damaged | SeriesError::Rows(_) => {
                Self::new(ErrorClass::Corrupt, "corrupt", message)
            }
            _ => Self {
                limit: error.limit(),
                ..Self::invalid("q", message)
            },
        }
    }
}
