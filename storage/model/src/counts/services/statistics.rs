//! Adds rows of spans up to the series of a request.

use std::collections::BTreeSet;

use super::answers::{
    Grouping, KindFilter, StatisticsAnswer, StatisticsRequest, StatisticsSeries, StepValues,
};
use super::call_counts::CallCounts;
use super::keys::{Correction, OTHER, RowKey};
use super::limits::{MAX_STATISTICS_SERIES, QUERY_BOUNDS};
use super::parts::is_unknown;
use super::range::{CountRange, Minute};
use super::rows::{Cell, Detail, Row, Rows, clean_name};
use super::scopes::Scopes;
use crate::search::Receipt;

/// The sums of a series. Only the current step has a histogram, so rows must come in the order of time.
#[derive(Debug, Default)]
struct Group {
    earlier: CallCounts,
    points: Vec<(u32, StepValues)>,
    step: u32,
    current: CallCounts,
    /// The spans of the current step that have turned out to be no requests.
    withdrawn: CallCounts,
    /// Some of those were not among its spans, because a bound or a crash has taken them.
    has_leftovers: bool,
}

impl Group {
    fn add(&mut self, step: u32, tally: &CallCounts, correction: Option<Correction>) {
        if step != self.step {
            self.end_step();
            self.step = step;
        }
        match correction {
            Some(Correction::Withdrawn) => self.withdrawn.add(tally),
            _ => self.current.add(tally),
        }
    }

    fn end_step(&mut self) {
        if self.withdrawn.calls() > 0 {
            self.current.cancel(&mut self.withdrawn);
            self.has_leftovers |= self.withdrawn.calls() > 0;
            self.withdrawn.clear();
        }
        if self.current.calls() > 0 {
            let values = StepValues {
                calls: self.current.calls(),
                errors: self.current.errors(),
                p95_ms: self.current.percentile_ms(95),
            };
            self.points.push((self.step, values));
            self.earlier.add(&self.current);
            self.current.clear();
        }
    }

    fn calls(&self) -> u64 {
        self.earlier.calls()
    }
}

impl Cell for Group {
    fn heap_bytes(&self) -> usize {
        let points = self.points.capacity() * size_of::<(u32, StepValues)>();
        self.earlier.heap_bytes() + self.current.heap_bytes() + self.withdrawn.heap_bytes() + points
    }
}

/// The series of a request while its sheets are read.
#[derive(Debug)]
pub struct StatisticsSums {
    range: CountRange,
    /// Sorted, and cut as stored names are.
    services: Vec<Vec<u8>>,
    operation: Option<Vec<u8>>,
    kinds: Vec<KindFilter>,
    by: Grouping,
    scopes: Scopes,
    limit: usize,
    groups: Rows<Group>,
    /// The first and the last sheet with a row that lost a name which the request asks for.
    folded: Option<(Minute, Minute)>,
}

impl StatisticsSums {
    /// No series yet. `seed` is that of [`Rows::new`].
    #[must_use]
    pub fn new(request: &StatisticsRequest, range: CountRange, seed: u64) -> Self {
        let stored = |name: &String| clean_name(name.as_bytes()).as_bytes().to_vec();
        let mut services: Vec<Vec<u8>> = request.services.iter().map(stored).collect();
        services.sort_unstable();
        Self {
            range,
            services,
            operation: request.operation.as_ref().map(stored),
            kinds: request.kinds.clone(),
            by: request.by,
            scopes: Scopes::new(&request.scoping),
            limit: request.limit.min(MAX_STATISTICS_SERIES),
            groups: Rows::new(QUERY_BOUNDS, seed),
            folded: None,
        }
    }

    /// Whether a row of the sheet that begins at `minute` meets the conditions.
    pub fn selects(&mut self, minute: Minute, key: RowKey<'_>) -> bool {
        let has_kind = self.kinds.is_empty() || self.kinds.contains(&KindFilter::Kind(key.kind()));
        let is_request = key.has(RowKey::ENTRY) && self.kinds.contains(&KindFilter::Entry);
        // A correction only says whether a span is a request. The span itself counts by its first row.
        let counts = if has_kind {
            key.correction().1.is_none()
        } else {
            is_request
        };
        let [service, operation, _, scope] = key.names;
        let has_scope = self.scopes.selects(scope);
        let may_hide_request = key.has(RowKey::PREPARES) && self.kinds.contains(&KindFilter::Entry);
        if !(counts || may_hide_request) || has_scope == Some(false) {
            return false;
        }
        let listed = || self.services.binary_search_by(|it| it[..].cmp(service));
        let has_service = self.services.is_empty() || listed().is_ok();
        if !counts {
            if has_service {
                self.scopes.note_middleware(service);
            }
            return false;
        }
        let has_operation = self.operation.as_ref().is_none_or(|it| it == operation);
        let other = OTHER.as_bytes();
        let may_match = (has_service || service == other) && (has_operation || operation == other);
        let matches = has_service && has_operation && has_scope.is_some();
        if may_match && !matches {
            self.folded = Some((self.folded.map_or(minute, |(first, _)| first), minute));
        }
        matches
    }

    /// Adds a selected row. No earlier step may follow.
    pub fn add(&mut self, minute: Minute, key: RowKey<'_>, tally: &CallCounts) {
        self.scopes.note(key);
        let (key, correction) = key.correction();
        let key = key.reduced(self.by, self.scopes.reduced(key.names[3]));
        let step = self.range.step_of(minute);
        let add = |group: &mut Group| group.add(step, tally, correction);
        self.groups.update(key, Detail::Full, add);
    }

    /// The first and the last sheet in which spans that the request asks for may have been counted without its names.
    #[must_use]
    pub fn folded(&self) -> Option<(Minute, Minute)> {
        self.folded
    }

    /// Its memory in bytes, with that of the answer's steps.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let series = self.groups.rows().len().min(self.limit);
        self.groups.memory_bytes() + series * self.range.steps() as usize * size_of::<StepValues>()
    }

    /// The busiest series.
    #[must_use]
    pub fn finish(self, mut receipt: Receipt) -> StatisticsAnswer {
        let has_folded = self.groups.has_folded();
        let mut rows = self.groups.into_rows();
        rows.iter_mut().for_each(|row| row.value.end_step());
        let is_guessed = rows.iter().any(|row| row.value.has_leftovers)
            && rows
                .iter()
                .any(|row| row.key().names.into_iter().any(is_unknown));
        rows.retain(|row| row.value.calls() > 0);
        let is_cut = has_folded || is_guessed || rows.len() > self.limit;
        rows.sort_unstable_by(|one, other| {
            let by_calls = other.value.calls().cmp(&one.value.calls());
            by_calls.then_with(|| one.key().cmp(&other.key()))
        });
        rows.truncate(self.limit);
        let calls = rows.iter().map(|row| row.value.calls());
        receipt.inspected_spans = calls.fold(0, u64::saturating_add);
        let (by, steps) = (self.by, self.range.steps());
        let shown = BTreeSet::from_iter(rows.iter().map(|row| row.name(0)));
        StatisticsAnswer {
            hints: self.scopes.hints(|service| shown.contains(service)),
            series: rows
                .into_iter()
                .map(|row| series(row, by, &self.scopes, steps))
                .collect(),
            step_minutes: self.range.step,
            is_cut,
            receipt,
        }
    }
}

fn series(row: Row<Group>, by: Grouping, scopes: &Scopes, steps: u32) -> StatisticsSeries {
    let [namespace, environment] = scopes.names(row.key().names[3]);
    let mut values = vec![StepValues::default(); steps as usize];
    for (step, point) in &row.value.points {
        if let Some(value) = values.get_mut(*step as usize) {
            *value = *point;
        }
    }
    StatisticsSeries {
        service: row.name(0),
        operation: by.operation.then(|| row.name(1)),
        kind: by.kind.then(|| row.key().kind()),
        version: by.version.then(|| row.name(2)),
        namespace,
        environment,
        tally: row.value.earlier,
        steps: values,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{TenantId, UnixNanos};
    use crate::services::{Scoping, UNKNOWN};

    const ROWS: [(u32, [&str; 3]); 5] = [
        (10, ["pay", "charge", "1.0"]),
        (11, ["pay", "charge", "2.0"]),
        (11, ["shop", "GET", ""]),
        (14, ["pay", "refund", "2.0"]),
        (15, ["shop", OTHER, ""]),
    ];

    fn sums(change: impl FnOnce(&mut StatisticsRequest)) -> StatisticsSums {
        let mut request = StatisticsRequest {
            tenant: TenantId::default(),
            from: UnixNanos(0),
            to: UnixNanos(0),
            services: Vec::new(),
            kinds: Vec::new(),
            operation: None,
            by: Grouping::default(),
            scoping: Scoping::default(),
            step_minutes: Some(2),
            limit: 10,
            timeout_ms: 1,
        };
        change(&mut request);
        let (from, to, step) = (Minute(10), Minute(17), request.step_minutes);
        let mut sums = StatisticsSums::new(&request, CountRange { from, to, step }, 1);
        let mut tally = CallCounts::default();
        tally.record(1_000_000, false);
        for (minute, names) in ROWS {
            let names = [names[0], names[1], names[2], ""].map(str::as_bytes);
            let key = RowKey { names, flags: 2 };
            if sums.selects(Minute(minute), key) {
                sums.add(Minute(minute), key, &tally);
            }
        }
        sums
    }

    #[test]
    fn the_busiest_series_have_a_value_for_each_step() {
        let answer = sums(|request| request.limit = 1).finish(Receipt::default());
        let [pay] = &answer.series[..] else {
            panic!("{answer:?}")
        };
        assert_eq!(
            (&*pay.service, pay.tally.calls(), answer.is_cut),
            ("pay", 3, true)
        );
        let steps = pay.steps.iter().map(|it| (it.calls, it.p95_ms.is_some()));
        assert_eq!(
            Vec::from_iter(steps),
            [(2, true), (0, false), (1, true), (0, false)]
        );
    }

    #[test]
    fn requests_say_that_they_lack_those_which_middleware_has_answered() {
        for (kinds, says) in [(vec![KindFilter::Entry], true), (Vec::new(), false)] {
            let mut sums = sums(|request| request.kinds.clone_from(&kinds));
            let key = RowKey {
                names: ["web", "GET", "", ""].map(str::as_bytes),
                flags: RowKey::PREPARES,
            };
            assert_eq!(sums.selects(Minute(16), key), !says);
            assert_eq!(
                sums.finish(Receipt::default())
                    .hints
                    .concat()
                    .contains(r#"of "web" lack"#),
                says
            );
        }
    }

    #[test]
    fn equal_names_are_told_apart_or_the_answer_says_that_it_joins_them() {
        let ask = |scoping| {
            let mut sums = sums(|request| {
                (request.services, request.scoping) = (vec!["api".to_owned()], scoping)
            });
            let mut tally = CallCounts::default();
            for (scope, flags) in [
                (UNKNOWN, 0),
                ("shop\x1flive\x1f", 0),
                ("staff\x1flive\x1f", RowKey::SAMPLED),
            ] {
                let key = RowKey {
                    names: ["api", "GET", "", scope].map(str::as_bytes),
                    flags,
                };
                tally.record(1, false);
                if sums.selects(Minute(16), key) {
                    sums.add(Minute(16), key, &tally);
                }
            }
            let (may_lack, answer) = (sums.folded().is_some(), sums.finish(Receipt::default()));
            let says = ["namespaces", "environments", "sampler"]
                .map(|word| answer.hints.concat().contains(word));
            let series = answer
                .series
                .into_iter()
                .map(|it| format!("{}{}", it.namespace.unwrap_or_default(), it.tally.calls()));
            (Vec::from_iter(series).join(" "), says, may_lack)
        };
        assert_eq!(
            ask(Scoping::default()),
            ("6".into(), [true, false, true], false)
        );
        let apart = Scoping {
            by_namespace: true,
            ..Scoping::default()
        };
        assert_eq!(
            ask(apart),
            (
                "staff3 shop2 (unknown)1".into(),
                [false, false, true],
                false
            )
        );
        let one = Scoping {
            namespace: Some("shop".into()),
            ..Scoping::default()
        };
        assert_eq!(ask(one), ("2".into(), [false; 3], true));
    }

    #[test]
    fn a_condition_says_where_its_spans_may_have_lost_their_name() {
        let of = |service: &str| {
            let sums = sums(|request| {
                request.services = vec![service.to_owned()];
                request.operation = Some("charge".to_owned());
            });
            sums.folded()
        };
        assert_eq!(of("pay"), None);
        assert_eq!(of("shop"), Some((Minute(15), Minute(15))));
    }
}
