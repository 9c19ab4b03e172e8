//! The parts of the node that all protocols call.

use std::sync::Arc;

use spandrel_model::cold::Cold;
use spandrel_model::policy::dry_run::DryRuns;
use spandrel_model::ports::{Admin, Ingest, Query};
use spandrel_model::tenancy::{Access, Tenants};

/// The parts of the node that the API calls.
#[derive(Clone)]
pub struct Ports {
    /// Accepts spans.
    pub ingest: Arc<dyn Ingest>,
    /// Answers queries.
    pub query: Arc<dyn Query>,
    /// Reads and changes settings.
    pub admin: Arc<dyn Admin>,
    /// Decides about requests, and manages tokens.
    pub access: Arc<dyn Access>,
    /// Shows and changes the limits of tenants.
    pub tenants: Arc<dyn Tenants>,
    /// Operates the cold tier.
    pub cold: Arc<dyn Cold>,
    /// Tries policies on recent traces.
    pub dry_runs: Arc<dyn DryRuns>,
    /// Renders the metrics of the process in Prometheus' text format.
    pub metrics: Arc<dyn Fn() -> String + Send + Sync>,
}
