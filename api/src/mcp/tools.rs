//! The list of tools, with the descriptions from which an agent chooses.

use std::sync::LazyLock;

use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use spandrel_model::ids::TenantId;

use super::answer::Answer;
use super::arguments::schema;
use super::rpc::Fault;
use super::{outline, plain, searches, services, spans, traces};
use crate::input::declared::Kind::{Choice, Integer, Period, Text, Texts};
use crate::input::declared::Parameter;
use crate::input::parameters::Parameters;
use crate::input::series::SeriesInput;
use crate::input::services::{MapInput, StatisticsInput};
use crate::limits::{
    DEFAULT_MCP_NAMES, DEFAULT_MCP_TRACES, MAX_MCP_NAMES, MAX_MCP_SHOWN_SPANS, MAX_MCP_TRACES,
};
use crate::operations::doctor::Doctor;
use crate::operations::flow::GetFlow;
use crate::operations::names::Services;
use crate::operations::search::Search;
use crate::operations::survey::Differences;
use crate::operations::trace::{Compare, GetOutline, GetSpans};
use crate::operations::{ALL, Backend, Entry};
use crate::server::error::ApiError;

type Run = fn(Backend, TenantId, Parameters) -> BoxFuture<'static, Result<Answer, ApiError>>;

pub(super) struct Tool {
    name: &'static str,
    description: &'static str,
    pub(super) arguments: Vec<Parameter>,
    operation: &'static Entry,
    /// `None` if it shows the response of its operation as it is.
    adapted: Option<Run>,
}

/// A tool that takes fewer arguments than its operation, or shows the result in another form.
struct Adapter {
    name: &'static str,
    description: &'static str,
    operation: Entry,
    /// The parameters that it takes as they are.
    takes: &'static str,
    /// Further arguments, and those with other bounds or advice.
    own: &'static [Parameter],
    run: Run,
}

static TOOLS: LazyLock<Vec<Tool>> = LazyLock::new(|| {
    let offered = ALL
        .iter()
        .filter(|entry| !entry.route.tool_lists.is_empty());
    let plain = offered.map(|operation| Tool {
        name: operation.route.name,
        description: operation.about,
        arguments: operation.parameters(),
        operation,
        adapted: None,
    });
    let adapted = ADAPTERS.iter().map(|tool| {
        let mut taken = tool.operation.parameters();
        taken.retain(|one| tool.takes.split(' ').any(|name| name == one.name));
        Tool {
            name: tool.name,
            description: tool.description,
            arguments: [tool.own, &taken].concat(),
            operation: &tool.operation,
            adapted: Some(tool.run),
        }
    });
    plain.chain(adapted).collect()
});

const FILTER: Parameter = Parameter::new(
    "q",
    Text,
    "TraceQL, such as { resource.service.name = \"cart\" && status = error }, { span.http.route =~ \"/pay.*\" && \
     duration > 500ms } or { name = \"a\" } >> { status = error }; by default all traces.",
);
const FUNCTION: Parameter = Parameter::new(
    "q",
    Text,
    "TraceQL with a function, such as { status = error } | rate() by (resource.service.version) or { kind = server } | \
     quantile_over_time(duration, 0.95) by (name).",
);

static ADAPTERS: &[Adapter] = &[
    Adapter {
        name: "get_services",
        description: "Calls, errors and latency percentiles of each service, counted before sampling; most errors \
            first. It counts all spans of a service, also its internal and outgoing ones: for the requests that it \
            handles, pass `kind: [\"entry\"]`. `by: [\"version\"]` compares releases.",
        operation: Entry::described::<StatisticsInput>(),
        takes: "service operation kind by namespace environment last from to timeoutMs",
        own: &[],
        run: |node, tenant, given| Box::pin(services::statistics(node, tenant, given)),
    },
    Adapter {
        name: "get_service_map",
        description: "Who calls whom: the edges between services, queues and databases with their calls, errors and \
            latency, counted before sampling; most errors first. `callerP95Ms` includes the network.",
        operation: Entry::described::<MapInput>(),
        takes: "service by namespace environment last from to timeoutMs",
        own: &[],
        run: |node, tenant, given| Box::pin(services::map(node, tenant, given)),
    },
    Adapter {
        name: "find_differences",
        description: "Why traces fail or are slow: their failures in groups, calls that are repeated in a loop, and the \
            attribute values, such as a version, that they have more often than other traces of the same root \
            operations. It looks within one range; explain tells what has changed since an earlier one. \
            Shares are estimates from a sample, and show correlation, not cause.",
        operation: Entry::described::<Differences>(),
        takes: "last from to timeoutMs",
        own: &[
            FILTER,
            Parameter::new(
                "selected",
                Choice(&["failed", "slow"]),
                "The traces to explain: those with an error (default), or the slowest 5 %.",
            ),
        ],
        run: |node, tenant, given| Box::pin(searches::differences(node, tenant, given)),
    },
    Adapter {
        name: "search_traces",
        description: "Finds traces by TraceQL, each with its first failure and its matching spans. Stored traces are \
            a sample, so count with get_services or query_metrics.",
        operation: Entry::described::<Search>(),
        takes: "order cursor include last from to timeoutMs",
        own: &[
            FILTER,
            Parameter::new(
                "limit",
                Integer(1, MAX_MCP_TRACES, Some(DEFAULT_MCP_TRACES)),
                "The most traces.",
            ),
            Parameter::new(
                "spss",
                Integer(0, MAX_MCP_SHOWN_SPANS, None),
                "Matching spans to show of each trace; by default 1 with `q`.",
            ),
        ],
        run: |node, tenant, given| Box::pin(searches::search(node, tenant, given)),
    },
    Adapter {
        name: "query_metrics",
        description: "Computes time series from spans, for example to see when a fault began. `values[i]` of a series \
            covers the step that ends at `times[i]`; the first and last step may be partial. Series with the largest \
            sum come first.",
        operation: Entry::described::<SeriesInput>(),
        takes: "instant last from to timeoutMs",
        own: &[
            FUNCTION.required(),
            Parameter::new(
                "step",
                Period,
                "Time between samples, such as 5m; by default a 20th of the range.",
            ),
        ],
        run: |node, tenant, given| Box::pin(searches::series(node, tenant, given)),
    },
    Adapter {
        name: "list_names",
        description: "Lists the names that queries can use, in alphabetical order.",
        operation: Entry::described::<Services>(),
        takes: "prefix last from to",
        own: &[
            Parameter::new(
                "of",
                Choice(&["services", "operations", "keys", "values"]),
                "Services, the operations of `service`, attribute keys, or the values of `key`.",
            )
            .required(),
            Parameter::new("service", Text, "For operations: their service."),
            Parameter::new(
                "key",
                Text,
                "For values: the attribute's key without a scope, such as http.route.",
            ),
            Parameter::new(
                "limit",
                Integer(1, MAX_MCP_NAMES, Some(DEFAULT_MCP_NAMES)),
                "The most names.",
            ),
        ],
        run: |node, tenant, given| Box::pin(searches::names(node, tenant, given)),
    },
    Adapter {
        name: "get_trace",
        description: "The outline of a trace: its spans in the order of the tree, and the one that failed first. \
            `parent` is another `row`, `ownMs` is time outside of children, and `criticalMs` is time on the critical \
            path. A row with `group` stands for so many similar siblings. Of a large trace it shows the failed and \
            the longest spans. Attributes come from get_spans.",
        operation: Entry::described::<GetOutline>(),
        takes: "traceId",
        own: &[Parameter::new(
            "below",
            Integer(0, u32::MAX as u64, None),
            "Only this `row` and its descendants.",
        )],
        run: |node, tenant, given| Box::pin(outline::outline(node, tenant, given)),
    },
    Adapter {
        name: "get_spans",
        description: "Whole spans of a trace, with attributes, events such as exceptions, links and resource. The \
            fewer spans, the more of each is shown.",
        operation: Entry::described::<GetSpans>(),
        takes: "traceId",
        own: &[Parameter::new("span", Texts, "The ids of up to 10 spans.").required()],
        run: |node, tenant, given| Box::pin(spans::spans(node, tenant, given)),
    },
    Adapter {
        name: "compare_traces",
        description: "Compares two traces operation by operation, such as a slow one and a normal one. Operations \
            that differ in errors come first, and then those that differ most in their own time.",
        operation: Entry::described::<Compare>(),
        takes: "a b",
        own: &[],
        run: |node, tenant, given| Box::pin(traces::compare(node, tenant, given)),
    },
    Adapter {
        name: "get_flow",
        description: "The traces that links join with a trace, as across queues, and the waits between them. A \
            negative `distance` is upstream.",
        operation: Entry::described::<GetFlow>(),
        takes: "traceId depth include timeoutMs",
        own: &[],
        run: |node, tenant, given| Box::pin(traces::flow(node, tenant, given)),
    },
    Adapter {
        name: "check_propagation",
        description: "The doctor: finds where traces lose their context (broken calls, unlinked consumers, orphans, \
            clock skew), and says how to fix each. By default it examines the 15 minutes that ended 90 s ago.",
        operation: Entry::described::<Doctor>(),
        takes: "service settled limit last from to timeoutMs",
        own: &[],
        run: |node, tenant, given| Box::pin(services::doctor(node, tenant, given)),
    },
];

impl Tool {
    pub(super) async fn run(
        &self,
        node: Backend,
        tenant: TenantId,
        given: Parameters,
    ) -> Result<Answer, ApiError> {
        match self.adapted {
            Some(run) => run(node, tenant, given).await,
            None => plain::run(self.operation, &node, tenant, given).await,
        }
    }
}

/// The tools as `tools/list` describes them.
pub(super) fn list() -> Vec<Value> {
    let described = TOOLS.iter().map(|tool| {
        json!({
            "name": tool.name,
            "description": tool.description,
            "inputSchema": schema(&tool.arguments),
            "annotations": {"readOnlyHint": true},
        })
    });
    described.collect()
}

pub(super) fn find(name: Option<&str>) -> Result<&'static Tool, Fault> {
    let found = TOOLS.iter().find(|tool| Some(tool.name) == name);
    found.ok_or_else(|| {
        let names: Vec<&str> = TOOLS.iter().map(|tool| tool.name).collect();
        Fault::unknown_tool(&format!("`name` must be one of {}", names.join(", ")))
    })
}
