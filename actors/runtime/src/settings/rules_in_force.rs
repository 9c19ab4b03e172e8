//! The attribute rules in force: applies them to requests, and to searches for hashed values.

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_model::edits::{Edited, IndexRules, RuleEngine, RulesFile, TenantKey};
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::query::Filters;
use spandrel_model::settings::{IndexedKeys, Kind, StoredSettings};
use spandrel_raft::ClusterState;

use super::history::{forgotten_rules, removed_rules};
use crate::Derived;
use crate::limits::PRESSURE_RETRY_MS;

#[derive(Default)]
pub struct RulesInForce {
    compiled: Derived<Arc<Compiled>>,
    searched: Derived<RulesFile>,
}

#[derive(Default)]
struct Compiled {
    yaml: String,
    engine: RuleEngine,
    /// A later version of the program has written them.
    is_unreadable: bool,
}

impl RulesInForce {
    /// The compiled rules. A change of another setting does not compile their patterns again.
    fn compiled(&self, state: &ClusterState) -> Arc<Compiled> {
        let last = self.compiled.last();
        let compiled = self.compiled.get(state, |state| {
            let yaml = state.current(Kind::RULES).text;
            if yaml == last.yaml {
                return Arc::clone(&last);
            }
            Arc::new(Compiled::new(state, yaml))
        });
        Arc::clone(&compiled)
    }

    /// The rules that may have hashed a value since an instant: earlier ones, and those in force.
    fn searched(&self, state: &ClusterState, since: UnixNanos) -> Arc<RulesFile> {
        if let Some(any) = forgotten_rules(state, since) {
            return Arc::new(any);
        }
        self.searched.get(state, |state| {
            let mut rules = removed_rules(state);
            rules.extend_from_slice(&self.compiled(state).engine.file().rules);
            RulesFile { rules }
        })
    }

    /// The request as the built-in rules and the rules for a tenant leave it; `None` if it stays as it is.
    ///
    /// # Errors
    /// `Unavailable` when this node cannot read the rules, and `Invalid` when they cannot be applied to the request.
    /// Nothing of the request may be stored then: it may hold what the rules keep out.
    pub fn edit(
        &self,
        state: &ClusterState,
        tenant: &TenantId,
        request: &[u8],
    ) -> Result<Option<Edited>, PortError> {
        let compiled = self.compiled(state);
        if compiled.is_unreadable {
            let message = "this node cannot read the attribute rules, and takes no spans without them: upgrade it, or apply rules that it can read";
            return Err(PortError::unavailable(
                "unreadable_rules",
                message,
                PRESSURE_RETRY_MS,
            ));
        }
        let engine = &compiled.engine;
        let cleaned = engine.remove_credentials(request, tenant, &mut |_, _| {});
        if !engine.may_change(tenant) {
            return Ok(cleaned);
        }
        let request = cleaned.as_ref().map_or(request, |cleaned| &cleaned.request);
        let key = TenantKey::new(&state.tenancy.secret.0, tenant);
        let edited = engine.apply(request, tenant, &key, &mut |_, _| {});
        let mut edited =
            edited.map_err(|error| PortError::invalid("request", error.to_string()))?;
        if let (Some(edited), Some(cleaned)) = (&mut edited, &cleaned) {
            edited.changed.merge(&cleaned.changed);
        }
        Ok(edited.or(cleaned))
    }

    /// The rules that keep keys of a tenant out of the value index. Rules that cannot be read leave nothing out.
    pub fn for_index(&self, state: &ClusterState, tenant: &TenantId) -> IndexRules {
        let compiled = self.compiled(state);
        IndexRules::new(
            compiled.engine.file(),
            tenant,
            IndexedKeys::of(state).keys(),
        )
    }

    /// A query that finds values also where rules have stored their hash since an instant.
    pub fn with_hashes<Query: Filters>(
        &self,
        state: &ClusterState,
        (tenant, since): (&TenantId, UnixNanos),
        query: Query,
    ) -> Query {
        let file = self.searched(state, since);
        if file.rules.is_empty() {
            return query;
        }
        let key = TenantKey::new(&state.tenancy.secret.0, tenant);
        file.with_hashes(query, tenant, &key)
    }

    /// Whether [`Self::with_hashes`] adds a hash that only the cluster's secret gives.
    pub fn needs_secret<Query: Filters + Clone + PartialEq>(
        &self,
        state: &ClusterState,
        (tenant, since): (&TenantId, UnixNanos),
        query: &Query,
    ) -> bool {
        let file = self.searched(state, since);
        let with = |secret: u8| {
            let key = TenantKey::new(&[secret; 32], tenant);
            file.with_hashes(query.clone(), tenant, &key)
        };
        with(0) != with(1)
    }

    /// The hashes that rules may have stored for a text.
    pub fn stored_forms(
        &self,
        state: &ClusterState,
        tenant: &TenantId,
        text: &str,
    ) -> BTreeSet<String> {
        let key = TenantKey::new(&state.tenancy.secret.0, tenant);
        self.searched(state, UnixNanos(0))
            .stored_forms(None, text, tenant, &key)
    }
}

impl Compiled {
    fn new(state: &ClusterState, yaml: String) -> Self {
        // The legacy form is not parsed, because it allows rules that a file does not.
        let file = match state.document(Kind::RULES, "") {
            Some(_) => RulesFile::parse(&yaml),
            None => Ok(RulesFile::from_legacy(&state.attributes.rules)),
        };
        match &file {
            Ok(file) => {
                for warning in file.warnings() {
                    tracing::warn!(%warning, "attribute rules may not do what they are meant to");
                }
            }
            Err(error) => {
                tracing::error!(%error, "attribute rules cannot be read: exports are refused")
            }
        }
        Self {
            yaml,
            is_unreadable: file.is_err(),
            engine: RuleEngine::new(file.unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::error::ErrorClass;
    use spandrel_model::ids::UnixNanos;
    use spandrel_raft::state::tenancy::{Document, DocumentKey};

    use super::*;

    fn state_with(text: &str) -> ClusterState {
        let mut state = ClusterState::default();
        let document = Document {
            version: 15,
            text: text.to_owned(),
            previous: None,
            changed_at: UnixNanos(0),
        };
        let documents = &mut Arc::make_mut(&mut state.tenancy).documents;
        documents.insert(DocumentKey::new("rules", "rules"), Arc::new(document));
        state
    }

    /// A node applied no rule of a file that it could not parse, and stored everything in the clear.
    #[test]
    fn rules_of_a_later_version_make_the_node_refuse_exports() {
        let later = "- {key: a, do: encrypt}\n";
        let (rules, tenant) = (RulesInForce::default(), TenantId::default());
        let refused = rules.edit(&state_with(later), &tenant, &[]).unwrap_err();
        assert_eq!(
            (refused.class, refused.code),
            (ErrorClass::Unavailable, "unreadable_rules")
        );
        assert_eq!(state_with(later).current(Kind::RULES).text, later);
        let readable = state_with("- {key: a, do: drop}\n");
        assert!(rules.edit(&readable, &tenant, &[]).unwrap().is_some());
    }

    #[test]
    fn a_document_without_its_line_has_the_version_of_the_document() {
        let yaml = "- {key: a, do: keyed_hash}\n";
        let numbered = state_with(&format!("# version 3\n{yaml}")).current(Kind::RULES);
        assert_eq!((numbered.version, &*numbered.text), (3, yaml));
        assert_eq!(state_with(yaml).current(Kind::RULES).version, 15);
    }
}
