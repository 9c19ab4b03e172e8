//! A program that was written against the Rust client of 0.1.
//!
//! **Never edit this file.** If it fails to compile or to run, the change has broken the programs of users. It names
//! every field of the types that a caller builds, and matches enums without a wildcard, so that an addition shows too.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status, TracesData};
use prost::Message;
use spandrel_api::client::{
    Client, ClientError, ClientOptions, Credentials, ExportReply, NamesParameters, SearchOptions,
    SearchParameters, TraceReply,
};
use spandrel_api::dto::{
    CreateTokenRequest, FoundTrace, SearchResponse, SetLimitsRequest, SetSamplingRequest,
    StatusResponse,
};
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::UnixNanos;
use spandrel_model::tenancy::AccessMode;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

const TRACE_ID: &str = "abababababababababababababababab";
const TIMEOUT_MS: u64 = 30_000;

/// Administers a new node, sends it a trace, and reads the trace again.
pub(super) async fn run(http_addr: &str, otlp_addr: &str) -> Outcome {
    let options = |addr: &str| ClientOptions {
        addr: addr.to_owned(),
        tenant: None,
        timeout_ms: TIMEOUT_MS,
    };
    let admin = Client::connect(options(http_addr)).await?;
    set_up(&admin).await?;
    let exporter = Client::connect_with(options(otlp_addr), token(&admin, "ingest").await?).await?;
    let reader = Client::connect_with(options(http_addr), token(&admin, "read").await?).await?;

    let reply: ExportReply = exporter.export(trace()?.encode_to_vec().into()).await?;
    assert_eq!((reply.rejected_spans, reply.message.as_str()), (0, ""));
    fetch(&reader).await?;
    search(&reader).await?;
    list_names(&reader).await?;
    inspect(&admin).await
}

async fn set_up(admin: &Client) -> Outcome {
    admin.create_tenant("shop").await?;
    let rules = "- {key: user.email, do: keyed_hash}\n";
    assert_eq!(admin.apply_rules(rules.to_owned()).await?.yaml, rules);
    let policy = admin.policy().await?;
    let applied = admin.apply_policy(policy.yaml + "\n# reviewed\n").await?;
    assert_eq!(applied.version, policy.version + 1);
    admin.set_retention("14d", false).await?;
    let limits = SetLimitsRequest {
        set: BTreeMap::from([("queries".to_owned(), "32".to_owned())]),
        unset: Vec::new(),
    };
    admin.set_limits("shop", &limits).await?;
    let sampling = SetSamplingRequest {
        tenant: "shop".to_owned(),
        service: "cart".to_owned(),
        probability: Some(0.5),
        target: None,
    };
    admin.set_sampling(&sampling).await?;
    Ok(admin.set_access(AccessMode::Remote).await?)
}

async fn token(admin: &Client, role: &str) -> Outcome<Credentials> {
    let request = CreateTokenRequest {
        name: role.to_owned(),
        role: role.to_owned(),
        tenant: Some("shop".to_owned()),
        expires_in: Some("90d".to_owned()),
    };
    let mut credentials = Credentials::default();
    credentials.token = Some(admin.create_token(&request).await?.token);
    credentials.authority = None;
    Ok(credentials)
}

fn trace() -> Outcome<TracesData> {
    let text = |key: &str, value: &str| KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue {
            value: Some(Value::StringValue(value.to_owned())),
        }),
        ..KeyValue::default()
    };
    let now = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos())?;
    let span = Span {
        trace_id: vec![0xab; 16],
        span_id: vec![1; 8],
        name: "checkout".to_owned(),
        kind: 2,
        start_time_unix_nano: now - 20_000_000,
        end_time_unix_nano: now,
        attributes: vec![
            text("user.email", "ann@example.com"),
            text("http.route", "/pay"),
        ],
        status: Some(Status {
            code: 2,
            ..Status::default()
        }),
        ..Span::default()
    };
    let resource_spans = ResourceSpans {
        resource: Some(Resource {
            attributes: vec![text("service.name", "cart")],
            ..Resource::default()
        }),
        scope_spans: vec![ScopeSpans {
            spans: vec![span],
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    };
    Ok(TracesData {
        resource_spans: vec![resource_spans],
    })
}

async fn fetch(reader: &Client) -> Outcome {
    let reply: TraceReply = reader.trace(TRACE_ID).await?;
    let head = &reply.head;
    assert_eq!((head.trace_id.as_str(), head.span_count), (TRACE_ID, 1));
    assert!(head.complete && head.missing.is_empty());
    assert_eq!(
        reply.spans()?.resource_spans[0].scope_spans[0].spans[0].name,
        "checkout"
    );
    assert!(!reply.traces_data.is_empty() && !reply.json().contains("ann@example.com"));
    assert_eq!(reader.promote(TRACE_ID).await?.verdict, "keep");

    let Err(error) = reader.trace(&"cd".repeat(16)).await else {
        return Err("a trace that was never sent is found".into());
    };
    assert_eq!(error.retry_after_ms(), None);
    assert_eq!(
        error.refusal().map(|detail| detail.code.as_str()),
        Some("not_found")
    );
    assert!(matches!(error, ClientError::Refused(_)));
    Ok(())
}

async fn search(reader: &Client) -> Outcome {
    let parameters = SearchParameters {
        services: vec!["cart".to_owned()],
        operation: Some("checkout".to_owned()),
        status: Some(StatusCode::Error),
        tags: vec!["user.email=ann@example.com".to_owned()],
        min_duration_ms: Some(10.0),
        max_duration_ms: None,
        from: None::<UnixNanos>,
        to: None,
        limit: Some(10),
        cursor: None,
        include_dropped: false,
    };
    let mut options = SearchOptions::default();
    options.values = vec!["/pay".to_owned()];
    options.existing_keys = vec!["http.route".to_owned()];
    options.kind = Some(SpanKind::Server);
    options.min_span_duration_ms = Some(1.0);
    options.max_span_duration_ms = None;
    options.slowest_first = true;
    // A search may show a trace a moment after it was acknowledged.
    let found = async {
        loop {
            let answer: SearchResponse = reader.search(&parameters).await?;
            if !answer.traces.is_empty() {
                return Ok::<_, ClientError>(answer);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let answer = tokio::time::timeout(Duration::from_millis(TIMEOUT_MS), found).await??;
    assert!(answer.receipt.complete && answer.next_cursor.is_none());
    let found: &FoundTrace = &answer.traces[0];
    assert_eq!(
        (found.trace_id.as_str(), found.root_service.as_str()),
        (TRACE_ID, "cart")
    );
    assert_eq!((found.span_count, found.error_count), (1, 1));
    assert_eq!(
        reader
            .search_with(&parameters, &options)
            .await?
            .traces
            .len(),
        1
    );
    Ok(())
}

async fn list_names(reader: &Client) -> Outcome {
    let names = NamesParameters {
        from: None,
        to: None,
        limit: Some(100),
        prefix: String::new(),
    };
    assert_eq!(reader.services(&names).await?.services, ["cart"]);
    assert_eq!(
        reader.operations("cart", &names).await?.operations[0].name,
        "checkout"
    );
    let tags = reader.tags(&names).await?.tags;
    assert!(
        tags.iter()
            .any(|tag| tag.key == "http.route" && tag.indexed)
    );
    assert_eq!(
        reader.tag_values("http.route", &names).await?.values[0].value,
        "/pay"
    );
    Ok(())
}

async fn inspect(admin: &Client) -> Outcome {
    admin.flush().await?;
    let status: StatusResponse = admin.status().await?;
    assert!(status.ready);
    assert_eq!(status.retention_seconds, 14 * 86_400);
    assert_eq!(admin.cluster().await?.nodes[0].state, "up");
    assert_eq!(admin.tenants().await?, ["default", "shop"]);
    let limits = admin.tenant("shop").await?.limits;
    assert!(
        limits
            .iter()
            .any(|row| row.limit == "queries" && row.value == "32")
    );
    assert!(
        admin
            .apply_limits(admin.limits().await?, true)
            .await?
            .changes
            .is_empty()
    );
    assert_eq!(admin.sampling().await?.goals[0].probability, Some(0.5));
    assert!(admin.rules().await?.yaml.contains("keyed_hash"));
    let mode = match admin.access().await?.mode.parse::<AccessMode>() {
        Ok(AccessMode::Remote) => "remote",
        Ok(AccessMode::Open | AccessMode::Always) | Err(_) => "another",
    };
    assert_eq!(mode, "remote");
    for token in admin.tokens().await? {
        admin.revoke_token(&token.id).await?;
    }
    assert!(admin.tokens().await?.is_empty());
    let changes = admin.audit(None).await?.changes;
    assert!(changes.iter().any(|change| change.setting == "retention"));
    Ok(())
}
