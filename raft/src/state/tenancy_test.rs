//! Changes by operators: documents, and the record of changes.

use proptest::prelude::*;
use spandrel_model::ids::{TenantId, UnixNanos};

use super::apply_test::serving;
use super::tenancy::{
    Action, AuditNote, Change, ClusterSecret, DocumentChange, DocumentKey, RESPITE_NANOS,
};
use super::*;
use crate::limits::{MAX_AUDIT_NOTES, MAX_AUDIT_TEXT_BYTES, MAX_DOCUMENT_BYTES};

fn command(at: u64, action: Action) -> Command {
    Command::Change(Box::new(Change {
        secret: ClusterSecret([(at % 100) as u8 + 1; 32]),
        note: AuditNote {
            at: UnixNanos(at),
            by: "loopback".to_owned(),
            address: "127.0.0.1".to_owned(),
            setting: "tenant shop".to_owned(),
            before: String::new(),
            after: String::new(),
        },
        action,
    }))
}

fn put(name: &str, expected_version: u32, text: &str) -> Action {
    set(name, expected_version, Some(text.to_owned()))
}

fn set(name: &str, expected_version: u32, text: Option<String>) -> Action {
    Action::SetDocuments {
        changes: vec![DocumentChange {
            key: DocumentKey::new("tenant", name),
            expected_version,
            text,
        }],
    }
}

/// Stored logs have the number of a variant and then its fields.
#[test]
fn changes_of_settings_have_their_released_bytes() {
    fn bytes(value: &impl serde::Serialize) -> Vec<u8> {
        crate::codec::seal(crate::codec::Kind::Entry, value).unwrap()
    }
    let policy = PolicyChange {
        expected_version: 7,
        yaml: "a".to_owned(),
    };
    let released = bytes(&(1_u32, 7_u32, "a"));
    assert_eq!(bytes(&Command::ApplyPolicy(policy.clone())), released);
    assert_eq!(bytes(&Action::ApplyPolicy(policy)), released);
    let tenant = TenantId::default;
    let create = (
        Command::CreateTenant(tenant()),
        Action::CreateTenant(tenant()),
    );
    assert_eq!(bytes(&create), bytes(&(6_u32, tenant(), 4_u32, tenant())));
}

pub(super) fn change_command() -> impl Strategy<Value = Command> {
    let name = prop_oneof![Just("shop"), Just("team"), Just("")];
    let put = (name.clone(), 0..4u32, "[a-c]{0,2}")
        .prop_map(|(name, version, text)| put(name, version, &text));
    let delete = (name, 0..4u32).prop_map(|(name, version)| set(name, version, None));
    let retention = (3_600..7_200u64).prop_map(|seconds| {
        Action::SetRetention(RetentionChange {
            expected_seconds: 604_800,
            seconds,
        })
    });
    let replication = (1..4u8, 0..9u8).prop_map(|(expected, replication)| {
        Action::SetReplication(super::ReplicationChange {
            expected,
            replication,
        })
    });
    (0..9u64, prop_oneof![put, delete, retention, replication])
        .prop_map(|(at, action)| command(at, action))
}

#[test]
fn documents_are_compared_and_set() {
    let mut state = serving();
    let text = |state: &ClusterState| {
        let document = state.tenancy.document("tenant", "shop").unwrap();
        (document.text.clone(), document.previous.clone())
    };
    assert!(state.tenancy.is_empty());
    let later = |at, version, text| command(at, put("shop", version, text));
    let put = |version, text| later(1, version, text);
    assert_eq!(state.apply(&put(0, "1")), Ok(Applied::Version(1)));
    assert!(matches!(
        state.apply(&put(0, "2")),
        Err(Conflict::Changed { actual: 1, .. })
    ));
    // Deletions respect the text from before the changes of an hour.
    assert_eq!(state.apply(&put(1, "2")), Ok(Applied::Version(2)));
    assert_eq!(text(&state), ("2".to_owned(), None));
    let (soon, hour) = (RESPITE_NANOS, RESPITE_NANOS + 1);
    assert_eq!(state.apply(&later(soon, 2, "1")), Ok(Applied::Version(3)));
    assert_eq!(text(&state), ("1".to_owned(), None));
    let next = later(soon + hour, 3, "2");
    assert_eq!(state.apply(&next), Ok(Applied::Version(4)));
    assert_eq!(text(&state), ("2".to_owned(), Some("1".to_owned())));
    // The same text again is no change: it would replace the previous text.
    assert_eq!(state.apply(&put(4, "2")), Ok(Applied::Unchanged));
    assert_eq!(text(&state), ("2".to_owned(), Some("1".to_owned())));
    let delete = |version| command(2, set("shop", version, None));
    assert!(state.apply(&delete(1)).is_err());
    assert_eq!(state.apply(&delete(4)), Ok(Applied::Version(5)));
    // A version is never used again, also not for a new document of the same name.
    assert_eq!(state.apply(&put(0, "3")), Ok(Applied::Version(6)));
    assert_eq!(state.tenancy.audit.len(), 6);
    assert_eq!(state.tenancy.of_kind("tenant").count(), 1);
    assert_eq!(state.tenancy.of_kind("tenan").count(), 0);
}

#[test]
fn documents_change_together_or_not_at_all() {
    let mut state = serving();
    let change = |name: &str, expected_version| DocumentChange {
        key: DocumentKey::new("tenant", name),
        expected_version,
        text: Some("1".to_owned()),
    };
    let both = |version| Action::SetDocuments {
        changes: vec![change("shop", 0), change("team", version)],
    };
    assert!(state.apply(&command(1, both(7))).is_err());
    assert!(state.tenancy.is_empty());
    assert!(state.apply(&command(1, both(0))).is_ok());
    assert_eq!(state.tenancy.documents.len(), 2);
}

#[test]
fn the_first_change_gives_the_cluster_its_secret() {
    let mut state = serving();
    let create = |at, name: &str| {
        let tenant: TenantId = name.parse().unwrap();
        command(at, Action::CreateTenant(tenant))
    };
    assert_eq!(state.apply(&create(1, "shop")), Ok(Applied::Done));
    assert_eq!(state.apply(&create(2, "team")), Ok(Applied::Done));
    assert_eq!(state.apply(&create(3, "team")), Ok(Applied::Unchanged));
    assert_eq!(state.tenancy.secret, ClusterSecret([2; 32]));
    assert_eq!(state.tenancy.audit.len(), 2);
}

#[test]
fn the_record_of_changes_is_bounded() {
    let mut state = serving();
    for at in 0..MAX_AUDIT_NOTES as u64 + 5 {
        let known = state.tenancy.document("tenant", "shop");
        let version = known.map_or(0, |known| known.version);
        let change = command(at, put("shop", version, &at.to_string()));
        state.apply(&change).unwrap();
    }
    assert_eq!(state.tenancy.audit.len(), MAX_AUDIT_NOTES);
    assert_eq!(state.tenancy.audit[0].at, UnixNanos(5));

    let Command::Change(mut long) = command(1, put("team", 0, "1")) else {
        panic!("another command");
    };
    long.note.after = "x".repeat(MAX_AUDIT_TEXT_BYTES + 1);
    assert!(state.apply(&Command::Change(long)).is_err());
    let large = "x".repeat(MAX_DOCUMENT_BYTES + 1);
    assert!(state.apply(&command(1, put("team", 0, &large))).is_err());
}
