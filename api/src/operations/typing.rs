//! Helps a page with what a person types.

use spandrel_model::ids::TenantId;
use spandrel_model::query::{Function, Statement};

use super::{Backend, Operation, Route};
use crate::analysis::completion::completions;
use crate::analysis::words::resolve_search;
use crate::dto::{Completions, NamedTrace, Reading};
use crate::input::conditions::Condition;
use crate::input::declared::{Kind, declare};
use crate::input::query::{RangeInput, SearchInput};
use crate::input::time::now;
use crate::input::trace_id::find_trace_id;
use crate::server::error::ApiError;

declare! {
    /// Says what a typed text means, together with the conditions beside it.
    pub(crate) struct Read {
        input: SearchInput;
    }
}

impl Operation for Read {
    const ROUTE: Route = Route::get("read", "/v1/query/read", "names");
    type Found = Reading;
    type Response = Reading;

    async fn run(mut self, node: &Backend, tenant: TenantId) -> Result<Reading, ApiError> {
        resolve_search(node.query(), &tenant, &mut self.input).await?;
        let conditions = self.input.conditions;
        let text_is_query = conditions.text_is_query;
        let trace_id = conditions
            .list
            .iter()
            .find_map(|condition| match condition {
                Condition::Trace(id) => Some(id.to_string()),
                _ => None,
            });
        let query = conditions.into_statement()?;
        let kind = match (&trace_id, &query) {
            (Some(_), _) => "trace",
            (None, Statement::Search(_)) => "search",
            (None, Statement::Metrics(_)) => "series",
        };
        let is_comparison = matches!(&query, Statement::Metrics(series)
            if series.aggregations().iter().any(|one| matches!(one.function, Function::Compare(_))));
        Ok(Reading {
            kind: kind.to_owned(),
            trace_id,
            query: query.to_string(),
            text_is_query,
            is_comparison,
        })
    }
}

declare! {
    /// Lists what may stand at a place of an unfinished query. Keys and values that take over a second are left out.
    pub(crate) struct Complete {
        /// The unfinished TraceQL.
        text: String = "q", Kind::Text;
        /// The place in UTF-16 code units; by default the end.
        at: Option<usize> = "at", Kind::Integer(0, u32::MAX.into(), None);
        range: RangeInput;
    }
}

impl Operation for Complete {
    const ROUTE: Route = Route::get("complete", "/v1/query/complete", "names");
    type Found = Completions;
    type Response = Completions;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<Completions, ApiError> {
        let (range, at) = (
            self.range.with_future(now())?,
            self.at.unwrap_or(usize::MAX),
        );
        Ok(completions(node.query(), &tenant, range, &self.text, at).await)
    }
}

declare! {
    /// Finds the trace id in a text.
    pub(crate) struct FindId {
        /// A line of a log, a link or the like.
        text: String = "text", Kind::Text;
    }
}

impl Operation for FindId {
    const ROUTE: Route = Route::get("traceId", "/v1/traces/id", "trace");
    type Found = NamedTrace;
    type Response = NamedTrace;

    async fn run(self, _: &Backend, _: TenantId) -> Result<NamedTrace, ApiError> {
        Ok(NamedTrace {
            trace_id: find_trace_id(&self.text).map(|id| id.to_string()),
        })
    }
}
