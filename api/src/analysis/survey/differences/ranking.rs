//! Ranks the values that are more frequent in the selected traces, and folds those that say the same.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use spandrel_model::template::escaped;
use spandrel_model::traceql::quoted;

use super::super::sample::rounded;
use super::attributes::{ADDRESS_SEPARATORS, is_symptom};
use super::excerpt::excerpt;
use super::narrowing::Narrowing;
use super::sides::Sides;
use super::trace_set::TraceSet;
use super::value_traces::{Text, TracesByValue};
use crate::dto::DifferingAttribute;
use crate::limits::{MAX_DIFFERENCES, MAX_FOLDED_ATTRIBUTES, MIN_DIFFERENCE};

/// Extra weight of attributes that name the program. In a small sample, the zone of a faulty release differs nearly as
/// much as its version.
const PROGRAM_BONUS: f64 = 0.1;
/// Standard errors by which two shares must differ. Hundreds of values are tested, so two would let some pass by chance.
const LEAST_ERRORS: f64 = 3.0;
/// A difference that is reported however few the traces are.
const PLAIN_DIFFERENCE: f64 = 0.9;
/// Beside a value that differs clearly, another value of its key needs only this share of its difference, if it is
/// twice as frequent as usual.
const SIBLING_SHARE: f64 = 1.0 / 3.0;
/// Two values say the same if this share of the traces with either has both.
const SAME_OVERLAP: f64 = 0.9;

struct Difference<'a> {
    text: &'a Text,
    traces: TraceSet,
    selected: f64,
    others: f64,
}

/// The attributes that are more frequent in the selected traces, the greatest difference first. Attributes that only
/// say that something failed are last.
pub(super) fn ranked(
    values: &TracesByValue,
    sides: &Sides,
    narrowing: &Narrowing,
) -> Vec<DifferingAttribute> {
    let compared = sides.all();
    if compared.sizes.iter().any(|size| *size <= 0.0) {
        return Vec::new();
    }
    let all = values.iter().map(|(text, traces)| {
        let traces = traces.intersection(compared.traces);
        let [selected, others] = compared.shares(traces);
        Difference {
            text,
            traces,
            selected,
            others,
        }
    });
    let (mut found, mut usual): (Vec<_>, Vec<_>) =
        all.partition(|one| one.is_clear(compared.sizes));
    // Chance may let only one of three faulty pods pass the test. Alone it would look like the cause.
    found.sort_by(|one, other| one.rise().total_cmp(&other.rise()));
    let clear = BTreeMap::from_iter(found.iter().map(|one| (one.attribute_key(), one.rise())));
    found.extend(usual.extract_if(.., |one| {
        one.traces.len() > 1
            && one.rise() > one.others
            && clear
                .get(&one.attribute_key())
                .is_some_and(|rise| one.rise() >= rise * SIBLING_SHARE)
    }));
    remove_coincidences(&mut found, &usual, sides);
    found.sort_by_cached_key(Difference::rank);
    let rows = folded(&found).into_iter().filter_map(|row| {
        let mut attributes = row.into_iter().map(|one| one.attribute(&usual, narrowing));
        let mut first = attributes.next()?;
        first.alike = attributes.collect();
        Some(first)
    });
    rows.collect()
}

/// Versions, pods and hosts come and go. The values of one key are judged together, because a rollout brings several pods.
fn remove_coincidences<'a>(
    found: &mut Vec<Difference<'a>>,
    usual: &[Difference<'a>],
    sides: &Sides,
) {
    let mut keys = BTreeMap::<_, [TraceSet; 2]>::new();
    for one in found.iter().filter(|one| one.text.is_of_resource) {
        let [with_value, _] = keys.entry(one.attribute_key()).or_default();
        with_value.add_all(one.traces);
    }
    for one in found.iter().chain(usual) {
        let (service, key, is_part) = one.attribute_key();
        for service in [service, &None] {
            if let Some([_, with_key]) = keys.get_mut(&(service, key, is_part)) {
                with_key.add_all(one.traces);
            }
        }
    }
    keys.retain(|_, [with_value, with_key]| sides.is_coincidence(*with_value, *with_key));
    found.retain(|one| !keys.contains_key(&one.attribute_key()));
}

/// Puts each value into the row of the first one with nearly the same traces. A value is named once, for the service in
/// which it differs most.
fn folded<'a>(found: &'a [Difference<'a>]) -> Vec<Vec<&'a Difference<'a>>> {
    let mut rows: Vec<Vec<&Difference<'_>>> = Vec::new();
    for one in found {
        let has_key = |known: &&Difference<'_>| known.text.key == one.text.key;
        if rows
            .iter()
            .flatten()
            .any(|known| has_key(known) && known.text.value == one.text.value)
        {
            continue;
        }
        let has_room = rows.len() < MAX_DIFFERENCES;
        match rows
            .iter_mut()
            .find(|row| row[0].traces.overlap(one.traces) >= SAME_OVERLAP)
        {
            Some(row) if one.text.is_part && row.iter().any(has_key) => {}
            Some(row) if row.len() <= MAX_FOLDED_ATTRIBUTES => row.push(one),
            None if has_room => rows.push(vec![one]),
            _ => {}
        }
    }
    rows
}

impl<'a> Difference<'a> {
    fn rise(&self) -> f64 {
        self.selected - self.others
    }

    fn attribute_key(&self) -> (&'a Option<String>, &'a str, bool) {
        (&self.text.service, &self.text.key, self.text.is_part)
    }

    /// Whether the difference is large and unlikely to be chance, by the test of two proportions.
    fn is_clear(&self, [selected, others]: [f64; 2]) -> bool {
        let pooled = (self.selected * selected + self.others * others) / (selected + others);
        let step = selected.recip() + others.recip();
        let error = (pooled * (1.0 - pooled) * step).max(0.0).sqrt();
        // Without Yates's correction, an address that two of nine failed traces happen to share would pass.
        let least = (LEAST_ERRORS * error + step / 2.0).clamp(MIN_DIFFERENCE, PLAIN_DIFFERENCE);
        self.traces.len() > 1 && self.rise() > least
    }

    fn rank(&self) -> impl Ord + use<'a> {
        let text = self.text;
        // Developers change these, and the hosts, images and ids of processes change with them.
        let names_program = matches!(&*text.key, "service.version" | "service.name");
        let bonus = if names_program { PROGRAM_BONUS } else { 0.0 };
        let thousandths = rounded((self.rise() + bonus) * 1e3);
        let plainness = (text.is_part, !text.is_of_resource, text.key.len());
        (
            is_symptom(&text.key, &text.value),
            Reverse(thousandths),
            plainness,
            text,
        )
    }

    fn attribute(&self, usual: &[Self], narrowing: &Narrowing) -> DifferingAttribute {
        let text = self.text;
        let is_rival =
            |one: &&Self| one.others > 0.0 && one.text.key == text.key && !one.text.is_part;
        let rivals = usual.iter().filter(is_rival).map(|one| &*one.text.value);
        DifferingAttribute {
            key: text.key.clone(),
            value: text.value.clone(),
            service: text.service.clone(),
            selected_share: self.selected,
            other_share: self.others,
            is_part: text.is_part,
            excerpt: excerpt(&text.value, rivals),
            alike: Vec::new(),
            query: narrowing.to(&query(text)),
        }
    }
}

fn query(text: &Text) -> String {
    let service = text.service.as_deref().map(quoted);
    let mut all = Vec::from_iter(service.map(|name| format!("resource.service.name = {name}")));
    let key = quoted(&text.key);
    if text.is_part {
        let (signs, part) = (String::from_iter(ADDRESS_SEPARATORS), escaped(&text.value));
        let pattern = format!("(.*[{signs}])?{part}([{signs}].*)?");
        all.push(format!("any.{key} =~ {}", quoted(&pattern)));
    } else if text.key != "service.name" || text.service.as_ref() != Some(&text.value) {
        all.push(format!("any.{key} = {}", quoted(&text.value)));
    }
    format!("{{ {} }}", all.join(" && "))
}

#[cfg(test)]
mod tests {
    use std::hash::RandomState;

    use spandrel_model::ids::UnixNanos;
    use spandrel_model::query::Spansets;

    use super::super::attributes::distinct_attributes;
    use super::super::test_support::{process, span};
    use super::*;

    /// So many selected traces and then as many others, all of one time.
    fn halves(each: usize) -> Sides {
        Sides {
            weights: [0, 1].map(|side| {
                (0..2 * each)
                    .map(|at| f64::from(at / each == side))
                    .collect()
            }),
            starts: vec![UnixNanos(0); 2 * each],
        }
    }

    /// The versions that are named if some traces have version 2, and the rest version 1.
    fn named(sides: &Sides, is_new: impl Fn(usize) -> bool) -> Vec<String> {
        let (mut values, hasher) = (TracesByValue::default(), RandomState::new());
        for at in 0..sides.starts.len() {
            let version = if is_new(at) { "2" } else { "1" };
            let pieces = [process(&[("service.version", version)], vec![span(&[])])];
            values.add(at, &distinct_attributes(&pieces, &hasher));
        }
        let rows = ranked(&values, sides, &Narrowing(Spansets::default()));
        rows.into_iter().map(|row| row.value).collect()
    }

    #[test]
    fn a_canary_is_not_named_for_coming_at_the_time_of_an_incident() {
        // All selected traces and 20 of the others are from after the release.
        let mut sides = halves(70);
        sides.starts[..90].fill(UnixNanos(1));
        let harmless = named(&sides, |at| at < 90 && at % 2 == 0);
        assert!(harmless.is_empty(), "{harmless:?}");
        let faulty = named(&sides, |at| at < 50 || (70..75).contains(&at));
        let rolled_out = named(&sides, |at| (3..90).contains(&at));
        assert_eq!([faulty, rolled_out], [["2"], ["2"]]);
    }

    /// Only the pod that chance had given most of the failures was named.
    #[test]
    fn all_faulty_pods_are_named_if_one_is() {
        let (mut values, hasher) = (TracesByValue::default(), RandomState::new());
        let pods = [("a", 14), ("b", 9), ("c", 7), ("d", 30)];
        for (number, pod) in pods
            .into_iter()
            .flat_map(|(pod, traces)| vec![pod; traces])
            .enumerate()
        {
            let pieces = [process(&[], vec![span(&[("pod", pod)])])];
            values.add(number, &distinct_attributes(&pieces, &hasher));
        }
        let sides = halves(30);
        let rows = ranked(&values, &sides, &Narrowing(Spansets::default()));
        assert_eq!(
            Vec::from_iter(rows.iter().map(|row| &row.value)),
            ["a", "b", "c"]
        );
    }

    #[test]
    fn parts_of_addresses_differ_and_chance_does_not() {
        let (mut values, hasher) = (TracesByValue::default(), RandomState::new());
        for number in 0..40 {
            let tab = if number < 20 { "reviews" } else { "details" };
            let url = format!("http://catalog/items/{number}?tab={tab}&locale=en");
            // 13 of the 20 selected traces and 7 of the others are in one zone.
            let zone = if (7..27).contains(&number) { "a" } else { "b" };
            let pieces = [process(
                &[],
                vec![span(&[("url", &url), ("my tab", tab), ("zone", zone)])],
            )];
            values.add(number, &distinct_attributes(&pieces, &hasher));
        }
        let sides = halves(20);
        let rows = ranked(&values, &sides, &Narrowing(Spansets::default()));
        assert_eq!(
            (rows.len(), &*rows[0].key, rows[0].alike.len()),
            (1, "my tab", 1)
        );
        let part = &rows[0].alike[0];
        assert_eq!((&*part.value, part.is_part), ("tab=reviews", true));
        assert!(part.query.is_some() && rows[0].query.is_some());
    }
}
