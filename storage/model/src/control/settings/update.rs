//! The checked change of one setting, in the form that is the same for all settings.

use super::{ClusterSetting, Kind, Stored, StoredSettings};
use crate::error::PortError;

/// A change for people: an entry in the record of changes, or the result of a dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Difference {
    /// The setting, such as `tier gold`. A change without one is not recorded.
    pub setting: String,
    /// Its value before.
    pub before: String,
    /// Its value from then on.
    pub after: String,
}

/// A new value of a setting that has passed its checks. It is stored only if the setting has not changed meanwhile.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Update {
    /// The kind of the setting.
    pub kind: Kind,
    /// Its name; empty for a setting of the whole cluster.
    pub name: String,
    /// The setting that this update replaces; version 0 if there was none.
    pub replaced: Stored,
    /// The text from now on; `None` deletes the setting.
    pub text: Option<String>,
    /// Whether the value is in force already, as far as this node knows.
    pub is_in_force: bool,
    /// The entry for the record of changes.
    pub difference: Difference,
}

impl Update {
    /// Replaces a setting of the whole cluster.
    ///
    /// # Errors
    /// As [`ClusterSetting::check`].
    pub fn new<S: ClusterSetting>(
        cluster: &dyn StoredSettings,
        value: &S,
    ) -> Result<Self, PortError> {
        Self::named(cluster, "", Some(value))
    }

    /// Replaces or deletes the setting of a tenant, or that of another name.
    ///
    /// # Errors
    /// As [`ClusterSetting::check`].
    pub fn named<S: ClusterSetting>(
        cluster: &dyn StoredSettings,
        name: &str,
        value: Option<&S>,
    ) -> Result<Self, PortError> {
        let replaced = cluster.stored(S::KIND, name).unwrap_or_default();
        let (before, text) = (S::named(cluster, name), value.map(S::print));
        match (value, &before) {
            (Some(value), Some(before)) => value.check_after(before, cluster)?,
            (Some(value), None) => value.check(cluster)?,
            (None, _) => {}
        }
        Ok(Self {
            kind: S::KIND,
            name: name.to_owned(),
            is_in_force: before.as_ref().map(S::print) == text,
            difference: Difference {
                setting: format!("{} {name}", S::KIND.label).trim_end().to_owned(),
                before: before.map_or_else(|| replaced.text.clone(), |before| before.describe()),
                after: value.map(S::describe).unwrap_or_default(),
            },
            replaced,
            text,
        })
    }
}
