//! Draws an even sample of pages. Pure, so the same pages and size give the same sample.
//!
//! A page has the spans of a few seconds. So the pages of each step are a stratum, whose sample stands for exactly its
//! number of spans. Those that cross the end of a step are strata of their own, and so are small ones, which often have
//! only late spans. If a sample cannot afford so many strata, it has about one for each step.
//!
//! Neighbouring pages differ. Traces that end together are stored in the order of their starts, so one page has the long
//! ones and the next the short ones. The width of a page's starts tells them apart, and the sample is spread over it.

#![allow(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss
)] // numbers of pages

use std::collections::BTreeMap;

use spandrel_model::series::Steps;
use spandrel_model::survey::SurveyRequest;

use super::allowance::Allowance;
use crate::coverage::Starts;
use crate::limits::{MIN_CROSSING_PAGES, SLICE_SAMPLE_PAGES, SMALL_PAGE_SHARE};

/// A page that a scan has yet to read.
pub(super) struct Pending<Page> {
    pub(super) page: Page,
    pub(super) starts: Starts,
    pub(super) spans: u32,
    /// The spans that each of them stands for.
    pub(super) factor: f64,
}

impl<Page> Pending<Page> {
    fn mass(&self) -> f64 {
        f64::from(self.spans) * self.factor
    }

    /// A step, the bits of the number of ends of steps that it crosses, and whether it is small; as far as these divide pages.
    fn stratum(&self, steps: Steps, division: Division, is_small: bool) -> (usize, u32, bool) {
        let (_, to) = steps.covered();
        let position = |time| match steps.index_of(time) {
            Some(index) => index + 1,
            None => usize::from(time > to) * (steps.count + 1),
        };
        let (first, last) = (position(*self.starts.start()), position(*self.starts.end()));
        let crossed = usize::BITS - last.saturating_sub(first).leading_zeros();
        if division != Division::Coarse {
            return (last, crossed, is_small);
        }
        let (middle, breadth) = (
            position(self.starts.start().plus(width(&self.starts) / 2)),
            crossed.saturating_sub(1),
        );
        (middle >> breadth, breadth, false)
    }
}

pub(super) fn spans_of<Page>(pages: &[Pending<Page>]) -> f64 {
    pages.iter().map(|page| f64::from(page.spans)).sum()
}

/// The columns of a heat map, as the steps of a sample.
pub(super) fn columns_of(asked: &SurveyRequest) -> Steps {
    let (from, count) = (asked.filter.from, asked.columns.max(1));
    let step = asked.filter.to.since(from).div_ceil(count.into()).max(1);
    Steps {
        first: from.plus(step - 1),
        step,
        count: count as usize,
    }
}

/// How finely the pages of a step are divided.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Division {
    /// By their kinds, with several of those that cross its end.
    Fine,
    ByKinds,
    /// A page belongs to the step of its middle. Only one that covers whole steps stays apart, as it cannot stand for one.
    Coarse,
}

fn strata_of<Page>(
    pages: &mut [Pending<Page>],
    steps: Steps,
    division: Division,
) -> Vec<Stratum<'_, Page>> {
    let largest = pages.iter().map(|page| page.spans).max().unwrap_or(0);
    let mut strata = BTreeMap::new();
    for page in pages.iter_mut().filter(|page| page.spans > 0) {
        let key @ (_, crossed, is_small) =
            page.stratum(steps, division, page.spans < largest / SMALL_PAGE_SHARE);
        let least = if crossed > 0 && !is_small && division == Division::Fine {
            MIN_CROSSING_PAGES
        } else {
            1
        };
        let stratum = strata.entry(key).or_insert(Stratum {
            pages: Vec::new(),
            least,
            spans: 0.0,
            mass: 0.0,
        });
        stratum.spans += f64::from(page.spans);
        stratum.mass += page.mass();
        stratum.pages.push(page);
    }
    strata.into_values().collect()
}

/// The spans of a sample with this share of each stratum.
fn taken<Page>(strata: &[Stratum<'_, Page>], share: f64) -> f64 {
    strata
        .iter()
        .map(|one| one.size(share) as f64 * one.page_spans())
        .sum()
}

/// Leaves as many pages as are allowed, but some in each step. They may be a sample already. Returns the spans of the others.
pub(super) fn thin<Page>(pages: &mut Vec<Pending<Page>>, steps: Steps, allowed: Allowance) -> u64 {
    let before = spans_of(pages);
    if before <= allowed.planned {
        return 0;
    }
    let mut share = allowed.planned / pages.iter().map(Pending::mass).sum::<f64>();
    // Small strata take more than their share, so the large ones give up to three quarters of theirs.
    let least = share / 4.0;
    let fits =
        |division: &Division| taken(&strata_of(pages, steps, *division), least) <= allowed.most;
    let division = [Division::Fine, Division::ByKinds].into_iter().find(fits);
    let strata = strata_of(pages, steps, division.unwrap_or(Division::Coarse));
    while share > least && taken(&strata, share) > allowed.planned {
        share *= 0.9;
    }
    // Each stratum has other points, or steps with the same pattern of pages would all have the same error.
    let mut drawn = 0;
    for stratum in strata {
        let size = stratum.size(share);
        stratum.draw(size, drawn as f64);
        drawn += size;
    }
    if pages.iter().any(|page| page.factor == 0.0) {
        pages.retain(|page| page.mass() > 0.0);
    }
    (before - spans_of(pages)) as u64
}

struct Stratum<'a, Page> {
    pages: Vec<&'a mut Pending<Page>>,
    /// The least size of its sample.
    least: usize,
    spans: f64,
    /// The spans that these stand for.
    mass: f64,
}

impl<Page> Stratum<'_, Page> {
    fn page_spans(&self) -> f64 {
        self.spans / self.pages.len() as f64
    }

    /// The pages of a sample with this share of its mass.
    fn size(&self, share: f64) -> usize {
        let size = (share * self.mass / self.page_spans()).round() as usize;
        size.max(self.least).min(self.pages.len())
    }

    /// Sets the factors of its pages, to 0 for those outside the sample. This is systematic sampling in proportion to size.
    fn draw(mut self, size: usize, first_point: f64) {
        if size == self.pages.len() {
            return;
        }
        let slice = self
            .pages
            .len()
            .div_ceil((size / SLICE_SAMPLE_PAGES).max(1));
        for pages in self.pages.chunks_mut(slice) {
            pages.sort_by_key(|page| width(&page.starts));
        }
        let (spacing, mut passed) = (self.mass / size as f64, 0.0);
        let points = |mass: f64| points_up_to(first_point + mass / spacing);
        for page in self.pages {
            let before = points(passed);
            passed += page.mass();
            page.factor = (points(passed) - before) * spacing / f64::from(page.spans);
        }
    }
}

/// Takes at most so many items, evenly spread over their order. Samples with another `first_point` take other positions.
pub(super) fn spread<T>(items: Vec<T>, most: usize, first_point: usize) -> Vec<T> {
    let all = items.len();
    let points =
        |at: usize| points_up_to(first_point as f64 + (at * most.min(all)) as f64 / all as f64);
    let chosen = items
        .into_iter()
        .enumerate()
        .filter(|(at, _)| points(at + 1) > points(*at));
    chosen.map(|(_, item)| item).collect()
}

fn width(starts: &Starts) -> u64 {
    starts.end().since(*starts.start())
}

/// The number of sample points up to a position. Each unit has one, at an offset that moves by the golden ratio: evenly
/// spaced points could all meet the same one of some primaries that write their pages in turns.
fn points_up_to(position: f64) -> f64 {
    let offset = (0.5 + position.floor() * std::f64::consts::GOLDEN_RATIO).fract();
    position.floor() + f64::from(position.fract() >= offset)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use spandrel_model::ids::UnixNanos;

    use super::*;

    const STEPS: Steps = Steps {
        first: UnixNanos(999),
        step: 1_000,
        count: 10,
    };

    /// Pages of different sizes, each with one start. The last step has only one.
    fn pages() -> Vec<Pending<()>> {
        let page = |at: u32| Pending {
            page: (),
            starts: UnixNanos(at.into())..=UnixNanos(at.into()),
            spans: 1 + at * 7_919 % 5_000,
            factor: 1.0,
        };
        (0..=9_000).map(page).collect()
    }

    fn by_step<Page>(pages: &[Pending<Page>]) -> [f64; 10] {
        let mut sums = [0.0; 10];
        for page in pages {
            sums[page.starts.end().0 as usize / 1_000] += page.mass();
        }
        sums.map(f64::round)
    }

    #[test]
    fn a_spread_is_not_always_the_same_of_four_kinds() {
        let mut kinds = [0; 4];
        for item in spread(Vec::from_iter(0..400), 100, 0) {
            kinds[item % 4] += 1;
        }
        assert!(
            kinds.iter().all(|taken| (24..=26).contains(taken)),
            "{kinds:?}"
        );
        assert_eq!(spread(vec![1, 2, 3], 5, 7), [1, 2, 3]);
    }

    #[test]
    fn a_sample_that_cannot_afford_each_kind_of_page_still_has_each_step() {
        // The pages near the end of a step cross it.
        let page = |at: u64| Pending {
            page: at,
            starts: UnixNanos(at).minus(100)..=UnixNanos(at + at.min(100)),
            spans: 1,
            factor: 1.0,
        };
        for most in [40.0, 20.0, 10.0] {
            let mut sample = Vec::from_iter((0..10_000).map(page));
            thin(&mut sample, STEPS, Allowance::within(most));
            assert!(spans_of(&sample) <= most, "{most}");
            let middles = BTreeSet::from_iter(sample.iter().map(|one| one.page / 1_000));
            let mass: f64 = sample.iter().map(Pending::mass).sum();
            assert_eq!((middles.len(), mass.round()), (10, 10_000.0));
        }
    }

    #[test]
    fn writers_that_take_turns_get_equal_parts() {
        for (writers, share) in [(2, 0.1), (3, 1.0 / 9.0), (4, 0.25)] {
            let page = |at| Pending {
                page: at % writers,
                starts: STEPS.first..=STEPS.first,
                spans: 1,
                factor: 1.0,
            };
            let mut sample = Vec::from_iter((0..1_800).map(page));
            thin(&mut sample, STEPS, Allowance::about(1_800.0 * share));
            let of_first: f64 = sample
                .iter()
                .filter(|one| one.page == 0)
                .map(Pending::mass)
                .sum();
            assert!(
                (of_first * f64::from(writers) - 1_800.0).abs() < 90.0,
                "{of_first}"
            );
        }
    }

    #[test]
    fn each_step_keeps_its_number_of_spans_however_often_it_is_thinned() {
        let (mut sample, all) = (pages(), spans_of(&pages()));
        let mut skipped = thin(&mut sample, STEPS, Allowance::about(all));
        assert_eq!(skipped, 0);
        for share in [0.5, 0.1, 0.02, 0.0] {
            skipped += thin(&mut sample, STEPS, Allowance::about(share * all));
            assert_eq!(by_step(&sample), by_step(&pages()));
            assert_eq!(spans_of(&sample) + skipped as f64, all);
            assert!(
                spans_of(&sample) <= (1.4 * share * all).max(50_000.0),
                "{share}"
            );
        }
        // A large and a small page of each step, but the last.
        assert_eq!(sample.len(), 2 * STEPS.count - 1);
    }

    #[test]
    fn pages_of_long_traces_and_of_late_spans_get_their_part_of_each_step() {
        // The width of the starts and the spans of each kind.
        let kinds = [(500, 5_000), (50, 5_000), (5, 5_000), (2, 3_000), (5, 100)];
        let page = |at: usize| {
            let (end, (width, spans)) = (
                UnixNanos((at / 250 * 1_000 + 700 + at % 250) as u64),
                kinds[at % 5],
            );
            Pending {
                page: at % 5,
                starts: end.minus(width)..=end,
                spans,
                factor: 1.0,
            }
        };
        let mut sample = Vec::from_iter((0..2_500).map(page));
        let most = spans_of(&sample) / 4.0;
        thin(&mut sample, STEPS, Allowance::about(most));
        for (kind, (_, spans)) in kinds.into_iter().enumerate() {
            let of_kind = Vec::from_iter(sample.extract_if(.., |one| one.page == kind));
            for mass in by_step(&of_kind) {
                assert!(
                    (mass / f64::from(50 * spans) - 1.0).abs() < 0.15,
                    "{kind}: {mass}"
                );
            }
        }
    }
}
