//! The terms of the summaries of a new segment. Traces repeat few classes and attributes, so each term is made once.

use std::rc::Rc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::ids::TenantId;
use spandrel_model::summary::{AttributeText, SpanClass, TraceSummary};

use super::limits::{MAX_TERM_BYTES, MAX_TERM_TABLE_BYTES};
use super::terms::TenantTerms;

/// Memory of a term beside its bytes, and of a known class or attribute: places in tables that may be half empty.
const OVERHEAD_BYTES: usize = 128;

/// Knows the places of the terms for each class and attribute that it has met.
#[derive(Default)]
pub(super) struct TermTable<'a> {
    /// The keys of the segment, sorted.
    keys: &'a [String],
    classes: HashMap<(&'a TenantId, &'a SpanClass), [usize; 4], FixedState>,
    /// An attribute has no term unless its key is one of `keys`.
    attributes: HashMap<(&'a TenantId, &'a AttributeText), Option<usize>, FixedState>,
    terms: Terms,
    /// The terms for surveys of the current summary. They are too varied to be remembered.
    facts: [Vec<u8>; 3],
}

impl<'a> TermTable<'a> {
    pub(super) fn new(keys: &'a [String]) -> Self {
        Self {
            keys,
            ..Self::default()
        }
    }

    /// The distinct terms of a summary. For each of the keys they name all values, or say that these are unknown.
    pub(super) fn terms_of(&mut self, summary: &'a TraceSummary) -> impl Iterator<Item = &[u8]> {
        let known = self.classes.len() + self.attributes.len() + self.terms.list.len();
        if self.terms.bytes + known * OVERHEAD_BYTES > MAX_TERM_TABLE_BYTES {
            *self = Self::new(self.keys);
        }
        let (tenant, terms) = (&summary.tenant, &mut self.terms);
        let maker = TenantTerms::of(tenant);
        terms.begin_document();
        for class in &summary.classes {
            let new = || class_terms(&maker, class).map(|term| terms.place(&term));
            for place in *self.classes.entry((tenant, class)).or_insert_with(new) {
                terms.choose(place);
            }
        }
        for text in &summary.attributes {
            let new = || {
                let found = self
                    .keys
                    .binary_search_by(|key| key.as_str().cmp(&text.key));
                found
                    .is_ok()
                    .then(|| terms.place(&maker.attribute(&text.key, &text.value)))
            };
            if let Some(place) = *self.attributes.entry((tenant, text)).or_insert_with(new) {
                terms.choose(place);
            }
        }
        for key in self.keys.iter().filter(|key| !summary.lists(key)) {
            terms.add(&maker.unlisted(key));
        }
        if summary.truncated || terms.lacks_long_term {
            terms.add(&maker.truncated());
        }
        terms.add(&maker.document());
        maker.facts(summary, &mut self.facts);
        terms.chosen().chain(self.facts.iter().map(Vec::as_slice))
    }
}

fn class_terms(maker: &TenantTerms, class: &SpanClass) -> [Vec<u8>; 4] {
    let (service, operation) = (&*class.service, &*class.operation);
    [
        maker.status(class.status),
        maker.service_status(service, class.status),
        maker.operation_status(operation, class.status),
        maker.class(service, operation, class.kind, class.status),
    ]
}

/// Distinct terms, and the choice of the current document.
#[derive(Default)]
struct Terms {
    /// Each term with the last document that chose it.
    list: Vec<(Rc<[u8]>, u64)>,
    places: HashMap<Rc<[u8]>, usize, FixedState>,
    bytes: usize,
    /// The number of the current document, from 1.
    document: u64,
    chosen: Vec<usize>,
    /// A term of the current document was too long to be chosen.
    lacks_long_term: bool,
}

impl Terms {
    fn begin_document(&mut self) {
        self.document += 1;
        self.chosen.clear();
        self.lacks_long_term = false;
    }

    fn place(&mut self, term: &[u8]) -> usize {
        *self.places.entry(term.into()).or_insert_with_key(|term| {
            self.bytes += term.len();
            self.list.push((Rc::clone(term), 0));
            self.list.len() - 1
        })
    }

    fn choose(&mut self, place: usize) {
        let (term, document) = &mut self.list[place];
        if term.len() > MAX_TERM_BYTES {
            self.lacks_long_term = true;
        } else if std::mem::replace(document, self.document) != self.document {
            self.chosen.push(place);
        }
    }

    fn add(&mut self, term: &[u8]) {
        let place = self.place(term);
        self.choose(place);
    }

    fn chosen(&self) -> impl Iterator<Item = &[u8]> {
        self.chosen.iter().map(|place| &*self.list[*place].0)
    }
}
