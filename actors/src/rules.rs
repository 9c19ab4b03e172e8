//! Replaces the attribute rules of the cluster.

use spandrel_link::{CHANGES_SINCE, VERSION_0_2};
use spandrel_model::error::PortError;
use spandrel_model::otlp::{AttributeRule, RulesFile};
use spandrel_model::ports::RulesView;
use spandrel_model::tenancy::Author;
use spandrel_raft::ClusterState;
use spandrel_raft::state::tenancy::Action;
use spandrel_runtime::{RULES, rules_document, stored_rules};

use crate::tenants::{Changes, Edit, set_document};

/// Replicates a file as the next version of the rules, unless it is in force.
pub(crate) async fn apply_rules(
    changes: &Changes,
    author: &Author,
    file: &RulesFile,
) -> Result<(), PortError> {
    if file.is_unknown_to_0_1() {
        changes.require(author, VERSION_0_2).await?;
    }
    let state = changes.member.settings.state();
    let before = stored_rules(&state);
    let after = RulesView {
        version: before.version.saturating_add(1),
        yaml: file.render(),
    };
    if after.yaml == before.yaml {
        return Ok(());
    }
    let edit = |setting: &str, action| Edit {
        setting: setting.to_owned(),
        before: &before.yaml,
        after: &after.yaml,
        action,
    };
    // The first document of a cluster needs all nodes. Simple rules need not wait for one that is down.
    if let Some(legacy) = file.to_legacy()
        && !changes.nodes_behind(CHANGES_SINCE).is_empty()
    {
        let action = set_legacy(&state, legacy);
        return changes
            .propose(author, edit("rules", action))
            .await
            .map(drop);
    }
    let known = state.tenancy.document(RULES.0, RULES.1);
    let action = set_document(RULES.0, RULES.1, known, Some(rules_document(&after)));
    changes.propose(author, edit("rules", action)).await?;
    if !state.attributes.rules.is_empty() {
        // A node of 0.1 would apply both forms. The change has no name, so that the audit has one entry.
        changes
            .propose(author, edit("", set_legacy(&state, Vec::new())))
            .await?;
    }
    Ok(())
}

fn set_legacy(state: &ClusterState, rules: Vec<AttributeRule>) -> Action {
    Action::SetAttributes {
        expected_version: state.attributes.version,
        rules,
        indexed_keys: state.attributes.indexed_keys.clone(),
    }
}
