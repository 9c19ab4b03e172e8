//! Compiles samplers, rate limits, and the composite that divides a limit.

use super::values;
use super::{Compiled, Compiler, PolicyPath};
use crate::amount::counted;
use crate::limits::{
    MAX_DYNAMIC_ATTRIBUTES, MAX_DYNAMIC_KEYS, MAX_DYNAMIC_POLICIES, MAX_POLICY_RATE,
};
use crate::policy::decide::expression::{Cost, Expression, Share};
use crate::policy::decide::keys::{KeyedAttribute, Sources};
use crate::policy::decide::probability::{Randomness, from_percentage};
use crate::policy::error::PolicyError;
use crate::policy::limiters::shared_bucket::BATCH_CAPACITY_SECONDS;
use crate::policy::limiters::{LimiterKind, LimiterSpec};
use crate::policy::yaml::fields::{Fields, Item};

impl Compiler {
    pub(crate) fn throughput(
        &mut self,
        kind: &Item<'_>,
        fields: &mut Fields<'_>,
        parent: PolicyPath<'_>,
    ) -> Result<Compiled, PolicyError> {
        let rate = fields
            .required("traces_per_second")?
            .whole(1, MAX_POLICY_RATE)?;
        let spec = LimiterSpec {
            name: parent.path.to_owned(),
            kind: LimiterKind::Throughput { per_second: rate },
        };
        let limiter = self.limiter(kind, spec)?;
        Ok(Compiled::amount(
            Expression::Adaptive { limiter },
            format!(
                "up to {} a second per node, above that sampled down to it",
                counted(rate, "trace", "traces")
            ),
        ))
    }

    pub(crate) fn dynamic(
        &mut self,
        kind: &Item<'_>,
        fields: &mut Fields<'_>,
        parent: PolicyPath<'_>,
    ) -> Result<Compiled, PolicyError> {
        let per_second = fields
            .required("traces_per_second")?
            .whole(1, MAX_POLICY_RATE)?;
        let earlier = self.limiters.iter();
        let earlier = earlier.filter(|spec| matches!(spec.kind, LimiterKind::Dynamic { .. }));
        if earlier.count() >= MAX_DYNAMIC_POLICIES {
            return Err(kind.error(format!(
                "the file has more than {MAX_DYNAMIC_POLICIES} dynamic policies: one alone tells services and operations apart"
            )));
        }
        let (sources, by) = match fields.optional("attributes") {
            Some(list) => self.keyed_attributes(&list)?,
            None => (Sources::CLASSES, String::new()),
        };
        let spec = LimiterSpec {
            name: parent.path.to_owned(),
            kind: LimiterKind::Dynamic {
                per_second,
                sources,
            },
        };
        let limiter = self.limiter(kind, spec)?;
        Ok(Compiled::amount(
            Expression::Adaptive { limiter },
            format!(
                "up to {} a second per node, preferring those with a rare operation{by}",
                counted(per_second, "trace", "traces")
            ),
        ))
    }

    /// Reads the `attributes` of a dynamic policy; returns the sources of its keys, and their description.
    fn keyed_attributes(&mut self, list: &Item<'_>) -> Result<(Sources, String), PolicyError> {
        let names = values::text_set(list)?;
        if names.len() > MAX_DYNAMIC_ATTRIBUTES {
            let count = names.len();
            return Err(list.error(format!(
                "has {count} attributes, the limit is {MAX_DYNAMIC_ATTRIBUTES}"
            )));
        }
        let mut sources = Sources::CLASSES;
        for name in &names {
            let known = &mut self.keyed_attributes;
            let position = known.iter().position(|other| other == name);
            let position = position.unwrap_or_else(|| {
                known.push(name.clone());
                known.len() - 1
            });
            if position >= MAX_DYNAMIC_KEYS {
                return Err(list.error(format!(
                    "the dynamic policies of the file have more than {MAX_DYNAMIC_KEYS} different attributes"
                )));
            }
            sources = sources.with(KeyedAttribute::new(position, name));
        }
        Ok((sources, format!(" or {}", values::quoted(&names))))
    }

    pub(crate) fn rate_limiting(
        &mut self,
        kind: &Item<'_>,
        fields: &mut Fields<'_>,
        parent: PolicyPath<'_>,
    ) -> Result<Compiled, PolicyError> {
        let rate = fields
            .required("spans_per_second")?
            .whole(1, MAX_POLICY_RATE)?;
        // By default one second's worth. The Collector's default is twice that; an import writes it explicitly.
        let burst = burst_capacity(fields)?.unwrap_or(rate);
        let spans = counted(rate, "span", "spans");
        let text = if burst == rate {
            format!("up to {spans} a second per node")
        } else {
            format!("up to {spans} a second per node, {burst} at once")
        };
        self.bucket(kind, parent, (rate, burst), (Cost::Spans, text))
    }

    pub(crate) fn bytes_limiting(
        &mut self,
        kind: &Item<'_>,
        fields: &mut Fields<'_>,
        parent: PolicyPath<'_>,
    ) -> Result<Compiled, PolicyError> {
        let rate = fields
            .required("bytes_per_second")?
            .size(1, MAX_POLICY_RATE)?;
        // The Collector's default burst: twice the rate.
        let burst = match fields.optional("burst_capacity") {
            Some(burst) => burst.size(1, 2 * MAX_POLICY_RATE)?,
            None => 2 * rate,
        };
        let text = format!("up to {rate} bytes a second per node, {burst} at once");
        self.bucket(kind, parent, (rate, burst), (Cost::Bytes, text))
    }

    fn bucket(
        &mut self,
        kind: &Item<'_>,
        parent: PolicyPath<'_>,
        (per_second, capacity): (u64, u64),
        (cost, text): (Cost, String),
    ) -> Result<Compiled, PolicyError> {
        let spec = LimiterSpec {
            name: parent.path.to_owned(),
            kind: LimiterKind::Bucket {
                per_second,
                capacity,
            },
        };
        let limiter = self.limiter(kind, spec)?;
        Ok(Compiled::amount(Expression::Bucket { limiter, cost }, text))
    }

    pub(crate) fn composite(
        &mut self,
        kind: &Item<'_>,
        fields: &mut Fields<'_>,
        parent: PolicyPath<'_>,
    ) -> Result<Compiled, PolicyError> {
        let total = fields
            .required("max_total_spans_per_second")?
            .whole(1, MAX_POLICY_RATE)?;
        let list = fields.required("composite_sub_policy")?;
        let mut subs: Vec<(String, Compiled)> = Vec::new();
        for item in list.list()? {
            let (name, compiled) = self.sub_policy(&item, parent)?;
            let name = name.ok_or_else(|| item.error("needs a `name` inside a composite"))?;
            if subs
                .iter()
                .any(|(known, _)| Some(known.as_str()) == name.node.scalar())
            {
                return Err(name.error("is the name of an earlier sub-policy too"));
            }
            subs.push((name.text()?.to_owned(), compiled));
        }
        let names: Vec<&str> = subs.iter().map(|(name, _)| name.as_str()).collect();
        let order = values::policy_order(fields.optional("policy_order"), &names)?;
        let percents = values::rate_allocation(fields.optional("rate_allocation"), &names)?;
        let mut shares = Vec::new();
        let mut texts = Vec::new();
        let mut subs: Vec<Option<(String, Compiled)>> = subs.into_iter().map(Some).collect();
        for index in order {
            // `policy_order` returns each index once.
            let Some((name, compiled)) = subs.get_mut(index).and_then(Option::take) else {
                continue;
            };
            let percent = percents.get(index).copied().unwrap_or_default();
            let rate = (total / 100 * percent + total % 100 * percent / 100).max(1);
            let spec = LimiterSpec {
                name: format!("{}/{name} (share)", parent.path),
                kind: LimiterKind::Bucket {
                    per_second: rate,
                    capacity: rate * BATCH_CAPACITY_SECONDS,
                },
            };
            texts.push(format!(
                "{name} up to {} a second ({})",
                counted(rate, "span", "spans"),
                compiled.text()
            ));
            shares.push(Share {
                expression: compiled.expression,
                limiter: self.limiter(kind, spec)?,
            });
        }
        Ok(Compiled::amount(
            Expression::Composite(shares),
            format!("the first that applies of: {}", texts.join("; ")),
        ))
    }
}

/// The capacity of a token bucket, if the policy sets one.
fn burst_capacity(fields: &mut Fields<'_>) -> Result<Option<u64>, PolicyError> {
    let burst = fields.optional("burst_capacity");
    burst
        .map(|burst| burst.whole(1, 2 * MAX_POLICY_RATE))
        .transpose()
}

pub(crate) fn probabilistic(fields: &mut Fields<'_>) -> Result<Compiled, PolicyError> {
    let percentage = fields.required("sampling_percentage")?.percentage()?;
    let salt = fields.optional("hash_salt");
    let salt = salt.as_ref().map(Item::text).transpose()?;
    let randomness = salt.map_or(Randomness::Trace, Randomness::salted);
    let expression = Expression::Sample {
        probability: from_percentage(percentage),
        randomness,
    };
    Ok(Compiled::amount(
        expression,
        format!("{percentage} % of traces by id"),
    ))
}
