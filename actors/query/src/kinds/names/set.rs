//! Collects names from several sources or nodes. The result does not depend on their order.

use std::collections::BTreeMap;

use spandrel_model::batch::SpanKind;
use spandrel_model::search::{Name, NamesKind};

use crate::store::NameSink;

/// A name that is listed once gets the last of these scopes or types that any source gives. `string` comes before the
/// other types, because sources without types report all values as that.
const PRECEDENCE: [&str; 9] = [
    "instrumentation",
    "link",
    "event",
    "resource",
    "span",
    "string",
    "bool",
    "double",
    "int",
];

/// The position of a name in an answer: its text, its span kind, and its scope or type if each is listed.
type Place = (String, Option<SpanKind>, Option<&'static str>);

/// The first names of one kind.
pub(crate) struct NameSet {
    kind: NamesKind,
    limit: usize,
    /// The scope or type of each name, and whether it is indexed.
    details: BTreeMap<Place, (Option<&'static str>, Option<bool>)>,
}

impl NameSet {
    pub(crate) fn new(kind: &NamesKind, limit: usize) -> Self {
        Self {
            kind: kind.clone(),
            limit,
            details: BTreeMap::new(),
        }
    }

    fn place(&self, name: Name) -> Place {
        let lists_each = matches!(
            self.kind,
            NamesKind::ScopedTags { .. } | NamesKind::ScopedValues { .. }
        );
        (name.name, name.kind, name.scope.filter(|_| lists_each))
    }

    pub(crate) fn into_names(self) -> Vec<Name> {
        let name = |((name, kind, _), (scope, indexed))| Name {
            name,
            kind,
            scope,
            indexed,
        };
        self.details.into_iter().map(name).collect()
    }
}

impl NameSink for NameSet {
    fn insert(&mut self, name: Name) {
        let (scope, indexed) = (name.scope, name.indexed);
        let place = self.place(name);
        let known = self.details.entry(place).or_insert((scope, indexed));
        let rank = |scope| PRECEDENCE.iter().position(|word| Some(*word) == scope);
        if rank(scope) > rank(known.0) {
            known.0 = scope;
        }
        known.1 = known.1.max(indexed);
        if self.details.len() > self.limit {
            self.details.pop_last();
        }
    }

    fn is_full(&self) -> bool {
        self.details.len() >= self.limit
    }
}

/// Merges the names of nodes, each with whether the node could not send all of them. Also returns whether some may be
/// missing for that reason.
pub(crate) fn merge_names(
    answers: Vec<(Vec<Name>, bool)>,
    kind: &NamesKind,
    limit: usize,
) -> (Vec<Name>, bool) {
    let mut merged = NameSet::new(kind, limit);
    let cut = answers.iter().filter(|(_, is_cut)| *is_cut);
    let ends = cut.filter_map(|(names, _)| names.last());
    let bound = ends.map(|last| merged.place(last.clone())).min();
    for name in answers.into_iter().flat_map(|(names, _)| names) {
        merged.insert(name);
    }
    if let Some(bound) = &bound {
        merged.details.retain(|place, _| place <= bound);
    }
    let is_full = merged.is_full();
    (merged.into_names(), bound.is_some() && !is_full)
}

#[cfg(test)]
mod tests {
    use spandrel_model::query::Scope;

    use super::*;

    fn name(name: &str, scope: Option<&'static str>) -> Name {
        Name {
            name: name.to_owned(),
            kind: None,
            scope,
            indexed: None,
        }
    }

    #[test]
    fn names_are_sorted_and_distinct_and_end_at_the_last_one_of_a_cut_answer() {
        let names =
            |given: &[&str]| -> Vec<Name> { given.iter().map(|text| name(text, None)).collect() };
        let whole = vec![(names(&["b", "d"]), false), (names(&["a", "b"]), false)];
        let merged = merge_names(whole, &NamesKind::Services, 3);
        assert_eq!(merged, (names(&["a", "b", "d"]), false));
        let cut = vec![(names(&["b", "d"]), false), (names(&["a", "c"]), true)];
        let merged = merge_names(cut, &NamesKind::Services, 9);
        assert_eq!(merged, (names(&["a", "b", "c"]), true));
    }

    #[test]
    fn scopes_and_types_do_not_depend_on_the_order_of_the_answers() {
        let tags = |scope| NamesKind::ScopedTags { scope };
        let values = NamesKind::TagValues { key: "k".into() };
        let typed = NamesKind::ScopedValues {
            scope: Scope::Span,
            key: "k".into(),
        };
        let scopes = [Some("span"), Some("span"), Some("resource")];
        let types = [Some("string"), Some("int"), Some("string")];
        for (kind, mut given, expected) in [
            (NamesKind::Tags, scopes, &["span"][..]),
            (tags(Scope::Unscoped), scopes, &["resource", "span"]),
            (values, types, &["int"]),
            (typed, types, &["int", "string"]),
        ] {
            let expected: Vec<Name> = expected.iter().map(|one| name("7", Some(one))).collect();
            for _ in 0..given.len() {
                given.rotate_left(1);
                let answers = given.map(|scope| (vec![name("7", scope)], false));
                assert_eq!(merge_names(answers.into(), &kind, 9).0, expected);
            }
        }
    }
}
