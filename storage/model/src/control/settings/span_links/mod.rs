//! Links from a span to other tools, such as its logs. The node checks and splits their templates, and the trace page
//! fills them in. No node ever requests such an address.

#[cfg(test)]
mod links_test;
mod template;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use self::template::Template;
use super::{ClusterSetting, FileSetting, Kind, PolicyFile, StoredSettings, invalid};
use crate::amount::parse_period_ms;
use crate::error::PortError;
use crate::ids::TenantId;
use crate::limits::{
    DEFAULT_SPAN_LINK_MARGIN_MS, MAX_SPAN_LINK_MARGIN_HOURS, MAX_SPAN_LINK_NAME_CHARACTERS,
    MAX_SPAN_LINKS_FILE_BYTES,
};
use crate::yaml::{error_message, parser_options};

/// The setting. It is stored as it was written.
#[derive(Debug)]
pub struct SpanLinks {
    yaml: String,
    links: Vec<SpanLink>,
}

/// One link, which serializes to the form that pages get.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SpanLink {
    name: String,
    margin_ms: u64,
    parts: Template,
    /// `None` stands for all tenants. Readers must not learn the names of other tenants.
    #[serde(skip)]
    tenants: Option<BTreeSet<TenantId>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    links: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    url: String,
    margin: Option<String>,
    tenants: Option<BTreeSet<TenantId>>,
}

impl SpanLinks {
    /// The file without links.
    pub const OFF: &str = "links: []\n";

    /// All links, in the order of the file.
    #[must_use]
    pub fn links(&self) -> &[SpanLink] {
        &self.links
    }

    fn read_file(yaml: &str) -> Result<Self, String> {
        if yaml.len() > MAX_SPAN_LINKS_FILE_BYTES {
            return Err(format!(
                "the file may have at most {MAX_SPAN_LINKS_FILE_BYTES} bytes"
            ));
        }
        let file: File = serde_saphyr::from_str_with_options(yaml, parser_options())
            .map_err(|error| error_message(&error))?;
        let links = file.links.into_iter().enumerate().map(|(at, entry)| {
            SpanLink::new(entry).map_err(|rule| format!("link {}: {rule}", at + 1))
        });
        Ok(Self {
            yaml: yaml.to_owned(),
            links: links.collect::<Result<_, _>>()?,
        })
    }
}

impl SpanLink {
    /// Whether the readers of this tenant get the link.
    #[must_use]
    pub fn is_for(&self, tenant: &TenantId) -> bool {
        self.tenants.as_ref().is_none_or(|own| own.contains(tenant))
    }

    fn new(entry: Entry) -> Result<Self, String> {
        let name = entry.name.trim();
        let fits = (1..=MAX_SPAN_LINK_NAME_CHARACTERS).contains(&name.chars().count());
        if !fits || name.contains(char::is_control) {
            return Err(format!(
                "`name` must be one line of 1 to {MAX_SPAN_LINK_NAME_CHARACTERS} characters"
            ));
        }
        if entry.tenants.as_ref().is_some_and(BTreeSet::is_empty) {
            return Err("`tenants` is empty: name a tenant, or leave it out for all".to_owned());
        }
        let margin = entry.margin.as_deref();
        let margin_ms = margin
            .map_or(Ok(DEFAULT_SPAN_LINK_MARGIN_MS), parse_period_ms)
            .map_err(|error| format!("`margin` must be {}", error.rule))?;
        if margin_ms > MAX_SPAN_LINK_MARGIN_HOURS * 3_600_000 {
            return Err(format!(
                "`margin` may be at most {MAX_SPAN_LINK_MARGIN_HOURS}h"
            ));
        }
        Ok(Self {
            name: name.to_owned(),
            margin_ms,
            parts: Template::parse(entry.url.trim())?,
            tenants: entry.tenants,
        })
    }
}

impl ClusterSetting for SpanLinks {
    const KIND: Kind = Kind::SPAN_LINKS;

    fn parse(text: &str) -> Result<Self, PortError> {
        Self::read_file(PolicyFile::without_version(text)).map_err(invalid::<Self>)
    }

    fn print(&self) -> String {
        self.yaml.clone()
    }
}

impl FileSetting for SpanLinks {
    const PATH: &'static str = "/v1/admin/links";

    fn warnings(&self, cluster: &dyn StoredSettings) -> Vec<String> {
        let named = self.links.iter().filter_map(|link| link.tenants.as_ref());
        let named: BTreeSet<&TenantId> = named.flatten().collect();
        let unknown = named
            .into_iter()
            .filter_map(|tenant| Some(cluster.check_tenant(tenant).err()?.message));
        let fixed = self.links.iter().filter(|link| link.parts.is_fixed());
        let fixed = fixed.map(|SpanLink { name, .. }| {
            format!("link `{name}` is the same for every span: a placeholder is written as `${{trace_id}}`")
        });
        unknown.chain(fixed).collect()
    }
}
