//! The settings of the cold tier: its store, the manifests of each day, and the archives that are restored.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{ClusterSetting, Kind, StoredSettings, from_json, invalid, longest_retention, to_json};
use crate::amount::{SECONDS_PER_DAY, format_period};
use crate::error::PortError;
use crate::ids::{Bucket, TenantId, UnixNanos};
use crate::limits::{MAX_RESTORES, MAX_STORE_URL_BYTES, MIN_RETENTION_SECONDS};

/// The store of a cluster, and when hours move there. It stays once it was set, because archives outlast `cold off`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColdTier {
    /// The URL of the store; `None` for the one in the data directory of a single node.
    pub url: Option<String>,
    /// Hours are archived and moved.
    pub is_enabled: bool,
    /// The age in seconds at which hours move.
    pub after_seconds: u64,
    /// The id of the cluster that the store names as its owner. While it is not the own id, the cluster is adopting the
    /// store, and may take it from that cluster.
    pub owner: u64,
    /// Queries read the archives of earlier buckets, and nodes remove their blocks. It never falls.
    pub moved_before: Bucket,
    /// Rises with each change of a manifest, so that such a change and a change of the store exclude each other.
    pub revision: u64,
}

impl ColdTier {
    /// The `owner` while a cluster adopts a store that names it already. No cluster has this id.
    pub const NO_OTHER_OWNER: u64 = 0;

    /// The settings of a cluster that gets its first store.
    #[must_use]
    pub fn first(cluster_id: u64, shards: u16) -> Self {
        Self {
            url: None,
            is_enabled: true,
            after_seconds: Self::default_after(shards),
            owner: cluster_id,
            moved_before: Bucket(0),
            revision: 0,
        }
    }

    /// The age at which hours move unless the operator names one: a week, or as long as blocks can stay.
    #[must_use]
    pub fn default_after(shards: u16) -> u64 {
        longest_retention(shards).min(7 * SECONDS_PER_DAY)
    }

    /// Whether a cluster archives and moves its hours.
    pub fn is_on(cluster: &dyn StoredSettings) -> bool {
        Self::in_force(cluster).is_some_and(|tier| tier.is_enabled)
    }
}

impl ClusterSetting for ColdTier {
    const KIND: Kind = Kind::COLD;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }

    fn check(&self, cluster: &dyn StoredSettings) -> Result<(), PortError> {
        let url = self.url.as_deref().unwrap_or_default();
        if url.len() > MAX_STORE_URL_BYTES {
            let rule = format!("the URL can have at most {MAX_STORE_URL_BYTES} bytes");
            return Err(PortError::invalid("url", rule));
        }
        if self.after_seconds < MIN_RETENTION_SECONDS {
            let rule = "`after` must be at least 1h, because whole hours move. `spandrel cold move --now` moves everything once";
            return Err(PortError::invalid("after", rule));
        }
        let (shards, most) = (cluster.shards(), longest_retention(cluster.shards()));
        if self.after_seconds > most {
            let days = most / SECONDS_PER_DAY;
            let rule = format!("`after` can be at most {days}d with {shards} shards");
            return Err(PortError::invalid("after", rule));
        }
        Ok(())
    }

    fn describe(&self) -> String {
        let url = self.url.as_deref().unwrap_or("the data directory");
        let after = format_period(Duration::from_secs(self.after_seconds));
        let state = if self.is_enabled { "on" } else { "off" };
        format!("{state}\nstore: {url}\nafter: {after}")
    }
}

/// The manifests of one day: for each bucket with archives, the random number in the name of its manifest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColdDay(pub BTreeMap<Bucket, u64>);

impl ColdDay {
    /// The name of the document with a bucket.
    #[must_use]
    pub fn name_of(bucket: Bucket) -> String {
        (bucket.0 / 24).to_string()
    }
}

impl ClusterSetting for ColdDay {
    const KIND: Kind = Kind::COLD_DAY;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }
}

/// The archives of which every node keeps a copy for a while.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The archives have spans that start at this time or later ...
    pub from: UnixNanos,
    /// ... and at this time or earlier.
    pub to: UnixNanos,
    /// Their tenant; `None` for all.
    pub tenant: Option<TenantId>,
    /// The time at which the nodes remove the copies.
    pub until: UnixNanos,
}

impl Restore {
    /// The name of its document. Restoring the same archives again changes their end.
    #[must_use]
    pub fn name(&self) -> String {
        let tenant = self.tenant.as_ref().map_or("", TenantId::as_str);
        format!("{}-{} {tenant}", self.from.0, self.to.0)
            .trim_end()
            .to_owned()
    }
}

impl ClusterSetting for Restore {
    const KIND: Kind = Kind::RESTORE;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }

    fn check(&self, cluster: &dyn StoredSettings) -> Result<(), PortError> {
        if self.from >= self.to {
            return Err(PortError::invalid("to", "`to` must be later than `from`"));
        }
        let is_new = cluster.stored(Self::KIND, &self.name()).is_none();
        if is_new && cluster.texts(Self::KIND).len() >= MAX_RESTORES {
            let rule = format!(
                "at most {MAX_RESTORES} restores can last at a time: wait until one has ended"
            );
            return Err(invalid::<Self>(rule));
        }
        Ok(())
    }
}
