//! Writes the queries that lead from a finding to its traces.

use spandrel_model::meaning::Endpoint;
use spandrel_model::predicate::Predicate;
use spandrel_model::query::{Spansets, Statement};
use spandrel_model::template::{Template, escaped};
use spandrel_model::traceql::{parse, quoted};

/// The query whose traces are explained.
pub(crate) struct Narrowing(pub(crate) Spansets);

impl Narrowing {
    /// `crossed` is the scope of the search, if its traces have spans outside it. A finding may name such a span, and as a
    /// lone filter it would be looked for only inside the scope.
    pub(crate) fn new(query: Spansets, crossed: Option<Predicate>) -> Self {
        Self(
            crossed
                .filter(|_| query.is_everything())
                .map_or(query, Spansets::from),
        )
    }

    /// The query for those of its traces that `further` finds too, on any span. `None` if `further` exceeds a limit of
    /// queries.
    pub(crate) fn to(&self, further: &str) -> Option<String> {
        let Ok(Statement::Search(further)) = parse(further) else {
            return None;
        };
        let (own, text) = (self.0.to_string(), further.to_string());
        Some(if self.0.is_everything() || own == text {
            text
        } else {
            self.0.clone().in_traces_with([further]).to_string()
        })
    }
}

/// The conditions for the spans of an operation.
pub(crate) fn of_operation(service: &str, name: &Template) -> String {
    format!(
        "resource.service.name = {} && {}",
        quoted(service),
        name.condition("name")
    )
}

/// The conditions for the calls of a host and a port.
pub(crate) fn of_endpoint(
    Endpoint {
        host,
        port,
        port_field,
    }: &Endpoint,
) -> Option<String> {
    let (suffix, further) = match (port_field, port) {
        (Some(field), _) => ("(:[^/]*)?".to_owned(), format!(r#" && {field} = "{port}""#)),
        (None, 0) => ("(:[^/]*)?".to_owned(), String::new()),
        (None, 80 | 443) => (format!("(:{port})?"), String::new()),
        (None, _) => (format!(":{port}"), String::new()),
    };
    // The host may be a part of a URL.
    let pattern = format!(r"(.*[/@\[])?{}\]?{suffix}([/?#].*)?", escaped(&host.text));
    (!host.text.is_empty()).then(|| format!("{} =~ {}{further}", host.field, quoted(&pattern)))
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::Span;
    use prost::Message;
    use spandrel_model::evaluate::{MessageRows, TraceQuery};
    use spandrel_model::meaning::Meaning;
    use spandrel_model::otlp::visit_spans;

    use super::super::test_support::{process, span};
    use super::*;

    #[test]
    fn the_query_of_an_endpoint_finds_no_other_host_or_port() {
        let calls = [
            span(&[("url.full", "http://pay/a")]),
            span(&[("url.full", "http://pay:81/a")]),
            span(&[("url.full", "http://pay:8181")]),
            span(&[("url.full", "http://[::1]:81/a")]),
            span(&[("server.address", "pay"), ("server.port", "81")]),
            span(&[("server.address", "pay"), ("server.port", "82")]),
            span(&[("server.address", "repay"), ("server.port", "82")]),
        ]
        .map(|call| Span { kind: 3, ..call });
        for call in &calls {
            let message = call.encode_to_vec();
            let condition = of_endpoint(&Endpoint::of(&message, &Meaning::of(&message))).unwrap();
            let Ok(Statement::Search(query)) = parse(&format!("{{ {condition} }}")) else {
                panic!("{condition}")
            };
            for other in &calls {
                let trace = process(&[], vec![other.clone()]);
                let mut rows = MessageRows::default();
                visit_spans(&trace, &mut |context, span| rows.push(context, span)).unwrap();
                let found = TraceQuery::new(&query).evaluate(&mut rows).unwrap();
                assert_eq!(found.is_empty(), other != call, "{condition}, {other:?}");
            }
        }
    }
}
