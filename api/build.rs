//! Compiles the `.proto` files with protox: no `protoc` is needed to build.

use std::path::PathBuf;

use tonic_prost_build::Builder;

/// Options of serde, each with the fields of Tempo's messages that need it to have the JSON of protobuf. The functions
/// are in `src/wire/tempo_json.rs`.
const TEMPO_FIELDS: [(&str, &[&str]); 6] = [
    (r#"rename = "traceID""#, &["TraceSearchMetadata.trace_id"]),
    (r#"rename = "spanID""#, &["Span.span_id"]),
    (
        r#"serialize_with = "json::text""#,
        &[
            "TraceSearchMetadata.start_time_unix_nano",
            "Span.start_time_unix_nano",
            "Span.duration_nanos",
            "SearchMetrics.inspected_bytes",
            "MetadataMetrics.inspected_bytes",
            "Sample.timestamp_ms",
            "Exemplar.timestamp_ms",
        ],
    ),
    (
        r#"serialize_with = "json::double""#,
        &["Sample.value", "Exemplar.value", "InstantSeries.value"],
    ),
    (
        r#"serialize_with = "json::status""#,
        &["QueryRangeResponse.status", "QueryInstantResponse.status"],
    ),
    (
        r#"skip_serializing_if = "json::is_default""#,
        &[
            "TraceSearchMetadata.span_set",
            "SpanSet.attributes",
            "Span.name",
            "Span.attributes",
            "QueryRangeResponse.status",
            "QueryRangeResponse.message",
            "QueryInstantResponse.status",
            "QueryInstantResponse.message",
        ],
    ),
];

/// Derives the JSON of Tempo's messages, so that HTTP and gRPC cannot differ.
fn with_tempo_json(builder: Builder) -> Builder {
    let derive = r#"#[derive(serde::Serialize)] #[serde(rename_all = "camelCase")]"#;
    let mut builder = builder
        .btree_map(".tempopb")
        .message_attribute(".tempopb", derive)
        .message_attribute(".tempopb.AnyValue", "#[serde(transparent)]");
    for (option, fields) in TEMPO_FIELDS {
        for field in fields {
            let attribute = format!("#[serde({option})]");
            builder = builder.field_attribute(format!(".tempopb.{field}"), attribute);
        }
    }
    builder
}

#[allow(clippy::disallowed_methods)] // cargo passes the output directory in the environment
fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = protox::compile(
        [
            "proto/spandrel/v1/query.proto",
            "proto/jaeger/api_v2/sampling.proto",
            "proto/tempopb/querier.proto",
        ],
        ["proto"],
    )?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    with_tempo_json(tonic_prost_build::configure())
        .bytes(".")
        .file_descriptor_set_path(out.join("spandrel.v1.bin"))
        .skip_protoc_run()
        .compile_fds(files.clone())?;
    std::fs::write(
        out.join("spandrel.v1.bin"),
        protox::prost::Message::encode_to_vec(&files),
    )?;
    Ok(())
}
