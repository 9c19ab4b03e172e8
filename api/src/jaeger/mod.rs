//! Jaeger's protocols: remote sampling on every port, and the dependencies of its query API.

pub(crate) mod dependencies;
pub(crate) mod sampling;
