//! A directory as the backup of a cluster, with the built program.

use std::path::Path;

use serde_json::Value;

use crate::access::{FOUNDS, MOST_POLLS, Node, POLL_INTERVAL, fails, succeeds};

fn json(node: &Node, home: &Path, line: &str) -> Value {
    serde_json::from_str(&succeeds(&mut node.command(home, line)).0).unwrap()
}

fn has_files(folder: &Path) -> bool {
    let mut entries = std::fs::read_dir(folder).into_iter().flatten();
    entries.any(|entry| {
        let path = entry.unwrap().path();
        path.is_file() || has_files(&path)
    })
}

#[test]
fn a_cluster_starts_from_its_store_and_deletes_a_tenant_there() {
    let temporary = tempfile::tempdir().unwrap();
    let (home, store) = (temporary.path(), temporary.path().join("store"));
    std::fs::create_dir(&store).unwrap();
    let url = format!("file://{}", store.display());
    let old = Node::start_with(home, "old", &FOUNDS, &["--keep-all"]);
    let run = |node: &Node, line: &str| succeeds(&mut node.command(home, line)).0;
    run(&old, "tenant create shop");
    run(&old, &format!("cold on {url}"));
    let endpoint = &old.otlp[0];
    run(
        &old,
        &format!("demo --spans 50 --tenant shop --endpoint http://{endpoint}"),
    );
    run(&old, "access set always");
    let is_archived = (0..MOST_POLLS).any(|_| {
        std::thread::sleep(POLL_INTERVAL);
        run(&old, "cold move --now");
        has_files(&store.join("t=shop"))
    });
    assert!(is_archived);
    let without_flag = fails(&mut old.command(home, &format!("node start --from-cold {url}")));
    assert!(without_flag.contains("--take-over"), "{without_flag}");
    let spans = json(&old, home, "cold status --json")["spans"].clone();
    drop(old);

    let (owner, search) = (store.join("owner"), "query search --tenant shop --json");
    let first_owner = std::fs::read(&owner).unwrap();
    let rehearsal = Node::start_with(home, "try", &FOUNDS, &["--from-cold", &url, "--read-only"]);
    assert!(json(&rehearsal, home, search)["traces"][0].is_object());
    assert!(fails(&mut rehearsal.command(home, "cold move --now")).contains("--read-only"));
    assert_eq!(std::fs::read(&owner).unwrap(), first_owner);
    drop(rehearsal);

    let new = Node::start_with(home, "new", &FOUNDS, &["--from-cold", &url, "--take-over"]);
    assert_ne!(std::fs::read(&owner).unwrap(), first_owner);
    assert_eq!(json(&new, home, "cold status --json")["spans"], spans);
    assert!(run(&new, "cold verify").starts_with("0 of"));
    std::fs::remove_file(&owner).unwrap();
    assert!(run(&new, "cold status").contains("ERROR"));
    assert!(fails(&mut new.command(home, "cold status --check")).contains("has an error"));
    run(&new, "cold on");
    assert!(run(&new, "access show").contains("always"));
    run(&new, "token create --name reader --role read --tenant shop");
    assert!(fails(&mut new.command(home, "tenant delete shop")).contains("--i-accept-loss"));
    let told = run(&new, "tenant delete shop --i-accept-loss");
    assert!(
        told.contains("journals") && !has_files(&store.join("t=shop")),
        "{told}"
    );
    assert!(fails(&mut new.command(home, "tenant create shop")).contains("free again"));
}
