//! The queries of the native API. Each is one type with its parameters, its path, its response and its work. Its route,
//! its part of OpenAPI and of the manual, its arguments in MCP and its call in the client follow from that type.
//!
//! [`Client::ask`](crate::client::Client::ask) sends the public ones.

mod cost;
pub(crate) mod doctor;
mod entry;
mod explain;
pub(crate) mod flow;
pub(crate) mod names;
mod openapi;
pub(crate) mod search;
mod series;
pub(crate) mod services;
pub(crate) mod survey;
pub(crate) mod trace;
pub(crate) mod typing;

use std::sync::Arc;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use spandrel_model::ids::TenantId;
use spandrel_model::ports::Query;

pub use self::cost::CostParameters;
pub(crate) use self::entry::{Entry, Route};
pub use self::explain::Explain;
pub use self::openapi::openapi;
use crate::analysis::flow::FlowSlots;
use crate::analysis::slots::AnalysisSlots;
use crate::analysis::survey::{SharedSamples, SharedSpans};
use crate::input::declared::{Declared, Sent};
use crate::input::series::{Caching, SeriesInput};
use crate::input::services::{MapInput, StatisticsInput};
use crate::server::error::ApiError;
use crate::server::ports::Ports;

/// All operations.
pub(crate) static ALL: &[Entry] = &[
    Entry::json::<Explain>(),
    Entry::json::<search::Search>(),
    Entry::json::<SeriesInput>(),
    Entry::json::<survey::Distribution>(),
    Entry::json::<survey::Differences>(),
    Entry::json::<survey::Outcomes>(),
    Entry::described::<trace::Fetch>(),
    Entry::json::<trace::GetOutline>(),
    Entry::json::<trace::GetSpans>(),
    Entry::json::<trace::FindSpans>(),
    Entry::json::<flow::GetFlow>(),
    Entry::json::<trace::Promote>(),
    Entry::json::<trace::Compare>(),
    Entry::json::<StatisticsInput>(),
    Entry::json::<MapInput>(),
    Entry::described::<services::Totals>(),
    Entry::json::<doctor::Doctor>(),
    Entry::json::<CostParameters>(),
    Entry::json::<names::Services>(),
    Entry::json::<names::Operations>(),
    Entry::json::<names::Tags>(),
    Entry::json::<names::TagValues>(),
    Entry::json::<typing::Read>(),
    Entry::json::<typing::Complete>(),
    Entry::described::<typing::FindId>(),
];

/// A query with its parameters.
pub(crate) trait Operation: Declared + Send + 'static {
    const ROUTE: Route;
    /// The result, which each protocol translates.
    type Found: Send + 'static;
    /// The body of the native route.
    type Response: JsonSchema;

    /// Checks the parameters and answers.
    fn run(
        self,
        node: &Backend,
        tenant: TenantId,
    ) -> impl Future<Output = Result<Self::Found, ApiError>> + Send;
}

/// An operation that the client can send.
#[allow(private_bounds)] // only this crate declares operations
pub trait Question: Operation + Sent {
    /// Its response.
    type Answer: DeserializeOwned;
}

/// What operations work with. All protocols share it, so that its limits hold for the node.
#[derive(Clone)]
pub(crate) struct Backend {
    pub(crate) ports: Arc<Ports>,
    pub(crate) slots: AnalysisSlots,
    flow_slots: FlowSlots,
    samples: SharedSamples,
    spans: SharedSpans,
    caching: Caching,
}

impl Backend {
    pub(crate) fn new(ports: Arc<Ports>) -> Self {
        Self {
            ports,
            slots: AnalysisSlots::default(),
            flow_slots: FlowSlots::default(),
            samples: SharedSamples::default(),
            spans: SharedSpans::default(),
            caching: Caching::Allowed,
        }
    }

    /// The same for one request.
    pub(crate) fn with(&self, caching: Caching) -> Self {
        match caching {
            Caching::Allowed => self.clone(),
            Caching::Forbidden => Self {
                caching,
                samples: SharedSamples::default(),
                spans: SharedSpans::default(),
                ..self.clone()
            },
        }
    }

    pub(crate) fn query(&self) -> &dyn Query {
        self.ports.query.as_ref()
    }
}
