//! Nodes with the same protocol replace each other one by one, so its messages must not change.

use spandrel_link::PROTOCOL;
use xxhash_rust::xxh3::xxh3_64;

use super::{files_ending, root};

#[test]
fn the_messages_between_nodes_are_those_of_their_protocol() {
    let mut lines = Vec::new();
    for (file, text) in files_ending("proto") {
        if let Ok(name) = file.strip_prefix("actors/runtime/proto/spandrel/peer/v1") {
            let code = text.lines().filter_map(|line| line.split("//").next());
            let words: String = code.flat_map(str::split_whitespace).collect();
            lines.push(format!(
                "{} {:016x}\n",
                name.display(),
                xxh3_64(words.as_bytes())
            ));
        }
    }
    lines.sort();
    let of_raft = xxh3_64(include_bytes!("../../../raft/tests/golden/messages.hex"));
    lines.push(format!("messages.hex {of_raft:016x}\n"));
    let golden = format!("actors/runtime/proto/protocol-{PROTOCOL}.txt");
    assert!(
        std::fs::read_to_string(root().join(&golden)).is_ok_and(|text| text == lines.concat()),
        "The messages differ from {golden}. If a release speaks this protocol, raise PROTOCOL. Then write into its file:\n{}",
        lines.concat()
    );
}
