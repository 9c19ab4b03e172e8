//! Exports from the store of the cold tier.

use std::fs;
use std::path::{Path, PathBuf};

use spandrel_test_spans::of_service;

use super::spans::{TIMES, comparable, plain, rich, span};
use super::{Site, is_empty, totals};
use crate::access::{MOST_POLLS, POLL_INTERVAL, fails};

const SAMPLES: &str = "decision: {idle: 10ms, max_age: 1s}
policies:
  - {name: errors, type: status_code, status_codes: [ERROR]}
  - {name: half, type: probabilistic, sampling_percentage: 50}";

fn files(path: &Path) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path.to_owned()];
    }
    let entries = fs::read_dir(path).unwrap();
    entries
        .flat_map(|entry| files(&entry.unwrap().path()))
        .collect()
}

fn with_store() -> (Site, String) {
    let site = Site::start(&[]);
    fs::create_dir(site.path("store")).unwrap();
    let url = format!("file://{}", site.path("store").display());
    site.run(&format!("cold on {url}"));
    (site, url)
}

/// Waits until the policy has decided on so many traces.
fn wait_for_decisions(site: &Site, traces: usize) {
    let is_decided = |_| {
        std::thread::sleep(POLL_INTERVAL);
        let found = site.json(&format!(
            "query search --include-dropped --limit 1000 {TIMES}"
        ));
        let found = found["traces"].as_array().unwrap();
        found.len() == traces && found.iter().all(|trace| trace["state"] != "open")
    };
    assert!((0..MOST_POLLS).any(is_decided));
}

#[test]
fn the_store_gives_the_spans_that_a_node_gives() {
    let (site, url) = with_store();
    site.apply_policy(SAMPLES);
    site.send([plain(1..=40), rich()]);
    wait_for_decisions(&site, 40);
    site.run("cold move --now");
    // A late span that starts after the range, and one that is sent again, lie in another archive.
    let mut late = span(1, 3);
    late.start_time_unix_nano = span(100, 1).start_time_unix_nano;
    late.end_time_unix_nano = late.start_time_unix_nano;
    site.send([of_service("shop", [late.clone()]), rich()]);
    site.run("cold move --now");

    // The first range has the traces 1 to 29, the second one 2 to 40.
    for (name, range) in [
        ("a", "--from 2020-01-01T23:59:51 --to 2020-01-02T00:00:20"),
        ("b", "--from 2020-01-01T23:59:52 --to 2020-01-03"),
    ] {
        let export = format!("export --format otlp {range} --out {name}");
        let through_node = site.json(&format!("{export}-node"));
        let spans = site.spans_in(&format!("{name}-node"));
        assert!(spans.len() > 5 && spans.iter().any(|span| span.contains("ot=th:8")));
        assert_eq!(site.json(&format!("{export} --store {url}")), through_node);
        assert_eq!(site.spans_in(name), spans);
        let has_late = spans.contains(&comparable([of_service("shop", [late.clone()])])[0]);
        assert_eq!(has_late, name == "a");
    }

    let from_store = format!("export --out failed {TIMES} --store {url}");
    let refused = |more: &str| fails(&mut site.command(&format!("{from_store}{more}")));
    assert!(refused(" --service shop").contains("cannot be used with"));
    assert!(refused(" --tenant shop").contains("only of: default"));
    let mut objects = files(&site.path("store/t=default"));
    objects.retain(|path| path.extension().unwrap() != "head");
    for object in &objects {
        let wrong: Vec<u8> = fs::read(object).unwrap().iter().map(|byte| !byte).collect();
        fs::write(object, wrong).unwrap();
    }
    assert!(refused("").contains("wrong bytes"));
    objects
        .iter()
        .for_each(|object| fs::remove_file(object).unwrap());
    assert!(refused("").contains("lacks the object"));
    assert!(is_empty(&site.path("failed")));
    let elsewhen = format!("export --out failed --from 2021-01-01 --store {url}");
    assert_eq!(site.json(&elsewhen), totals(0, 0));
}

#[test]
fn an_incomplete_answer_leaves_no_files() {
    let (site, _) = with_store();
    site.write("old.json", [plain(1..=3)]);
    site.run("import old.json");
    site.run("cold move --now");
    site.send([plain([4])]);
    fs::remove_dir_all(site.path("store/t=default")).unwrap();
    let told = fails(&mut site.command(&format!("export --out out {TIMES}")));
    assert!(told.contains("the search is incomplete"), "{told}");
    assert!(is_empty(&site.path("out")));
}
