//! Ranks the values that are more frequent in the selected traces, and folds those that say the same.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use spandrel_model::template::escaped;
use spandrel_model::traceql::quoted;

use super::super::sample::rounded;
use super::attributes::{ADDRESS_SEPARATORS, is_symptom};
use super::excerpt::excerpt;
use super::narrowing::Narrowing;
use super::strata::effective_size;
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
/// say that something failed are last. `sides` has the weights of the traces among the selected ones and the others.
pub(super) fn ranked(
    values: &TracesByValue,
    sides: &[Vec<f64>; 2],
    narrowing: &Narrowing,
) -> Vec<DifferingAttribute> {
    let totals = sides.each_ref().map(|side| side.iter().sum::<f64>());
    if totals.iter().any(|total| *total <= 0.0) {
        return Vec::new();
    }
    let sizes = sides
        .each_ref()
        .map(|side| effective_size(side.iter().copied()));
    let compared: TraceSet = (0..sides[0].len())
        .filter(|at| sides.iter().any(|side| side[*at] > 0.0))
        .collect();
    let all = values.iter().map(|(text, traces)| {
        let traces = traces.intersection(compared);
        let [selected, others] = [0, 1]
            .map(|side| traces.iter().fold(0.0, |sum, at| sum + sides[side][at]) / totals[side]);
        Difference {
            text,
            traces,
            selected,
            others,
        }
    });
    let (mut found, mut usual): (Vec<_>, Vec<_>) = all.partition(|one| one.is_clear(sizes));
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
    found.sort_by_cached_key(Difference::rank);
    let rows = folded(&found).into_iter().filter_map(|row| {
        let mut attributes = row.into_iter().map(|one| one.attribute(&usual, narrowing));
        let mut first = attributes.next()?;
        first.alike = attributes.collect();
        Some(first)
    });
    rows.collect()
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

    use spandrel_model::query::Spansets;

    use super::super::attributes::distinct_attributes;
    use super::super::test_support::{process, span};
    use super::*;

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
        let sides = [0, 1].map(|side| (0..60).map(|at| f64::from(at / 30 == side)).collect());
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
        let sides = [0, 1].map(|side| (0..40).map(|at| f64::from(at / 20 == side)).collect());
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
