//! Tests of the meaning of spans in the forms of many libraries.

use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use spandrel_test_spans::text;

use super::renamed::RENAMED;
use super::*;
use crate::batch::SpanKind::{Client, Consumer, Producer, Server};

/// The role, name, namespace, host and port of a root with attributes in the form `key=value key=value`.
fn read(kind: SpanKind, attributes: &str) -> String {
    let pairs = attributes
        .split(' ')
        .filter_map(|pair| pair.split_once('='));
    let span = Span {
        trace_id: vec![1; 16],
        span_id: vec![1; 8],
        kind: kind as i32,
        attributes: pairs.map(|(key, value)| text(key, value)).collect(),
        ..Span::default()
    }
    .encode_to_vec();
    let it = Meaning::of(&span);
    let names =
        [it.name(&span), it.namespace.of(&span), it.host.of(&span)].map(String::from_utf8_lossy);
    format!(
        "{:?} {}|{}{}",
        it.role,
        names.join("|"),
        it.port,
        if it.is_poll { " poll" } else { "" }
    )
}

#[test]
fn a_client_names_its_other_end_without_secrets() {
    for (attributes, expected) in [
        (
            "url.full=https://me:p@ss@psp.example:8443/a@b?c",
            "Call psp.example||psp.example|8443",
        ),
        ("http.url=http://[::1]:81", "Call ::1||::1|81"),
        (
            "http.url=http://pay.shop.svc?x=/",
            "Call pay|shop|pay.shop.svc|80",
        ),
        ("http.url=/orders?next=http://elsewhere", "Call |||0"),
        ("http.url=/orders http.host=pay:81", "Call pay||pay|81"),
        ("http.url=file:///etc", "Call |||0"),
        (
            "net.peer.name=p-0.pay.shop.svc.local",
            "Call pay|shop|p-0.pay.shop.svc.local|0",
        ),
        (
            "server.address=api.svc.io server.port=1 network.peer.port=2",
            "Call api.svc.io||api.svc.io|1",
        ),
        (
            "peer.service=a.b.svc net.peer.ip=10.0.0.1",
            "Call a.b.svc||10.0.0.1|0",
        ),
        (
            "db.name=shop server.address=db-1 db.system=mysql",
            "Query mysql|shop|db-1|0",
        ),
    ] {
        assert_eq!(read(Client, attributes), expected, "{attributes}");
    }
}

#[test]
fn messages_are_recognised_in_all_forms() {
    for (kind, attributes, expected) in [
        (
            Producer,
            "~rabbitmq.routing_key=k ~destination.name= ~destination=q",
            "Send q|||0",
        ),
        (
            Producer,
            "aws.sns.topic.arn=arn:eu:1:t",
            "Send t||arn:eu:1|0",
        ),
        (Server, "~destination=q", "Serve |||0"),
        (Client, "~destination=q server.address=b", "Call ||b|0"),
        (
            Client,
            "~destination=q ~operation.type=send ~system=kafka",
            "Send q|kafka||0",
        ),
        (
            Client,
            "aws.queue_url=https://sqs/1/q rpc.method=SendMessage",
            "Send q||sqs/1|0",
        ),
        (Client, "rpc.method=Publish", "Call |||0"),
        (
            Client,
            "~operation.name=poll ~batch.message_count=20",
            "Receive |||0",
        ),
        (
            Consumer,
            "~operation=receive ~batch.message_count=0 ~message.id=",
            "Receive |||0 poll",
        ),
        (
            Consumer,
            "~operation=receive ~kafka.offset=0",
            "Receive |||0",
        ),
        (
            Consumer,
            "~operation=receive ~operation.type=process",
            "Process |||0",
        ),
        (Consumer, "~operation=settle ~destination=q", "Work |||0"),
        (
            Consumer,
            "kafka.topic=q peer.service=kafka",
            "Process q||kafka|0",
        ),
        (Consumer, "faas.trigger=timer", "Job |||0"),
        (
            Consumer,
            "~destination=x:k:amq.gen-7",
            "Process (temporary)|||0",
        ),
        (
            Producer,
            "~destination=r7 ~destination.temporary=true",
            "Send (temporary)|||0",
        ),
        (
            Producer,
            "~destination.template=r ~destination.temporary=true",
            "Send r|||0",
        ),
    ] {
        assert_eq!(
            read(kind, &attributes.replace('~', "messaging.")),
            expected,
            "{attributes}"
        );
    }
}

#[test]
fn an_older_key_means_the_same_as_its_current_one() {
    for (current, older) in RENAMED {
        // These name the span's own end of a call.
        for key in older.iter().filter(|key| !key.starts_with("net.host.")) {
            assert_eq!(other_keys(key).next(), Some(*current));
            for (kind, value) in [(Client, "http://a"), (Client, "81"), (Consumer, "receive")] {
                let [new, old] = [current, key].map(|key| read(kind, &format!("{key}={value}")));
                assert_eq!(new, old, "{key}");
            }
        }
    }
}

#[test]
fn a_lone_connection_is_no_work_and_names_its_host() {
    let dialled = "net.peer.name=db net.peer.port=5";
    assert_eq!(
        read(
            SpanKind::Internal,
            &format!("net.transport=ip_tcp {dialled}")
        ),
        "Prepare ||db|5"
    );
    assert_eq!(read(SpanKind::Internal, dialled), "Work |||0");
}
