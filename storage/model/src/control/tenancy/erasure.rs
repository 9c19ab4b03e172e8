//! The settings by which a cluster erases traces: their ids, the number of the last erasure, and a report of each part of the
//! cluster on its work.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::error::PortError;
use crate::ids::{NodeId, TenantId, TraceId, UnixNanos};
use crate::limits::{
    ERASURE_MEMORY_NANOS, MAX_ERASED_LIST_BYTES, MAX_ERASED_LISTS, MAX_ERASED_NAMES,
    MAX_ERASED_TRACES, SPARE_ERASED_NAMES,
};
use crate::services::{ErasedNames, ListedNames};
use crate::settings::{ClusterSetting, Kind, StoredSettings, Update, from_json, to_json};

/// The traces or names that one request has erased. A list never changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasedList {
    /// Their owner.
    pub tenant: TenantId,
    /// The time of the request.
    pub at: UnixNanos,
    /// Their ids.
    #[serde(with = "hexadecimal")]
    pub traces: Vec<TraceId>,
    /// Their names in the counts. The lists of release 0.3 have none.
    #[serde(default, skip_serializing_if = "ListedNames::is_empty")]
    pub names: ListedNames,
}

/// The bytes of an id in a list, and the most bytes of a name with fewer than a billion uses.
const ID_BYTES: usize = 35;
const NAME_BYTES: usize = 42;

mod hexadecimal {
    use serde::{Deserialize, Deserializer, Serializer, de::Error as _};

    use crate::ids::TraceId;

    pub(super) fn serialize<S: Serializer>(ids: &[TraceId], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(ids.iter().map(TraceId::to_string))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Vec<TraceId>, D::Error> {
        let texts = Vec::<String>::deserialize(from)?;
        let ids = texts.iter().map(|text| text.parse());
        ids.collect::<Result<_, _>>().map_err(D::Error::custom)
    }
}

/// The number of the last erasure; 0 before the first. It rises with each change of the lists, and every erasure covers
/// the traces of all lists.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Erasure(pub u64);

/// The next step of a node or of the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErasureStep {
    /// It has not begun.
    #[default]
    Waiting,
    /// The journal is rewritten.
    Journal,
    /// Blocks and indexes are rewritten.
    Blocks,
    /// Archives are rewritten.
    Archives,
    /// It has none of the traces.
    Done,
}

/// The progress of a node, under its number, or that of the store, under [`Self::STORE`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureReport {
    /// The erasure that it is about.
    pub erasure: Erasure,
    /// The step under way.
    pub step: ErasureStep,
    /// The files or tenants of this step that are finished.
    pub done: u64,
    /// All files or tenants of this step.
    pub total: u64,
    /// The reason why the last attempt has failed.
    pub error: Option<String>,
    /// The damaged files that cannot be read, and so may still have the traces.
    pub unreadable: Vec<String>,
}

macro_rules! stored_as_json {
    ($($setting:ident: $kind:ident;)*) => {$(
        impl ClusterSetting for $setting {
            const KIND: Kind = Kind::$kind;

            fn parse(text: &str) -> Result<Self, PortError> {
                from_json(text)
            }

            fn print(&self) -> String {
                to_json(self)
            }

        }
    )*};
}

stored_as_json! {
    ErasedList: ERASED;
    Erasure: ERASURE;
    ErasureReport: ERASURE_REPORT;
}

impl ErasureReport {
    /// The name of the store's report. The leader ends it last, also without a store.
    pub const STORE: &str = "store";

    /// The report of this name on the last erasure.
    pub fn of(cluster: &dyn StoredSettings, name: &str) -> Self {
        let erasure = Erasure::last(cluster);
        let report = Self::named(cluster, name).filter(|report| report.erasure == erasure);
        report.unwrap_or(Self {
            erasure,
            ..Self::default()
        })
    }

    /// The report of a node on the last erasure.
    pub fn of_node(cluster: &dyn StoredSettings, node: NodeId) -> Self {
        Self::of(cluster, &node.0.to_string())
    }

    /// Whether its part of the cluster has none of the traces.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.step == ErasureStep::Done
    }
}

impl Erasure {
    /// The last one of a cluster.
    pub fn last(cluster: &dyn StoredSettings) -> Self {
        Self::in_force(cluster).unwrap_or_default()
    }

    /// Whether a node or the store may still have erased traces.
    pub fn is_under_way(cluster: &dyn StoredSettings) -> bool {
        Self::last(cluster) > Self(0) && !ErasureReport::of(cluster, ErasureReport::STORE).is_done()
    }

    /// The update that begins the next one.
    ///
    /// # Errors
    /// As [`Update::new`].
    pub fn begin(cluster: &dyn StoredSettings) -> Result<Update, PortError> {
        Update::new(cluster, &Self(Self::last(cluster).0 + 1))
    }
}

impl ErasedList {
    /// All lists of a cluster with their names in the settings, oldest first.
    pub fn oldest_first(cluster: &dyn StoredSettings) -> Vec<(String, Self)> {
        let mut lists = Vec::from_iter(Self::all::<String>(cluster));
        lists.sort_by_key(|(_, list)| list.at);
        lists
    }

    /// The most names that it may have, beside the other lists.
    #[must_use]
    pub fn room_for_names(&self, others: &[(String, Self)]) -> usize {
        let known = others.iter().map(|(_, list)| list.names.len()).sum();
        let free_bytes = MAX_ERASED_LIST_BYTES.saturating_sub(self.traces.len() * ID_BYTES);
        let in_cluster = MAX_ERASED_NAMES
            .saturating_sub(known)
            .max(SPARE_ERASED_NAMES);
        in_cluster.min(free_bytes / NAME_BYTES)
    }

    /// The names of the oldest lists that must be forgotten before this one fits. A list is needed while its erasure is
    /// under way, and for a day against clients that repeat an export.
    ///
    /// # Errors
    /// `Invalid` if it does not fit.
    pub fn displaces(&self, cluster: &dyn StoredSettings) -> Result<Vec<String>, PortError> {
        let lists = Self::oldest_first(cluster);
        let known: usize = lists.iter().map(|(_, list)| list.traces.len()).sum();
        let (mut traces, mut displaced) = (known + self.traces.len(), Vec::new());
        let (is_under_way, count) = (Erasure::is_under_way(cluster), lists.len() + 1);
        let mut old = lists
            .into_iter()
            .filter(|(_, list)| !is_under_way && self.at.since(list.at) >= ERASURE_MEMORY_NANOS);
        while traces > MAX_ERASED_TRACES || count - displaced.len() > MAX_ERASED_LISTS {
            let Some((name, list)) = old.next() else {
                let message = format!(
                    "a cluster remembers at most {MAX_ERASED_TRACES} erased traces of {MAX_ERASED_LISTS} requests. It forgets those that are a day old, unless an erasure is under way: wait, or shorten the tenant's retention"
                );
                return Err(PortError::invalid("traceIds", message));
            };
            traces -= list.traces.len();
            displaced.push(name);
        }
        Ok(displaced)
    }
}

/// The traces of all lists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ErasedTraces {
    /// The erasure that has made them.
    pub erasure: Erasure,
    /// The time of the newest list.
    pub last_at: UnixNanos,
    /// Their ids, for each tenant that has some.
    pub tenants: BTreeMap<TenantId, BTreeSet<TraceId>>,
    /// The names that no other trace had.
    pub names: ErasedNames,
    /// Deleted tenants without pages, of which a rewritten block keeps nothing. No list has any.
    pub deleted_tenants: BTreeSet<TenantId>,
}

impl ErasedTraces {
    /// Reads the lists of a cluster.
    pub fn of(cluster: &dyn StoredSettings) -> Self {
        let mut all = Self {
            erasure: Erasure::last(cluster),
            ..Self::default()
        };
        for list in ErasedList::all::<String>(cluster).into_values() {
            all.last_at = all.last_at.max(list.at);
            all.names.add(&list.tenant, &list.names);
            all.tenants
                .entry(list.tenant)
                .or_default()
                .extend(list.traces);
        }
        all
    }

    /// The erased traces of a tenant.
    #[must_use]
    pub fn of_tenant(&self, tenant: &TenantId) -> &BTreeSet<TraceId> {
        static NONE: BTreeSet<TraceId> = BTreeSet::new();
        self.tenants.get(tenant).unwrap_or(&NONE)
    }
}

/// The progress of the last erasure, for operators.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ErasureView {
    /// Whether a node or the store may still have erased traces.
    pub is_under_way: bool,
    /// The report of each member, and whether the node that was asked reaches it.
    pub nodes: BTreeMap<NodeId, (ErasureReport, bool)>,
    /// The report of the store; `None` if the cluster has none.
    pub store: Option<ErasureReport>,
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_RELEASE_0_3: &str =
        r#"{"tenant":"shop","at":7,"traces":["4bf92f3577b34da6a3ce929d0e0e4736"]}"#;

    #[test]
    fn lists_are_read_with_and_without_names() {
        let names = r#","names":{"until":9,"sole":[5],"shared":[[6,[2,-1]]]}}"#;
        let with_names = OF_RELEASE_0_3.replace('}', names);
        for (text, names) in [(OF_RELEASE_0_3, 0), (&*with_names, 2)] {
            let list = ErasedList::parse(text).unwrap();
            assert_eq!((list.names.len(), &*list.print()), (names, text));
        }
    }
}
