//! The list of all kinds of settings. Their stored names never change.

use Scope::{Cluster, Named, Tenant};

/// The identity of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kind {
    /// The kind of its documents in the replicated state.
    pub stored_as: &'static str,
    /// Its name in errors and in the record of changes.
    pub label: &'static str,
    /// Its owner.
    pub scope: Scope,
}

/// The owner of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The cluster has one value, in the document of this name.
    Cluster(&'static str),
    /// Each tenant that the cluster knows can have a value.
    Tenant,
    /// There is a value for each of any number of names.
    Named,
}

impl Kind {
    /// The sampling policies. They have a field of the state instead of a document.
    pub const POLICY: Self = Self::new("policy", "policy", Cluster("policy"));
    /// The retention of the cluster, which has a field of the state too.
    pub const RETENTION: Self = Self::new("retention", "retention", Cluster("retention"));
    /// The number of replicas, which has a field of the state too.
    pub const REPLICATION: Self = Self::new("replication", "replication", Cluster("replication"));
    /// The attribute rules.
    pub const RULES: Self = Self::new("rules", "rules", Cluster("rules"));
    /// The keys of the search index.
    pub const INDEXED_KEYS: Self = Self::new("index", "indexed keys", Cluster("keys"));
    /// The access mode.
    pub const ACCESS: Self = Self::new("access", "access", Cluster("mode"));
    /// The samplers that need no token. All tenants share the list, so that two cannot list a name at the same time.
    pub const SAMPLERS: Self = Self::new("access", "samplers without a token", Cluster("samplers"));
    /// Sign-in by a proxy.
    pub const SIGN_IN: Self = Self::new("sign_in", "sign-in", Cluster("proxy"));
    /// The links from a span to other tools.
    pub const SPAN_LINKS: Self = Self::new("span_links", "links", Cluster("templates"));
    /// The limits of a tenant.
    pub const TENANT: Self = Self::new("tenant", "tenant", Tenant);
    /// The sampling goals of a tenant.
    pub const SAMPLING: Self = Self::new("sampling", "sampling", Tenant);
    /// The limits of a tier, by its name.
    pub const TIER: Self = Self::new("tier", "tier", Named);
    /// A token, by its id.
    pub const TOKEN: Self = Self::new("token", "token", Named);
    /// A join token, by its id.
    pub const JOIN_TOKEN: Self = Self::new("join_token", "join token", Named);
    /// The secret that guards the links between nodes.
    pub const LINK_SECRET: Self = Self::new("link_secret", "link secret", Cluster("secret"));
    /// The ended sessions of browsers, by the id of their token.
    pub const LOGOUTS: Self = Self::new("logouts", "logouts", Named);
    /// The first hour that is kept, by the tenant that the stored data names.
    pub const KEPT_FROM: Self = Self::new("kept_from", "first hour", Named);
    /// The store of the cold tier, and when hours move there.
    pub const COLD: Self = Self::new("cold", "cold tier", Cluster("store"));
    /// The deletion of a tenant, by its name.
    pub const DELETED: Self = Self::new("deleted", "deleted tenant", Named);
    /// The store from which the cluster was founded.
    pub const COLD_ORIGIN: Self = Self::new("cold", "founded from", Cluster("origin"));
    /// The last adoption of the store's archives.
    pub const ADOPTION: Self = Self::new("cold", "adoption", Cluster("adoption"));
    /// The revision of the store.
    pub const COLD_REVISION: Self = Self::new("cold", "revision", Cluster("revision"));
    /// The manifests of a day, by its number.
    pub const COLD_DAY: Self = Self::new("cold_day", "manifests", Named);
    /// Archives of which the nodes keep copies, by their times and tenant.
    pub const RESTORE: Self = Self::new("restore", "restore", Named);
    /// The sweeps of objects that no manifest names.
    pub const COLD_SWEEP: Self = Self::new("cold", "sweep", Cluster("sweep"));
    /// The ids of erased traces, by a random name.
    pub const ERASED: Self = Self::new("erased", "erased traces", Named);
    /// The number of the last erasure.
    pub const ERASURE: Self = Self::new("erasure", "erasure", Cluster("last"));
    /// The progress of an erasure, by node or for the store.
    pub const ERASURE_REPORT: Self = Self::new("erasure_report", "progress of the erasure", Named);
    /// The share of the healthy traces for which the disks have room.
    pub const THINNING: Self = Self::new("thinning", "thinning", Cluster("disks"));

    /// The kinds that stay out of the copy of the settings in the cold store: secrets, and the state of that store and of the nodes.
    pub const NOT_SAVED: [Self; 10] = [
        Self::TOKEN,
        Self::JOIN_TOKEN,
        Self::LINK_SECRET,
        Self::LOGOUTS,
        Self::SIGN_IN,
        Self::COLD,
        Self::COLD_DAY,
        Self::RESTORE,
        Self::ERASURE_REPORT,
        Self::THINNING,
    ];

    /// Declares a kind.
    #[must_use]
    pub const fn new(stored_as: &'static str, label: &'static str, scope: Scope) -> Self {
        Self {
            stored_as,
            label,
            scope,
        }
    }

    /// The name of the document for a name, which a setting of the whole cluster ignores.
    #[must_use]
    pub fn document_name(self, name: &str) -> &str {
        match self.scope {
            Cluster(own) => own,
            Tenant | Named => name,
        }
    }
}
