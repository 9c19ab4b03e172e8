//! Sets aside the requests of which the baseline has too few: those of a new environment, and those of a customer or path
//! that was rare. They can neither be weighted nor tested, so they raise a doubt if they do worse than expected.

use std::collections::{BTreeMap, BTreeSet};

use super::causes::{percent, time};
use super::changes::{LEAST_ADDED_MS, LEAST_FACTOR, LEAST_RISE};
use super::places::PlaceId;
use super::record::{Record, Trace};
use super::statistics::{LEAST_TRACES, ratio};
use super::{AFTER, BEFORE};

/// The traces that a rare value must have in the period, and would have in the baseline at that share.
const MANY_TRACES: usize = 10;

/// Requests of the period that are not compared.
pub(super) struct Newcomers {
    root: PlaceId,
    /// The words that tell them from the other requests of their root.
    label: String,
    /// The traces of the baseline that are most like them, and their own.
    traces: [Vec<usize>; 2],
}

impl Record {
    /// Call it when the traces have the weights of their roots and environments.
    pub(super) fn set_newcomers_aside(&mut self) {
        let baseline = self.of_side(BEFORE);
        let known = BTreeSet::from_iter(baseline.flat_map(|one| &one.traits));
        let mut groups = BTreeMap::<_, [Vec<usize>; 2]>::new();
        for (at, trace) in self.traces.iter().enumerate() {
            let traits = trace.traits.iter().filter(|it| known.contains(it));
            for kind in traits.map(Some).chain([None]) {
                groups.entry((trace.root, kind)).or_default()[trace.planned.side].push(at);
            }
        }
        let mut found = Vec::new();
        for (&(root, kind), [before, after]) in &groups {
            let [usual, all] = &groups[&(root, None)];
            let expected = after
                .len()
                .min(after.len() * usual.len() / all.len().max(1));
            let (label, own) = match kind {
                None => {
                    let own = after.iter().filter(|at| self.traces[**at].weight == 0.0);
                    ("a new environment".to_owned(), own.copied().collect())
                }
                Some((key, value)) if before.len() < LEAST_TRACES && expected >= MANY_TRACES => {
                    (format!("{key}={value}"), after.clone())
                }
                Some(_) => continue,
            };
            let alike = if before.is_empty() { usual } else { before };
            if own.len().min(usual.len()) >= LEAST_TRACES {
                let traces = [alike.clone(), own];
                found.push(Newcomers {
                    root,
                    label,
                    traces,
                });
            }
        }
        for at in found.iter().flat_map(|one| &one.traces[AFTER]) {
            self.traces[*at].weight = 0.0;
        }
        self.newcomers = found;
    }
}

impl Newcomers {
    /// The hint, and whether they are slower or fail more often than the requests that are most like them.
    pub(super) fn describe(&self, record: &Record) -> (String, bool) {
        let means = |of: fn(&Trace) -> f64| {
            self.traces.each_ref().map(|side| {
                let traces = side.iter().map(|at| &record.traces[*at]);
                let sum = traces.clone().map(|one| one.sent * of(one)).sum();
                ratio(sum, traces.map(|one| one.sent).sum())
            })
        };
        let ms = means(|one| one.planned.found.duration as f64 / 1e6);
        let failed = means(|one| one.planned.found.has_failed().into());
        let failures = (failed[AFTER] - failed[BEFORE]) * self.traces[AFTER].len() as f64;
        let worse =
            if failed[AFTER] - failed[BEFORE] >= LEAST_RISE && failures >= LEAST_TRACES as f64 {
                let [was, now] = failed.map(percent);
                Some(format!(": {now} of them fail, against {was}"))
            } else if ms[AFTER] >= (LEAST_FACTOR * ms[BEFORE]).max(ms[BEFORE] + LEAST_ADDED_MS) {
                let [was, now] = ms.map(time);
                Some(format!(": they take {now}, against {was}"))
            } else {
                None
            };
        let hint = format!(
            "the baseline has too few requests to {} with {} to compare them{}",
            record.places.named(self.root),
            self.label,
            worse.as_deref().unwrap_or_default()
        );
        (hint, worse.is_some())
    }
}
