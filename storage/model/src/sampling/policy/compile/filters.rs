//! Compiles the type `traceql`: each filter of the query is one leaf condition.

use super::values::count_patterns;
use super::{Compiled, Compiler};
use crate::evaluate::{Condition, leads_to};
use crate::limits::{MAX_ATTRIBUTE_KEY_BYTES, MAX_POLICY_FILTER_KEYS};
use crate::policy::decide::expression::Expression;
use crate::policy::decide::leaf::LeafTest;
use crate::policy::error::PolicyError;
use crate::policy::yaml::fields::{Fields, Item};
use crate::policy::yaml::tree::Value;
use crate::predicate::Predicate;
use crate::query::{Field, Join, Spansets};
use crate::traceql::{QueryError, parse_policy};

impl Compiler {
    pub(super) fn traceql(&mut self, fields: &mut Fields<'_>) -> Result<Compiled, PolicyError> {
        let item = fields.required("query")?;
        if matches!(item.node.value, Value::Map(_)) {
            return Err(
                item.error("needs quotes, as in '{ status = error }': YAML reads braces as a map")
            );
        }
        let parsed = parse_policy(item.text()?);
        let (query, patterns) = parsed.map_err(|error| item.error(with_place(&error)))?;
        count_patterns(&item, patterns, &mut self.regexes)?;
        self.has_traceql = true;
        let expression = self.filters(&item, &query)?;
        Ok(Compiled::condition(expression, clause(&query)))
    }

    /// The parser has bounded the depth.
    fn filters(&mut self, at: &Item<'_>, query: &Spansets) -> Result<Expression, PolicyError> {
        let mut both = |left, right| Ok(vec![self.filters(at, left)?, self.filters(at, right)?]);
        match query {
            Spansets::Join(left, Join::And, right) => both(left, right).map(Expression::All),
            Spansets::Join(left, Join::Or, right) => both(left, right).map(Expression::Any),
            Spansets::Filter(predicate) if predicate.is_empty() => Ok(Expression::Always),
            Spansets::Filter(predicate) => {
                self.add_whole_keys(at, predicate)?;
                let test = LeafTest::Filter(predicate.clone(), Box::new(Condition::new(predicate)));
                self.leaf_bit(at, &clause(query), test)
                    .map(Expression::Leaf)
            }
            _ => Err(at.error("a policy has only filters, joined by && and ||")),
        }
    }

    fn add_whole_keys(&mut self, at: &Item<'_>, predicate: &Predicate) -> Result<(), PolicyError> {
        let (keys, service) = (&mut self.whole_keys, Field::service());
        predicate.visit_fields(&mut |field| {
            if let Field::Attribute(_, key) = field
                && *field != service
            {
                let maps = key.match_indices('.').filter_map(|(end, _)| key.get(..end));
                let maps = maps.filter(|map| leads_to(map.as_bytes(), key));
                let stored = maps.chain([key.as_str()]);
                // No span has a longer key.
                let stored = stored.filter(|key| key.len() <= MAX_ATTRIBUTE_KEY_BYTES);
                keys.extend(stored.map(str::to_owned));
            }
        });
        if keys.len() > MAX_POLICY_FILTER_KEYS {
            return Err(at.error(format!(
                "the queries of the file read more than {MAX_POLICY_FILTER_KEYS} keys, where `a.b.c` counts as three"
            )));
        }
        Ok(())
    }
}

fn clause(query: &Spansets) -> String {
    match query {
        Spansets::Filter(_) => format!("a span matches {query}"),
        _ => format!("its spans match {query}"),
    }
}

/// The message with its place within the query. The file has that of the query, whose quotes may hide the rest.
fn with_place(error: &QueryError) -> String {
    let (column, message) = (error.column, &error.message);
    match error.line {
        1 => format!("at character {column} of the query: {message}"),
        line => format!("at character {column} of line {line} of the query: {message}"),
    }
}
