//! The list of tools, with the descriptions from which an agent chooses.

use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use spandrel_model::ids::TenantId;

use super::answer::Answer;
use super::arguments::Kind::{Choice, Flag, Integer, Text, Texts};
use super::arguments::{Argument, optional, required, schema};
use super::rpc::Fault;
use super::{Mcp, outline, searches, services, spans, traces};
use crate::input::parameters::Parameters;
use crate::limits::{
    MAX_DOCTOR_TRACES, MAX_FLOW_DEPTH, MAX_MCP_NAMES, MAX_MCP_SHOWN_SPANS, MAX_MCP_TRACES,
    MAX_QUERY_TIMEOUT_MS,
};
use crate::server::error::ApiError;

pub(super) struct Tool {
    name: &'static str,
    description: &'static str,
    pub(super) arguments: &'static [Argument],
    pub(super) run: fn(Mcp, TenantId, Parameters) -> BoxFuture<'static, Result<Answer, ApiError>>,
}

const LAST: Argument = optional(
    "last",
    Text,
    "Length of the time range, such as 15m or 6h; by default 1h.",
);
const FROM: Argument = optional(
    "from",
    Text,
    "Start of the range in place of `last`: RFC 3339, or such as `2h ago`.",
);
const TO: Argument = optional("to", Text, "End of the range; by default now.");
const TIMEOUT: Argument = optional(
    "timeoutMs",
    Integer(1, MAX_QUERY_TIMEOUT_MS),
    "Time limit; by default 10000.",
);
const TRACE_ID: Argument = required("traceId", Text, "The trace's id in hexadecimal digits.");
const FILTER: Argument = optional(
    "q",
    Text,
    "TraceQL, such as { resource.service.name = \"cart\" && status = error }, { span.http.route =~ \"/pay.*\" && \
     duration > 500ms } or { name = \"a\" } >> { status = error }; by default all traces.",
);
const INCLUDE: Argument = optional(
    "include",
    Choice(&["dropped"]),
    "Also search recent traces that sampling has dropped.",
);
const NAMESPACE: Argument = optional(
    "namespace",
    Text,
    "Only this service.namespace, or `(none)`.",
);
const ENVIRONMENT: Argument = optional("environment", Text, "Only this environment, or `(none)`.");

static TOOLS: [Tool; 11] = [
    Tool {
        name: "get_services",
        description: "Calls, errors and latency percentiles of each service, counted before sampling; most errors \
            first. Start here. `by: [\"version\"]` compares releases.",
        arguments: &[
            optional("service", Texts, "Only these services."),
            optional("operation", Text, "Only spans of this name."),
            optional(
                "kind",
                Texts,
                "Only spans of these kinds: entry (the requests that a service handles), server, client, internal, \
                 producer, consumer. By default all spans count.",
            ),
            optional(
                "by",
                Texts,
                "Splits each service by operation, kind, version, namespace or environment.",
            ),
            NAMESPACE,
            ENVIRONMENT,
            LAST,
            FROM,
            TO,
            TIMEOUT,
        ],
        run: |mcp, tenant, given| Box::pin(services::statistics(mcp, tenant, given)),
    },
    Tool {
        name: "get_service_map",
        description: "Who calls whom: the edges between services, queues and databases with their calls, errors and \
            latency, counted before sampling; most errors first. `callerP95Ms` includes the network.",
        arguments: &[
            optional(
                "service",
                Text,
                "Only the edges of this service and its queues.",
            ),
            optional("by", Texts, "Splits services by namespace or environment."),
            NAMESPACE,
            ENVIRONMENT,
            LAST,
            FROM,
            TO,
            TIMEOUT,
        ],
        run: |mcp, tenant, given| Box::pin(services::map(mcp, tenant, given)),
    },
    Tool {
        name: "find_differences",
        description: "Why traces fail or are slow: their failures in groups, calls that are repeated in a loop, and the \
            attribute values, such as a version, that they have more often than other traces of the same root \
            operations. `q` must find healthy traces too. Shares are estimates from a sample, and show correlation, not cause.",
        arguments: &[
            FILTER,
            optional(
                "selected",
                Choice(&["failed", "slow"]),
                "The traces to explain: those with an error (default), or the slowest 5 %.",
            ),
            LAST,
            FROM,
            TO,
            TIMEOUT,
        ],
        run: |mcp, tenant, given| Box::pin(searches::differences(mcp, tenant, given)),
    },
    Tool {
        name: "search_traces",
        description: "Finds traces by TraceQL, each with its first failure and its matching spans. Stored traces are \
            a sample, so count with get_services or query_metrics.",
        arguments: &[
            FILTER,
            optional(
                "order",
                Choice(&["newest", "slowest"]),
                "By default newest.",
            ),
            optional(
                "limit",
                Integer(1, MAX_MCP_TRACES),
                "Most traces; by default 10.",
            ),
            optional(
                "spss",
                Integer(0, MAX_MCP_SHOWN_SPANS),
                "Matching spans to show of each trace; by default 1 with `q`.",
            ),
            optional(
                "cursor",
                Text,
                "`nextCursor` of the page before, with the same `q` and `order`.",
            ),
            INCLUDE,
            LAST,
            FROM,
            TO,
            TIMEOUT,
        ],
        run: |mcp, tenant, given| Box::pin(searches::search(mcp, tenant, given)),
    },
    Tool {
        name: "query_metrics",
        description: "Computes time series from spans, for example to see when a fault began. `values[i]` of a series \
            covers the step that ends at `times[i]`; the first and last step may be partial. Series with the largest \
            sum come first.",
        arguments: &[
            required(
                "q",
                Text,
                "TraceQL with a function, such as { status = error } | rate() by (resource.service.version) or { kind \
                 = server } | quantile_over_time(duration, 0.95) by (name).",
            ),
            optional(
                "step",
                Text,
                "Time between samples, such as 5m; by default a 20th of the range.",
            ),
            optional("instant", Flag, "One value for the whole range."),
            LAST,
            FROM,
            TO,
            TIMEOUT,
        ],
        run: |mcp, tenant, given| Box::pin(searches::series(mcp, tenant, given)),
    },
    Tool {
        name: "list_names",
        description: "Lists the names that queries can use, in alphabetical order.",
        arguments: &[
            required(
                "of",
                Choice(&["services", "operations", "keys", "values"]),
                "Services, the operations of `service`, the keys of attributes, or the values of `key`.",
            ),
            optional("service", Text, "For operations: their service."),
            optional(
                "key",
                Text,
                "For values: the attribute's key without a scope, such as http.route.",
            ),
            optional("prefix", Text, "Only names that begin with this."),
            optional(
                "limit",
                Integer(1, MAX_MCP_NAMES),
                "Most names; by default 200.",
            ),
            LAST,
            FROM,
            TO,
        ],
        run: |mcp, tenant, given| Box::pin(searches::names(mcp, tenant, given)),
    },
    Tool {
        name: "get_trace",
        description: "The outline of a trace: its spans in the order of the tree, and the one that failed first. \
            `parent` is another `row`, `ownMs` is time outside of children, and `criticalMs` is time on the critical \
            path. A row with `group` stands for so many similar siblings. Of a large trace it shows the failed and \
            the longest spans. Attributes come from get_spans.",
        arguments: &[
            TRACE_ID,
            optional(
                "below",
                Integer(0, u32::MAX as u64),
                "Only this `row` and its descendants.",
            ),
        ],
        run: |mcp, tenant, given| Box::pin(outline::outline(mcp, tenant, given)),
    },
    Tool {
        name: "get_spans",
        description: "Whole spans of a trace, with attributes, events such as exceptions, links and resource. The \
            fewer spans, the more of each is shown.",
        arguments: &[
            TRACE_ID,
            required("span", Texts, "The ids of up to 10 spans."),
        ],
        run: |mcp, tenant, given| Box::pin(spans::spans(mcp, tenant, given)),
    },
    Tool {
        name: "compare_traces",
        description: "Compares two traces operation by operation, such as a slow one and a normal one. Operations \
            that differ in errors come first, and then those that differ most in their own time.",
        arguments: &[
            required("a", Text, "The id of one trace."),
            required("b", Text, "The id of the other."),
        ],
        run: |mcp, tenant, given| Box::pin(traces::compare(mcp, tenant, given)),
    },
    Tool {
        name: "get_flow",
        description: "The traces that links join with a trace, as across queues, and the waits between them. A \
            negative `distance` is upstream.",
        arguments: &[
            TRACE_ID,
            optional(
                "depth",
                Integer(1, MAX_FLOW_DEPTH),
                "Most links from the trace; by default 3.",
            ),
            INCLUDE,
            TIMEOUT,
        ],
        run: |mcp, tenant, given| Box::pin(traces::flow(mcp, tenant, given)),
    },
    Tool {
        name: "check_propagation",
        description: "The doctor: finds where traces lose their context (broken calls, unlinked consumers, orphans, \
            clock skew), and says how to fix each. By default it examines the 15 minutes that ended 90 s ago.",
        arguments: &[
            optional("service", Texts, "Only traces with any of these services."),
            optional(
                "settled",
                Flag,
                "All programs have sent everything, as after a test: examine traces until now.",
            ),
            optional(
                "limit",
                Integer(1, MAX_DOCTOR_TRACES as u64),
                "Most traces; by default 500.",
            ),
            optional("last", Text, "Length of the time range, such as 1h."),
            FROM,
            optional("to", Text, "End of the range."),
            TIMEOUT,
        ],
        run: |mcp, tenant, given| Box::pin(services::doctor(mcp, tenant, given)),
    },
];

/// The tools as `tools/list` describes them.
pub(super) fn list() -> Vec<Value> {
    let described = TOOLS.iter().map(|tool| {
        json!({
            "name": tool.name,
            "description": tool.description,
            "inputSchema": schema(tool.arguments),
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
