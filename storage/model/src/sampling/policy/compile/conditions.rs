//! Compiles conditions on the spans of a trace and on its facts.

use std::collections::BTreeSet;

use super::values;
use super::{Compiled, Compiler};
use crate::amount::counted;
use crate::ids::check_tier_name;
use crate::ids::{InvalidTenant, TenantId, UnixNanos};
use crate::limits::MAX_TRACE_SPANS;
use crate::policy::decide::expression::Expression;
use crate::policy::decide::leaf::{LeafBits, LeafTest, ValueTest};
use crate::policy::error::PolicyError;
use crate::policy::yaml::fields::{Fields, Item};

impl Compiler {
    pub(crate) fn status_code(&mut self, fields: &mut Fields<'_>) -> Result<Compiled, PolicyError> {
        let list = fields.required("status_codes")?;
        let codes = values::status_codes(&list)?;
        let words: Vec<&str> = codes.iter().map(|code| code.as_str()).collect();
        let text = format!("a span's status is {}", words.join(" or "));
        self.leaf(&list, text, LeafTest::Status(codes))
    }

    pub(crate) fn string_attribute(
        &mut self,
        fields: &mut Fields<'_>,
    ) -> Result<Compiled, PolicyError> {
        let key = fields.required("key")?;
        let list = fields.required("values")?;
        let regex = flag(fields.optional("enabled_regex_matching"))?;
        let invert = flag(fields.optional("invert_match"))?;
        let (test, words) = if regex {
            values::patterns(&list, &mut self.regexes)?
        } else {
            values::texts(&list)?
        };
        let name = key.text()?.to_owned();
        let text = format!("a span's {name:?} {words}");
        let test = LeafTest::Attribute { key: name, test };
        Ok(self.leaf(&key, text, test)?.inverted(invert))
    }

    pub(crate) fn numeric_attribute(
        &mut self,
        fields: &mut Fields<'_>,
    ) -> Result<Compiled, PolicyError> {
        let key = fields.required("key")?;
        let min = fields.optional("min_value");
        let max = fields.optional("max_value");
        let invert = flag(fields.optional("invert_match"))?;
        if min.is_none() && max.is_none() {
            return Err(fields.error("min_value", "min_value or max_value is required"));
        }
        let low = min.as_ref().map_or(Ok(i64::MIN), Item::integer)?;
        let high = max.as_ref().map_or(Ok(i64::MAX), Item::integer)?;
        if let Some(max) = max.filter(|_| low > high) {
            return Err(max.error(format!("must be at least min_value, {low}, got {high}")));
        }
        let name = key.text()?.to_owned();
        let text = match (min.is_some(), high) {
            (true, i64::MAX) => format!("a span's {name:?} is at least {low}"),
            (true, _) => format!("a span's {name:?} is {low} to {high}"),
            (false, _) => format!("a span's {name:?} is at most {high}"),
        };
        let test = LeafTest::Attribute {
            key: name,
            test: ValueTest::Range {
                min: low,
                max: high,
            },
        };
        Ok(self.leaf(&key, text, test)?.inverted(invert))
    }

    pub(crate) fn boolean_attribute(
        &mut self,
        fields: &mut Fields<'_>,
    ) -> Result<Compiled, PolicyError> {
        let key = fields.required("key")?;
        let value = fields.required("value")?.boolean()?;
        let invert = flag(fields.optional("invert_match"))?;
        let name = key.text()?.to_owned();
        let text = format!("a span's {name:?} is {value}");
        let test = LeafTest::Attribute {
            key: name,
            test: ValueTest::Bool(value),
        };
        Ok(self.leaf(&key, text, test)?.inverted(invert))
    }

    pub(crate) fn trace_state(&mut self, fields: &mut Fields<'_>) -> Result<Compiled, PolicyError> {
        let key = fields.required("key")?;
        let values = values::text_set(&fields.required("values")?)?;
        let name = key.text()?.to_owned();
        let text = format!(
            "a span's trace state {name:?} is {}",
            values::quoted(&values)
        );
        self.leaf(&key, text, LeafTest::TraceState { key: name, values })
    }

    pub(crate) fn service(&mut self, fields: &mut Fields<'_>) -> Result<Compiled, PolicyError> {
        let list = fields.required("values")?;
        let services = values::text_set(&list)?;
        let text = format!("a span is of service {}", values::quoted(&services));
        self.leaf(&list, text, LeafTest::Service(services))
    }

    pub(crate) fn tier(&mut self, fields: &mut Fields<'_>) -> Result<Compiled, PolicyError> {
        let list = fields.required("values")?;
        for item in list.list()? {
            check_tier_name(item.text()?).map_err(|error| item.error(error))?;
        }
        let tiers = values::text_set(&list)?;
        let text = tier_clause(&tiers);
        let bit = self.tier_bit(&list, tiers)?;
        Ok(Compiled::condition(Expression::Tier(bit), text))
    }

    /// The bit of the condition that the tenant is of one of these tiers.
    pub(crate) fn tier_bit(
        &mut self,
        at: &Item<'_>,
        tiers: BTreeSet<String>,
    ) -> Result<LeafBits, PolicyError> {
        self.mentions_tiers = true;
        self.leaf_bit(at, &tier_clause(&tiers), LeafTest::Tier(tiers))
    }
}

fn tier_clause(tiers: &BTreeSet<String>) -> String {
    format!("its tenant is of tier {}", values::quoted(tiers))
}

fn flag(item: Option<Item<'_>>) -> Result<bool, PolicyError> {
    item.map_or(Ok(false), |item| item.boolean())
}

/// The bounds are the Collector's: `threshold_ms` is included when it stands alone, and excluded when an upper
/// threshold is given. Both are compared with whole milliseconds, so that adjacent ranges neither overlap nor leave a
/// gap.
pub(crate) fn latency(fields: &mut Fields<'_>) -> Result<Compiled, PolicyError> {
    const MAX_MS: u64 = i64::MAX.unsigned_abs() / UnixNanos::PER_MILLI;
    let threshold_ms = fields.required("threshold_ms")?.whole(0, MAX_MS)?;
    let upper = fields.optional("upper_threshold_ms");
    let upper_ms = upper
        .as_ref()
        .map(|item| item.whole(0, MAX_MS))
        .transpose()?;
    // 0 means no threshold, as in the Collector.
    let upper_ms = upper_ms.filter(|bound| *bound > 0);
    if let (Some(item), Some(bound)) = (&upper, upper_ms)
        && bound <= threshold_ms
    {
        return Err(item.error(format!(
            "must be more than threshold_ms, {threshold_ms}, got {bound}"
        )));
    }
    let (min_ms, text) = match upper_ms {
        Some(bound) => (
            threshold_ms + 1,
            format!("it took longer than {threshold_ms} ms and at most {bound} ms"),
        ),
        None => (threshold_ms, format!("it took at least {threshold_ms} ms")),
    };
    let expression = Expression::Duration {
        min_ms,
        max_ms: upper_ms,
    };
    Ok(Compiled::condition(expression, text))
}

pub(crate) fn span_count(fields: &mut Fields<'_>) -> Result<Compiled, PolicyError> {
    let bound = |item: &Item<'_>| item.whole(0, u64::from(MAX_TRACE_SPANS));
    let min = fields.optional("min_spans");
    let max = fields.optional("max_spans");
    let low = min.as_ref().map(bound).transpose()?.unwrap_or(0);
    // 0 means no limit, as in the Collector.
    let high = max.as_ref().map(bound).transpose()?.filter(|max| *max > 0);
    if low == 0 && high.is_none() {
        return Err(fields.error("min_spans", "min_spans or max_spans is required"));
    }
    if let (Some(max), Some(high)) = (&max, high)
        && high < low
    {
        return Err(max.error(format!("must be at least min_spans, {low}, got {high}")));
    }
    let text = match high {
        Some(high) => format!("it has {low} to {}", counted(high, "span", "spans")),
        None => format!("it has at least {}", counted(low, "span", "spans")),
    };
    // Fits: at most MAX_TRACE_SPANS, a u32.
    let number = |value: u64| u32::try_from(value).unwrap_or(u32::MAX);
    let expression = Expression::SpanCount {
        min: number(low),
        max: high.map(number),
    };
    Ok(Compiled::condition(expression, text))
}

pub(crate) fn tenant(fields: &mut Fields<'_>) -> Result<Compiled, PolicyError> {
    let mut tenants: Vec<TenantId> = Vec::new();
    for item in fields.required("values")?.list()? {
        let tenant = item.text()?.parse();
        tenants.push(tenant.map_err(|error: InvalidTenant| item.error(error.to_string()))?);
    }
    let names: Vec<String> = tenants
        .iter()
        .map(|name| format!("{:?}", name.as_str()))
        .collect();
    let text = format!("it is of tenant {}", names.join(" or "));
    Ok(Compiled::condition(Expression::Tenant(tenants), text))
}
