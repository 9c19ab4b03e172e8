//! Converts requests to the input that HTTP has too, so that both protocols check and compile the same conditions.

use spandrel_model::batch::SpanKind;
use spandrel_model::ids::UnixNanos;
use spandrel_model::search::SearchOrder;

use crate::input::conditions::Conditions;
use crate::input::declared::Declared;
use crate::input::error::InputError;
use crate::input::parameters::Parameters;
use crate::input::query::{RangeInput, SearchInput};
use crate::input::series::SeriesInput;
use crate::wire::convert::status_word;
use crate::wire::proto;

pub(super) fn search(message: proto::SearchTracesRequest) -> Result<SearchInput, InputError> {
    let mut parameters = Parameters::default();
    let status = Some(message.status()).filter(|one| *one != proto::SpanStatus::Unspecified);
    let kind = Some(SpanKind::from_wire(message.kind)).filter(|one| *one != SpanKind::Unspecified);
    let order = match message.order() {
        proto::SearchOrder::Newest => SearchOrder::Newest,
        proto::SearchOrder::Slowest => SearchOrder::Slowest,
    };
    parameters.add("q", given_text(message.q));
    parameters.add("text", given_text(message.text));
    parameters.add("service", message.services);
    parameters.add("operation", given_text(message.operation));
    parameters.add("status", status.map(status_word));
    parameters.add("tag", message.tags);
    parameters.add("value", message.values);
    parameters.add("exists", message.existing_keys);
    parameters.add("contains", message.contains);
    parameters.add("linkedTo", given_text(message.linked_to));
    parameters.add("kind", kind.map(SpanKind::as_str));
    parameters.add("minSpanDurationMs", message.min_span_duration_ms);
    parameters.add("maxSpanDurationMs", message.max_span_duration_ms);
    parameters.add("minDurationMs", message.min_duration_ms);
    parameters.add("maxDurationMs", message.max_duration_ms);
    Ok(SearchInput {
        conditions: Conditions::from_parameters(&mut parameters)?,
        range: range(message.from_unix_nano, message.to_unix_nano),
        limit: given(message.limit.into()),
        cursor: given_text(message.cursor),
        order,
        include_dropped: message.include_dropped,
        spans_per_set: message.spans_per_set.map(Into::into),
        hints: Some(!message.without_hints),
        timeout_ms: given(message.timeout_ms),
    })
}

pub(super) fn series(message: proto::QuerySeriesRequest) -> Result<SeriesInput, InputError> {
    let mut parameters = Parameters::default();
    parameters.add("q", [message.q]);
    Ok(SeriesInput {
        conditions: Conditions::from_parameters(&mut parameters)?,
        range: range(message.from_unix_nano, message.to_unix_nano),
        step: given(message.step_nanos),
        is_instant: message.instant,
        exemplars: message.exemplars.map(Into::into),
        timeout_ms: given(message.timeout_ms),
    })
}

pub(super) fn range(from: u64, to: u64) -> RangeInput {
    RangeInput {
        last: None,
        from: given(from).map(UnixNanos),
        to: given(to).map(UnixNanos),
    }
}

/// In proto3 a field with the value 0 counts as absent.
pub(super) fn given(value: u64) -> Option<u64> {
    Some(value).filter(|value| *value != 0)
}

fn given_text(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}
