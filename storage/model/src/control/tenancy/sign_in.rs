//! Sign-in by a proxy: the setting that names its secret and its headers, and the rights of the users that it reports.

use std::collections::{BTreeMap, BTreeSet};

use hmac::digest::CtOutput;
use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::{AccessMode, AccessSetting, Right};
use crate::amount::counted;
use crate::error::{ErrorClass, PortError};
use crate::ids::TenantId;
use crate::limits::{
    MAX_PROXY_SECRETS, MAX_SIGN_IN_FILE_BYTES, MAX_USER_NAME_BYTES, MIN_PROXY_SECRET_BYTES,
};
use crate::settings::{ClusterSetting, FileSetting, Kind, PolicyFile, StoredSettings, invalid};
use crate::yaml::{error_message, parser_options, quote};

/// The header in which the proxy sends its secret.
pub const PROXY_SECRET_HEADER: &str = "x-spandrel-proxy-secret";
/// Headers with credentials, which must not appear on pages and in the log as the name of a user.
const CREDENTIALS: [&str; 5] = [
    PROXY_SECRET_HEADER,
    "x-spandrel-token",
    "authorization",
    "proxy-authorization",
    "cookie",
];
/// As a tenant it stands for all tenants, and as a group for all users.
const ANY: &str = "*";

/// The setting. It is stored as it was written, and has only hashes of the secrets.
#[derive(Clone)]
pub struct SignIn {
    yaml: String,
    secrets: Vec<[u8; 32]>,
    user_header: String,
    groups_header: Option<String>,
    separator: char,
    groups: BTreeMap<String, Grant>,
}

/// The rights of a group or a user. Each variant includes those before it.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Grant {
    Read(BTreeSet<TenantId>),
    ReadAll,
    Admin,
}

/// A person whom the proxy has signed in, and who may read at least one tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// The name that the proxy has sent.
    pub name: String,
    grant: Grant,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    secret_sha256: Vec<String>,
    user_header: Option<String>,
    groups_header: Option<String>,
    groups_separator: Option<char>,
    #[serde(default)]
    groups: BTreeMap<String, GroupEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GroupEntry {
    role: String,
    tenants: Option<Vec<String>>,
}

impl SignIn {
    /// The file that turns sign-in off.
    pub const OFF: &str = "secret_sha256: []\n";

    /// The entry of `secret_sha256` for a secret.
    #[must_use]
    pub fn hash(secret: &str) -> String {
        const_hex::encode(Sha256::digest(secret))
    }

    /// Whether this is a secret of the proxy. The time does not depend on how much of it is right.
    #[must_use]
    pub fn is_secret(&self, sent: &[u8]) -> bool {
        // `CtOutput` compares in constant time.
        let hash = CtOutput::<Sha256>::new(Sha256::digest(sent));
        let known = self
            .secrets
            .iter()
            .map(|known| CtOutput::new((*known).into()));
        let is_known = known.fold(false, |found, known| found | (hash == known));
        is_known && sent.len() >= MIN_PROXY_SECRET_BYTES
    }

    /// The header with the name of the user, in lower case.
    #[must_use]
    pub fn user_header(&self) -> &str {
        &self.user_header
    }

    /// The header with the groups, in lower case.
    #[must_use]
    pub fn groups_header(&self) -> Option<&str> {
        self.groups_header.as_deref()
    }

    /// Leaves out the tenants that the cluster does not have.
    #[must_use]
    pub fn within(mut self, cluster: &dyn StoredSettings) -> Self {
        for grant in self.groups.values_mut() {
            if let Grant::Read(tenants) = grant {
                tenants.retain(|tenant| cluster.has_tenant(tenant));
            }
        }
        self
    }

    /// The user whom the values of the two headers describe, with the rights of all their groups together.
    ///
    /// # Errors
    /// `Invalid` for a name that cannot be shown; `Forbidden` if no group gives a right.
    pub fn user(&self, name: &[u8], groups: &[u8]) -> Result<User, PortError> {
        let is_plain =
            |name: &&str| name.len() <= MAX_USER_NAME_BYTES && !name.contains(char::is_control);
        let Some(name) = std::str::from_utf8(name).ok().filter(is_plain) else {
            let message = format!(
                "the proxy must send the user's name as UTF-8 of at most {MAX_USER_NAME_BYTES} bytes, without control characters"
            );
            return Err(PortError::invalid(&self.user_header, message));
        };
        let groups = String::from_utf8_lossy(groups);
        let groups = groups.split(self.separator).map(str::trim);
        let groups: BTreeSet<&str> = groups.filter(|group| !group.is_empty()).collect();
        let grants = groups.iter().chain([&ANY]);
        let grants = grants.filter_map(|group| self.groups.get(*group));
        let grant = grants.fold(Grant::Read(BTreeSet::new()), Grant::with);
        if grant == Grant::Read(BTreeSet::new()) {
            let message = format!(
                "the user `{name}` may read no tenant: the proxy has sent {}, and none has a tenant in `spandrel sign-in show`. Ask an administrator for access",
                counted(groups.len(), "group", "groups")
            );
            return Err(PortError::new(ErrorClass::Forbidden, "no_access", message));
        }
        let name = name.to_owned();
        Ok(User { name, grant })
    }

    fn read_file(yaml: &str) -> Result<Self, String> {
        if yaml.len() > MAX_SIGN_IN_FILE_BYTES {
            return Err(format!(
                "the file is larger than {MAX_SIGN_IN_FILE_BYTES} bytes"
            ));
        }
        let file: File = serde_saphyr::from_str_with_options(yaml, parser_options())
            .map_err(|error| error_message(&error))?;
        let secrets = hashes(&file.secret_sha256)?;
        let user_header = match file.user_header {
            Some(name) => header_name("user_header", &name)?,
            None if secrets.is_empty() => String::new(),
            None => return Err("`user_header` must name the header with the user".to_owned()),
        };
        let groups_header = file.groups_header;
        let groups_header = groups_header.map(|name| header_name("groups_header", &name));
        let mut setting = Self {
            yaml: yaml.to_owned(),
            secrets,
            user_header,
            groups_header: groups_header.transpose()?,
            separator: file.groups_separator.unwrap_or(','),
            groups: BTreeMap::new(),
        };
        for (group, entry) in file.groups {
            let grant = setting.check_group(&group).and_then(|()| entry.grant());
            let grant = grant.map_err(|rule| format!("group {}: {rule}", quote(&group)))?;
            setting.groups.insert(group, grant);
        }
        Ok(setting)
    }

    /// The proxy joins the groups without escaping them, so a node cannot tell one group from two. People do not choose ids.
    fn warning_of_names(&self) -> Option<String> {
        let names = self
            .groups
            .iter()
            .filter(|(name, _)| *name != ANY && !is_id(name));
        let (name, _) = names.max_by_key(|(_, grant)| **grant == Grant::Admin)?;
        let joined = quote(&format!("design{} {name}", self.separator));
        Some(format!(
            "a group whose name contains {:?} gets the rights of its parts, so whoever can create the group {joined} gets those of {}: let the provider send the ids of groups instead of their names, or only the groups of this file",
            self.separator,
            quote(name)
        ))
    }

    /// Refuses a group that no request could name.
    fn check_group(&self, group: &str) -> Result<(), String> {
        if group.is_empty() || group.trim() != group || group.contains(self.separator) {
            return Err(format!(
                "a name cannot be empty, have spaces at its ends, or contain the `groups_separator` {:?}",
                self.separator
            ));
        }
        if group != ANY && self.groups_header.is_none() {
            return Err("`groups_header` must name the header with the groups".to_owned());
        }
        Ok(())
    }
}

/// Whether a group is named by a number or a UUID.
fn is_id(group: &str) -> bool {
    let is_uuid = const_hex::decode_to_array::<_, 16>(group.replace('-', "")).is_ok();
    is_uuid || group.bytes().all(|byte| byte.is_ascii_digit())
}

/// The error never repeats an entry, which may be the secret itself.
fn hashes(entries: &[String]) -> Result<Vec<[u8; 32]>, String> {
    let hashes = entries.iter().map(const_hex::decode_to_array);
    let hashes = hashes.collect::<Result<Vec<_>, _>>().ok();
    hashes.filter(|hashes| hashes.len() <= MAX_PROXY_SECRETS).ok_or_else(|| format!(
        "`secret_sha256` must list up to {MAX_PROXY_SECRETS} hashes of 64 hexadecimal digits, not the secrets: `spandrel sign-in secret` prints both"
    ))
}

fn header_name(field: &str, name: &str) -> Result<String, String> {
    let name = name.to_ascii_lowercase();
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if name.is_empty() || !name.bytes().all(is_part) {
        return Err(format!(
            "`{field}` must be the name of a header, such as X-Forwarded-User"
        ));
    }
    if CREDENTIALS.contains(&name.as_str()) {
        return Err(format!("`{field}` cannot be {name}, which holds a secret"));
    }
    Ok(name)
}

impl GroupEntry {
    fn grant(&self) -> Result<Grant, String> {
        let rule = match (self.role.as_str(), self.tenants.as_deref()) {
            ("admin", None) => return Ok(Grant::Admin),
            ("admin", Some(_)) => "the role admin is for all tenants: leave `tenants` out",
            ("read", None | Some([])) => "the role read needs `tenants`, such as [shop] or ['*']",
            ("read", Some([only])) if only == ANY => return Ok(Grant::ReadAll),
            ("read", Some(names)) => {
                let tenant = |name: &String| {
                    let parsed = name.parse::<TenantId>();
                    parsed.map_err(|error| format!("tenant {}: {error}", quote(name)))
                };
                let tenants = names.iter().map(tenant).collect::<Result<_, _>>();
                return tenants.map(Grant::Read);
            }
            _ => "`role` must be read or admin; programs that send spans need a token",
        };
        Err(rule.to_owned())
    }
}

impl Grant {
    fn with(self, other: &Self) -> Self {
        match (self, other) {
            (Self::Admin, _) | (_, Self::Admin) => Self::Admin,
            (Self::ReadAll, _) | (_, Self::ReadAll) => Self::ReadAll,
            (Self::Read(mut tenants), Self::Read(more)) => {
                tenants.extend(more.iter().cloned());
                Self::Read(tenants)
            }
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::Read(tenants) => {
                let names: Vec<&str> = tenants.iter().map(TenantId::as_str).collect();
                format!("read {}", names.join(", "))
            }
            Self::ReadAll => "read all tenants".to_owned(),
            Self::Admin => "administer the cluster".to_owned(),
        }
    }
}

impl User {
    /// The tenants that the user may read; `None` for all.
    #[must_use]
    pub fn tenants(&self) -> Option<&BTreeSet<TenantId>> {
        match &self.grant {
            Grant::Read(tenants) => Some(tenants),
            Grant::ReadAll | Grant::Admin => None,
        }
    }

    /// Checks that the user has a right. Nobody sends spans by a sign-in.
    ///
    /// # Errors
    /// `Forbidden`.
    pub fn check_right(&self, right: Right) -> Result<(), PortError> {
        let is_given = match right {
            Right::Public | Right::Read => true,
            Right::Observe => self.tenants().is_none(),
            Right::Administer => self.grant == Grant::Admin,
            Right::Ingest | Right::Sample => false,
        };
        is_given
            .then_some(())
            .ok_or_else(|| self.refusal("role", right.activity()))
    }

    /// Checks that the user may read a tenant. The answer does not tell whether another one exists.
    ///
    /// # Errors
    /// `Forbidden`.
    pub fn check_tenant(&self, named: &str) -> Result<(), PortError> {
        let is_named = |own: &BTreeSet<TenantId>| own.iter().any(|one| one.as_str() == named);
        if self.tenants().is_none_or(is_named) {
            return Ok(());
        }
        Err(self.refusal("wrong_tenant", &format!("read tenant `{named}`")))
    }

    fn refusal(&self, code: &'static str, activity: &str) -> PortError {
        let (name, given) = (&self.name, self.grant.describe());
        let message = format!("the user `{name}` may {given}, but may not {activity}");
        PortError::new(ErrorClass::Forbidden, code, message)
    }
}

impl ClusterSetting for SignIn {
    const KIND: Kind = Kind::SIGN_IN;

    fn parse(text: &str) -> Result<Self, PortError> {
        Self::read_file(PolicyFile::without_version(text)).map_err(invalid::<Self>)
    }

    fn print(&self) -> String {
        self.yaml.clone()
    }

    /// The first digits of a hash show that a secret was replaced.
    fn describe(&self) -> String {
        if self.secrets.is_empty() {
            return "off".to_owned();
        }
        let secrets = self.secrets.iter();
        let secrets = secrets.map(|hash| format!("hash {}...", const_hex::encode(&hash[..3])));
        let user = format!("user in {}", self.user_header);
        let header = self.groups_header.iter();
        let header = header.map(|name| format!("groups in {name}, split at {:?}", self.separator));
        let groups = self.groups.iter();
        let groups =
            groups.map(|(name, grant)| format!("group {} may {}", quote(name), grant.describe()));
        let lines: Vec<String> = secrets.chain([user]).chain(header).chain(groups).collect();
        lines.join("\n")
    }
}

impl FileSetting for SignIn {
    const PATH: &'static str = "/v1/admin/sign-in";

    fn warnings(&self, cluster: &dyn StoredSettings) -> Vec<String> {
        if self.secrets.is_empty() {
            return Vec::new();
        }
        let named = self.groups.values().filter_map(|grant| match grant {
            Grant::Read(tenants) => Some(tenants),
            Grant::ReadAll | Grant::Admin => None,
        });
        let named: BTreeSet<&TenantId> = named.flatten().collect();
        let unknown = named.into_iter().map(|tenant| cluster.check_tenant(tenant));
        let mut warnings: Vec<String> = unknown
            .filter_map(|known| Some(known.err()?.message))
            .collect();
        if self.groups.is_empty() {
            warnings.push("the file has no `groups`, so every user is refused".to_owned());
        }
        warnings.extend(self.warning_of_names());
        if let Some(AccessSetting::Chosen(AccessMode::Open | AccessMode::Remote)) =
            AccessSetting::in_force(cluster)
        {
            warnings.push("requests that go around the proxy may read every tenant without a token: `spandrel access set always` closes that".to_owned());
        }
        warnings
    }
}

#[cfg(test)]
#[path = "sign_in_test.rs"]
mod tests;
