//! Keeps the object `settings` current, from which a new cluster can be founded.

use bytes::Bytes;
use spandrel_model::ids::Bucket;
use spandrel_model::settings::{ClusterSetting, ColdTier, Kind, StoredSettings};
use spandrel_raft::ClusterState;
use spandrel_runtime::{Store, StoreError};
use spandrel_storage::archive::limits::MAX_DOCUMENT_BYTES;
use spandrel_storage::archive::{SavedDocument, SavedSettings, names};
use xxhash_rust::xxh3::xxh3_128;

use super::ColdNode;
use super::error::ColdError;
use super::inventory::{Read, read};
use crate::limits::COLD_CHANGE_ATTEMPTS;

/// The settings that this node last found in a store, or wrote there.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Saved {
    url: Option<String>,
    hash: u128,
    /// The leader compares once an hour, because a delayed write of another node may have replaced the object.
    hour: Bucket,
}

/// The settings in a store; `None` if they are missing or damaged.
pub(super) async fn read_settings(store: &Store) -> Result<Option<SavedSettings>, ColdError> {
    let object = (names::SETTINGS, MAX_DOCUMENT_BYTES);
    Ok(match read(store, object, &SavedSettings::decode).await? {
        Read::Intact(saved) => Some(saved),
        Read::Damaged | Read::Absent => None,
    })
}

pub(super) fn settings_to_save(state: &ClusterState, tier: &ColdTier) -> SavedSettings {
    let is_saved = |kind: &str| Kind::NOT_SAVED.iter().all(|not| not.stored_as != kind);
    let documents = state.tenancy.documents.iter();
    let documents = documents.filter(|(key, _)| is_saved(&key.kind));
    let documents = documents.map(|(key, document)| SavedDocument {
        kind: key.kind.clone(),
        name: key.name.clone(),
        text: document.text.clone(),
    });
    SavedSettings {
        routing_key: state.routing_key,
        shards: state.shards,
        replication: state.replication,
        retention_seconds: state.retention_seconds,
        is_enabled: tier.is_enabled,
        after_seconds: tier.after_seconds,
        policy_yaml: state.policy.yaml.clone(),
        legacy_rules: state.attributes.rules.clone(),
        tenants: state.tenants(),
        documents: documents.collect(),
    }
}

impl ColdNode {
    /// The leader's round. It asks the store only after a change, and once an hour.
    pub(super) async fn save_changed_settings(&self) -> Result<(), ColdError> {
        let state = self.state();
        let basis = Some((state.applied_index, self.current_bucket()));
        if self.leading.lock().saved_at == basis {
            return Ok(());
        }
        let saved = self.to_save(&state)?.0;
        if self.leading.lock().saved.as_ref() != Some(&saved) {
            self.save_settings().await?;
        }
        self.leading.lock().saved_at = basis;
        Ok(())
    }

    /// Makes the object current. Any node may: each looks at the settings again after its write, so one that has replaced
    /// a newer object mends that.
    pub(super) async fn save_settings(&self) -> Result<(), ColdError> {
        let (mut written, mut failure) = (None, ColdError::Later("the settings keep changing"));
        for _ in 0..COLD_CHANGE_ATTEMPTS {
            let state = self.newest_state().await?;
            let (saved, bytes) = self.to_save(&state)?;
            if written.as_ref() == Some(&saved) {
                self.leading.lock().saved = written;
                return Ok(());
            }
            self.leading.lock().saved = None;
            self.leading.lock().saved_at = None;
            let own = self.own_store().await?;
            match own.store.get(names::SETTINGS, bytes.len() as u64).await {
                Ok(stored) if stored == bytes => {}
                Ok(_) | Err(StoreError::NotFound(_) | StoreError::WrongBytes(_)) => {
                    self.advance_revision(&own).await?;
                    match own.store.put_verified(names::SETTINGS, bytes).await {
                        // Another write may have come before the object was read back.
                        Err(error @ StoreError::WrongBytes(_)) => {
                            (written, failure) = (None, error.into());
                            continue;
                        }
                        put => put?,
                    }
                }
                Err(error) => return Err(error.into()),
            }
            written = Some(saved);
        }
        Err(failure)
    }

    fn to_save(&self, state: &ClusterState) -> Result<(Saved, Bytes), ColdError> {
        let tier = ColdTier::in_force(state).ok_or(ColdError::Off)?;
        let bytes = Bytes::from(settings_to_save(state, &tier).encode());
        let saved = Saved {
            url: tier.url,
            hash: xxh3_128(&bytes),
            hour: self.current_bucket(),
        };
        Ok((saved, bytes))
    }
}
