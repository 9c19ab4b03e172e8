//! Many exporters, with the built program under a soft limit of 1,024 files.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::access::{FOUNDS, MOST_POLLS, Node, POLL_INTERVAL, succeeds};

const EXPORT: &str = "POST /v1/traces HTTP/1.1\r\nhost: localhost\r\n\
    content-type: application/x-protobuf\r\ncontent-length: 0\r\n\r\n";

fn send(addr: &str, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(addr).unwrap();
    let patience = POLL_INTERVAL * u32::try_from(MOST_POLLS).unwrap();
    stream.set_read_timeout(Some(patience)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

fn expect_ok(mut stream: &TcpStream) {
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
}

/// Exporter 1,001 hung without a line in the log, and under this limit `/healthz` hung too.
#[test]
fn a_node_serves_3000_exporters_and_says_when_its_ports_are_full() {
    let files = rlimit::increase_nofile_limit(u64::MAX).unwrap();
    assert!(files >= 4_096, "the test needs `ulimit -Hn 4096` or more");
    let home = tempfile::tempdir().unwrap();
    let node = Node::start_with(home.path(), "data", &FOUNDS, &["--memory=480MiB"]);
    let export = |number: usize| send(&node.otlp[number % 2], EXPORT);
    let served = Vec::from_iter((0..3_000).map(export).inspect(expect_ok));
    let status = || succeeds(&mut node.command(home.path(), "node status")).0;
    assert!(!status().contains("BOUND"));

    // when there are more than the memory allows
    let further = Vec::from_iter((0..100).map(export));

    // then
    let is_named = (0..MOST_POLLS).any(|_| {
        std::thread::sleep(POLL_INTERVAL);
        status().contains(
            "the OTLP ports are full, so new connections wait: restart the node with `--memory",
        )
    });
    assert!(is_named, "{}", status());
    let health = "GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n";
    expect_ok(&send(&node.http, health));

    // and the waiting ones get the places of those that leave
    drop(served);
    further.iter().for_each(expect_ok);
}
