//! The bytes of the state.

use std::sync::Arc;

use super::{ClusterState, Tenancy};
use crate::codec::{CodecError, Kind, seal, unseal};

impl ClusterState {
    /// Encodes the state.
    pub(crate) fn seal(&self) -> Result<Vec<u8>, CodecError> {
        seal(Kind::StateWithTenancy, &(self, &*self.tenancy))
    }

    /// Decodes a sealed state of either kind.
    pub(crate) fn unseal(bytes: &[u8]) -> Result<Self, CodecError> {
        match unseal::<(Self, Tenancy)>(Kind::StateWithTenancy, bytes) {
            Ok((state, tenancy)) => Ok(Self {
                tenancy: Arc::new(tenancy),
                ..state
            }),
            Err(CodecError::Kind { .. }) => unseal(Kind::State, bytes),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use spandrel_model::ids::{NodeId, TenantId, Term, UnixNanos};

    use super::*;
    use crate::codec_oracle::{check_state, resealed};
    use crate::state::tenancy::{AuditNote, ClusterSecret, Document, DocumentKey};
    use crate::state::{
        NodeAddresses, NodeRecord, NodeState, ShardRecord, TenantSettings, TokenHash,
    };

    /// A state with something in every part that has a length.
    fn full() -> ClusterState {
        let node = NodeRecord {
            addresses: NodeAddresses {
                link: "a:1".to_owned(),
                http: "a:2".to_owned(),
                grpc: "a:3".to_owned(),
            },
            zone: "z".to_owned(),
            incarnation: 1,
            disk_id: 2,
            boot: 3,
            state: NodeState::Up,
        };
        let shard = ShardRecord {
            term: Term(4),
            primary: NodeId(1),
            isr: vec![NodeId(1)],
            joining: vec![NodeId(2)],
            moving_to: Some(NodeId(2)),
        };
        let mut state = ClusterState {
            cluster_id: 5,
            routing_key: 7,
            shards: 4,
            replication: 3,
            retention_seconds: 7_200,
            next_node: 2,
            epoch: 8,
            applied_index: 9,
            ..ClusterState::default()
        };
        state
            .tenants
            .insert(TenantId::default(), TenantSettings::default());
        state.nodes.insert(NodeId(1), node);
        state.shard_map = vec![shard; 4];
        state.join_tokens.insert(TokenHash([3; 32]), UnixNanos(4));
        state.start_ids.insert(NodeId(1), 6);
        state.leaving.insert(NodeId(1));
        state
    }

    fn with_tenancy() -> ClusterState {
        let document = Document {
            version: 1,
            text: "{}".to_owned(),
            previous: Some("{\"a\":1}".to_owned()),
            changed_at: UnixNanos(5),
        };
        let note = AuditNote {
            at: UnixNanos(5),
            by: "loopback".to_owned(),
            address: "127.0.0.1".to_owned(),
            setting: "tenant shop".to_owned(),
            before: String::new(),
            after: "{}".to_owned(),
        };
        let key = DocumentKey::new("tenant", "shop");
        let tenancy = Tenancy {
            secret: ClusterSecret([9; 32]),
            changes: 1,
            documents: [(key, Arc::new(document))].into(),
            audit: [note].into(),
        };
        ClusterState {
            tenancy: Arc::new(tenancy),
            ..full()
        }
    }

    fn from_hex(text: &str) -> Vec<u8> {
        const_hex::decode(text.trim()).unwrap()
    }

    #[test]
    fn a_state_of_kind_8_is_read() {
        let golden = from_hex(include_str!("../../tests/golden/state-3.hex"));
        assert_eq!(ClusterState::unseal(&golden).unwrap(), full());
    }

    #[test]
    fn a_state_with_tenancy_has_the_documented_bytes() {
        let golden = from_hex(include_str!("../../tests/golden/state-4.hex"));
        assert_eq!(with_tenancy().seal().unwrap(), golden);
        assert_eq!(ClusterState::unseal(&golden).unwrap(), with_tenancy());
    }

    proptest! {
        /// A snapshot comes from another node, which may send any value with a valid checksum.
        #[test]
        fn a_damaged_state_is_decoded_or_refused(
            damage in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..5),
            version in 0..3_usize,
        ) {
            let bytes = match version {
                0 => seal(Kind::State, &full()).unwrap(),
                1 => full().seal().unwrap(),
                _ => with_tenancy().seal().unwrap(),
            };
            let damaged = resealed(&bytes, |value| {
                for (at, byte) in &damage {
                    *at.get_mut(value) = *byte;
                }
            });
            check_state(&damaged);
        }
    }
}
