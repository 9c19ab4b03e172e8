//! The grammar of what stands outside braces: operators between filters, and pipelines.

use super::lexer::Kind;
use super::metrics::Scalar;
use super::parser::{Counted, Origin, Parsed, Parser};
use super::term::{Term, Type};
use super::words::{self, Level};
use super::{QueryError, advice};
use crate::limits::{MAX_BY_FIELDS, MAX_SELECTED_FIELDS};
use crate::query::{
    Aggregate, Expression, Join, Metrics, MetricsQuery, Spansets, Statement, Value,
};

const MISSING_BRACES: &str = "conditions stand in braces, as in { status = error }";
const AGGREGATES_ALONE: &str = "an aggregate is compared with a constant, as in count() > 2 or avg(duration) > 1s; \
     for several, write one stage each";

/// A part of a query. Only its end tells what a parenthesis holds.
pub(super) enum Part {
    Spans(Box<Spansets>),
    Series(Metrics),
    Scalar(Scalar),
}

impl Parser<'_> {
    pub(super) fn statement(&mut self) -> Parsed<Statement> {
        let start = self.token.span.start;
        self.refuse_missing_braces()?;
        let part = self.pipeline()?;
        let span = self.since(start);
        let [extrapolate, exemplars, sample] = self.hints()?;
        self.end("an operator, \"|\" or the end of the query")?;
        match part {
            Part::Spans(spans) => Ok(Statement::Search(*spans)),
            Part::Series(metrics) => Ok(Statement::Metrics(MetricsQuery {
                metrics,
                extrapolate,
                exemplars,
                sample,
            })),
            Part::Scalar(_) => Err(self.error(
                span,
                "a number is no query; begin with a filter, as in {} | rate()",
            )),
        }
    }

    pub(super) fn allows_sample(&mut self) -> Parsed<bool> {
        self.pipeline()?;
        self.hints().map(|[.., sample]| sample)
    }

    /// Refuses a query that begins with a condition.
    fn refuse_missing_braces(&self) -> Parsed<()> {
        let first = self.peek();
        let is_stage = words::STAGES.contains(&first) || words::FUNCTIONS.contains(&first);
        match self.token.kind {
            Kind::End => Err(self.error_here("the query is empty; {} matches every span")),
            Kind::Word if is_stage || first == "inf" => Ok(()),
            Kind::Word | Kind::Attribute(..) | Kind::EveryAttribute | Kind::Text(_) => {
                let condition = self.text.trim();
                if super::parse(&format!("{{ {condition} }}")).is_err() {
                    return Err(self.error_here(MISSING_BRACES));
                }
                let condition = advice::shortened(condition);
                Err(self.error_here(format!("conditions stand in braces: {{ {condition} }}")))
            }
            _ => Ok(()),
        }
    }

    /// Reads `with(…)`, and returns whether weights, exemplars and sampling stay on.
    fn hints(&mut self) -> Parsed<[bool; 3]> {
        let [mut extrapolate, mut exemplars, mut sample] = [true; 3];
        if !self.eat("with") {
            return Ok([extrapolate, exemplars, sample]);
        }
        self.expect("(")?;
        loop {
            let name = self.peek();
            if self.token.kind != Kind::Word {
                return Err(self.unexpected("a hint, such as exemplars=false"));
            }
            self.advance();
            self.expect("=")?;
            let value = self.term(Level::Sum)?;
            match (name, value.constant()) {
                ("extrapolate", Some(Value::Bool(on))) => extrapolate = *on,
                ("exemplars", Some(Value::Bool(on))) => exemplars = *on,
                ("exemplars", Some(Value::Int(count))) => exemplars = *count > 0,
                ("sample", Some(Value::Bool(on))) => sample = *on,
                ("extrapolate" | "exemplars", _) => {
                    return Err(self.error(value.span, format!("{name} is true or false")));
                }
                (_, None) => {
                    return Err(self.error(value.span, "the value of a hint is a constant"));
                }
                _ => {}
            }
            if !self.eat(",") {
                return self.expect(")").map(|()| [extrapolate, exemplars, sample]);
            }
        }
    }

    /// Reads a whole query without its hints, or what stands between parentheses.
    fn pipeline(&mut self) -> Parsed<Part> {
        if self.peek() == "coalesce" {
            return Err(self.error_here(
                "coalesce() joins the sets of a stage before it, as in {} | by(name) | coalesce()",
            ));
        }
        match self.stage()? {
            Part::Spans(first) => self.further_stages(*first),
            Part::Series(metrics) => self.series_stages(metrics).map(Part::Series),
            scalar @ Part::Scalar(_)
                if words::meaning(words::COMPARISONS, self.peek()).is_none() =>
            {
                Ok(scalar)
            }
            Part::Scalar(_) => {
                Err(self.error_here("the constant belongs on the right, as in {} | count() > 2"))
            }
        }
    }

    fn further_stages(&mut self, first: Spansets) -> Parsed<Part> {
        let mut stages = Vec::new();
        push_stage(&mut stages, first);
        while self.eat("|") {
            let is_cost = self.origin == Origin::Peer && self.peek() == words::COST;
            if is_cost || words::FUNCTIONS.contains(&self.peek()) {
                return self.series(pipeline_of(stages)).map(Part::Series);
            }
            let start = self.token.span.start;
            match self.stage()? {
                Part::Spans(stage) => push_stage(&mut stages, *stage),
                _ => {
                    return Err(self.error(
                        self.since(start),
                        "a stage is a filter or a function, such as count() > 2",
                    ));
                }
            }
        }
        Ok(Part::Spans(pipeline_of(stages).into()))
    }

    fn stage(&mut self) -> Parsed<Part> {
        if words::STAGES.contains(&self.peek()) {
            return self.named_stage().map(|stage| Part::Spans(stage.into()));
        }
        self.operation(Level::Logic)
    }

    /// Reads operands and the operators between them that bind at least so tightly.
    pub(super) fn operation(&mut self, least: Level) -> Parsed<Part> {
        let start = self.token.span.start;
        match self.part()? {
            Part::Spans(left) => self.joins(left, least).map(Part::Spans),
            left => self.series_arithmetic(start, left, least),
        }
    }

    fn joins(&mut self, mut left: Box<Spansets>, least: Level) -> Parsed<Box<Spansets>> {
        while let Some(join) =
            words::meaning(words::JOINS, self.peek()).filter(|join| Level::of_join(*join) >= least)
        {
            if matches!(
                (&*left, join),
                (Spansets::Join(_, Join::And, _), Join::Or)
                    | (Spansets::Join(_, Join::Or, _), Join::And)
            ) {
                self.count(Counted::Alternations)?;
            }
            self.advance();
            let start = self.token.span.start;
            let Part::Spans(right) = self.operation(Level::of_join(join).above())? else {
                let message = "this operator needs a filter on both sides; to count spans, write { … } | count() > 2";
                return Err(self.error(self.since(start), message));
            };
            left = Spansets::Join(left, join, right).into();
        }
        Ok(left)
    }

    fn part(&mut self) -> Parsed<Part> {
        if self.eat("(") {
            let inner = self.nested(Self::pipeline)?;
            return self.expect(")").map(|()| inner);
        }
        self.plain_part()
    }

    fn plain_part(&mut self) -> Parsed<Part> {
        match (self.peek(), &self.token.kind) {
            ("{", _) => {
                self.count(Counted::Stages)?;
                Ok(Part::Spans(Spansets::Filter(self.filter()?).into()))
            }
            ("-" | "inf", _) | (_, Kind::Numeral(_)) => self.scalar().map(Part::Scalar),
            (word, Kind::Word) => Err(self.misplaced(word)),
            _ => Err(self.unexpected("a filter in braces, such as { status = error }")),
        }
    }

    /// The error for a word where a filter belongs.
    fn misplaced(&self, word: &str) -> QueryError {
        self.error_here(if words::meaning(words::RANKS, word).is_some() {
            format!("{word}() needs series, as in {{}} | rate() by (name) | {word}(5)")
        } else if words::FUNCTIONS.contains(&word) || words::STAGES.contains(&word) {
            format!("{word}() needs spans and \"|\" before it, as in {{}} | {word}(…)")
        } else if words::meaning(words::INTRINSICS, word).is_some()
            || words::meaning(words::CONSTANTS, word).is_some()
        {
            MISSING_BRACES.to_owned()
        } else {
            advice::for_stage(word)
        })
    }

    fn named_stage(&mut self) -> Parsed<Spansets> {
        self.count(Counted::Stages)?;
        let name = self.peek();
        self.advance();
        self.expect("(")?;
        let stage = match name {
            "select" => Spansets::Select(self.list(MAX_SELECTED_FIELDS, "fields", |parser| {
                parser.count(Counted::Selected)?;
                parser.field()
            })?),
            "by" => pipeline_of(self.list(MAX_BY_FIELDS, "fields", Self::group)?),
            "coalesce" => Spansets::Coalesce,
            _ => return self.aggregate(name),
        };
        self.expect(")")?;
        Ok(stage)
    }

    /// Reads one expression of `by`.
    fn group(&mut self) -> Parsed<Spansets> {
        let term = self.term(Level::Logic)?;
        let stage = Spansets::By(self.expression_on_spans(term)?);
        if self.peek() == "," {
            self.count(Counted::Stages)?;
        }
        Ok(stage)
    }

    /// Reads an aggregate after its opening parenthesis, and its comparison.
    fn aggregate(&mut self, name: &str) -> Parsed<Spansets> {
        let aggregate = match words::meaning(words::STATISTICS, name) {
            Some(statistic) => {
                let term = self.term(Level::Logic)?;
                self.check_type(&term, Type::Number, &format!("{name}() needs a number"))?;
                Aggregate::Of(statistic, self.expression_on_spans(term)?)
            }
            None => Aggregate::Count,
        };
        self.expect(")")?;
        let Some(comparison) = self.eat_from(words::COMPARISONS) else {
            return Err(match self.token.kind {
                Kind::Invalid(_) => self.unexpected("a comparison"),
                _ => self.error_here(AGGREGATES_ALONE),
            });
        };
        if words::STAGES.contains(&self.peek()) {
            return Err(self.error_here(AGGREGATES_ALONE));
        }
        let bound = self.term(Level::Sum)?;
        self.check_type(
            &bound,
            Type::Number,
            "an aggregate is compared with a number or a duration",
        )?;
        let Some(bound) = bound.constant().cloned() else {
            return Err(self.error(bound.span, AGGREGATES_ALONE));
        };
        if words::meaning(words::JOINS, self.peek()).is_some() {
            return Err(self.error_here(
                "put each pipeline in parentheses, as in ({ … } | count() > 2) && { … }",
            ));
        }
        Ok(Spansets::Aggregate(aggregate, comparison, bound))
    }

    fn expression_on_spans(&self, term: Term) -> Parsed<Expression> {
        let span = term.span.clone();
        let expression = self.expression(term)?;
        let mut has_field = false;
        expression.visit_fields(&mut |_| has_field = true);
        if !has_field {
            return Err(self.error(
                span,
                "this is the same for every span; name a field, such as duration or span.key",
            ));
        }
        Ok(expression)
    }
}

/// Appends a stage. A pipeline within a pipeline means the same without its parentheses.
fn push_stage(stages: &mut Vec<Spansets>, stage: Spansets) {
    match stage {
        Spansets::Pipeline(inner) => stages.extend(inner),
        other => stages.push(other),
    }
}

fn pipeline_of(stages: Vec<Spansets>) -> Spansets {
    <[Spansets; 1]>::try_from(stages).map_or_else(Spansets::Pipeline, |[one]| one)
}
