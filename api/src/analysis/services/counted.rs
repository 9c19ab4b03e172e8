//! Recognises queries for series that the counts before sampling answer too.

use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::{
    Aggregation, Field, Function, Join, MetricsQuery, Scope, Spansets, Statistic,
};

const NOTE: &str = "counts of all received spans, taken before tail sampling, are on the page /services and at \
    /v1/services/statistics: they can differ from these values, which come from stored spans, because they include \
    dropped traces, lack the spans that an SDK's sampler drops, cover whole minutes and estimate percentiles to within 10 %";

/// A sentence that says where the counted figures are, if the query asks only for what is counted.
pub(crate) fn note(query: &MetricsQuery) -> Option<String> {
    let is_counted = query.aggregations().into_iter().all(is_counted);
    is_counted.then(|| NOTE.to_owned())
}

fn is_counted(aggregation: &Aggregation) -> bool {
    let has_function = matches!(
        aggregation.function,
        Function::Rate
            | Function::Count
            | Function::Histogram(Field::Duration)
            | Function::Quantiles(Field::Duration, _)
            | Function::OverTime(Statistic::Avg | Statistic::Sum, Field::Duration)
    );
    has_function && aggregation.by.iter().all(is_key) && selects_by_keys(&aggregation.spans)
}

/// Whether counts are told apart by the field.
fn is_key(field: &Field) -> bool {
    match field {
        Field::Attribute(Scope::Resource | Scope::Unscoped, key) => [
            "service.name",
            "service.version",
            "service.namespace",
            "deployment.environment.name",
        ]
        .contains(&key.as_str()),
        other => matches!(other, Field::Name | Field::Kind | Field::Status),
    }
}

/// The recursion is bounded, here and below: the parser limits the depth of a query.
fn selects_by_keys(spans: &Spansets) -> bool {
    match spans {
        Spansets::Filter(predicate) => tests_keys(predicate),
        Spansets::Join(left, Join::Or, right) => selects_by_keys(left) && selects_by_keys(right),
        Spansets::Pipeline(stages) => stages.iter().all(selects_by_keys),
        _ => false,
    }
}

fn tests_keys(predicate: &Predicate) -> bool {
    match predicate {
        Predicate::All(parts) | Predicate::Any(parts) => parts.iter().all(tests_keys),
        Predicate::Not(part) => tests_keys(part),
        Predicate::Test(Test::Field(field, _)) => is_key(field),
        Predicate::Test(test) => matches!(
            test,
            Test::Service(_) | Test::Operation(_) | Test::Kind(_) | Test::Status(_)
        ),
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::query::Statement;
    use spandrel_model::traceql::parse;

    use super::*;

    fn has_note(text: &str) -> bool {
        matches!(parse(text).unwrap(), Statement::Metrics(query) if note(&query).is_some())
    }

    #[test]
    fn only_queries_on_counted_fields_get_the_note() {
        for text in [
            "{} | rate()",
            "{ true && kind = server } | count_over_time() by (resource.service.name, name, status)",
            r#"{ resource.service.name =~ "pay.*" && resource.service.version != "2" } | histogram_over_time(duration)"#,
            r#"{ name = "a" } || { name = "b" } | quantile_over_time(duration, 0.9) by (.service.version)"#,
            "({ status = error } | rate()) / ({} | rate())",
        ] {
            assert!(has_note(text), "{text}");
        }
        for text in [
            "{ duration > 1s } | rate()",
            "{ nestedSetParent < 0 } | rate()",
            r#"{ contains("a") } | rate()"#,
            "{} | rate() by (span.service.name)",
            "{} | max_over_time(duration)",
            "{} | quantile_over_time(span.size, 0.9)",
            "{ kind = server } && { status = error } | rate()",
            "{} | count() > 2 | rate()",
            "({ span.retry = true } | rate()) / ({} | rate())",
            "{} | compare({ status = error })",
        ] {
            assert!(!has_note(text), "{text}");
        }
    }
}
