//! Actions of operators while spans arrive: they change the policy and retentions, and promote traces.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ports::{Admin, Query};
use spandrel_model::settings::{ClusterSetting, Kind, PolicyFile, Stored};
use spandrel_model::tenancy::{Author, Consent, Limit, LimitsFile, Setting, Tenants};

use crate::check::{Violation, record_promotion, violation};
use crate::faults::FaultKind;
use crate::random::{Stream, stream};
use crate::world::World;

/// Puts the next policy of the plan in force.
pub(crate) async fn change_policy(
    world: &World,
    admin: &Arc<dyn Admin>,
) -> Result<Stored, PortError> {
    let version = admin.settings().current(Kind::POLICY).version;
    let policy = PolicyFile::parse(&world.plan.policy_yaml_of(u64::from(version)))?;
    admin.set(&Author::default(), &policy).await
}

/// Changes the policy again and again.
pub(crate) async fn reload(world: Arc<World>, admin: Arc<dyn Admin>, every_ms: u64) {
    loop {
        tokio::time::sleep(Duration::from_millis(every_ms)).await;
        match change_policy(&world, &admin).await {
            Ok(applied) => {
                world.note(format!("policy {} is in force", applied.version));
                world.fired(FaultKind::PolicyChange);
                world.policies().insert(applied.version, applied.text);
            }
            Err(error) => world.note(format!("the policy is not changed: {error}")),
        }
    }
}

/// Puts the tenants whose retention is not that of the cluster into tiers. Does nothing the second time.
pub(crate) async fn set_tiers(world: &World, port: Arc<dyn Tenants>) -> Result<(), Violation> {
    let mut file = LimitsFile::default();
    for tenant in &world.tenants {
        let seconds = world.plan.retention_of(tenant);
        if seconds != world.plan.retention_seconds {
            let name = format!("keeps-{seconds}");
            let tier = file.tiers.entry(name.clone()).or_default();
            tier.limits.insert(Limit::Retention, Setting::Of(seconds));
            file.tenants.entry(tenant.clone()).or_default().tier = Some(name);
        }
    }
    let applied = port
        .apply_limits(&Author::default(), file, Consent::Change)
        .await;
    let applied = applied.map_err(|error| violation("answer", format!("tiers: {error}")))?;
    for change in applied.differences {
        world.note(format!("{}: {}", change.setting, change.after));
    }
    Ok(())
}

/// Promotes one trace after the other.
pub(crate) async fn promote(world: Arc<World>, query: Arc<dyn Query>, every_ms: u64) {
    let mut random = stream(world.plan.seed ^ world.elapsed_ms(), Stream::Operators);
    loop {
        tokio::time::sleep(Duration::from_millis(every_ms)).await;
        let number = random.random_range(0..world.traces().len());
        let (tenant, trace_id) = {
            let traces = world.traces();
            (traces[number].tenant.clone(), traces[number].trace_id)
        };
        match query.promote(&tenant, trace_id).await {
            Ok(decision) => {
                world.note(format!("trace {number} is promoted"));
                record_promotion(&world, number, &decision);
            }
            Err(error) => {
                let expected = matches!(
                    error.class,
                    ErrorClass::NotFound | ErrorClass::Unavailable | ErrorClass::OverLimit
                );
                if !expected && !world.faulted.load(Ordering::Relaxed) {
                    let problem = format!("promotion of trace {number} ({trace_id}): {error}");
                    world.violate(violation("answer", problem));
                }
            }
        }
    }
}
