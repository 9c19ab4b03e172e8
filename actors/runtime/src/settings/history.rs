//! What earlier settings may have done to stored spans, read from the record of changes. A note has the lines that a
//! change has removed and added. Where these do not tell, the answers here assume that the setting applied.

use std::collections::BTreeSet;

use spandrel_model::edits::{Rule, RulesFile};
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::otlp::SIZE_LIMITS;
use spandrel_model::settings::{ClusterSetting, ColdOrigin, Kind, StoredSettings};
use spandrel_model::tenancy::Limit;
use spandrel_raft::ClusterState;
use spandrel_raft::limits::MAX_AUDIT_NOTES;
use spandrel_raft::state::tenancy::AuditNote;

use crate::Shared;

/// The end of a text that was too long for its note.
pub const SHORTENED: &str = "...";
/// Stands for the rules that the record has lost.
const ANY_HASH: [&str; 2] = ["- {key: '*', do: hash}", "- {key: '*', do: keyed_hash}"];

fn notes(state: &ClusterState, kind: Kind) -> impl Iterator<Item = &AuditNote> {
    let notes = state.tenancy.audit.iter();
    notes.filter(move |note| note.setting == kind.label)
}

/// Whether changes since an instant may have left the record, because it was full.
fn has_forgotten(state: &ClusterState, since: UnixNanos) -> bool {
    let audit = &state.tenancy.audit;
    audit.len() >= MAX_AUDIT_NOTES && audit.front().is_some_and(|oldest| oldest.at > since)
}

/// Rules that stand for all others, if some that were removed since an instant may have left the record.
pub(super) fn forgotten_rules(state: &ClusterState, since: UnixNanos) -> Option<RulesFile> {
    let versions = || state.current(Kind::RULES).version as usize;
    let is_lost = has_forgotten(state, since) && versions() > notes(state, Kind::RULES).count();
    is_lost.then(|| RulesFile {
        rules: parsed(ANY_HASH),
    })
}

fn parsed<'a>(lines: impl IntoIterator<Item = &'a str>) -> Vec<Rule> {
    let files = lines
        .into_iter()
        .filter_map(|line| RulesFile::parse(line).ok());
    files.flat_map(|file| file.rules).collect()
}

/// The attribute rules that changes have removed.
pub(super) fn removed_rules(state: &ClusterState) -> Vec<Rule> {
    let mut lines: BTreeSet<&str> = notes(state, Kind::RULES)
        .flat_map(|note| note.before.lines())
        .collect();
    if lines.iter().any(|line| line.ends_with(SHORTENED)) {
        lines.extend(ANY_HASH);
    }
    parsed(lines)
}

/// The versions of the policy that have been in force since an instant.
pub(super) fn policy_versions(state: &ClusterState, since: UnixNanos) -> impl Iterator<Item = u32> {
    let changes = notes(state, Kind::POLICY).filter(|note| note.at > since);
    let versions = if has_forgotten(state, since) {
        usize::MAX
    } else {
        changes.count() + 1
    };
    (1..=state.policy.version).rev().take(versions)
}

/// The instant since which only the newest `count` versions of the policy have been in force.
pub(super) fn newest_policies_since(state: &ClusterState, count: usize) -> Option<UnixNanos> {
    let oldest = state.tenancy.audit.front().map(|note| note.at);
    let changes = notes(state, Kind::POLICY).map(|note| note.at);
    let mut instants = [UnixNanos(0)].into_iter().chain(oldest).chain(changes);
    let since = instants.find(|since| policy_versions(state, *since).nth(count).is_none())?;
    // The policies of the cluster whose store this one has taken are unknown.
    Some(ColdOrigin::in_force(state).map_or(since, |origin| since.max(origin.at)))
}

/// The limits that may have cut a stored trace of a tenant.
pub fn size_limits(shared: &Shared, state: &ClusterState, tenant: &TenantId) -> Vec<Limit> {
    let limits = shared.quotas.limits(state);
    let oldest = shared
        .hidden_before(tenant)
        .start(shared.storage.bucket_nanos);
    let mut sizes = SIZE_LIMITS.to_vec();
    sizes.retain(|size| {
        limits.of(tenant).value(*size).is_some() || may_have_had(state, tenant, *size, oldest)
    });
    sizes
}

/// Whether a change since an instant may have freed a tenant of a limit.
fn may_have_had(state: &ClusterState, tenant: &TenantId, limit: Limit, since: UnixNanos) -> bool {
    let mut notes = state.tenancy.audit.iter().filter(|note| note.at >= since);
    has_forgotten(state, since)
        || notes.any(|note| {
            let has = |word| note.before.contains(word) || note.after.contains(word);
            match note.setting.split_once(' ').unwrap_or((&note.setting, "")) {
                ("tenant", name) => name == tenant.as_str() && (has(limit.name()) || has("tier: ")),
                ("tier", _) => has(limit.name()),
                (setting, _) => setting == "limits",
            }
        })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use spandrel_model::edits::TenantKey;
    use spandrel_model::predicate::{Predicate, Test};
    use spandrel_model::query::Spansets;

    use super::*;
    use crate::RulesInForce;

    /// A state in which these lines of a setting were removed at the instant 10.
    fn after_removing(setting: &str, lines: &str) -> ClusterState {
        let mut state = ClusterState::default();
        Arc::make_mut(&mut state.tenancy)
            .audit
            .push_back(AuditNote {
                at: UnixNanos(10),
                by: String::new(),
                address: String::new(),
                setting: setting.to_owned(),
                before: lines.to_owned(),
                after: String::new(),
            });
        state
    }

    /// A hashed value was no longer found once its rule was gone.
    #[test]
    fn the_hashes_of_removed_rules_are_searched() {
        let tenant = TenantId::default();
        let file = RulesFile::parse("- {key: a, do: keyed_hash}").unwrap();
        let stored = file.stored_forms(None, "x", &tenant, &TenantKey::new(&[0; 32], &tenant));
        let searched = |lines: &str| {
            RulesInForce::default().stored_forms(&after_removing("rules", lines), &tenant, "x")
        };
        assert_eq!(searched(&file.render()), stored);
        assert!(searched("- {key: b, d...").is_superset(&stored));
        assert!(searched("- {key: a, do: drop}").is_empty());
    }

    #[test]
    fn a_change_that_has_left_the_full_record_may_have_been_any() {
        let mut state = after_removing("token", "");
        (state.policy.version, state.attributes.version) = (3, 2);
        let audit = &mut Arc::make_mut(&mut state.tenancy).audit;
        audit.resize(MAX_AUDIT_NOTES, audit[0].clone());
        let tenant = TenantId::default();
        let file = RulesFile::parse("- {key: a, do: hash}").unwrap();
        let key = TenantKey::new(&[0; 32], &tenant);
        let stored = file
            .stored_forms(None, "x", &tenant, &key)
            .pop_first()
            .unwrap();
        for (since, is_unknown) in [(UnixNanos(9), true), (UnixNanos(11), false)] {
            let query = Spansets::from(Predicate::from(Test::tag("a", "x")));
            let query = RulesInForce::default().with_hashes(&state, (&tenant, since), query);
            assert_eq!(query.to_string().contains(&stored), is_unknown, "{query}");
            assert_eq!(policy_versions(&state, since).count() == 3, is_unknown);
            assert_eq!(
                may_have_had(&state, &tenant, Limit::TraceSpans, since),
                is_unknown
            );
        }
    }

    /// Series of a period that an earlier policy had thinned got no hint.
    #[test]
    fn a_replaced_policy_counts_for_ranges_before_the_change() {
        let mut state = after_removing("policy", "");
        state.policy.version = 3;
        assert!(policy_versions(&state, UnixNanos(9)).eq([3, 2]));
        assert!(policy_versions(&state, UnixNanos(11)).eq([3]));
    }

    /// Search results lost `cutBy` when the limit was removed.
    #[test]
    fn a_removed_limit_counts_until_its_traces_have_expired() {
        let had = |setting, since| {
            let state = after_removing(setting, "trace_spans: 5");
            may_have_had(
                &state,
                &TenantId::default(),
                Limit::TraceSpans,
                UnixNanos(since),
            )
        };
        assert!(had("tenant default", 9) && had("tier gold", 9));
        assert!(!had("tenant shop", 9) && !had("tenant default", 11));
    }
}
