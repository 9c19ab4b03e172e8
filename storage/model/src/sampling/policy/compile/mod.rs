//! Compiles the policy file to expressions, with one function per policy type.
//!
//! The other files compile the conditions and the rates, and read their values.

pub(crate) mod conditions;
#[cfg(test)]
mod errors_test;
mod filters;
pub(crate) mod rates;
pub(crate) mod values;

use std::collections::BTreeSet;

use super::decide::expression::{Class, Expression};
use super::decide::leaf::{Leaf, LeafBits, LeafTest};
use super::error::PolicyError;
use super::limiters::LimiterSpec;
use super::yaml::fields::{Fields, Item};
use crate::limits::{
    MAX_POLICY_DEPTH, MAX_POLICY_LEAVES, MAX_POLICY_LIMITERS, MAX_POLICY_NAME_BYTES,
};

/// The policy types, in the order of the documentation.
pub(crate) const TYPES: [&str; 21] = [
    "always_sample",
    "status_code",
    "latency",
    "string_attribute",
    "numeric_attribute",
    "boolean_attribute",
    "span_count",
    "trace_state",
    "trace_flags",
    "service",
    "traceql",
    "tenant",
    "tier",
    "probabilistic",
    "throughput",
    "dynamic",
    "rate_limiting",
    "bytes_limiting",
    "and",
    "not",
    "composite",
];

/// An expression with its description.
pub(crate) struct Compiled {
    pub(crate) expression: Expression,
    /// Conditions on the trace, as clauses: "a span's status is error".
    conditions: Vec<String>,
    /// How many matching traces are kept: "up to 5 spans a second".
    amounts: Vec<String>,
}

impl Compiled {
    /// A condition with its description.
    pub(crate) fn condition(expression: Expression, clause: impl Into<String>) -> Self {
        Self {
            expression,
            conditions: vec![clause.into()],
            amounts: Vec::new(),
        }
    }

    /// A sampler or limit with its description.
    pub(crate) fn amount(expression: Expression, amount: impl Into<String>) -> Self {
        Self {
            expression,
            conditions: Vec::new(),
            amounts: vec![amount.into()],
        }
    }

    pub(crate) fn inverted(self, invert: bool) -> Self {
        if !invert {
            return self;
        }
        let clauses = [self.amounts, self.conditions].concat();
        let clause = format!("not ({})", clauses.join(", and "));
        Self::condition(Expression::Not(Box::new(self.expression)), clause)
    }

    /// The whole description: how many traces, and when.
    pub(crate) fn text(&self) -> String {
        let amounts = self.amounts.join(", of these ");
        let conditions = self.conditions.join(", and ");
        match (amounts.as_str(), conditions.as_str()) {
            (_, "") => amounts,
            ("", _) => format!("when {conditions}"),
            _ => format!("{amounts}, when {conditions}"),
        }
    }
}

/// State that the whole file shares: leaf conditions and limiters by ordinal.
#[derive(Default)]
pub(crate) struct Compiler {
    pub(crate) leaves: Vec<Leaf>,
    pub(crate) limiters: Vec<LimiterSpec>,
    pub(crate) regexes: usize,
    /// True when the file has the type `tier` or the field `priorities.tiers`, even an empty one.
    pub(crate) mentions_tiers: bool,
    /// True when the file has the type `traceql`.
    pub(crate) has_traceql: bool,
    /// The keys that the scanner must report whole.
    pub(crate) whole_keys: BTreeSet<String>,
    /// The distinct `attributes` of `dynamic` policies.
    pub(crate) keyed_attributes: Vec<String>,
}

/// The position within nested policies.
#[derive(Clone, Copy)]
pub(crate) struct PolicyPath<'p> {
    /// Names of the enclosing policies.
    pub(crate) path: &'p str,
    pub(crate) depth: usize,
}

/// Reads the name of a policy: printable, with limited length.
pub(crate) fn name_of<'a>(item: &Item<'a>) -> Result<&'a str, PolicyError> {
    let name = item.text()?;
    if name.len() > MAX_POLICY_NAME_BYTES {
        let message = format!(
            "has {} bytes, the limit is {MAX_POLICY_NAME_BYTES}",
            name.len()
        );
        return Err(item.error(message));
    }
    if name.chars().any(char::is_control) {
        return Err(item.error("must not have control characters"));
    }
    Ok(name)
}

impl Compiler {
    /// Compiles a policy whose `name` and `type` were already read from its fields.
    pub(crate) fn policy(
        &mut self,
        kind: &Item<'_>,
        mut fields: Fields<'_>,
        parent: PolicyPath<'_>,
    ) -> Result<Compiled, PolicyError> {
        if parent.depth > MAX_POLICY_DEPTH {
            return Err(kind.error(format!(
                "policies may be nested at most {MAX_POLICY_DEPTH} deep"
            )));
        }
        let name = kind.text()?;
        let compiled = match name {
            "always_sample" => Compiled::amount(Expression::Always, "every trace"),
            "status_code" => self.status_code(&mut fields)?,
            "latency" => conditions::latency(&mut fields)?,
            "string_attribute" => self.string_attribute(&mut fields)?,
            "numeric_attribute" => self.numeric_attribute(&mut fields)?,
            "boolean_attribute" => self.boolean_attribute(&mut fields)?,
            "span_count" => conditions::span_count(&mut fields)?,
            "trace_state" => self.trace_state(&mut fields)?,
            "trace_flags" => {
                let text = "a span has the sampled flag".to_owned();
                self.leaf(kind, text, LeafTest::SampledFlag)?
            }
            "service" => self.service(&mut fields)?,
            "traceql" => self.traceql(&mut fields)?,
            "tenant" => conditions::tenant(&mut fields)?,
            "tier" => self.tier(&mut fields)?,
            "probabilistic" => rates::probabilistic(&mut fields)?,
            "throughput" => self.throughput(kind, &mut fields, parent)?,
            "dynamic" => self.dynamic(kind, &mut fields, parent)?,
            "rate_limiting" => self.rate_limiting(kind, &mut fields, parent)?,
            "bytes_limiting" => self.bytes_limiting(kind, &mut fields, parent)?,
            "and" => self.all(&fields.required("and_sub_policy")?, parent)?,
            "not" => self.not(&fields.required("not_sub_policy")?, parent)?,
            "composite" => self.composite(kind, &mut fields, parent)?,
            "drop" => return Err(kind.error("a drop policy is allowed at the top level only")),
            "ottl_condition" => {
                return Err(kind.error(
                    "ottl_condition is not supported: use the type traceql; `spandrel policy import FILE` translates simple conditions",
                ));
            }
            unknown => {
                let types = TYPES.join(", ");
                return Err(kind.error(format!(
                    "unknown policy type `{unknown}`: it must be one of drop, {types}"
                )));
            }
        };
        fields.finish(name)?;
        Ok(compiled)
    }

    /// Compiles the conjunction of a list of policies (`and_sub_policy`, `drop_sub_policy`).
    pub(crate) fn all(
        &mut self,
        list: &Item<'_>,
        parent: PolicyPath<'_>,
    ) -> Result<Compiled, PolicyError> {
        let mut parts = Vec::new();
        for item in list.list()? {
            let (_, compiled) = self.sub_policy(&item, parent)?;
            parts.push(compiled);
        }
        let conditions = parts.iter().flat_map(|part| part.conditions.clone());
        let amounts = parts.iter().flat_map(|part| part.amounts.clone());
        let (conditions, amounts) = (conditions.collect(), amounts.collect());
        let mut parts: Vec<Expression> = parts.into_iter().map(|part| part.expression).collect();
        parts.sort_by_key(Expression::class);
        Ok(Compiled {
            expression: Expression::All(parts),
            conditions,
            amounts,
        })
    }

    fn not(&mut self, item: &Item<'_>, parent: PolicyPath<'_>) -> Result<Compiled, PolicyError> {
        let (_, compiled) = self.sub_policy(item, parent)?;
        condition_only(&compiled, item, "not")?;
        Ok(compiled.inverted(true))
    }

    /// Compiles a nested policy, whose name is optional.
    pub(crate) fn sub_policy<'a>(
        &mut self,
        item: &Item<'a>,
        parent: PolicyPath<'_>,
    ) -> Result<(Option<Item<'a>>, Compiled), PolicyError> {
        let mut fields = item.fields()?;
        let name = fields.optional("name");
        let label = match &name {
            Some(name) => name_of(name)?,
            None => item.path.rsplit('.').next().unwrap_or_default(),
        };
        let path = format!("{}/{label}", parent.path);
        let kind = fields.required("type")?;
        let inner = PolicyPath {
            path: &path,
            depth: parent.depth + 1,
        };
        Ok((name, self.policy(&kind, fields, inner)?))
    }

    /// The bit of a leaf condition; equal conditions share one.
    pub(crate) fn leaf_bit(
        &mut self,
        at: &Item<'_>,
        text: &str,
        test: LeafTest,
    ) -> Result<LeafBits, PolicyError> {
        let known = self.leaves.iter().position(|leaf| leaf.text == text);
        if known.is_none() {
            if self.leaves.len() >= MAX_POLICY_LEAVES {
                return Err(at.error(format!(
                    "the file has more than {MAX_POLICY_LEAVES} distinct conditions on spans and tiers"
                )));
            }
            self.leaves.push(Leaf {
                text: text.to_owned(),
                test,
            });
        }
        // Fits: less than MAX_POLICY_LEAVES, the number of bits.
        Ok(1 << known.unwrap_or(self.leaves.len() - 1))
    }

    pub(crate) fn leaf(
        &mut self,
        at: &Item<'_>,
        text: String,
        test: LeafTest,
    ) -> Result<Compiled, PolicyError> {
        let bit = self.leaf_bit(at, &text, test)?;
        Ok(Compiled::condition(Expression::Leaf(bit), text))
    }

    pub(crate) fn limiter(&mut self, at: &Item<'_>, spec: LimiterSpec) -> Result<u8, PolicyError> {
        let ordinal = self.limiters.len();
        if ordinal >= MAX_POLICY_LIMITERS {
            return Err(at.error(format!(
                "the file has more than {MAX_POLICY_LIMITERS} rate limits"
            )));
        }
        self.limiters.push(spec);
        // Fits: less than MAX_POLICY_LIMITERS, which is 64.
        Ok(u8::try_from(ordinal).unwrap_or(u8::MAX))
    }
}

/// Refuses samplers and limits where only conditions make sense.
pub(crate) fn condition_only(
    compiled: &Compiled,
    at: &Item<'_>,
    of: &str,
) -> Result<(), PolicyError> {
    if compiled.expression.class() == Class::Condition {
        return Ok(());
    }
    Err(at.error(format!(
        "`{of}` accepts only conditions: with a sampler or a rate limit in it, the probability with which the remaining \
         traces are kept would be unknown; sample them in a keep policy instead"
    )))
}
