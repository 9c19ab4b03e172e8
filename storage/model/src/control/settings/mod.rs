//! The settings that a cluster replicates. Each is a type that implements [`ClusterSetting`] and has a line in the list
//! of kinds. It is read from [`StoredSettings`], and changed by an [`Update`] that the port `Admin` stores.

mod cold;
mod cold_origin;
mod cold_revision;
mod cold_sweeps;
mod indexed_keys;
mod kind;
mod policy_file;
mod replication;
mod retention;
mod span_links;
mod stored;
mod thinning;
mod update;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use cold::{ColdDay, ColdTier, Restore};
pub use cold_origin::{Adoption, ColdOrigin};
pub use cold_revision::{ColdRevision, OwnRevisions};
pub use cold_sweeps::ColdSweeps;
pub use indexed_keys::IndexedKeys;
pub use kind::{Kind, Scope};
pub use policy_file::PolicyFile;
pub use replication::Replication;
pub use retention::{Retention, longest_retention};
pub use span_links::{SpanLink, SpanLinks};
pub use stored::{Stored, StoredSettings};
pub use thinning::Thinning;
pub use update::{Difference, Update};

use crate::error::PortError;

/// A setting that all nodes of a cluster share.
pub trait ClusterSetting: Sized + Send + Sync + 'static {
    /// Its line in the list of kinds.
    const KIND: Kind;

    /// Reads the text that [`Self::print`] writes.
    ///
    /// # Errors
    /// `Invalid`, with the rule that the text breaks.
    fn parse(text: &str) -> Result<Self, PortError>;

    /// The text that is stored.
    fn print(&self) -> String;

    /// Checks a new value against the cluster.
    ///
    /// # Errors
    /// `Invalid`, with the rule that the value breaks.
    fn check(&self, _cluster: &dyn StoredSettings) -> Result<(), PortError> {
        Ok(())
    }

    /// Checks it as the successor of a stored value, whose unchanged parts a setting may accept as they are.
    ///
    /// # Errors
    /// As [`Self::check`].
    fn check_after(&self, _stored: &Self, cluster: &dyn StoredSettings) -> Result<(), PortError> {
        self.check(cluster)
    }

    /// The value for the record of changes, which keeps the lines that differ. It must contain no secret.
    fn describe(&self) -> String {
        self.print()
    }

    /// The value that holds when this text is stored, or when none is. By default there is no value without a text, and
    /// none for a text that cannot be parsed.
    #[must_use]
    fn read(text: Option<&str>) -> Option<Self> {
        Self::parse(text?).ok()
    }

    /// The value of a setting for the whole cluster.
    fn in_force(cluster: &dyn StoredSettings) -> Option<Self> {
        Self::named(cluster, "")
    }

    /// The value for a tenant, or for another name.
    fn named(cluster: &dyn StoredSettings, name: &str) -> Option<Self> {
        let stored = cluster.stored(Self::KIND, name);
        Self::read(stored.as_ref().map(|stored| stored.text.as_str()))
    }

    /// All stored values by their names.
    fn all<Name: FromStr + Ord>(cluster: &dyn StoredSettings) -> BTreeMap<Name, Self> {
        let texts = cluster.texts(Self::KIND).into_iter();
        let read = |(name, text): (&str, &str)| Some((name.parse().ok()?, Self::read(Some(text))?));
        texts.filter_map(read).collect()
    }
}

/// A setting for the whole cluster that operators write as a YAML file. All such settings share the handlers of their
/// routes, the calls of the client, and the command `show`.
pub trait FileSetting: ClusterSetting {
    /// The path of its route.
    const PATH: &'static str;

    /// A sentence for each thing that may not work as intended once this file is in force.
    fn warnings(&self, cluster: &dyn StoredSettings) -> Vec<String>;

    /// Checks that the file gives nothing up that needs the consent of its sender.
    ///
    /// # Errors
    /// `Invalid` with the code `loss`.
    fn check_no_loss(&self, _cluster: &dyn StoredSettings) -> Result<(), PortError> {
        Ok(())
    }
}

/// The error for a text or a value that breaks a rule of a setting.
pub fn invalid<S: ClusterSetting>(rule: impl Display) -> PortError {
    PortError::invalid(S::KIND.label, rule.to_string())
}

/// Parses a setting that is stored as JSON.
pub(crate) fn from_json<S: ClusterSetting + DeserializeOwned>(text: &str) -> Result<S, PortError> {
    serde_json::from_str(text).map_err(invalid::<S>)
}

/// Prints a setting that is stored as JSON. Only a map whose keys are not texts can fail, and the cluster refuses the
/// empty text that results.
pub(crate) fn to_json(setting: &impl Serialize) -> String {
    serde_json::to_string(setting).unwrap_or_default()
}
