//! Completes a query: the words of TraceQL, and the keys and values of the tenant.

use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::ports::Query;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::{Field, Scope, Value};
use spandrel_model::search::{Name, NamesKind};
use spandrel_model::traceql::{self, Completion, Wanted};

use super::budget::Budget;
use super::probe::Probe;
use crate::dto::{CompletionItem, Completions, QueryFault};
use crate::input::error::{byte_offset, utf16_range};
use crate::input::search_text::is_query;
use crate::limits::{COMPLETION_TIMEOUT_MS, MAX_COMPLETED_NAMES, MAX_NAMES_LIMIT};

/// The completions at a position of a text, which counts UTF-16 code units. Names that cannot be listed in time are
/// left out.
pub(crate) async fn completions(
    query: &dyn Query,
    tenant: &TenantId,
    range: (UnixNanos, UnixNanos),
    text: &str,
    at: usize,
) -> Completions {
    let completion = traceql::complete(text, byte_offset(text, at));
    let probe = Probe::new(query, tenant, range, Budget::new(COMPLETION_TIMEOUT_MS));
    let (kind, mut names) = match &completion.wanted {
        Wanted::Nothing => ("", Vec::new()),
        Wanted::Keys(scope) => ("key", keys(probe, &completion, *scope).await),
        Wanted::Values(field) => ("value", values(probe, &completion, field).await),
    };
    names.dedup();
    names.truncate(MAX_COMPLETED_NAMES);
    let words = completion.words.into_iter();
    let words = words.map(|word| (word.text, word.kind.as_str()));
    let names = names.into_iter().map(|name| (name, kind));
    // The values that an attribute has are likelier than `true`, `false` and `nil`.
    let items: Vec<_> = match completion.wanted {
        Wanted::Values(_) => names.chain(words).collect(),
        Wanted::Nothing | Wanted::Keys(_) => words.chain(names).collect(),
    };
    let items = items.into_iter().map(|(text, kind)| CompletionItem {
        text,
        kind: kind.to_owned(),
    });
    let replaced = utf16_range(text, &completion.range);
    Completions {
        from: replaced.start,
        to: replaced.end,
        items: items.collect(),
        text_is_query: is_query(text),
        error: traceql::parse(text).err().map(|error| {
            let place = utf16_range(text, &error.span);
            QueryFault {
                message: error.message,
                from: place.start,
                to: place.end,
            }
        }),
    }
}

/// The keys that begin with what was typed, then those that contain it: people remember `status_code` sooner than its
/// namespace.
async fn keys(probe: Probe<'_>, completion: &Completion, scope: Option<Scope>) -> Vec<String> {
    let (scope, typed) = (scope.unwrap_or(Scope::Unscoped), completion.prefix.as_str());
    let kind = NamesKind::ScopedTags { scope };
    let mut keys = listed(probe, kind.clone(), "", MAX_NAMES_LIMIT).await;
    if keys.len() == MAX_NAMES_LIMIT {
        keys = listed(probe, kind, typed, MAX_COMPLETED_NAMES).await;
    }
    keys.retain(|key| key.name.contains(typed));
    keys.sort_by_key(|key| !key.name.starts_with(typed));
    let text = |key: &Name| completion.key_text(key.tag_scope().unwrap_or(scope), &key.name);
    keys.iter().map(text).collect()
}

async fn values(probe: Probe<'_>, completion: &Completion, field: &Field) -> Vec<String> {
    let kind = match field {
        Field::Name | Field::RootName => return operations(probe, completion).await,
        Field::RootService => NamesKind::Services,
        field if *field == Field::service() => NamesKind::Services,
        Field::Attribute(scope, key) => NamesKind::ScopedValues {
            scope: *scope,
            key: key.clone(),
        },
        _ => return Vec::new(),
    };
    let values = listed(probe, kind, &completion.prefix, MAX_COMPLETED_NAMES).await;
    values.iter().filter_map(constant).collect()
}

/// The operations of the service that the filter names, or else those of as many services as fit.
async fn operations(probe: Probe<'_>, completion: &Completion) -> Vec<String> {
    let mut conditions = completion.conditions.conjuncts().into_iter();
    let named = conditions.find_map(|condition| match condition {
        Predicate::Test(Test::Service(service)) => Some(service.clone()),
        _ => None,
    });
    let services = match named {
        Some(service) => vec![service],
        None => {
            let all = listed(probe, NamesKind::Services, "", MAX_COMPLETED_NAMES).await;
            all.into_iter().map(|service| service.name).collect()
        }
    };
    let mut operations = Vec::new();
    for service in services {
        let kind = NamesKind::Operations { service };
        let own = listed(probe, kind, &completion.prefix, MAX_COMPLETED_NAMES).await;
        operations.extend(own.iter().filter_map(constant));
        if operations.len() >= MAX_COMPLETED_NAMES {
            break;
        }
    }
    operations.sort();
    operations
}

/// A value as TraceQL writes it; `None` for a number that it cannot write.
fn constant(value: &Name) -> Option<String> {
    match value.scope {
        Some("int" | "bool") => Some(value.name.clone()),
        Some("double") => {
            let number = value
                .name
                .parse()
                .ok()
                .filter(|number: &f64| number.is_finite());
            number.map(|number| Value::Float(number).to_string())
        }
        _ => Some(Value::from(value.name.as_str()).to_string()),
    }
}

async fn listed(probe: Probe<'_>, kind: NamesKind, prefix: &str, limit: usize) -> Vec<Name> {
    let answer = probe.names(kind, prefix, limit).await;
    answer.unwrap_or_default().names
}
