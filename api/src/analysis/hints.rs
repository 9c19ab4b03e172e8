//! Explains a small search result: names that do not exist, and dropped traces that are deleted already.

use std::time::Duration;

use spandrel_model::ports::Query;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::search::{NamesAnswer, NamesKind, NamesRequest, Receipt, SearchRequest};
use spandrel_model::search_plan::SearchPlan;

use crate::input::time::format_second;
use crate::limits::{HINT_TIMEOUT_MS, MAX_NAMES_LIMIT};

/// Most names to suggest for one that does not exist.
const MAX_SUGGESTIONS: usize = 3;
/// Least similarity of a suggested name, 0 to 1. Names that share only an ending (`order-service`, `payment-service`)
/// are below it.
const MIN_SIMILARITY: f64 = 0.85;
/// Least length of a name to match names that contain it, as `gateway` matches `api-gateway`.
const MIN_CONTAINED_BYTES: usize = 3;
/// Characters of a name that are compared, which bounds the cost of long names.
const COMPARED_CHARS: usize = 64;

/// Human-readable sentences without a full stop. Names are looked up only when the search found nothing.
pub(crate) async fn for_search(
    query: &dyn Query,
    request: &SearchRequest,
    receipt: &Receipt,
    has_found: bool,
) -> Vec<String> {
    let mut hints: Vec<String> = deleted_drops(request, receipt).into_iter().collect();
    if !has_found && request.cursor.is_none() {
        let timeout = Duration::from_millis(HINT_TIMEOUT_MS);
        let missing = tokio::time::timeout(timeout, missing_name(query, request)).await;
        hints.extend(missing.ok().flatten());
    }
    hints
}

/// Says since when dropped traces are known. The receipt is complete all the same, because it covers existing data.
fn deleted_drops(request: &SearchRequest, receipt: &Receipt) -> Option<String> {
    let since = receipt.dropped_since;
    let is_asked_for = request.include_dropped && request.filter.from < since;
    is_asked_for.then(|| {
        let since = format_second(since);
        format!("dropped traces are known since {since}; older ones are forgotten")
    })
}

/// A sentence about the first name in the search that no trace in the range has.
async fn missing_name(query: &dyn Query, request: &SearchRequest) -> Option<String> {
    let plan = SearchPlan::new(&request.filter);
    let (mut wanted, mut operation) = (plan.services.clone(), None);
    for test in plan.span().map(Predicate::required).unwrap_or_default() {
        match test {
            Test::Service(service) => wanted.push(service.clone()),
            Test::Operation(name) => operation = Some(name),
            _ => {}
        }
    }
    if !wanted.is_empty() {
        let services = names(query, request, NamesKind::Services).await?;
        let mut wanted = wanted.iter();
        let missing = wanted.find_map(|service| suggestion("service", service, &services));
        if missing.is_some() {
            return missing;
        }
    }
    let ([service], Some(operation)) = (&wanted[plan.services.len()..], operation) else {
        return None;
    };
    let service = service.clone();
    let operations = names(query, request, NamesKind::Operations { service }).await?;
    suggestion("operation", operation, &operations)
}

async fn names(query: &dyn Query, request: &SearchRequest, kind: NamesKind) -> Option<NamesAnswer> {
    let names = query.names(NamesRequest {
        tenant: request.tenant.clone(),
        kind,
        from: request.filter.from,
        to: request.filter.to,
        limit: MAX_NAMES_LIMIT,
        prefix: String::new(),
    });
    names.await.ok()
}

/// Says that a name does not exist and suggests similar ones; `None` when the name exists or may exist.
fn suggestion(noun: &str, wanted: &str, known: &NamesAnswer) -> Option<String> {
    if known.names.iter().any(|name| name.name == wanted) {
        return None;
    }
    let shown: String = wanted.chars().take(COMPARED_CHARS).collect();
    let mut near: Vec<(f64, &str)> = known
        .names
        .iter()
        .map(|name| (similarity(wanted, &name.name), name.name.as_str()))
        .filter(|(similarity, _)| *similarity >= MIN_SIMILARITY)
        .collect();
    near.sort_by(|one, other| other.0.total_cmp(&one.0));
    // An operation is listed once for each span kind.
    near.dedup_by_key(|(_, name)| *name);
    let near: Vec<&str> = near.iter().map(|(_, name)| *name).collect();
    match near.get(..MAX_SUGGESTIONS).unwrap_or(&near) {
        [] => {
            let is_known_to_miss = known.receipt.complete && known.names.len() < MAX_NAMES_LIMIT;
            let is_sure = is_known_to_miss && !known.names.is_empty();
            is_sure.then(|| format!("no {noun} `{shown}` in this time"))
        }
        near => Some(format!(
            "no {noun} `{shown}`; did you mean {}?",
            near.join(" or ")
        )),
    }
}

fn similarity(wanted: &str, name: &str) -> f64 {
    let compared = |text: &str| -> String {
        let letters = text.chars().take(COMPARED_CHARS);
        letters.flat_map(char::to_lowercase).collect()
    };
    let (wanted, name) = (compared(wanted), compared(name));
    if wanted.len() >= MIN_CONTAINED_BYTES && name.contains(&wanted) {
        return MIN_SIMILARITY.max(strsim::jaro_winkler(&wanted, &name));
    }
    strsim::jaro_winkler(&wanted, &name)
}

#[cfg(test)]
mod tests {
    use spandrel_model::search::Name;

    use super::*;

    fn known(names: &[&str]) -> NamesAnswer {
        let name = |name: &&str| Name {
            name: (*name).to_owned(),
            kind: None,
            scope: None,
            indexed: None,
        };
        NamesAnswer {
            names: names.iter().map(name).collect(),
            receipt: Receipt {
                complete: true,
                ..Receipt::default()
            },
        }
    }

    #[test]
    fn similar_names_are_suggested() {
        let shop = known(&[
            "api-gateway",
            "inventory-service",
            "order-service",
            "payment-service",
        ]);
        let near = |wanted| suggestion("service", wanted, &shop);
        for wanted in ["paymnt-service", "payment", "Payment-Service", "payments"] {
            let expected = format!("no service `{wanted}`; did you mean payment-service?");
            assert_eq!(near(wanted), Some(expected));
        }
        let gateway = "no service `gateway`; did you mean api-gateway?";
        assert_eq!(near("gateway").as_deref(), Some(gateway));
        assert_eq!(near("payment-service"), None);
        let none = "no service `mail` in this time";
        assert_eq!(near("mail").as_deref(), Some(none));
    }

    #[test]
    fn incomplete_names_give_no_hint() {
        assert_eq!(suggestion("service", "mail", &known(&[])), None);
        let mut some = known(&["order-service"]);
        some.receipt.complete = false;
        assert_eq!(suggestion("service", "mail", &some), None);
    }
}
