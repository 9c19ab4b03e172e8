//! The services whose samplers are answered without a token. Java's sampler can send neither a header nor a path.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::error::{ErrorClass, PortError};
use crate::ids::TenantId;
use crate::limits::{MAX_ALLOWED_SAMPLERS, MAX_ALLOWED_SERVICE_BYTES};
use crate::settings::{ClusterSetting, Kind, StoredSettings, Update, from_json, to_json};

/// The name that stands for all services that are not listed.
const ALL_OTHERS: &str = "*";

/// The tenant of each listed service. A sampler sends only the name of its service, so a name has one tenant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AllowedSamplers(BTreeMap<String, TenantId>);

/// A change of [`AllowedSamplers`] for one tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SamplersChange {
    /// The tenant.
    pub tenant: TenantId,
    /// Services to list; `*` means all that are not listed.
    pub allow: Vec<String>,
    /// Services to take off the list.
    pub disallow: Vec<String>,
}

impl AllowedSamplers {
    /// The tenant for which the samplers of a service are answered.
    #[must_use]
    pub fn tenant_of(&self, service: &str) -> Option<&TenantId> {
        self.0.get(service).or_else(|| self.0.get(ALL_OTHERS))
    }

    /// The services with their tenants, by name.
    pub fn services(&self) -> impl Iterator<Item = (&String, &TenantId)> {
        self.0.iter()
    }

    /// The list after a change.
    ///
    /// # Errors
    /// `Invalid` for a name that another tenant has, and for too long a name or list; `NotFound` for a service to take
    /// off that is not listed for this tenant.
    pub fn changed(mut self, change: &SamplersChange) -> Result<Self, PortError> {
        let tenant = &change.tenant;
        for service in &change.disallow {
            if self.0.remove(service).as_ref() != Some(tenant) {
                let message = format!(
                    "the service `{service}` is not listed for tenant `{tenant}`: `spandrel sampling show` has the list"
                );
                return Err(PortError::new(ErrorClass::NotFound, "no_sampling", message));
            }
        }
        for service in &change.allow {
            check_name(service)?;
            let listed = self.0.insert(service.clone(), tenant.clone());
            if let Some(other) = listed.filter(|listed| listed != tenant) {
                let message = format!(
                    "`{service}` is listed for tenant `{other}`, and a sampler sends only the name of its service: rename one of the services, or disallow that of `{other}`"
                );
                return Err(PortError::invalid("service", message));
            }
        }
        if self.0.len() > MAX_ALLOWED_SAMPLERS {
            let message = format!(
                "at most {MAX_ALLOWED_SAMPLERS} services can be listed: `*` stands for all others"
            );
            return Err(PortError::invalid("service", message));
        }
        Ok(self)
    }
}

impl ClusterSetting for AllowedSamplers {
    const KIND: Kind = Kind::SAMPLERS;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }

    fn describe(&self) -> String {
        let line = |(service, tenant)| format!("{tenant} {service}\n");
        self.services().map(line).collect()
    }

    /// A list that cannot be read allows nothing.
    fn read(text: Option<&str>) -> Option<Self> {
        Some(
            text.and_then(|text| Self::parse(text).ok())
                .unwrap_or_default(),
        )
    }
}

impl SamplersChange {
    /// The update of a cluster's list.
    ///
    /// # Errors
    /// `NotFound` for an unknown tenant, and as [`AllowedSamplers::changed`].
    pub fn update(&self, cluster: &dyn StoredSettings) -> Result<Update, PortError> {
        cluster.check_tenant(&self.tenant)?;
        let list = AllowedSamplers::in_force(cluster).unwrap_or_default();
        Update::new(cluster, &list.changed(self)?)
    }
}

fn check_name(service: &str) -> Result<(), PortError> {
    let rule = if service.is_empty() || service.len() > MAX_ALLOWED_SERVICE_BYTES {
        format!("the name of a service must have 1 to {MAX_ALLOWED_SERVICE_BYTES} bytes")
    } else if service.contains(char::is_control) {
        "the name of a service must have no control characters".to_owned()
    } else if service != ALL_OTHERS && service.contains(ALL_OTHERS) {
        format!("`{service}` is a pattern: name each service, or `*` alone for all others")
    } else {
        return Ok(());
    };
    Err(PortError::invalid("service", rule))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(tenant: &str, allow: &[&str], disallow: &[&str]) -> SamplersChange {
        let owned = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        SamplersChange {
            tenant: tenant.parse().unwrap(),
            allow: owned(allow),
            disallow: owned(disallow),
        }
    }

    fn listed() -> AllowedSamplers {
        let list = AllowedSamplers::default().changed(&change("shop", &["*"], &[]));
        let list = list.unwrap().changed(&change("billing", &["tax"], &[]));
        list.unwrap()
    }

    #[test]
    fn a_name_comes_before_all_others() {
        assert_eq!(AllowedSamplers::default().tenant_of("tax"), None);
        let list = listed();
        assert_eq!(list.tenant_of("tax").unwrap().as_str(), "billing");
        assert_eq!(list.tenant_of("cart").unwrap().as_str(), "shop");
        let stored = r#"{"*":"shop","tax":"billing"}"#;
        assert_eq!(serde_json::to_string(&list).unwrap(), stored);
        assert_eq!(
            serde_json::from_str::<AllowedSamplers>(stored).unwrap(),
            list
        );
        let list = list.changed(&change("shop", &[], &["*"])).unwrap();
        assert_eq!(list.tenant_of("cart"), None);
    }

    #[test]
    fn a_list_that_is_ambiguous_or_too_long_is_refused() {
        let many = (0..MAX_ALLOWED_SAMPLERS).map(|number| number.to_string());
        let too_many = SamplersChange {
            allow: many.collect(),
            ..change("shop", &[], &[])
        };
        for (change, told) in [
            (change("shop", &["tax"], &[]), "listed for tenant `billing`"),
            (change("billing", &["*"], &[]), "listed for tenant `shop`"),
            (
                change("shop", &[], &["tax"]),
                "not listed for tenant `shop`",
            ),
            (change("shop", &["pay-*"], &[]), "is a pattern"),
            (change("shop", &[""], &[]), "1 to"),
            (change("shop", &["a\nb"], &[]), "control characters"),
            (too_many, "at most"),
        ] {
            let refused = listed().changed(&change).unwrap_err().message;
            assert!(refused.contains(told), "{refused}");
        }
    }
}
