//! The attribute rules in force: applies them to requests, and to searches for hashed values.

use std::sync::Arc;

use spandrel_model::ids::TenantId;
use spandrel_model::otlp::{RuleEngine, RulesFile, TenantKey};
use spandrel_model::search::SearchFilter;
use spandrel_raft::ClusterState;

use crate::Derived;

/// Kind and name of the document with the rules that an attribute policy cannot say.
pub const RULES: (&str, &str) = ("rules", "rules");

#[derive(Default)]
pub struct RulesInForce {
    compiled: Derived<Compiled>,
}

#[derive(Default)]
struct Compiled {
    /// The rules of the document.
    engine: RuleEngine,
    /// All rules, with those of the attribute policy, which the scan applies.
    all: RulesFile,
}

/// The rules of the document; `None` if there is none, or if a later version wrote it.
#[must_use]
pub fn rules_document(state: &ClusterState) -> Option<RulesFile> {
    let document = state.tenancy.document(RULES.0, RULES.1)?;
    RulesFile::parse(&document.text)
        .inspect_err(|error| tracing::error!(%error, "attribute rules cannot be read"))
        .ok()
}

impl RulesInForce {
    fn compiled(&self, state: &ClusterState) -> Arc<Compiled> {
        self.compiled.get(state, |state| {
            let document = rules_document(state).unwrap_or_default();
            let mut all = document.clone();
            let policy = RulesFile::from_policy(&state.attributes.rules);
            all.rules.extend(policy.rules);
            Compiled {
                engine: RuleEngine::new(document),
                all,
            }
        })
    }

    /// The request as the rules for a tenant leave it; `None` if there are none. A malformed request stays as it is: the
    /// scan refuses it.
    pub fn edit(&self, state: &ClusterState, tenant: &TenantId, request: &[u8]) -> Option<Vec<u8>> {
        let compiled = self.compiled(state);
        if compiled.engine.is_empty() {
            return None;
        }
        let key = TenantKey::new(&state.tenancy.secret.0, tenant);
        let edited = compiled.engine.apply(request, tenant, &key, &mut |_, _| {});
        edited.ok().flatten()
    }

    /// A filter that finds values also where rules have stored their hash.
    pub fn with_hashes(
        &self,
        state: &ClusterState,
        tenant: &TenantId,
        filter: SearchFilter,
    ) -> SearchFilter {
        let compiled = self.compiled(state);
        if compiled.all.rules.is_empty() {
            return filter;
        }
        let key = TenantKey::new(&state.tenancy.secret.0, tenant);
        compiled.all.with_hashes(filter, tenant, &key)
    }
}
