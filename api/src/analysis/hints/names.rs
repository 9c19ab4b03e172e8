//! Hints about services, operations and values that no trace has.

use spandrel_model::predicate::{Check, Comparison, Predicate, Test};
use spandrel_model::query::{Field, Scope, Statement, Value};
use spandrel_model::search::{NamesAnswer, NamesKind};

use super::Hint;
use super::similar::{absence, has, shown, similar};
use super::tree::{attribute, blamed, filters, replaced};
use crate::analysis::probe::Probe;
use crate::analysis::search::run_out;
use crate::limits::{MAX_HINT_PROBES, MAX_HINTED_SERVICES, MAX_HINTED_VALUES, MAX_NAMES_LIMIT};

/// A hint about the first service of a query that does not exist, or else the first operation of a service.
pub(super) async fn service_or_operation(probe: Probe<'_>, query: &Statement) -> Option<Hint> {
    let filters = filters(query);
    let is_service = |test: &Test| named_service(test).is_some();
    if !filters.iter().flat_map(Predicate::tests).any(is_service) {
        return operation_of_any_service(probe, query, &filters).await;
    }
    let services = probe
        .names(NamesKind::Services, "", MAX_NAMES_LIMIT)
        .await?;
    let is_unknown = |test: &Test| named_service(test).is_some_and(|name| !has(&services, name));
    if let Some(test) = blamed(&filters, &is_unknown) {
        let (name, test_of) = (named_service(test)?, |near| with_text(test, near));
        return unknown(query, test, ("service", name), &services, test_of);
    }
    let Some((service, test, name)) = filters.iter().find_map(service_and_operation) else {
        return operation_of_any_service(probe, query, &filters).await;
    };
    let operations = operations(probe, service).await?;
    let noun = match similar(name, &operations).as_slice() {
        [] => format!("operation of `{}` named", shown(service)),
        _ => "operation".to_owned(),
    };
    unknown(query, test, (&noun, name), &operations, Test::Operation)
}

/// The service that a test asks for, also as `.service.name` or `rootServiceName`.
pub(super) fn named_service(test: &Test) -> Option<&str> {
    match test {
        Test::Service(name) => Some(name),
        Test::Field(field, Check::Compare(Comparison::Equal, Value::Text(name)))
            if *field == Field::RootService
                || attribute(test) == Some((Scope::Unscoped, "service.name")) =>
        {
            Some(name)
        }
        _ => None,
    }
}

/// A hint about the first operation of a query that no service has.
async fn operation_of_any_service(
    probe: Probe<'_>,
    query: &Statement,
    filters: &[Predicate],
) -> Option<Hint> {
    let test = blamed(filters, &|test| matches!(test, Test::Operation(_)))?;
    let Test::Operation(name) = test else {
        return None;
    };
    if probe.finds(test.clone().into()).await? {
        return None;
    }
    let services = probe
        .names(NamesKind::Services, "", MAX_HINTED_SERVICES)
        .await?;
    let mut all = NamesAnswer {
        names: Vec::new(),
        receipt: services.receipt,
    };
    for service in &services.names {
        let Some(of_service) = operations(probe, &service.name).await else {
            run_out(&mut all.receipt);
            break;
        };
        all.names.extend(of_service.names);
        all.receipt.add(of_service.receipt);
    }
    all.names.sort_unstable();
    unknown(query, test, ("operation", name), &all, Test::Operation)
}

async fn operations(probe: Probe<'_>, service: &str) -> Option<NamesAnswer> {
    let service = service.to_owned();
    probe
        .names(NamesKind::Operations { service }, "", MAX_NAMES_LIMIT)
        .await
}

fn service_and_operation(filter: &Predicate) -> Option<(&str, &Test, &str)> {
    let (mut service, mut operation) = (None, None);
    for part in filter.conjuncts() {
        match part {
            Predicate::Test(Test::Service(name)) => service = Some(name),
            Predicate::Test(test @ Test::Operation(name)) => operation = Some((test, name)),
            _ => {}
        }
    }
    let (test, name) = operation?;
    Some((service?, test, name))
}

/// The hint for a name, with the query that has the test of the most similar one.
fn unknown(
    query: &Statement,
    test: &Test,
    (noun, name): (&str, &str),
    known: &NamesAnswer,
    test_of: impl Fn(String) -> Test,
) -> Option<Hint> {
    let sentence = absence(noun, name, known)?;
    let nearest = similar(name, known)
        .first()
        .map(|near| test_of((*near).to_owned()));
    let better = nearest.map(|nearest| replaced(query, test, &nearest.into()));
    Some(Hint::new(sentence, better))
}

/// A hint about a word of the query that resembles a service, or one of the few values of its key.
pub(super) async fn similar_value(probe: Probe<'_>, query: &Statement) -> Option<Hint> {
    let filters = filters(query);
    let words = filters
        .iter()
        .flat_map(Predicate::conjuncts)
        .filter_map(|part| match part {
            Predicate::Test(test) => Some((test, word(test)?)),
            _ => None,
        });
    let words: Vec<(&Test, &str)> = words.take(MAX_HINT_PROBES).collect();
    for (test, word) in words {
        let hint = match attribute(test) {
            Some(_) => of_key(probe, query, test, word).await,
            None => of_service(probe, query, test, word).await,
        };
        if hint.is_some() {
            return hint;
        }
    }
    None
}

/// The text that a test looks for, unless it has a digit: ids and numbers that resemble each other are unrelated.
fn word(test: &Test) -> Option<&str> {
    let text = match test {
        Test::Tag(tag) => &tag.value,
        Test::Contains(text) if !text.contains(char::is_whitespace) => text,
        Test::Field(_, Check::Compare(Comparison::Equal, Value::Text(text))) => {
            attribute(test).map(|_| text)?
        }
        _ => return None,
    };
    (!text.contains(|letter: char| letter.is_ascii_digit())).then_some(text)
}

async fn of_service(probe: Probe<'_>, query: &Statement, test: &Test, word: &str) -> Option<Hint> {
    let services = probe
        .names(NamesKind::Services, "", MAX_NAMES_LIMIT)
        .await?;
    similar(word, &services).first()?;
    unknown(query, test, ("service", word), &services, Test::Service)
}

async fn of_key(probe: Probe<'_>, query: &Statement, test: &Test, word: &str) -> Option<Hint> {
    let (scope, key) = attribute(test)?;
    let key = key.to_owned();
    let noun = format!("`{}` with the value", shown(&key));
    let kind = NamesKind::ScopedValues { scope, key };
    let values = probe.names(kind, "", MAX_HINTED_VALUES).await?;
    if !values.receipt.is_complete() || similar(word, &values).is_empty() {
        return None;
    }
    unknown(query, test, (&noun, word), &values, |value| {
        with_text(test, value)
    })
}

/// The same test of equality with another text.
fn with_text(test: &Test, value: String) -> Test {
    match test {
        Test::Service(_) => Test::Service(value),
        Test::Tag(tag) => Test::tag(&tag.key, value),
        Test::Field(field, _) => Test::Field(
            field.clone(),
            Check::Compare(Comparison::Equal, Value::Text(value)),
        ),
        other => other.clone(),
    }
}
