//! The sessions of one token that were ended before their time.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::error::PortError;
use crate::ids::UnixNanos;
use crate::settings::{ClusterSetting, Kind, from_json, to_json};

/// Most logouts that are listed for a token: more than a team has in the 12 hours of a session.
const MAX_LOGOUTS: usize = 64;

/// A session is known by the instant at which it expires.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Logouts {
    sessions: BTreeSet<UnixNanos>,
    /// All sessions up to this session have ended too. It bounds the list without letting a logout be forgotten.
    up_to: Option<UnixNanos>,
}

impl Logouts {
    /// Whether a session has ended.
    #[must_use]
    pub fn contains(&self, session: UnixNanos) -> bool {
        Some(session) <= self.up_to || self.sessions.contains(&session)
    }

    /// Ends a session.
    pub fn add(&mut self, session: UnixNanos, now: UnixNanos) {
        self.sessions.retain(|expires| *expires > now);
        self.sessions.insert(session);
        if self.sessions.len() > MAX_LOGOUTS {
            self.up_to = self.up_to.max(self.sessions.pop_first());
        }
    }
}

impl ClusterSetting for Logouts {
    const KIND: Kind = Kind::LOGOUTS;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_logout_is_forgotten_and_the_list_is_bounded() {
        let mut logouts = Logouts::default();
        let ended = || (1..=200).map(|number| UnixNanos(number * 10));
        ended().for_each(|session| logouts.add(session, UnixNanos(1)));
        assert!(ended().all(|session| logouts.contains(session)));
        assert!(!logouts.contains(UnixNanos(1_995)));
        assert_eq!(logouts.sessions.len(), MAX_LOGOUTS);
    }
}
