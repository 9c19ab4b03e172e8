//! The only function that changes the replicated state. It is pure, so that every node gets the same state from the
//! same log, and each command is applied in full or not at all.

use spandrel_model::edits::AttributeRule;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::limits::{MAX_ATTRIBUTE_KEY_BYTES, MAX_ATTRIBUTE_RULES, MAX_TENANTS};

use super::retired::{SpanLimits, TenantSettings};
use super::settings::{
    AttributeSettings, AttributesChange, PolicyChange, PolicyDocument, ReplicationChange,
    RetentionChange,
};
use super::{Applied, ClusterSeed, ClusterState, Command, Conflict, JoinToken};
use crate::limits::{
    MAX_INDEXED_KEYS, MAX_JOIN_TOKENS, MAX_KEY_BYTES, MAX_POLICY_BYTES, MAX_REPLICATION,
    MAX_RETENTION_SECONDS, MAX_SHARDS, MIN_RETENTION_SECONDS,
};

mod nodes;
mod shards;
mod tenancy;

impl ClusterState {
    /// Applies a command. The outcome depends on the state and the command alone.
    ///
    /// # Errors
    /// The [`Conflict`]; the state is then as before.
    pub fn apply(&mut self, command: &Command) -> Result<Applied, Conflict> {
        if let Command::SeedCluster(seed) = command {
            return self.found(seed);
        }
        if !self.is_seeded() {
            return Err(Conflict::NotSeeded);
        }
        match command {
            Command::SeedCluster(seed) => self.found(seed),
            Command::ApplyPolicy(change) => self.apply_policy(change),
            Command::SetRetention(change) => self.set_retention(*change),
            Command::SetReplication(change) => self.set_replication(*change),
            Command::SetAttributes(change) => self.set_attributes(change),
            Command::SetLimits(change) => change.apply(self),
            Command::CreateTenant(tenant) => self.create_tenant(tenant),
            Command::SetTenant(change) => change.apply(self),
            Command::AdmitNode {
                disk_id,
                addresses,
                zone,
            } => self.admit_node(*disk_id, addresses, zone),
            Command::RegisterNode(registration) => self.register_node(registration, None),
            Command::RegisterStart {
                registration,
                start_id,
            } => self.register_node(registration, Some(start_id)),
            Command::RenewStartId { node, start_id } => self.renew_start_id(*node, start_id),
            Command::SetNodeState {
                node,
                expected_incarnation,
                expected,
                state,
            } => self.set_node_state(*node, *expected_incarnation, *expected, *state),
            Command::Drain {
                node,
                expected_epoch,
            } => self.drain(*node, *expected_epoch),
            Command::RemoveNode {
                node,
                expected_incarnation,
            } => self.remove_node(*node, *expected_incarnation),
            Command::StartShards { records } => self.start_shards(records),
            Command::SetShards { changes } => self.set_shards(changes),
            Command::SetHolders { changes } => self.set_holders(changes),
            Command::ForgetBuckets { before } => Ok(self.forget_buckets(*before)),
            Command::AddJoinToken { token, now } => self.add_join_token(*token, *now),
            Command::Change(change) => self.change(change),
        }
    }

    fn found(&mut self, seed: &ClusterSeed) -> Result<Applied, Conflict> {
        if self.is_seeded() {
            return Err(Conflict::AlreadySeeded {
                cluster_id: self.cluster_id,
            });
        }
        if seed.cluster_id == 0 {
            return Err(Conflict::invalid("cluster_id", "must not be 0"));
        }
        let legal_shards = seed.shards.is_power_of_two() && seed.shards <= MAX_SHARDS;
        if !legal_shards {
            return Err(out_of_range(
                "shards",
                format!("a power of two, 1 to {MAX_SHARDS}"),
                seed.shards.into(),
            ));
        }
        check_replication(seed.replication)?;
        check_retention(seed.retention_seconds)?;
        check_policy(&seed.policy_yaml)?;
        *self = Self {
            cluster_id: seed.cluster_id,
            routing_key: seed.routing_key,
            shards: seed.shards,
            replication: seed.replication,
            retention_seconds: seed.retention_seconds,
            policy: PolicyDocument {
                version: 1,
                yaml: seed.policy_yaml.clone(),
            },
            attributes: AttributeSettings::default(),
            limits: SpanLimits::default(),
            tenants: [(TenantId::default(), TenantSettings::default())].into(),
            next_node: 1,
            applied_index: self.applied_index,
            ..Self::default()
        };
        Ok(Applied::Done)
    }

    fn apply_policy(&mut self, change: &PolicyChange) -> Result<Applied, Conflict> {
        let version = next_version(
            "policy version",
            change.expected_version,
            self.policy.version,
        )?;
        check_policy(&change.yaml)?;
        let yaml = change.yaml.clone();
        self.policy = PolicyDocument { version, yaml };
        Ok(Applied::Version(version))
    }

    fn set_retention(&mut self, change: RetentionChange) -> Result<Applied, Conflict> {
        let expected = change.expected_seconds;
        unchanged("retention_seconds", expected, self.retention_seconds)?;
        check_retention(change.seconds)?;
        self.retention_seconds = change.seconds;
        Ok(Applied::Done)
    }

    fn set_replication(&mut self, change: ReplicationChange) -> Result<Applied, Conflict> {
        let expected = change.expected.into();
        unchanged("replication", expected, self.replication.into())?;
        check_replication(change.replication)?;
        self.replication = change.replication;
        Ok(Applied::Done)
    }

    fn set_attributes(&mut self, change: &AttributesChange) -> Result<Applied, Conflict> {
        let expected = change.expected_version;
        let version = next_version("attributes version", expected, self.attributes.version)?;
        check_rules(&change.rules)?;
        check_indexed_keys(&change.indexed_keys)?;
        self.attributes = AttributeSettings {
            version,
            rules: change.rules.clone(),
            indexed_keys: change.indexed_keys.clone(),
        };
        Ok(Applied::Version(version))
    }

    fn create_tenant(&mut self, tenant: &TenantId) -> Result<Applied, Conflict> {
        if self.tenants.contains_key(tenant) {
            return Ok(Applied::Unchanged);
        }
        if self.tenants.len() >= MAX_TENANTS {
            return Err(too_many("tenants", MAX_TENANTS));
        }
        self.tenants
            .insert(tenant.clone(), TenantSettings::default());
        Ok(Applied::Done)
    }

    fn add_join_token(&mut self, token: JoinToken, now: UnixNanos) -> Result<Applied, Conflict> {
        let live = |expires: &UnixNanos| *expires > now;
        if !live(&token.expires) {
            return Err(Conflict::invalid(
                "expires",
                "the token has expired already",
            ));
        }
        let others = self.join_tokens.iter();
        let others = others.filter(|(hash, expires)| **hash != token.hash && live(expires));
        if others.count() >= MAX_JOIN_TOKENS {
            return Err(too_many("join tokens", MAX_JOIN_TOKENS));
        }
        self.join_tokens.retain(|_, expires| live(expires));
        self.join_tokens.insert(token.hash, token.expires);
        Ok(Applied::Done)
    }
}

fn unchanged(field: &str, expected: u64, actual: u64) -> Result<(), Conflict> {
    if expected == actual {
        return Ok(());
    }
    Err(Conflict::Changed {
        field: field.to_owned(),
        expected,
        actual,
    })
}

pub(super) fn next_version(field: &str, expected: u32, actual: u32) -> Result<u32, Conflict> {
    unchanged(field, expected.into(), actual.into())?;
    actual
        .checked_add(1)
        .ok_or_else(|| out_of_range(field, format!("below {}", u32::MAX), actual.into()))
}

fn out_of_range(field: &str, limit: String, actual: u64) -> Conflict {
    Conflict::OutOfRange {
        field: field.to_owned(),
        limit,
        actual,
    }
}

fn too_many(what: &str, limit: usize) -> Conflict {
    Conflict::TooMany {
        what: what.to_owned(),
        limit: limit as u64,
    }
}

pub(super) fn in_range(
    field: &str,
    unit: &str,
    range: (u64, u64),
    value: u64,
) -> Result<(), Conflict> {
    let (low, high) = range;
    if (low..=high).contains(&value) {
        return Ok(());
    }
    Err(out_of_range(field, format!("{low} to {high}{unit}"), value))
}

fn check_replication(replication: u8) -> Result<(), Conflict> {
    let range = (1, u64::from(MAX_REPLICATION));
    in_range("replication", " replicas", range, replication.into())
}

fn check_retention(seconds: u64) -> Result<(), Conflict> {
    let range = (MIN_RETENTION_SECONDS, MAX_RETENTION_SECONDS);
    in_range("retention_seconds", " seconds", range, seconds)
}

fn check_policy(yaml: &str) -> Result<(), Conflict> {
    let range = (1, MAX_POLICY_BYTES as u64);
    in_range("policy", " bytes", range, yaml.len() as u64)
}

fn check_rules(rules: &[AttributeRule]) -> Result<(), Conflict> {
    if rules.len() > MAX_ATTRIBUTE_RULES {
        let message = format!(
            "there are {} rules, the limit is {MAX_ATTRIBUTE_RULES}",
            rules.len()
        );
        return Err(Conflict::invalid("attributes", message));
    }
    let is_valid = |key: &str| {
        (1..=MAX_ATTRIBUTE_KEY_BYTES).contains(&key.len())
            && !key.strip_suffix('*').unwrap_or(key).contains('*')
    };
    match rules.iter().position(|rule| !is_valid(&rule.key)) {
        None => Ok(()),
        Some(index) => Err(Conflict::invalid(
            "attributes",
            format!(
                "key of attribute rule {index} must be 1 to {MAX_ATTRIBUTE_KEY_BYTES} bytes with `*` only at its end"
            ),
        )),
    }
}

fn check_indexed_keys(keys: &[String]) -> Result<(), Conflict> {
    if keys.len() > MAX_INDEXED_KEYS {
        return Err(too_many("indexed keys", MAX_INDEXED_KEYS));
    }
    for (position, key) in keys.iter().enumerate() {
        in_range(
            "indexed key",
            " bytes",
            (1, MAX_KEY_BYTES as u64),
            key.len() as u64,
        )?;
        if keys.iter().take(position).any(|earlier| earlier == key) {
            return Err(Conflict::invalid(
                "indexed_keys",
                format!("`{key}` stands twice"),
            ));
        }
    }
    Ok(())
}
