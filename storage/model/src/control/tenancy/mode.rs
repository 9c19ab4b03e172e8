//! The access mode: which requests need no token.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{InvalidName, Right};
use crate::error::PortError;
use crate::settings::{ClusterSetting, Kind, from_json, to_json};

/// A mode that decides by the sender's machine alone. Administration from other machines always needs a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessMode {
    /// No request needs a token.
    #[default]
    Open,
    /// Requests from other machines need a token.
    Remote,
    /// All requests need a token.
    Always,
}

/// The access mode of a cluster: one of its two defaults, or a mode that was chosen instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum AccessSetting {
    /// On the node's machine, its own Unix user needs no token, and every program may send spans. New clusters have it.
    #[default]
    Owner,
    /// As `Owner`, but everybody may send spans. A cluster that has stored no mode has it, so that an upgrade refuses no
    /// exporter.
    OpenIngest,
    /// A mode that treats all users of a machine alike.
    Chosen(AccessMode),
}

/// Where a request comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Source {
    /// It is from the node's own machine: a request that a proxy forwarded is not.
    pub is_local: bool,
    /// It is local, and its socket belongs to the node's Unix user.
    pub is_owner: bool,
    /// It calls the node by a name that a web page of another site could have bound to the node's address.
    pub has_foreign_name: bool,
}

impl AccessSetting {
    /// All modes, from the most open to the strictest.
    const BY_STRICTNESS: [Self; 5] = [
        Self::Chosen(AccessMode::Open),
        Self::OpenIngest,
        Self::Chosen(AccessMode::Remote),
        Self::Owner,
        Self::Chosen(AccessMode::Always),
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Owner => "owner",
            Self::OpenIngest => "open-ingest",
            Self::Chosen(AccessMode::Open) => "open",
            Self::Chosen(AccessMode::Remote) => "remote",
            Self::Chosen(AccessMode::Always) => "always",
        }
    }

    /// Whether this mode refuses more than another.
    #[must_use]
    pub fn is_stricter_than(self, other: Self) -> bool {
        let rank = |mode| Self::BY_STRICTNESS.iter().position(|known| *known == mode);
        rank(self) > rank(other)
    }

    /// Whether a request needs no token.
    #[must_use]
    pub fn admits(self, right: Right, source: Source) -> bool {
        let is_for_exporters = matches!(right, Right::Ingest | Right::Sample);
        match self {
            Self::OpenIngest if is_for_exporters => true,
            Self::Owner | Self::OpenIngest if source.has_foreign_name => false,
            Self::Owner if is_for_exporters => source.is_local,
            Self::Owner | Self::OpenIngest => source.is_owner,
            Self::Chosen(AccessMode::Open) => right != Right::Administer || source.is_local,
            Self::Chosen(AccessMode::Remote) => source.is_local,
            Self::Chosen(AccessMode::Always) => false,
        }
    }
}

impl From<AccessMode> for AccessSetting {
    fn from(mode: AccessMode) -> Self {
        Self::Chosen(mode)
    }
}

impl fmt::Display for AccessSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Display for AccessMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        AccessSetting::from(*self).fmt(f)
    }
}

impl FromStr for AccessSetting {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        let is_named = |mode: &Self| mode.name().eq_ignore_ascii_case(text.trim());
        let named = Self::BY_STRICTNESS.into_iter().find(is_named);
        named.ok_or(InvalidName {
            rule: "owner, always, remote, open-ingest or open",
        })
    }
}

impl FromStr for AccessMode {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        match text.parse() {
            Ok(AccessSetting::Chosen(mode)) => Ok(mode),
            _ => Err(InvalidName {
                rule: "open, remote or always",
            }),
        }
    }
}

impl Serialize for AccessSetting {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for AccessSetting {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        name.parse().map_err(serde::de::Error::custom)
    }
}

impl ClusterSetting for AccessSetting {
    const KIND: Kind = Kind::ACCESS;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }

    fn describe(&self) -> String {
        self.to_string()
    }

    /// A mode that is not known counts as the strictest.
    fn read(text: Option<&str>) -> Option<Self> {
        let stored = |text| Self::parse(text).unwrap_or(AccessMode::Always.into());
        Some(text.map_or(Self::OpenIngest, stored))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For another machine, another local user and the owner: whether they may send spans, read and administer.
    fn admitted(mode: &str, has_foreign_name: bool) -> String {
        let mode: AccessSetting = mode.parse().unwrap();
        let senders = [(false, false), (true, false), (true, true)];
        let marks = senders.map(|(is_local, is_owner)| {
            let source = Source {
                is_local,
                is_owner,
                has_foreign_name,
            };
            let mark = |right| if mode.admits(right, source) { 'x' } else { '-' };
            String::from_iter([Right::Ingest, Right::Read, Right::Administer].map(mark))
        });
        marks.join(" ")
    }

    #[test]
    fn requests_without_a_token_depend_on_the_mode() {
        assert_eq!(admitted("owner", false), "--- x-- xxx");
        assert_eq!(admitted("owner", true), "--- --- ---");
        assert_eq!(admitted("open-ingest", false), "x-- x-- xxx");
        assert_eq!(admitted("open-ingest", true), "x-- x-- x--");
        assert_eq!(admitted("open", false), "xx- xxx xxx");
        assert_eq!(admitted("remote", false), "--- xxx xxx");
        assert_eq!(admitted("always", false), "--- --- ---");
    }

    #[test]
    fn an_upgrade_keeps_a_chosen_mode_and_refuses_no_exporter() {
        let read = |text| AccessSetting::read(text).unwrap().to_string();
        assert_eq!(read(None), "open-ingest");
        assert_eq!(read(Some("\"open\"")), "open");
        assert_eq!(read(Some("\"of a later release\"")), "always");
    }
}
