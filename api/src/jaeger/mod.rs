//! Jaeger's protocols: remote sampling on every port, and its query API, v1 and v3, under `/jaeger/api`.
//!
//! A request is a `question`. `names` and `dependencies` answer at once. `traces` and `summaries` find traces and then
//! read each one: `skeleton` learns its tree, `stream` sends its spans, and `trace_json` with `span_json` gives them the
//! form of v1. `answer` has the forms of errors and of what an answer lacks.

mod answer;
mod dependencies;
mod names;
mod question;
pub(crate) mod sampling;
mod skeleton;
mod span_json;
mod stream;
mod summaries;
mod trace_json;
mod traces;

use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use spandrel_model::tenancy::Right;

use crate::analysis::slots::AnalysisSlots;
use crate::server::access::{Guard, Routes};
use crate::server::ports::Ports;

/// The state that the handlers of the query API share.
#[derive(Clone)]
pub(crate) struct Jaeger {
    ports: Arc<Ports>,
    slots: AnalysisSlots,
}

/// The query API.
pub(crate) fn router(ports: &Arc<Ports>, slots: AnalysisSlots, guard: &Guard) -> Router {
    let ports = Arc::clone(ports);
    routes()
        .into_router(guard)
        .with_state(Jaeger { ports, slots })
}

/// The routes of the query API. They ignore unknown parameters, as Jaeger does.
pub(crate) fn routes() -> Routes<Jaeger> {
    let routes = [
        ("/jaeger/api/services", get(names::services_v1)),
        (
            "/jaeger/api/services/{service}/operations",
            get(names::operation_names),
        ),
        ("/jaeger/api/operations", get(names::operations_v1)),
        ("/jaeger/api/traces", get(traces::search_v1)),
        ("/jaeger/api/traces/{trace_id}", get(traces::trace_v1)),
        ("/jaeger/api/dependencies", get(dependencies::dependencies)),
        ("/jaeger/api/v3/services", get(names::services_v3)),
        ("/jaeger/api/v3/operations", get(names::operations_v3)),
        ("/jaeger/api/v3/traces", get(traces::search_v3)),
        ("/jaeger/api/v3/traces/{trace_id}", get(traces::trace_v3)),
        ("/jaeger/api/v3/trace-summaries", get(summaries::summaries)),
    ];
    let add = |routes: Routes<_>, (path, methods)| routes.add(Right::Read, path, methods);
    routes.into_iter().fold(Routes::new(), add)
}
