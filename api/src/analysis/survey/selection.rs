//! The parameter `selected`, which selects some of the traces that a filter finds.

use spandrel_model::batch::StatusCode;
use spandrel_model::error::PortError;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::Spansets;
use spandrel_model::search::SearchFilter;
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::survey::{Bounds, Selector};

use crate::input::declared::Taken;
use crate::input::parameters::Parameters;
use crate::input::time::{ms_to_nanos, now, parse_time};

/// The value of `selected`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Selection {
    All,
    /// An error anywhere in the trace.
    Failed,
    /// The slowest 5 percent.
    Slow,
    /// The slowest 5 percent of each root operation.
    Outliers,
    Within(Bounds),
}

impl Taken for Option<Selection> {
    fn take(given: &mut Parameters, name: &str) -> Result<Self, PortError> {
        given
            .one(name)?
            .map(|text| Selection::parse(&text))
            .transpose()
    }
}

impl Selection {
    fn parse(text: &str) -> Result<Self, PortError> {
        match text {
            "all" => return Ok(Self::All),
            "failed" => return Ok(Self::Failed),
            "slow" => return Ok(Self::Slow),
            "outliers" => return Ok(Self::Outliers),
            _ => {}
        }
        let [from, to, min, max] = *text.split(',').collect::<Vec<_>>() else {
            return Err(invalid(
                "`selected` must be failed, slow, outliers, all or FROM,TO,MIN_MS,MAX_MS, where parts may be empty",
            ));
        };
        let instant = |text: &str| match text {
            "" => Ok(None),
            text => {
                let at = parse_time(text, now()).map(Some);
                at.map_err(|error| invalid(&format!("a time in `selected` {error}")))
            }
        };
        let duration = |text: &str| match text {
            "" => Ok(None),
            text => {
                let nanos = text.parse().ok().and_then(ms_to_nanos);
                let wrong = || invalid("a duration in `selected` must be milliseconds from 0 on");
                nanos.map(Some).ok_or_else(wrong)
            }
        };
        Ok(Self::Within(Bounds {
            from: instant(from)?,
            to: instant(to)?,
            min_duration: duration(min)?,
            max_duration: duration(max)?,
        }))
    }

    /// The condition on a single trace; `None` if the selection depends on the other traces.
    pub(super) fn selector(&self) -> Option<Selector> {
        match self {
            Self::All => Some(Selector::Within(Bounds::default())),
            Self::Failed => Some(Selector::Failed),
            Self::Slow | Self::Outliers => None,
            Self::Within(bounds) => Some(Selector::Within(*bounds)),
        }
    }
}

/// Expresses a selector as a search filter.
pub(super) fn narrow(filter: &SearchFilter, selector: Selector) -> Result<SearchFilter, PortError> {
    let mut filter = filter.clone();
    let plan = SearchPlan::new(&filter);
    let failed = Test::Status(StatusCode::Error);
    let is_failed = |span: &Predicate| span.required().contains(&&failed);
    match selector {
        Selector::Failed if plan.spans.iter().any(is_failed) => {}
        Selector::Failed if !plan.is_whole || plan.span().is_some() => {
            // The failed span may be another one than the span that meets these conditions.
            filter.query = filter.query.in_traces_with([failed.into()]);
        }
        Selector::Failed => {
            let services = plan.services.iter().map(|name| Test::service(name).into());
            let query = Spansets::from(failed).in_traces_with(services);
            filter.query = query.within_duration(plan.min_duration, plan.max_duration);
        }
        Selector::Within(bounds) => {
            filter.from = bounds.from.unwrap_or_default().max(filter.from);
            filter.to = bounds.to.unwrap_or(filter.to).min(filter.to);
            let query = filter.query;
            filter.query = query.within_duration(bounds.min_duration, bounds.max_duration);
            let plan = SearchPlan::new(&filter);
            let has_duration = match (plan.min_duration, plan.max_duration) {
                (Some(min), Some(max)) => min <= max,
                _ => true,
            };
            if filter.from >= filter.to || !has_duration {
                return Err(invalid(
                    "`selected` admits nothing: its times and durations must overlap those of the search",
                ));
            }
        }
    }
    Ok(filter)
}

fn invalid(message: &str) -> PortError {
    PortError::invalid("selected", message)
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::UnixNanos;

    use super::*;
    use crate::input::time::format_instant;

    fn filter() -> SearchFilter {
        SearchFilter {
            from: UnixNanos(100),
            to: UnixNanos(200),
            ..SearchFilter::default()
        }
    }

    #[test]
    fn selection_is_a_word_or_a_box() {
        for (text, expected) in [
            ("all", Selection::All),
            ("failed", Selection::Failed),
            ("slow", Selection::Slow),
            (",,,", Selection::Within(Bounds::default())),
            (
                "5,1970-01-01T00:00:01Z,0.5,",
                Selection::Within(Bounds {
                    from: Some(UnixNanos(5)),
                    to: Some(UnixNanos(1_000_000_000)),
                    min_duration: Some(500_000),
                    max_duration: None,
                }),
            ),
        ] {
            assert_eq!(Selection::parse(text), Ok(expected), "{text}");
        }
        for bad in [
            "",
            "Failed",
            "1,2,3",
            "1,2,3,4,5",
            "x,,,",
            ",,-1,",
            ",,,NaN",
        ] {
            let error = Selection::parse(bad).unwrap_err();
            assert_eq!(error.field.as_deref(), Some("selected"), "{bad}");
        }
    }

    #[test]
    fn box_narrows_the_filter_and_must_overlap_it() {
        let narrow = |text: &str| {
            let selection = Selection::parse(text).unwrap();
            let selector = selection.selector().unwrap();
            let narrowed = narrow(
                &SearchFilter {
                    query: Spansets::default().within_duration(None, Some(3_000_000)),
                    ..filter()
                },
                selector,
            );
            narrowed.map(|narrowed| {
                let filter = SearchPlan::new(&narrowed);
                let times = (filter.from.0, filter.to.0);
                (times, filter.min_duration, filter.max_duration)
            })
        };
        let times = |from, to| [from, to].map(|at| format_instant(UnixNanos(at))).join(",");
        assert_eq!(
            narrow(&format!("{},2,", times(150, 300))),
            Ok(((150, 200), Some(2_000_000), Some(3_000_000)))
        );
        assert_eq!(
            narrow(&format!("{},,1", times(1, 120))),
            Ok(((100, 120), None, Some(1_000_000)))
        );
        assert!(narrow(&format!("{},,", times(200, 300))).is_err() && narrow(",,4,").is_err());
    }

    #[test]
    fn failures_are_filtered_by_the_store() {
        let narrow = |filter: SearchFilter| narrow(&filter, Selector::Failed).unwrap();
        let (shop, error) = (Test::service("shop"), Test::Status(StatusCode::Error));
        let alone = narrow(SearchFilter::of(shop.clone()));
        let plan = SearchPlan::new(&alone);
        assert!(plan.is_whole && plan.services == ["shop"]);
        let of_any_service = Predicate::from(error.clone());
        assert_eq!(plan.span(), Some(&of_any_service));
        let by_operation = SearchFilter::of(Test::Operation("GET /".to_owned()));
        let both = SearchPlan::new(&narrow(by_operation));
        assert!(both.spans.len() == 2 && both.spans.contains(&of_any_service));
        let failed = SearchFilter::of_span([shop, error]);
        assert_eq!(narrow(failed.clone()), failed);
    }
}
