//! Finds the known names that resemble one that does not exist.

use spandrel_model::meaning::other_keys;
use spandrel_model::search::NamesAnswer;

/// Most names to suggest for one that does not exist.
const MAX_SUGGESTIONS: usize = 3;
/// Least similarity of a suggested name, 0 to 1. Names that share only an ending (`order-service`, `payment-service`)
/// are below it.
const MIN_SIMILARITY: f64 = 0.85;
/// Least length of a name to match names that contain it, as `gateway` matches `api-gateway`.
const MIN_CONTAINED_BYTES: usize = 3;
/// Characters of a name that are compared, which bounds the cost of long names.
const COMPARED_CHARS: usize = 64;

pub(super) fn has(known: &NamesAnswer, wanted: &str) -> bool {
    known.names.iter().any(|name| name.name == wanted)
}

pub(super) fn similar<'k>(wanted: &str, known: &'k NamesAnswer) -> Vec<&'k str> {
    similar_names(wanted, known.names.iter().map(|name| name.name.as_str()))
}

/// The known names that resemble one, the most similar first.
pub fn similar_names<'k>(wanted: &str, known: impl Iterator<Item = &'k str>) -> Vec<&'k str> {
    let mut near: Vec<(f64, &str)> = known
        .map(|name| (similarity(wanted, name), name))
        .filter(|(similarity, _)| *similarity >= MIN_SIMILARITY)
        .collect();
    near.sort_by(|one, other| other.0.total_cmp(&one.0));
    // A name is listed once for each span kind, scope or type.
    near.dedup_by_key(|(_, name)| *name);
    near.into_iter()
        .take(MAX_SUGGESTIONS)
        .map(|(_, name)| name)
        .collect()
}

/// Says that a name does not exist and suggests similar ones; `None` when the name exists or may exist.
pub(super) fn absence(noun: &str, wanted: &str, known: &NamesAnswer) -> Option<String> {
    if has(known, wanted) {
        return None;
    }
    let shown = shown(wanted);
    match similar(wanted, known).as_slice() {
        [] => {
            let is_sure = known.receipt.is_complete() && !known.names.is_empty();
            is_sure.then(|| format!("no {noun} `{shown}` in this time"))
        }
        near => Some(format!(
            "no {noun} `{shown}`; did you mean {}?",
            near.join(" or ")
        )),
    }
}

/// The start of a text, for a sentence.
pub(super) fn shown(text: &str) -> String {
    text.chars().take(COMPARED_CHARS).collect()
}

fn similarity(wanted: &str, name: &str) -> f64 {
    let (wanted, name) = (shown(wanted).to_lowercase(), shown(name).to_lowercase());
    let similarity = strsim::jaro_winkler(&wanted, &name);
    if other_keys(&wanted).any(|other| other == name) {
        return 1.0;
    }
    // One slip of the fingers changes much of a short name.
    let is_near = || name.contains(&wanted) || strsim::osa_distance(&wanted, &name) == 1;
    if wanted.len() >= MIN_CONTAINED_BYTES && is_near() {
        return MIN_SIMILARITY.max(similarity);
    }
    similarity
}

#[cfg(test)]
mod tests {
    use spandrel_model::search::{Name, Receipt};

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
            receipt: Receipt::default(),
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
        let near = |wanted| absence("service", wanted, &shop);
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
    fn a_moved_key_comes_first() {
        let keys = known(&["http.request.method", "http.route", "rpc.method"]);
        assert_eq!(similar("http.method", &keys)[0], "http.request.method");
    }

    #[test]
    fn incomplete_names_give_no_hint() {
        assert_eq!(absence("service", "mail", &known(&[])), None);
        let mut some = known(&["order-service"]);
        crate::analysis::search::run_out(&mut some.receipt);
        assert_eq!(absence("service", "mail", &some), None);
    }
}
