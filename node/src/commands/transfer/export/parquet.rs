//! Writes spans as Parquet, a row for each.

use std::fs::File;
use std::sync::Arc;

use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, TracesData};
use parquet::basic::{Compression, ZstdLevel};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::ByteArray;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;
use prost::Message;
use spandrel_model::otlp::{service_of, with_valid_text};

use super::json;
use crate::commands::transfer::limits::ROW_GROUP_BYTES;
use crate::commands::transfer::trace_id;

/// The texts and the numbers of a [`Row`] are in this order.
const SCHEMA: &str = "message span {
    required binary trace_id (STRING);
    required binary span_id (STRING);
    optional binary parent_span_id (STRING);
    required binary trace_state (STRING);
    required binary name (STRING);
    required binary kind (STRING);
    required int64 start_time (TIMESTAMP(NANOS,true));
    required int64 duration_ns;
    required binary status_code (STRING);
    required binary status_message (STRING);
    required binary service_name (STRING);
    required binary scope_name (STRING);
    required binary scope_version (STRING);
    required binary resource_attributes (JSON);
    required binary attributes (JSON);
    required binary events (JSON);
    required binary links (JSON);
}";
const TEXT_COLUMNS: usize = 15;

struct Row {
    /// An empty text is null in an optional column.
    texts: [Bytes; TEXT_COLUMNS],
    numbers: [i64; 2],
}

/// The columns that the spans of a resource and scope share.
struct Shared {
    service: Bytes,
    resource: Bytes,
    scope_name: Bytes,
    scope_version: Bytes,
}

/// A file that is being written.
pub(super) struct ParquetFile {
    writer: SerializedFileWriter<File>,
    rows: Vec<Row>,
    row_bytes: usize,
}

impl ParquetFile {
    pub(super) fn new(file: File) -> anyhow::Result<Self> {
        let schema = Arc::new(parse_message_type(SCHEMA)?);
        let zstd = Compression::ZSTD(ZstdLevel::default());
        let properties = WriterProperties::builder().set_compression(zstd).build();
        Ok(Self {
            writer: SerializedFileWriter::new(file, schema, Arc::new(properties))?,
            rows: Vec::new(),
            row_bytes: 0,
        })
    }

    pub(super) fn write(&mut self, traces_data: Bytes) -> anyhow::Result<()> {
        for spans in TracesData::decode(with_valid_text(traces_data))?.resource_spans {
            let mut shared = Shared::of(&spans.resource.unwrap_or_default())?;
            for spans in spans.scope_spans {
                shared.set_scope(spans.scope.unwrap_or_default());
                for span in spans.spans {
                    self.add(Row::of(span, &shared)?)?;
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, row: Row) -> anyhow::Result<()> {
        self.row_bytes += size_of::<Row>() + row.texts.iter().map(Bytes::len).sum::<usize>();
        self.rows.push(row);
        if self.row_bytes >= ROW_GROUP_BYTES {
            self.write_group()?;
        }
        Ok(())
    }

    fn write_group(&mut self) -> anyhow::Result<()> {
        let mut group = self.writer.next_row_group()?;
        let (mut text, mut number) = (0, 0);
        while let Some(mut column) = group.next_column()? {
            match column.untyped() {
                ColumnWriter::Int64ColumnWriter(writer) => {
                    let values: Vec<i64> =
                        self.rows.iter().map(|row| row.numbers[number]).collect();
                    writer.write_batch(&values, None, None)?;
                    number += 1;
                }
                ColumnWriter::ByteArrayColumnWriter(writer) => {
                    let is_optional = writer.get_descriptor().max_def_level() > 0;
                    let is_set = |text: &&Bytes| !is_optional || !text.is_empty();
                    let texts = self.rows.iter().map(|row| &row.texts[text]);
                    let levels: Vec<i16> = texts.clone().map(|text| is_set(&text).into()).collect();
                    let values: Vec<_> =
                        texts.filter(is_set).cloned().map(ByteArray::from).collect();
                    writer.write_batch(&values, is_optional.then_some(&levels), None)?;
                    text += 1;
                }
                _ => anyhow::bail!("a column is neither text nor a number"),
            }
            column.close()?;
        }
        group.close()?;
        self.rows.clear();
        self.row_bytes = 0;
        Ok(())
    }

    pub(super) fn finish(mut self) -> anyhow::Result<File> {
        if !self.rows.is_empty() {
            self.write_group()?;
        }
        Ok(self.writer.into_inner()?)
    }
}

impl Shared {
    fn of(resource: &Resource) -> serde_json::Result<Self> {
        Ok(Self {
            service: service_of(&resource.encode_to_vec()).to_owned().into(),
            resource: json::attributes(&resource.attributes)?.into(),
            scope_name: Bytes::new(),
            scope_version: Bytes::new(),
        })
    }

    fn set_scope(&mut self, scope: InstrumentationScope) {
        (self.scope_name, self.scope_version) = (scope.name.into(), scope.version.into());
    }
}

impl Row {
    fn of(span: Span, shared: &Shared) -> serde_json::Result<Self> {
        let id = |id: &[u8]| Bytes::from(const_hex::encode(id));
        let has_parent = span.parent_span_id.iter().any(|byte| *byte != 0);
        let parent = has_parent.then(|| id(&span.parent_span_id));
        let kind = match span.kind() {
            SpanKind::Unspecified => "unspecified",
            SpanKind::Internal => "internal",
            SpanKind::Server => "server",
            SpanKind::Client => "client",
            SpanKind::Producer => "producer",
            SpanKind::Consumer => "consumer",
        };
        let status = span.status.unwrap_or_default();
        let code = match status.code() {
            StatusCode::Unset => "unset",
            StatusCode::Ok => "ok",
            StatusCode::Error => "error",
        };
        let start = span.start_time_unix_nano;
        let numbers = [start, span.end_time_unix_nano.saturating_sub(start)];
        Ok(Self {
            texts: [
                trace_id(&span.trace_id).map_or_else(Bytes::new, |trace| id(&trace.0)),
                id(&span.span_id),
                parent.unwrap_or_default(),
                span.trace_state.into(),
                span.name.into(),
                kind.into(),
                code.into(),
                status.message.into(),
                shared.service.clone(),
                shared.scope_name.clone(),
                shared.scope_version.clone(),
                shared.resource.clone(),
                json::attributes(&span.attributes)?.into(),
                json::events(&span.events)?.into(),
                json::links(&span.links)?.into(),
            ],
            numbers: numbers.map(|nanos| i64::try_from(nanos).unwrap_or(i64::MAX)),
        })
    }
}
