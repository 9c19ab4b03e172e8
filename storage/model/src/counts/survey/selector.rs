//! Selects some of the traces that a filter finds.

use super::SurveyedTrace;
use crate::ids::UnixNanos;

/// A condition on a whole trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector {
    /// It has an error anywhere.
    Failed,
    /// Its start and its duration are within these bounds.
    Within(Bounds),
}

/// A rectangle in the heat map. Absent bounds are open.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Bounds {
    /// Earliest start, inclusive.
    pub from: Option<UnixNanos>,
    /// Latest start, exclusive.
    pub to: Option<UnixNanos>,
    /// Least duration in nanoseconds, inclusive.
    pub min_duration: Option<u64>,
    /// Greatest duration in nanoseconds, inclusive.
    pub max_duration: Option<u64>,
}

impl Selector {
    /// Selects the traces that take so many nanoseconds or more.
    #[must_use]
    pub fn at_least(min_duration: u64) -> Self {
        Self::Within(Bounds {
            min_duration: Some(min_duration),
            ..Bounds::default()
        })
    }

    /// Whether a trace meets the condition.
    pub fn selects<Name>(&self, trace: &SurveyedTrace<Name>) -> bool {
        match self {
            Self::Failed => trace.error_count > 0,
            Self::Within(bounds) => {
                bounds.from.is_none_or(|from| trace.start >= from)
                    && bounds.to.is_none_or(|to| trace.start < to)
                    && bounds.min_duration.is_none_or(|min| trace.duration >= min)
                    && bounds.max_duration.is_none_or(|max| trace.duration <= max)
            }
        }
    }
}
