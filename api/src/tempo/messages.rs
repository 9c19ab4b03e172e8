//! Divides a response into messages that gRPC clients accept.

use prost::Message;
use spandrel_model::amount::format_size;
use spandrel_model::error::PortError;

use crate::limits::MAX_TEMPO_MESSAGE_BYTES;
use crate::wire::proto::tempo::{
    InstantSeries, QueryInstantResponse, QueryRangeResponse, SearchResponse,
    SearchTagValuesResponse, SearchTagValuesV2Response, SearchTagsResponse, SearchTagsV2Response,
    SearchTagsV2Scope, TagValue, TimeSeries, TraceSearchMetadata,
};

/// A response with one list, whose items clients collect from all messages.
pub(super) trait Divisible: Message + Clone + Send + 'static {
    type Item;

    fn items(&mut self) -> &mut Vec<Self::Item>;

    /// The second half of the only item of a message, if clients join such halves.
    fn halve(_item: &mut Self::Item) -> Option<Self::Item> {
        None
    }
}

/// The messages of a response, in order. Each has all fields but for the list.
pub(super) fn divide<T: Divisible>(response: T) -> Result<Vec<T>, PortError> {
    let (mut open, mut messages) = (vec![response], Vec::new());
    while let Some(mut first) = open.pop() {
        if first.encoded_len() <= MAX_TEMPO_MESSAGE_BYTES {
            messages.push(first);
            continue;
        }
        let mut items = std::mem::take(first.items());
        let mut second = first.clone();
        *second.items() = match items.as_mut_slice() {
            [] | [_] => vec![items.first_mut().and_then(T::halve).ok_or_else(too_large)?],
            _ => items.split_off(items.len() / 2),
        };
        *first.items() = items;
        open.extend([second, first]);
    }
    Ok(messages)
}

fn too_large() -> PortError {
    let most = format_size(MAX_TEMPO_MESSAGE_BYTES as u64);
    let message = format!(
        "one trace or series of the result has more than {most}: ask for fewer spans or fields, or turn streaming off"
    );
    PortError::invalid("q", message)
}

macro_rules! divisible {
    ($($response:ty, $list:ident: $item:ty;)*) => {$(
        impl Divisible for $response {
            type Item = $item;

            fn items(&mut self) -> &mut Vec<$item> {
                &mut self.$list
            }
        }
    )*};
}

divisible! {
    SearchResponse, traces: TraceSearchMetadata;
    QueryRangeResponse, series: TimeSeries;
    QueryInstantResponse, series: InstantSeries;
    SearchTagsResponse, tag_names: String;
    SearchTagValuesResponse, tag_values: String;
    SearchTagValuesV2Response, tag_values: TagValue;
}

impl Divisible for SearchTagsV2Response {
    type Item = SearchTagsV2Scope;

    fn items(&mut self) -> &mut Vec<SearchTagsV2Scope> {
        &mut self.scopes
    }

    fn halve(scope: &mut SearchTagsV2Scope) -> Option<SearchTagsV2Scope> {
        let half = scope.tags.len() / 2;
        (half > 0).then(|| SearchTagsV2Scope {
            name: scope.name.clone(),
            tags: scope.tags.split_off(half),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::proto::tempo::MetadataMetrics;

    #[test]
    fn large_responses_are_divided_in_order() {
        let tag = |number: usize| format!("{number}{}", "x".repeat(MAX_TEMPO_MESSAGE_BYTES / 3));
        let response = |tags| SearchTagsV2Response {
            scopes: vec![SearchTagsV2Scope {
                name: "span".to_owned(),
                tags,
            }],
            metrics: Some(MetadataMetrics::default()),
        };
        let tags: Vec<String> = (0..5).map(tag).collect();
        let messages = divide(response(tags.clone())).unwrap();
        let parts = [&tags[..2], &tags[2..3], &tags[3..]];
        assert!(messages == parts.map(|part| response(part.to_vec())));
        assert!(divide(response(vec![tags.concat()])).is_err());

        let values = |part: &[String]| SearchTagValuesResponse {
            tag_values: part.to_vec(),
            metrics: Some(MetadataMetrics::default()),
        };
        assert!(divide(values(&tags)).unwrap() == parts.map(values));
        assert_eq!(divide(values(&[])).unwrap(), [values(&[])]);
    }
}
