//! The grammar of metrics functions, and of what works on their series.

use std::ops::Range;

use super::lexer::Kind;
use super::literal::Numeral;
use super::parser::{Counted, Parsed, Parser};
use super::stages::Part;
use super::term::Type;
use super::words::{self, Level};
use crate::ids::UnixNanos;
use crate::limits::{MAX_BY_FIELDS, MAX_QUANTILES, MAX_TOP_SERIES};
use crate::predicate::Number;
use crate::query::{Aggregation, Arithmetic, Field, Function, Metrics, Selection, Spansets};

/// Values of each attribute that `compare` returns unless it is told.
pub(super) const DEFAULT_COMPARED_VALUES: usize = 10;

/// A constant beside series. All are doubles, so `1 / 2` is a half.
#[derive(Clone, Copy)]
pub(super) struct Scalar {
    /// A duration is in seconds.
    number: f64,
    is_duration: bool,
}

impl Parser<'_> {
    /// Reads a metrics function on these spans, and the stages after it.
    pub(super) fn series(&mut self, spans: Spansets) -> Parsed<Metrics> {
        self.count(Counted::Aggregations)?;
        let function = self.function()?;
        let mut by = Vec::new();
        if self.peek() == "by" {
            if matches!(function, Function::Compare(_)) {
                return Err(self.error_here("compare() has no by: it groups by every attribute"));
            }
            self.advance();
            self.expect("(")?;
            by = distinct(self.list(MAX_BY_FIELDS, "fields", Self::field)?);
            self.expect(")")?;
        }
        self.series_stages(Metrics::Aggregation(Box::new(Aggregation {
            spans,
            function,
            by,
        })))
    }

    fn function(&mut self) -> Parsed<Function> {
        let name = self.peek();
        self.advance();
        self.expect("(")?;
        let statistic = words::meaning(words::STATISTICS, name.trim_end_matches("_over_time"));
        let function = match (name, statistic) {
            (_, Some(statistic)) => Function::OverTime(statistic, self.measured(name)?),
            (words::COST, _) => Function::Cost,
            ("rate", _) => Function::Rate,
            ("count_over_time", _) => Function::Count,
            ("histogram_over_time", _) => Function::Histogram(self.measured(name)?),
            ("quantile_over_time", _) => {
                let field = self.measured(name)?;
                if !self.eat(",") {
                    return Err(
                        self.unexpected("quantiles, as in quantile_over_time(duration, 0.5, 0.99)")
                    );
                }
                Function::Quantiles(
                    field,
                    distinct(self.list(MAX_QUANTILES, "quantiles", Self::quantile)?),
                )
            }
            _ => Function::Compare(self.selection()?),
        };
        self.expect(")")?;
        Ok(function)
    }

    /// Reads the field whose numbers a function reduces.
    fn measured(&mut self, function: &str) -> Parsed<Field> {
        let span = self.token.span.clone();
        let field = self.field()?;
        let of = Type::of_field(&field);
        if !of.can_be(Type::Number) {
            return Err(self.error(
                span,
                format!("{function}() needs a number, but {field} is {}", of.noun()),
            ));
        }
        Ok(field)
    }

    fn quantile(&mut self) -> Parsed<Number> {
        let start = self.token.span.start;
        let Scalar {
            number,
            is_duration,
        } = self.scalar()?;
        let quantile =
            Number::new(number.abs()).filter(|_| !is_duration && (0.0..=1.0).contains(&number));
        quantile.ok_or_else(|| {
            self.error(
                self.since(start),
                "a quantile is between 0 and 1, such as 0.99",
            )
        })
    }

    /// Reads the arguments of `compare`.
    fn selection(&mut self) -> Parsed<Selection> {
        let mut selection = Selection {
            predicate: self.filter()?,
            top: DEFAULT_COMPARED_VALUES,
            range: None,
        };
        if self.eat(",") {
            selection.top = self.top()?;
        }
        if self.eat(",") {
            let start = self.token.span.start;
            let from = self.time()?;
            self.expect(",")?;
            let to = self.time()?;
            selection.range = match (from.0, to.0) {
                (0, 0) => None,
                _ if from < to => Some((from, to)),
                _ => {
                    return Err(self.error(
                        self.since(start),
                        "the range of compare() must end after its start",
                    ));
                }
            };
        }
        Ok(selection)
    }

    fn time(&mut self) -> Parsed<UnixNanos> {
        let Kind::Numeral(Numeral::Int(nanos)) = self.token.kind else {
            return Err(self.unexpected("a time in nanoseconds since 1970"));
        };
        self.advance();
        Ok(UnixNanos(nanos))
    }

    /// Reads how many series or values are kept.
    fn top(&mut self) -> Parsed<usize> {
        let count = match self.token.kind {
            Kind::Numeral(Numeral::Int(count)) => usize::try_from(count).ok(),
            _ => None,
        };
        let Some(count) = count.filter(|count| (1..=MAX_TOP_SERIES).contains(count)) else {
            return Err(self.unexpected(&format!("a whole number from 1 to {MAX_TOP_SERIES}")));
        };
        self.advance();
        Ok(count)
    }

    /// Reads the comparisons, `topk` and `bottomk` after series.
    pub(super) fn series_stages(&mut self, mut metrics: Metrics) -> Parsed<Metrics> {
        loop {
            let at = self.token.span.clone();
            if self.eat("|") {
                let operand = self.series_operand(Part::Series(metrics), at)?;
                let Some(rank) = self.eat_from(words::RANKS) else {
                    return Err(self.unexpected("topk() or bottomk() after series"));
                };
                self.expect("(")?;
                metrics = Metrics::Rank(operand, rank, self.top()?);
                self.expect(")")?;
            } else if let Some(comparison) = self.eat_from(words::COMPARISONS) {
                let operand = self.series_operand(Part::Series(metrics), at)?;
                metrics = Metrics::Filter(operand, comparison, self.threshold()?);
            } else if words::meaning(words::ARITHMETIC, self.peek()).is_some() {
                return Err(self.error_here(
                    "arithmetic needs each query in parentheses, as in ({} | rate()) * 60",
                ));
            } else {
                return Ok(metrics);
            }
            self.count(Counted::Stages)?;
        }
    }

    fn threshold(&mut self) -> Parsed<Number> {
        let start = self.token.span.start;
        let number = match self.operation(Level::Sum)? {
            Part::Scalar(scalar) => Number::new(scalar.number),
            _ => None,
        };
        number.ok_or_else(|| {
            self.error(
                self.since(start),
                "series are compared with a number or a duration",
            )
        })
    }

    /// Reads the arithmetic operators after series or a constant that bind at least so tightly.
    pub(super) fn series_arithmetic(
        &mut self,
        start: usize,
        mut left: Part,
        least: Level,
    ) -> Parsed<Part> {
        while let Some(operator) = words::meaning(words::ARITHMETIC, self.peek()) {
            let level = Level::of_arithmetic(operator);
            if matches!(operator, Arithmetic::Remainder | Arithmetic::Power) {
                return Err(self.error_here("the arithmetic of series has only +, -, * and /"));
            }
            if level < least {
                break;
            }
            self.count(Counted::Stages)?;
            self.advance();
            let right = self.operation(level.above())?;
            left = self.calculated(left, operator, right, self.since(start))?;
        }
        Ok(left)
    }

    fn calculated(
        &self,
        left: Part,
        operator: Arithmetic,
        right: Part,
        span: Range<usize>,
    ) -> Parsed<Part> {
        let left = self.series_operand(left, span.clone())?;
        let right = self.series_operand(right, span.clone())?;
        let (Metrics::Constant(a), Metrics::Constant(b)) = (&*left, &*right) else {
            return Ok(Part::Series(Metrics::Arithmetic(left, operator, right)));
        };
        let number = match operator {
            Arithmetic::Add => a.get() + b.get(),
            Arithmetic::Subtract => a.get() - b.get(),
            Arithmetic::Multiply => a.get() * b.get(),
            _ => a.get() / b.get(),
        };
        if !number.is_finite() {
            return Err(self.error(span, "this has no finite result"));
        }
        Ok(Part::Scalar(Scalar {
            number,
            is_duration: false,
        }))
    }

    /// Checks what an operator on series is applied to.
    fn series_operand(&self, part: Part, span: Range<usize>) -> Parsed<Box<Metrics>> {
        let refusal = match part {
            Part::Series(Metrics::Aggregation(one))
                if matches!(one.function, Function::Compare(_)) =>
            {
                "the result of compare() cannot be filtered, ranked or calculated with"
            }
            Part::Series(metrics) => return Ok(metrics.into()),
            Part::Scalar(Scalar {
                number,
                is_duration,
            }) => match Number::new(number) {
                Some(number) if !is_duration => return Ok(Metrics::Constant(number).into()),
                _ => "the arithmetic of series has no durations; write the number of seconds",
            },
            Part::Spans(_) => {
                "arithmetic needs series, each query in parentheses, as in 60 * ({} | rate())"
            }
        };
        Err(self.error(span, refusal))
    }

    /// Reads a number or a duration with its sign.
    #[allow(clippy::cast_precision_loss)] // samples are doubles too
    pub(super) fn scalar(&mut self) -> Parsed<Scalar> {
        let sign = if self.eat("-") { -1.0 } else { 1.0 };
        let (number, is_duration) = match self.token.kind {
            Kind::Numeral(Numeral::Int(number)) => (number as f64, false),
            Kind::Numeral(Numeral::Float(number)) => (number, false),
            Kind::Numeral(Numeral::Duration(nanos)) => (nanos as f64 / 1e9, true),
            _ if self.peek() == "inf" => (f64::INFINITY, false),
            _ => return Err(self.unexpected("a number")),
        };
        self.advance();
        Ok(Scalar {
            number: sign * number,
            is_duration,
        })
    }
}

/// A short list without its repetitions, which would repeat labels or series.
fn distinct<T: PartialEq>(items: Vec<T>) -> Vec<T> {
    let mut kept = Vec::with_capacity(items.len());
    for item in items {
        if !kept.contains(&item) {
            kept.push(item);
        }
    }
    kept
}
