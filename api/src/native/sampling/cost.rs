//! `GET /v1/cost`.

use axum::extract::State;
use axum::response::Response;

use crate::analysis::cost::CostReport;
use crate::dto::{CostResponse, CostRow};
use crate::input::cost::cost_request;
use crate::input::time::now;
use crate::native::{Native, Question, json_response};
use crate::server::error::ApiError;
use crate::wire::proto::QueryValue;
use crate::wire::query::json;

pub(in crate::native) async fn cost(
    State(native): State<Native>,
    Question(tenant, parameters): Question,
) -> Result<Response, ApiError> {
    let (request, limit, hint) = cost_request(tenant, parameters, now())?;
    let report = CostReport::compute(native.ports.query.as_ref(), &request, limit).await?;
    let rows = report.rows.into_iter().map(|(value, amount)| CostRow {
        value: json(QueryValue::from(value)),
        amount,
    });
    Ok(json_response(&CostResponse {
        by: request.by.to_string(),
        rows: rows.collect(),
        other: report.other,
        total: report.total,
        drop_rule: report.drop_rule,
        hints: report.hints.into_iter().chain(hint).collect(),
        receipt: report.receipt.into(),
    }))
}
