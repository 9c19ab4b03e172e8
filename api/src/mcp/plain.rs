//! Shows the response of an operation as the answer of a tool.

use serde_json::{Map, Value};
use spandrel_model::error::PortError;
use spandrel_model::ids::TenantId;

use super::answer::{Answer, List};
use crate::analysis::slots::offloaded;
use crate::input::parameters::Parameters;
use crate::operations::{Backend, Entry};
use crate::server::error::ApiError;

/// The percent of the free room that each list but the last may take.
const LIST_PERCENT: usize = 50;

pub(super) async fn run(
    entry: &Entry,
    node: &Backend,
    tenant: TenantId,
    given: Parameters,
) -> Result<Answer, ApiError> {
    let no_object = || PortError::internal("the operation does not answer with an object");
    let json = entry.answer.ok_or_else(no_object)?(node, tenant, given).await?;
    let lists = entry.route.tool_lists;
    Ok(offloaded(move || {
        Ok(answer(
            serde_json::from_slice(&json).map_err(|_| no_object())?,
            lists,
        ))
    })
    .await?)
}

fn answer(mut fields: Map<String, Value>, names: &[&'static str]) -> Answer {
    let mut answer = Answer::new(fields.remove("receipt"));
    let lists = Vec::from_iter(names.iter().map(|name| (name, fields.remove(*name))));
    answer.facts(fields.into());
    for (name, rows) in lists {
        let mut list = List::new(name, "For the others, narrow the conditions.");
        if names.last() != Some(name) {
            list.percent = LIST_PERCENT;
        }
        if let Some(Value::Array(rows)) = rows {
            answer.list(list, rows.into_iter());
        }
    }
    answer
}
