//! The replicated settings in compiled form, as this node applies them.

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use spandrel_assembler::CompiledSettings;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::policy::{Limiters, PolicyError, PolicySet};
use spandrel_model::settings::{IndexedKeys, Kind};
use spandrel_model::tenancy::Limit;
use spandrel_model::verdict::{NO_POLICY, VerdictRecord, reserved_name};
use spandrel_raft::ClusterState;

use super::history::{newest_policies_since, policy_versions};

/// Compiles the settings of a state. `earlier` are the policy sets that entries may still refer to.
pub fn compile(
    state: &ClusterState,
    earlier: &[Arc<PolicySet>],
) -> Result<CompiledSettings, PolicyError> {
    let set = PolicySet::parse(&state.policy.yaml, state.policy.version)?;
    let mut sets: Vec<Arc<PolicySet>> = earlier.to_vec();
    sets.retain(|other| other.version() != state.policy.version);
    sets.push(Arc::new(set));
    let settings = CompiledSettings::new(IndexedKeys::of(state).keys(), &sets);
    Ok(settings.with_keys_version(keys_version(state)))
}

fn keys_version(state: &ClusterState) -> u32 {
    let document = state.document(Kind::INDEXED_KEYS, "");
    document.map_or(0, |document| document.version)
}

pub struct SettingsInForce {
    settings: RwLock<Arc<CompiledSettings>>,
    /// The use of the policies' rate limits.
    pub limiters: Mutex<Limiters>,
}

impl SettingsInForce {
    pub fn new(settings: Arc<CompiledSettings>) -> Self {
        Self {
            limiters: Mutex::new(Limiters::new(settings.current().set())),
            settings: RwLock::new(settings),
        }
    }

    pub fn load(&self) -> Arc<CompiledSettings> {
        Arc::clone(&self.settings.read())
    }

    /// Applies the settings of a state, unless these or newer ones are in force.
    pub fn adopt(&self, state: &ClusterState) -> Result<(), PolicyError> {
        let settings = self.load();
        let (policy, keys) = settings.versions();
        if state.policy.version > policy || keys_version(state) > keys {
            let earlier: Vec<Arc<PolicySet>> = settings.sets().cloned().collect();
            self.replace(Arc::new(compile(state, &earlier)?));
        }
        Ok(())
    }

    /// Replaces the settings in force by newer ones; ignores older ones.
    fn replace(&self, settings: Arc<CompiledSettings>) {
        let mut current = self.settings.write();
        let (before, after) = (current.versions(), settings.versions());
        if after.0 < before.0 || after.1 < before.1 {
            return;
        }
        self.limiters.lock().adopt(settings.current().set());
        *current = settings;
    }

    /// Whether samples represent all traces of a tenant since an instant. A policy set that is no longer held may have
    /// dropped any.
    pub fn represents_all(
        &self,
        state: &ClusterState,
        tenant: &TenantId,
        tier: &str,
        since: UnixNanos,
    ) -> bool {
        let settings = self.load();
        policy_versions(state, since).all(|version| {
            let set = settings.policy(version).set();
            set.version() == version && set.represents_all(tenant, tier)
        })
    }

    /// The instant since which all policy sets in force are still held, and have no `hash_salt`.
    pub fn unsalted_since(&self, state: &ClusterState) -> Option<UnixNanos> {
        let settings = self.load();
        let unsalted = (1..=state.policy.version).rev().take_while(|version| {
            let set = settings.policy(*version).set();
            set.version() == *version && !set.has_salt()
        });
        newest_policies_since(state, unsalted.count())
    }

    /// The policy that would have kept a trace but for its rate limit, or the name of the budget that dropped it. Empty
    /// if there is none, or if the policy's set is no longer held.
    pub fn limited_by(&self, record: &VerdictRecord) -> String {
        if record.is_over_budget() {
            return Limit::KeptBytesPerDay.name().to_owned();
        }
        let settings = self.load();
        let set = settings.policy(record.policy_version).set();
        if record.policy != NO_POLICY || set.version() != record.policy_version {
            return String::new();
        }
        let limited = set.limited_by(&record.facts(), &record.limiters);
        limited.unwrap_or_default().to_owned()
    }

    /// The name of the policy that decided; its number if the set is no longer held.
    pub fn policy_name(&self, record: &VerdictRecord) -> Arc<str> {
        let settings = self.load();
        let set = settings.policy(record.policy_version).set();
        if reserved_name(record.policy).is_some() || set.version() == record.policy_version {
            Arc::from(set.policy_name(record.policy))
        } else {
            Arc::from(format!(
                "#{} of version {}",
                record.policy, record.policy_version
            ))
        }
    }
}
