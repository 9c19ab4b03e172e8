//! Lists the values of an attribute or an intrinsic.

use std::collections::BTreeSet;

use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::predicate::{Check, Predicate, Test};
use spandrel_model::query::{Field, Function, Scope, Value};
use spandrel_model::search::NamesKind;
use spandrel_model::traceql;

use super::attributes::duration_text;
use super::listing::Listing;
use super::search;
use crate::analysis::budget::in_time;
use crate::limits::{MAX_CONDITION_BYTES, SPANS_OF_LISTED_VALUES};
use crate::wire::proto::tempo::{SearchTagValuesResponse, SearchTagValuesV2Response, TagValue};

/// Texts, each with the name of its type. Grafana puts quotes around those of the type `string`.
type Values = BTreeSet<(String, &'static str)>;

/// The texts of an intrinsic, or of a key in any scope.
pub(super) async fn values_v1(
    mut listing: Listing,
    tag: &str,
) -> Result<SearchTagValuesResponse, PortError> {
    let field = match Field::intrinsics().find(|(name, _)| *name == tag) {
        Some((_, intrinsic)) => intrinsic,
        None => attribute(Scope::Unscoped, tag)?,
    };
    let values = values(&mut listing, &field).await?;
    let texts: BTreeSet<String> = values.into_iter().map(|(text, _)| text).collect();
    let tag_values = listing.first(texts);
    Ok(SearchTagValuesResponse {
        metrics: listing.finish(tag_values.is_empty())?,
        tag_values,
    })
}

/// The typed values of a field of TraceQL.
pub(super) async fn values_v2(
    mut listing: Listing,
    tag: &str,
) -> Result<SearchTagValuesV2Response, PortError> {
    let values = values(&mut listing, &field(tag)?).await?;
    let tag_values = listing.first(values.into_iter().map(|(value, kind)| TagValue {
        r#type: kind.to_owned(),
        value,
    }));
    Ok(SearchTagValuesV2Response {
        metrics: listing.finish(tag_values.is_empty())?,
        tag_values,
    })
}

/// Grafana puts the scope before a key, and adds no quotes where TraceQL needs them.
fn field(tag: &str) -> Result<Field, PortError> {
    traceql::parse_field(tag).or_else(|error| {
        let mut scopes = Scope::NAMED.into_iter().chain([(Scope::Unscoped, "")]);
        let unquoted = scopes
            .find_map(|(scope, name)| Some((scope, tag.strip_prefix(name)?.strip_prefix('.')?)));
        let (scope, key) = unquoted.ok_or_else(|| PortError::invalid("tag", error.to_string()))?;
        attribute(scope, key)
    })
}

fn attribute(scope: Scope, key: &str) -> Result<Field, PortError> {
    if !(1..=MAX_CONDITION_BYTES).contains(&key.len()) {
        let message = format!("the key of a tag must have 1 to {MAX_CONDITION_BYTES} bytes");
        return Err(PortError::invalid("tag", message));
    }
    Ok(Field::Attribute(scope, key.to_owned()))
}

async fn values(listing: &mut Listing, field: &Field) -> Result<Values, PortError> {
    let values: Vec<Value> = match field {
        Field::Status => (0..3)
            .map(StatusCode::from_wire)
            .map(Value::Status)
            .collect(),
        Field::Kind => (0..6).map(SpanKind::from_wire).map(Value::Kind).collect(),
        Field::Attribute(scope, key) if listing.conditions.is_empty() => {
            return stored(listing, *scope, key).await;
        }
        // Nearly each span has a value of its own.
        Field::SpanId | Field::ParentId | Field::TraceId => of_newest(listing, field).await?,
        _ if field.is_duration() => of_newest(listing, field).await?,
        _ => match of_all(listing, field).await {
            // There are more values than a query may have series.
            Err(error) if error.class == ErrorClass::Invalid => of_newest(listing, field).await?,
            values => values?,
        },
    };
    Ok(typed(values))
}

async fn stored(listing: &mut Listing, scope: Scope, key: &str) -> Result<Values, PortError> {
    let mut values = Values::new();
    if scope.includes(Scope::Resource) && key == "service.name" {
        // These are the names that conditions compare, also for a resource that has none.
        let services = listing.stored(NamesKind::Services, listing.limit).await?;
        values.extend(services.into_iter().map(|service| (service.name, "string")));
        if scope == Scope::Resource {
            return Ok(values);
        }
    }
    let key = key.to_owned();
    let names = listing.stored(NamesKind::ScopedValues { scope, key }, listing.limit);
    values.extend(names.await?.into_iter().map(|name| match name.scope {
        Some("double") => (name.name, "float"),
        kind => (name.name, kind.unwrap_or("string")),
    }));
    Ok(values)
}

/// The spans that meet the conditions and have the field.
fn having(listing: &Listing, field: &Field) -> Predicate {
    let mut parts = match listing.conditions.clone() {
        Predicate::All(parts) => parts,
        other => vec![other],
    };
    parts.push(Test::Field(field.clone(), Check::Present).into());
    Predicate::All(parts)
}

/// The values of all matching spans.
async fn of_all(listing: &mut Listing, field: &Field) -> Result<Vec<Value>, PortError> {
    let spans = having(listing, field);
    let labels = listing.labels(spans, Function::Count, vec![field.clone()]);
    let labels = labels.await?.into_iter();
    Ok(labels.map(|(_, value)| value).collect())
}

/// The values of the first matching spans of the newest traces.
async fn of_newest(listing: &mut Listing, field: &Field) -> Result<Vec<Value>, PortError> {
    let (source, query) = (&listing.source, having(listing, field).into());
    let request = search::request(source, query, listing.range, SPANS_OF_LISTED_VALUES);
    let answer = in_time(request.timeout_ms, source.query.search(request)).await?;
    listing.coverage.add(answer.receipt);
    listing.coverage.has_more |= answer.next.is_some();
    let mut values = Vec::new();
    let details = answer.traces.into_iter().filter_map(|trace| trace.details);
    for set in details.flat_map(|details| details.spansets) {
        listing.coverage.has_more |= set.matched as usize > set.spans.len();
        let fields = set.spans.into_iter().flat_map(|span| span.fields);
        values.extend(
            fields
                .filter(|(one, _)| one == field)
                .map(|(_, value)| value),
        );
    }
    Ok(values)
}

/// The elements of arrays are listed one by one, as conditions compare them.
fn typed(mut open: Vec<Value>) -> Values {
    let mut values = Values::new();
    while let Some(value) = open.pop() {
        values.insert(match value {
            Value::Nil => continue,
            Value::List(elements) => {
                open.extend(elements);
                continue;
            }
            Value::Text(text) => (text, "string"),
            Value::Int(number) => (number.to_string(), "int"),
            Value::Float(number) => (number.to_string(), "float"),
            Value::Bool(holds) => (holds.to_string(), "bool"),
            Value::Duration(nanos) => (duration_text(nanos), "duration"),
            Value::Status(status) => (status.as_str().to_owned(), "keyword"),
            Value::Kind(kind) => (kind.as_str().to_owned(), "keyword"),
        });
    }
    values
}
