//! Tells services of one name apart by their namespaces and environments.

use std::hash::{DefaultHasher, Hasher};

use spandrel_model::meaning::scope_of;

/// Hashes of the namespace and the environment of a service. An absent one is 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Scope([u32; 2]);

impl Scope {
    pub(super) fn of(resource: &[u8]) -> Self {
        Self(scope_of(resource).map(|text| {
            let mut hasher = DefaultHasher::new();
            hasher.write(text);
            u32::from(!text.is_empty()) * ((hasher.finish() >> 32) as u32 | 1)
        }))
    }

    /// Whether two services of one name may be the same. Zipkin's libraries may name the scope on some spans only.
    pub(crate) fn fits(self, other: Self) -> bool {
        self == other || self.min(other) == Self::default()
    }

    /// Whether nothing says that their environments differ.
    pub(crate) fn shares_environment(self, other: Self) -> bool {
        self.0[1] == other.0[1] || self.0[1].min(other.0[1]) == 0
    }
}
