//! A policy set: a compiled policy file, and the decisions that it makes.

use std::collections::BTreeSet;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::DEFAULT_POLICY;
use super::compile::{Compiler, PolicyPath, condition_only, name_of};
use super::decide::bound::BoundPolicy;
use super::decide::expression::{Class, Expression, Levels};
use super::decide::facts::TraceFacts;
use super::decide::leaf::{Leaf, LeafTest, SERVICE_KEY, ValueTest};
use super::decide::priority::Priorities;
use super::decide::tiers::TierBits;
use super::error::PolicyError;
use super::flows::{Flows, LINKED};
use super::import::find::explain;
use super::limiters::{LimiterKind, LimiterSpec};
use super::other_types::Effect;
use super::yaml::fields::{Fields, Item};
use super::yaml::tree::{self, Place};
use crate::amount::format_period_ms;
use crate::ids::TenantId;
use crate::interest::Interests;
use crate::limits::{MAX_DECISION_MS, MAX_POLICIES, MIN_DECISION_MS};
use crate::predicate::Predicate;
use crate::query::Field;
use crate::verdict::{CERTAIN, LimiterReading, reserved_name};

/// Default of `decision.idle`: SDKs export every 5 s by default.
const DEFAULT_IDLE_MS: u64 = 10_000;
/// Default of `decision.max_age`.
const DEFAULT_MAX_AGE_MS: u64 = 60_000;

/// A compiled policy file.
///
/// A drop policy that applies drops the trace. Otherwise the trace is kept when any policy votes to keep it. If
/// several do, the one with the greatest probability is recorded as the deciding one, and between equals the first in
/// the file. Rate limits are read only when no policy without one keeps the trace for certain, and only the deciding
/// policy takes tokens from its bucket.
#[derive(Debug)]
pub struct PolicySet {
    version: u32,
    yaml: String,
    fingerprint: u64,
    idle_ms: u64,
    max_age_ms: u64,
    policies: Vec<Policy>,
    leaves: Vec<Leaf>,
    limiters: Vec<LimiterSpec>,
    priorities: Priorities,
    tiers: TierBits,
    flows: Option<Flows>,
    whole_keys: BTreeSet<String>,
    keyed_attributes: Vec<String>,
    has_dynamic: bool,
}

#[derive(Debug)]
pub(super) struct Policy {
    name: String,
    role: Role,
    pub(super) expression: Expression,
    text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Drop,
    /// Keeps traces by their facts and trace id alone.
    Keep,
    /// Keeps traces as long as a limiter allows it.
    KeepWithinLimit,
}

impl PolicySet {
    /// Compiles a policy file (`docs/reference/policies.md`). `version` is the number under which verdicts name it.
    ///
    /// # Errors
    /// Anything that the file may not say, with line, column and field.
    pub fn parse(yaml: &str, version: u32) -> Result<Self, PolicyError> {
        Self::compile(yaml, version).map_err(|error| explain(yaml, error))
    }

    /// Compiles a policy file that is to be applied, with a check that it keeps any traces at all. A file that is
    /// already active is never refused for that.
    ///
    /// # Errors
    /// As [`Self::parse`], and for a file with which no trace would ever be kept.
    pub fn parse_new(yaml: &str, version: u32) -> Result<Self, PolicyError> {
        let set = Self::parse(yaml, version)?;
        set.keeps_something()
            .map_err(|reason| PolicyError::new(Place::default(), "policies", reason))?;
        Ok(set)
    }

    /// Returns an error with the reason when no trace would ever be kept. It checks only the types of the policies: a
    /// sampler with 0 percent is considered intended.
    pub(crate) fn keeps_something(&self) -> Result<(), String> {
        let everything =
            |policy: &&Policy| policy.role == Role::Drop && policy.expression.is_always();
        if let Some(policy) = self.policies.iter().find(everything) {
            return Err(format!(
                "`{}` drops every trace, whatever the other policies say: give it a condition or remove it",
                policy.name
            ));
        }
        if self.policies.iter().all(|policy| policy.role == Role::Drop) {
            return Err(
                "with `drop` policies alone no trace is ever kept: add one that keeps the others, such as \
                 `- {name: others, type: always_sample}`"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Like [`Self::parse`], without the hint for users who pass a Collector file.
    pub(crate) fn compile(yaml: &str, version: u32) -> Result<Self, PolicyError> {
        let tree = tree::parse(yaml)?;
        let mut fields = Item::root(&tree).fields()?;
        let (idle_ms, max_age_ms) = decision_times(fields.optional("decision"))?;
        let mut compiler = Compiler::default();
        let policies = policies(&fields.required("policies")?, &mut compiler)?;
        let priorities = Priorities::parse(fields.optional("priorities"), &mut compiler)?;
        let flows = flows(fields.optional("flows"), &policies)?;
        fields.finish("the policy file")?;
        let mut limiters = compiler.limiters.iter();
        let has_dynamic = limiters.any(|spec| matches!(spec.kind, LimiterKind::Dynamic { .. }));
        Ok(Self {
            version,
            has_dynamic,
            keyed_attributes: compiler.keyed_attributes,
            yaml: yaml.to_owned(),
            fingerprint: xxh3_64(yaml.as_bytes()),
            idle_ms,
            max_age_ms,
            policies,
            tiers: TierBits::new(&compiler.leaves),
            flows: flows.filter(|flows| flows.traces > 0),
            whole_keys: compiler.whole_keys,
            leaves: compiler.leaves,
            limiters: compiler.limiters,
            priorities,
        })
    }

    /// The version given to [`Self::parse`].
    #[must_use]
    pub fn version(&self) -> u32 {
        self.version
    }

    /// The text of the file, comments included.
    #[must_use]
    pub fn yaml(&self) -> &str {
        &self.yaml
    }

    /// The name of a policy by its ordinal in a verdict; empty for an unknown ordinal.
    #[must_use]
    pub fn policy_name(&self, ordinal: u16) -> &str {
        match self.policies.get(usize::from(ordinal)) {
            Some(policy) => &policy.name,
            None => reserved_name(ordinal).unwrap_or_default(),
        }
    }

    /// A description of each policy, one line each.
    #[must_use]
    pub fn describe(&self) -> Vec<String> {
        let line = |policy: &Policy| match policy.role {
            Role::Drop => format!("{}: drop {}", policy.name, policy.text),
            Role::Keep | Role::KeepWithinLimit => format!("{}: keep {}", policy.name, policy.text),
        };
        let lines = self.policies.iter().map(line);
        lines.chain(self.flows.map(Flows::describe)).collect()
    }

    /// True when the policies are those of [`DEFAULT_POLICY`], whatever the comments, times and flows are. A cluster that
    /// was founded before the type `dynamic` existed has `throughput` in its place.
    #[must_use]
    pub fn is_default(&self) -> bool {
        let earlier = DEFAULT_POLICY
            .replace("type: dynamic", "type: throughput")
            .replace("attributes:", "# attributes:");
        let texts = |set: &Self| Vec::from_iter(set.policies.iter().map(|one| one.text.clone()));
        let keeps_only = self.with_role(Role::Drop).next().is_none();
        let mut defaults = [DEFAULT_POLICY, &earlier].into_iter();
        keeps_only
            && defaults
                .any(|yaml| Self::compile(yaml, 0).is_ok_and(|set| texts(&set) == texts(self)))
    }

    /// The bounds for keeping linked traces; `None` if none are kept.
    #[must_use]
    pub fn flows(&self) -> Option<Flows> {
        self.flows
    }

    /// The names of the policies with a condition that a value of another type can meet, such as the text `"503"` for a
    /// range of numbers. In the Collector, no such value does.
    #[must_use]
    pub fn matching_other_types(&self) -> Vec<&str> {
        self.names_where(|_, effect| effect.is_any())
    }

    /// The policies among [`Self::matching_other_types`] by which such a value can cause a trace to be dropped.
    #[must_use]
    pub fn dropping_more_by_value(&self) -> Vec<&str> {
        self.names_where(|role, effect| match role {
            Role::Drop => effect.holds_more,
            Role::Keep | Role::KeepWithinLimit => effect.holds_less,
        })
    }

    fn names_where(&self, is_named: impl Fn(Role, Effect) -> bool) -> Vec<&str> {
        let effect = |policy: &Policy| Effect::on(&policy.expression, &self.leaves);
        let policies = self.policies.iter();
        let named = policies.filter(|policy| is_named(policy.role, effect(policy)));
        named.map(|policy| policy.name.as_str()).collect()
    }

    /// A trace is decided when its root has ended and no span arrived for this long, in milliseconds.
    #[must_use]
    pub fn decision_idle_ms(&self) -> u64 {
        self.idle_ms
    }

    /// A trace is decided when it was open for this long, in milliseconds.
    #[must_use]
    pub fn decision_max_age_ms(&self) -> u64 {
        self.max_age_ms
    }

    /// The attribute keys that policies other than filters read, ascending and distinct. They are added to the
    /// [`Interests`]. `service.name` is excluded, because the scanner always reports it.
    #[must_use]
    pub fn keys(&self) -> Vec<&str> {
        let mut keys: Vec<&str> = self
            .leaves
            .iter()
            .filter_map(|leaf| match &leaf.test {
                LeafTest::Attribute { key, .. } => Some(key.as_str()),
                _ => None,
            })
            .chain(self.keyed_attributes.iter().map(String::as_str))
            .filter(|key| *key != SERVICE_KEY)
            .collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// The services that conditions name in full, apart from those in [`Self::filters`].
    pub fn services(&self) -> impl Iterator<Item = &str> {
        let named = self.leaves.iter().filter_map(|leaf| match &leaf.test {
            LeafTest::Service(names) => Some(names),
            LeafTest::Attribute {
                key,
                test: ValueTest::Equal(names),
            } if key == SERVICE_KEY => Some(names),
            _ => None,
        });
        named.flatten().map(String::as_str)
    }

    /// The `attributes` of all `dynamic` policies.
    pub(crate) fn keyed_attributes(&self) -> &[String] {
        &self.keyed_attributes
    }

    /// True when a decision reads [`TraceFacts::keys`], even for a tenant without a budget.
    #[must_use]
    pub fn has_dynamic(&self) -> bool {
        self.has_dynamic
    }

    /// The keys for [`Interests::with_whole`]: those that filters read, and those of the maps that may contain them.
    pub fn whole_keys(&self) -> impl Iterator<Item = &str> {
        self.whole_keys.iter().map(String::as_str)
    }

    /// The distinct filters of the policies with the type `traceql`.
    pub fn filters(&self) -> impl Iterator<Item = &Predicate> {
        self.leaves.iter().filter_map(|leaf| match &leaf.test {
            LeafTest::Filter(predicate, _) => Some(predicate),
            _ => None,
        })
    }

    /// The attribute keys that any condition names.
    pub(crate) fn named_keys(&self) -> BTreeSet<String> {
        let mut keys: BTreeSet<String> = self.keys().into_iter().map(str::to_owned).collect();
        for filter in self.filters() {
            filter.visit_fields(&mut |field| {
                if let Field::Attribute(_, key) = field {
                    keys.insert(key.clone());
                }
            });
        }
        keys
    }

    /// The conditions on the tier of a tenant, those of the priorities included.
    #[must_use]
    pub fn tiers(&self) -> &TierBits {
        &self.tiers
    }

    /// Resolves the attribute keys to the numbers that they have in the interests.
    #[must_use]
    pub fn bind(self: &Arc<Self>, interests: &Interests) -> BoundPolicy {
        BoundPolicy::new(Arc::clone(self), interests)
    }

    /// The policy whose rate limit was reached when a trace was dropped; `None` if no policy keeps such traces.
    #[must_use]
    pub fn reached_limit(&self, readings: &[LimiterReading]) -> Option<&str> {
        // A limit is read last, so nothing else stood in the way.
        let read = readings.iter();
        let mut limits = read.filter_map(|reading| self.limiters.get(usize::from(reading.limiter)));
        limits.next().map(|limit| limit.name.as_str())
    }

    /// True when the trace would be kept and no later span can change that or the recorded probability. A keep by a
    /// rate limit is never final, and neither is one that a drop policy could still override.
    #[must_use]
    pub fn keep_is_final(&self, facts: &TraceFacts<'_>) -> bool {
        let mut drops = self.with_role(Role::Drop);
        if !drops.all(|(_, policy)| policy.expression.is_finally_false(facts)) {
            return false;
        }
        let nothing = &mut |_| 0;
        let mut levels = Levels::new(nothing);
        let best = self
            .with_role(Role::Keep)
            .filter(|(_, policy)| policy.expression.is_finally_true(facts))
            .map(|(_, policy)| policy.expression.vote(facts, &mut levels).probability())
            .max();
        let Some(best) = best else {
            return false;
        };
        // Another policy that could still record a greater probability would make the recorded one wrong.
        let surpassable = |policy: &Policy| {
            policy.role != Role::Drop
                && policy.expression.max_probability() > best
                && !policy.expression.is_finally_false(facts)
        };
        best == CERTAIN || !self.policies.iter().any(surpassable)
    }

    /// The rank in which a node under memory pressure decides the trace early, from 0 (first) to 3 (last). Traces
    /// with an error have 3; others have the highest priority of their services, else that of their tenant, else that
    /// of its tier, else 1 (normal).
    #[must_use]
    pub fn priority(&self, facts: &TraceFacts<'_>) -> u8 {
        self.priorities.of(facts)
    }

    /// True when `priorities.tenants`, else `priorities.tiers`, gives a tenant of this tier the priority `low`.
    #[must_use]
    pub fn has_low_priority(&self, tenant: &TenantId, tier: &str) -> bool {
        self.priorities.is_low(tenant, self.tiers.of(tier))
    }

    /// True when every trace of a tenant of this tier has a recorded chance to be kept, so that the kept traces and
    /// their probabilities stand for all.
    #[must_use]
    pub fn represents_all(&self, tenant: &TenantId, tier: &str) -> bool {
        let tier = self.tiers.of(tier);
        let (drops, keeps): (Vec<&Policy>, Vec<&Policy>) = self
            .policies
            .iter()
            .partition(|policy| policy.role == Role::Drop);
        drops
            .iter()
            .all(|one| one.expression.excludes(tenant, tier))
            && keeps
                .iter()
                .any(|one| one.expression.samples_all(tenant, tier))
    }

    /// The names of the policies that give every trace of a tenant a recorded chance, unless a `drop` policy removes it.
    /// Those for some tiers only are not among them.
    #[must_use]
    pub fn samplers(&self, tenant: &TenantId) -> Vec<String> {
        let keeps = self.policies.iter().filter(|one| one.role != Role::Drop);
        let samplers = keeps.filter(|one| one.expression.samples_all(tenant, 0));
        samplers.map(|one| one.name.to_string()).collect()
    }

    /// True when a sampler has a `hash_salt`, and so decides independently of earlier samplers.
    #[must_use]
    pub fn has_salt(&self) -> bool {
        self.policies.iter().any(|one| one.expression.has_salt())
    }

    /// A hash of the file.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    pub(crate) fn leaves(&self) -> &[Leaf] {
        &self.leaves
    }

    pub(crate) fn limiters(&self) -> &[LimiterSpec] {
        &self.limiters
    }

    pub(super) fn with_role(&self, role: Role) -> impl Iterator<Item = (u16, &Policy)> {
        (0u16..)
            .zip(&self.policies)
            .filter(move |(_, policy)| policy.role == role)
    }
}

fn decision_times(item: Option<Item<'_>>) -> Result<(u64, u64), PolicyError> {
    let Some(item) = item else {
        return Ok((DEFAULT_IDLE_MS, DEFAULT_MAX_AGE_MS));
    };
    let mut fields: Fields<'_> = item.fields()?;
    let (idle, max_age) = (fields.optional("idle"), fields.optional("max_age"));
    fields.finish("decision")?;
    let time = |item: &Option<Item<'_>>, default: u64| match item {
        Some(item) => item.duration_ms(MIN_DECISION_MS, MAX_DECISION_MS),
        None => Ok(default),
    };
    let max_age_ms = time(&max_age, DEFAULT_MAX_AGE_MS)?;
    let idle_ms = time(&idle, DEFAULT_IDLE_MS.min(max_age_ms))?;
    if idle_ms > max_age_ms {
        let [most, got] = [max_age_ms, idle_ms].map(format_period_ms);
        let message = format!("must be at most max_age, {most}, got {got}");
        return Err(idle.unwrap_or(item).error(message));
    }
    Ok((idle_ms, max_age_ms))
}

fn flows(item: Option<Item<'_>>, policies: &[Policy]) -> Result<Option<Flows>, PolicyError> {
    match item {
        Some(item) if policies.iter().any(|policy| policy.name == LINKED) => Err(item.error(
            format!("shows its traces as kept by `{LINKED}`: rename the policy of that name"),
        )),
        item => item.as_ref().map(Flows::parse).transpose(),
    }
}

fn policies(list: &Item<'_>, compiler: &mut Compiler) -> Result<Vec<Policy>, PolicyError> {
    let items = list.list()?;
    if items.len() > MAX_POLICIES {
        return Err(list.error(format!(
            "has {} policies, the limit is {MAX_POLICIES}",
            items.len()
        )));
    }
    let mut policies: Vec<Policy> = Vec::new();
    for item in &items {
        let policy = policy(item, compiler, &policies)?;
        policies.push(policy);
    }
    Ok(policies)
}

fn policy(
    item: &Item<'_>,
    compiler: &mut Compiler,
    earlier: &[Policy],
) -> Result<Policy, PolicyError> {
    let mut fields = item.fields()?;
    let name_item = fields.required("name")?;
    let name = name_of(&name_item)?;
    if earlier.iter().any(|known| known.name == name) {
        return Err(name_item.error(format!("`{name}` is the name of an earlier policy too")));
    }
    let kind = fields.required("type")?;
    let parent = PolicyPath {
        path: name,
        depth: 1,
    };
    let (role, compiled) = if kind.node.scalar() == Some("drop") {
        let list = fields.required("drop_sub_policy")?;
        let compiled = compiler.all(&list, parent)?;
        condition_only(&compiled, &list, "drop")?;
        fields.finish("drop")?;
        (Role::Drop, compiled)
    } else {
        let compiled = compiler.policy(&kind, fields, parent)?;
        match compiled.expression.class() {
            Class::Condition | Class::Sampled => (Role::Keep, compiled),
            Class::Limited => (Role::KeepWithinLimit, compiled),
        }
    };
    Ok(Policy {
        name: name.to_owned(),
        role,
        text: compiled.text(),
        expression: compiled.expression,
    })
}
