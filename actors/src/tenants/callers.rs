//! Records who uses a node: the holders of tokens, and the senders of requests without one.

use std::collections::HashMap;
use std::net::IpAddr;

use parking_lot::Mutex;
use spandrel_model::ids::UnixNanos;
use spandrel_model::tenancy::{Caller, Right};
use spandrel_runtime::wire;

use crate::limits::{MAX_AGENT_CHARS, MAX_STRANGERS, STRANGER_SECONDS};

/// The record. Cheap to change: each request does.
#[derive(Default)]
pub(crate) struct Callers {
    known: Mutex<Record>,
}

#[derive(Default)]
struct Record {
    /// The last use of each token, by its id.
    tokens: HashMap<String, UnixNanos>,
    strangers: HashMap<Stranger, Requests>,
}

#[derive(PartialEq, Eq, Hash)]
struct Stranger {
    address: IpAddr,
    agent: String,
    activity: &'static str,
    tenant: String,
}

struct Requests {
    last_seen: UnixNanos,
    count: u64,
}

impl Callers {
    pub(super) fn note_token(&self, id: &str, now: UnixNanos) {
        let mut record = self.known.lock();
        match record.tokens.get_mut(id) {
            Some(last_used) => *last_used = now,
            None => drop(record.tokens.insert(id.to_owned(), now)),
        }
    }

    /// Forgets a token that was revoked.
    pub(super) fn forget_token(&self, id: &str) {
        self.known.lock().tokens.remove(id);
    }

    pub(super) fn note_stranger(&self, right: Right, caller: &Caller<'_>, now: UnixNanos) {
        let stranger = Stranger {
            address: caller.address,
            agent: caller.agent.chars().take(MAX_AGENT_CHARS).collect(),
            activity: right.activity(),
            tenant: caller.tenant.unwrap_or_default().chars().take(64).collect(),
        };
        let mut record = self.known.lock();
        if record.strangers.len() >= MAX_STRANGERS && !record.strangers.contains_key(&stranger) {
            record.forget_one(now);
        }
        let requests = record.strangers.entry(stranger).or_insert(Requests {
            last_seen: now,
            count: 0,
        });
        if is_old(requests.last_seen, now) {
            requests.count = 0;
        }
        requests.last_seen = now;
        requests.count += 1;
    }

    pub(super) fn describe(&self, now: UnixNanos) -> wire::Callers {
        let record = self.known.lock();
        let tokens = record.tokens.iter().map(|(id, last_used)| wire::TokenUse {
            id: id.clone(),
            last_used: last_used.0,
        });
        let strangers = record.strangers.iter();
        let strangers = strangers.filter(|(_, requests)| !is_old(requests.last_seen, now));
        let strangers = strangers.map(|(stranger, requests)| wire::Stranger {
            address: stranger.address.to_canonical().to_string(),
            agent: stranger.agent.clone(),
            activity: stranger.activity.to_owned(),
            tenant: stranger.tenant.clone(),
            last_seen: requests.last_seen.0,
            requests: requests.count,
        });
        wire::Callers {
            tokens: tokens.collect(),
            strangers: strangers.collect(),
        }
    }
}

fn is_old(last_seen: UnixNanos, now: UnixNanos) -> bool {
    now.since(last_seen) > STRANGER_SECONDS * UnixNanos::PER_SECOND
}

impl Record {
    /// Makes room: forgets all old senders, or else the one that was silent for longest.
    fn forget_one(&mut self, now: UnixNanos) {
        self.strangers
            .retain(|_, requests| !is_old(requests.last_seen, now));
        if self.strangers.len() < MAX_STRANGERS {
            return;
        }
        let oldest = self.strangers.values().map(|requests| requests.last_seen);
        let oldest = oldest.min().unwrap_or(now);
        let mut has_room = false;
        self.strangers.retain(|_, requests| {
            let goes = !has_room && requests.last_seen == oldest;
            has_room |= goes;
            !goes
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(last: u8) -> Caller<'static> {
        Caller {
            address: [10, 0, last, 1].into(),
            source: Default::default(),
            token: None,
            malformed: None,
            tenant: Some("shop"),
            service: None,
            agent: "curl",
        }
    }

    #[test]
    fn senders_without_a_token_are_counted_for_an_hour() {
        let callers = Callers::default();
        let hour = UnixNanos(3_601 * UnixNanos::PER_SECOND);
        for at in 1..=3 {
            callers.note_stranger(Right::Read, &caller(0), UnixNanos(at));
        }
        callers.note_stranger(Right::Ingest, &caller(0), hour);
        let seen = callers.describe(UnixNanos(9)).strangers;
        let read = seen.iter().find(|row| row.activity == "read traces");
        assert_eq!(read.map(|row| (row.requests, row.last_seen)), Some((3, 3)));
        let later = callers.describe(hour).strangers;
        assert_eq!(later.len(), 1);
        assert_eq!((later[0].requests, &*later[0].address), (1, "10.0.0.1"));
    }

    #[test]
    fn the_record_is_bounded_and_keeps_the_newest() {
        let callers = Callers::default();
        for at in 0..=255_u8 {
            callers.note_stranger(Right::Read, &caller(at), UnixNanos(u64::from(at) + 1));
        }
        callers.note_stranger(Right::Ingest, &caller(1), UnixNanos(300));
        let seen = callers.describe(UnixNanos(300)).strangers;
        assert_eq!(seen.len(), MAX_STRANGERS);
        assert!(seen.iter().all(|row| row.address != "10.0.0.1"));
    }

    #[test]
    fn the_last_use_of_a_token_is_known() {
        let callers = Callers::default();
        callers.note_token("a", UnixNanos(1));
        callers.note_token("a", UnixNanos(2));
        let used = callers.describe(UnixNanos(3)).tokens;
        assert_eq!((used.len(), used[0].last_used), (1, 2));
        callers.forget_token("a");
        assert!(callers.describe(UnixNanos(3)).tokens.is_empty());
    }
}
