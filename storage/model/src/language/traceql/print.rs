//! Prints queries as TraceQL. What stands between braces is in `print_filter`.

use std::fmt::{Display, Formatter, Result};

use super::literal::number_text;
use super::metrics::DEFAULT_COMPARED_VALUES;
use super::print_filter::{Braced, enclosed, separated};
use super::words::{ARITHMETIC, COMPARISONS, JOINS, Level, RANKS, STATISTICS, spelling};
use crate::query::{
    Aggregate, Aggregation, Function, Metrics, MetricsQuery, Selection, Spansets, Statement,
};

impl Display for Statement {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Search(spansets) => spansets.fmt(f),
            Self::Metrics(query) => query.fmt(f),
        }
    }
}

impl Display for Spansets {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write_spansets(f, self, Level::Pipeline)
    }
}

/// The stages of a pipeline and of the pipelines in it.
fn collect_stages<'s>(spansets: &'s Spansets, stages: &mut Vec<&'s Spansets>) {
    match spansets {
        Spansets::Pipeline(inner) => inner.iter().for_each(|stage| collect_stages(stage, stages)),
        Spansets::Select(fields) if fields.is_empty() => {}
        other => stages.push(other),
    }
}

/// Writes spansets in a place whose operators must bind at least so tightly.
fn write_spansets(f: &mut Formatter<'_>, spansets: &Spansets, least: Level) -> Result {
    let everything = Spansets::default();
    let mut stages = Vec::new();
    collect_stages(spansets, &mut stages);
    if matches!(stages.first(), None | Some(Spansets::Coalesce)) {
        stages.insert(0, &everything);
    }
    let level = match stages[..] {
        [Spansets::Filter(_)] => Level::Operand,
        [Spansets::Join(_, join, _)] => Level::of_join(*join),
        _ => Level::Pipeline,
    };
    enclosed(f, level < least, |f| {
        separated(f, stages, " | ", write_stage)
    })
}

fn write_stage(f: &mut Formatter<'_>, stage: &Spansets) -> Result {
    match stage {
        Spansets::Filter(predicate) => Braced(predicate).fmt(f),
        Spansets::Join(left, join, right) => {
            // Few readers know that `&&` and `||` bind equally, so a mix of them gets parentheses.
            let level = Level::of_join(*join);
            let continues = level != Level::Logic
                || matches!(**left, Spansets::Join(_, same, _) if same == *join);
            write_spansets(f, left, if continues { level } else { level.above() })?;
            write!(f, " {} ", spelling(JOINS, join))?;
            write_spansets(f, right, level.above())
        }
        Spansets::Pipeline(_) => stage.fmt(f),
        Spansets::Aggregate(aggregate, comparison, bound) => {
            write!(
                f,
                "{aggregate} {} {bound}",
                spelling(COMPARISONS, comparison)
            )
        }
        Spansets::By(expression) => write!(f, "by({expression})"),
        Spansets::Coalesce => f.write_str("coalesce()"),
        Spansets::Select(fields) => {
            f.write_str("select")?;
            enclosed(f, true, |f| {
                separated(f, fields, ", ", |f, field| field.fmt(f))
            })
        }
    }
}

impl Display for Aggregate {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Count => f.write_str("count()"),
            Self::Of(statistic, expression) => {
                write!(f, "{}({expression})", spelling(STATISTICS, statistic))
            }
        }
    }
}

impl Display for MetricsQuery {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        self.metrics.fmt(f)?;
        let hints = [
            (self.extrapolate, "extrapolate=false"),
            (self.exemplars, "exemplars=false"),
            (self.sample, "sample=false"),
        ];
        let hints = Vec::from_iter(hints.iter().filter(|it| !it.0).map(|it| it.1));
        if hints.is_empty() {
            return Ok(());
        }
        write!(f, " with({})", hints.join(", "))
    }
}

impl Display for Metrics {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Aggregation(aggregation) => aggregation.fmt(f),
            Self::Constant(number) => f.write_str(&number_text(number.get())),
            Self::Arithmetic(left, operator, right) => {
                let level = Level::of_arithmetic(*operator);
                enclosed(f, level_of(left) < level, |f| left.fmt(f))?;
                write!(f, " {} ", spelling(ARITHMETIC, operator))?;
                enclosed(f, level_of(right) <= level, |f| right.fmt(f))
            }
            Self::Rank(inner, rank, count) => {
                write!(f, "{inner} | {}({count})", spelling(RANKS, rank))
            }
            Self::Filter(inner, comparison, number) => {
                write!(
                    f,
                    "{inner} {} {}",
                    spelling(COMPARISONS, comparison),
                    number_text(number.get())
                )
            }
        }
    }
}

fn level_of(metrics: &Metrics) -> Level {
    match metrics {
        Metrics::Constant(_) => Level::Operand,
        Metrics::Arithmetic(_, operator, _) => Level::of_arithmetic(*operator),
        Metrics::Aggregation(_) | Metrics::Rank(..) | Metrics::Filter(..) => Level::Pipeline,
    }
}

impl Display for Aggregation {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{} | {}", self.spans, self.function)?;
        if self.by.is_empty() {
            return Ok(());
        }
        f.write_str(" by ")?;
        enclosed(f, true, |f| {
            separated(f, &self.by, ", ", |f, field| field.fmt(f))
        })
    }
}

impl Display for Function {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Rate => f.write_str("rate(")?,
            Self::Count => f.write_str("count_over_time(")?,
            Self::Cost => write!(f, "{}(", super::words::COST)?,
            Self::OverTime(statistic, field) => {
                write!(f, "{}_over_time({field}", spelling(STATISTICS, statistic))?
            }
            Self::Histogram(field) => write!(f, "histogram_over_time({field}")?,
            Self::Quantiles(field, quantiles) => {
                write!(f, "quantile_over_time({field}, ")?;
                separated(f, quantiles, ", ", |f, quantile| {
                    f.write_str(&number_text(quantile.get()))
                })?;
            }
            Self::Compare(Selection {
                predicate,
                top,
                range,
            }) => {
                write!(f, "compare({}", Braced(predicate))?;
                match range {
                    Some((from, to)) => write!(f, ", {top}, {}, {}", from.0, to.0)?,
                    None if *top != DEFAULT_COMPARED_VALUES => write!(f, ", {top}")?,
                    None => {}
                }
            }
        }
        f.write_str(")")
    }
}
