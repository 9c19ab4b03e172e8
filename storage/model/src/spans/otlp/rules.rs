//! The rules of a scan, compiled once per change of the settings.

use std::sync::Arc;

use super::walk::Walker;
use crate::interest::Interests;

/// The attribute keys to report. Immutable; share it through an `Arc`.
#[derive(Debug, Clone)]
pub struct ScanRules {
    interests: Arc<Interests>,
}

impl ScanRules {
    /// Compiles the rules.
    #[must_use]
    pub fn new(interests: Arc<Interests>) -> Self {
        Self { interests }
    }

    /// The attribute keys that a scan reports.
    #[must_use]
    pub fn interests(&self) -> &Arc<Interests> {
        &self.interests
    }

    /// For bytes as the client sent them: also checks limits.
    pub(super) fn walker(&self) -> Walker<'_> {
        Walker {
            interests: &self.interests,
            checks_limits: true,
            strict: true,
        }
    }

    /// For rewritten bytes, which already satisfy limits.
    pub(super) fn walker_of_rewritten(&self) -> Walker<'_> {
        Walker {
            checks_limits: false,
            ..self.walker()
        }
    }
}
