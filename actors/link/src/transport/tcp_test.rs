//! Hubs over TCP on loopback, with and without an operator's certificates.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use spandrel_model::ids::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::keys::{Proof, Side};
use crate::protocol::hello::{Accepted, Hello, HelloAnswer, Purpose, Token, write_message};
use crate::testing::{CLUSTER, Echo, FixedKeys, LINK_SECRET, identity, options, until};
use crate::{
    Credential, Hub, Key, Link, LinkClass, LinkError, LinkPem, LinkTls, PeerService, Streams,
    TcpStreams,
};

const DEADLINE: Duration = Duration::from_secs(20);
/// In place of the id of a node that has none yet.
const JOINING: u64 = 0;

struct TcpNode {
    id: u64,
    hub: Arc<Hub>,
    address: String,
}

impl TcpNode {
    async fn start(id: u64, boot: u64, tls: Option<LinkTls>) -> Self {
        Self::start_at("127.0.0.1:0", id, boot, tls, &[LINK_SECRET]).await
    }

    async fn start_at(bind: &str, id: u64, boot: u64, tls: Option<LinkTls>, keys: &[Key]) -> Self {
        let listener = TcpListener::bind(bind).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let tls = tls.unwrap_or_else(|| LinkTls::without_authority().unwrap());
        let streams = Arc::new(TcpStreams::new(listener, tls));
        let identity = (id != JOINING).then(|| identity(id));
        let mut options = options(identity, boot, &address, streams);
        options.keys = Arc::new(FixedKeys(keys.to_vec()));
        let hub = Hub::start(options, Arc::new(Echo)).await.unwrap();
        Self {
            id,
            hub: Arc::new(hub),
            address,
        }
    }

    async fn echo(&self, to: &Self, class: LinkClass, bytes: Bytes) -> Result<Bytes, LinkError> {
        let service = PeerService::Query;
        let response = self
            .hub
            .call(NodeId(to.id), service, class, bytes, DEADLINE);
        response.await
    }
}

fn connect_peers(nodes: &[&TcpNode]) {
    for node in nodes {
        let peers = nodes
            .iter()
            .map(|peer| (NodeId(peer.id), peer.address.clone()));
        node.hub.set_peers(peers.collect());
    }
}

async fn connect(one: &TcpNode, two: &TcpNode) {
    connect_peers(&[one, two]);
    until(&one.hub, two.id, |peer| peer.connected).await;
    until(&two.hub, one.id, |peer| peer.connected).await;
}

/// A certificate authority of a cluster.
struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages.push(KeyUsagePurpose::KeyCertSign);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self {
            pem,
            issuer: Issuer::new(params, key),
        }
    }

    fn issue(&self, host: &str) -> LinkTls {
        let mut params = CertificateParams::new(vec![host.to_owned()]).unwrap();
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        LinkTls::new(&LinkPem {
            authority: self.pem.clone().into_bytes(),
            certificate: certificate.pem().into_bytes(),
            key: key.serialize_pem().into_bytes(),
        })
        .unwrap()
    }
}

async fn check_calls(one: &TcpNode, two: &TcpNode) {
    let large = Bytes::from(vec![7; 1 << 20]);
    for class in [LinkClass::Control, LinkClass::Bulk] {
        assert_eq!(one.echo(two, class, large.clone()).await.unwrap(), large);
        let small = Bytes::from_static(b"small");
        assert_eq!(two.echo(one, class, small.clone()).await.unwrap(), small);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_over_tcp() {
    let one = TcpNode::start(1, 1, None).await;
    let two = TcpNode::start(2, 1, None).await;
    connect(&one, &two).await;
    check_calls(&one, &two).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_restarted_at_its_port_is_connected_again() {
    let one = TcpNode::start(1, 1, None).await;
    let two = TcpNode::start(2, 1, None).await;
    connect(&one, &two).await;

    two.hub.stop().await;
    until(&one.hub, 2, |peer| !peer.connected).await;
    let again = TcpNode::start_at(&two.address, 2, 2, None, &[LINK_SECRET]).await;
    connect_peers(&[&one, &again]);
    until(&one.hub, 2, |peer| peer.connected && peer.boot == 2).await;
    until(&again.hub, 1, |peer| peer.connected).await;
    check_calls(&one, &again).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_over_mutual_tls() {
    let authority = Authority::new();
    let one = TcpNode::start(1, 1, Some(authority.issue("127.0.0.1"))).await;
    let two = TcpNode::start(2, 1, Some(authority.issue("127.0.0.1"))).await;
    connect(&one, &two).await;
    check_calls(&one, &two).await;
}

/// Calls a node by its address and returns the error.
async fn refused(from: &TcpNode, to: &TcpNode) -> String {
    let service = PeerService::Membership;
    let response = from
        .hub
        .call_address(&to.address, service, Bytes::new(), DEADLINE);
    response.await.unwrap_err().to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_without_a_valid_certificate_are_refused() {
    let authority = Authority::new();
    let node = TcpNode::start(1, 1, Some(authority.issue("127.0.0.1"))).await;

    let plain = TcpNode::start(2, 1, None).await;
    refused(&plain, &node).await;

    let foreign = TcpNode::start(3, 1, Some(Authority::new().issue("127.0.0.1"))).await;
    let reason = refused(&foreign, &node).await;
    assert!(reason.contains("certificate"), "{reason}");

    // A certificate of the cluster, but for another host than the one that the node advertises.
    let elsewhere = TcpNode::start(4, 1, Some(authority.issue("elsewhere.example"))).await;
    let reason = refused(&elsewhere, &node).await;
    assert!(
        reason.contains("does not name the host `127.0.0.1`"),
        "{reason}"
    );
    let reason = refused(&node, &elsewhere).await;
    assert!(reason.contains("certificate"), "{reason}");
}

async fn with_keys(id: u64, keys: &[Key]) -> TcpNode {
    TcpNode::start_at("127.0.0.1:0", id, 1, None, keys).await
}

/// Streams without a Hub, and their address.
async fn bare_streams() -> (TcpStreams, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let tls = LinkTls::without_authority().unwrap();
    (TcpStreams::new(listener, tls), address)
}

async fn ask(from: &TcpNode, address: &str) -> Result<Bytes, LinkError> {
    let (service, request) = (PeerService::Membership, Bytes::from_static(b"me"));
    let response = from.hub.call_address(address, service, request, DEADLINE);
    response.await
}

/// The cluster's id was enough to pass for a member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_need_the_link_secret_and_joining_nodes_any_key() {
    let token = Key::of_text(Credential::JoinToken([1; 5]), "token");
    let replaced = Key::of_text(Credential::LinkSecret, "replaced");
    let node = with_keys(1, &[LINK_SECRET, token]).await;
    let token_as_secret = Key::of_text(Credential::LinkSecret, "token");
    for (id, keys, is_accepted) in [
        (2, &[replaced, LINK_SECRET][..], true),
        (2, &[replaced], false),
        (2, &[token_as_secret], false),
        (2, &[], false),
        (JOINING, &[token], true),
        (JOINING, &[replaced], false),
        (JOINING, &[], false),
    ] {
        let answer = ask(&with_keys(id, keys).await, &node.address).await;
        let expected = if is_accepted {
            Ok(Bytes::from_static(b"me"))
        } else {
            Err(LinkError::NoCommonKey)
        };
        assert_eq!(answer, expected, "node {id} with {keys:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn somebody_in_the_middle_convinces_neither_side() {
    let node = with_keys(1, &[LINK_SECRET]).await;
    let caller = with_keys(2, &[LINK_SECRET]).await;
    let (middle, address) = bare_streams().await;
    let relays = async {
        let mut near = middle.accept().await.unwrap().await.unwrap();
        let hello = Hello::read(&mut near.reader).await.unwrap().unwrap();
        assert_eq!(hello.purpose, Purpose::SingleCall);
        let own: Proof = LINK_SECRET.prove(Side::Dialling, &near.binding);
        assert_eq!(hello.proofs, [own]);
        let mut far = middle.dial(&node.address).await.unwrap();
        write_message(&mut far.writer, &hello.encode())
            .await
            .unwrap();
        let answer = HelloAnswer::read(&mut far.reader).await.unwrap();
        assert_eq!(answer, Ok(HelloAnswer::NoCommonKey));
        let pretended = HelloAnswer::Accepted(Accepted {
            cluster_id: CLUSTER,
            node: NodeId(1),
            boot: 1,
            token: Token([1; 16]),
            gateway: 1,
            proof: own,
        });
        write_message(&mut near.writer, &pretended.encode())
            .await
            .unwrap();
        near
    };
    let (answer, _open) = tokio::join!(ask(&caller, &address), relays);
    let reason = answer.unwrap_err().to_string();
    assert!(reason.contains("has proved none"), "{reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_protocol_of_a_node_without_tls_is_found_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut prefix = [0; 14];
            stream.read_exact(&mut prefix).await.unwrap();
            if prefix.starts_with(b"SPANLINK") {
                let refusal = b"SPANLINK\x01\0\x06\0\x01\0\x01";
                stream.write_all(refusal).await.unwrap();
            }
        }
    });
    let node = with_keys(1, &[LINK_SECRET]).await;
    assert_eq!(ask(&node, &address).await, Err(LinkError::OtherProtocol(6)));
}
