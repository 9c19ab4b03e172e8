//! `spandrel doctor` on the demo's traffic, sound and broken, in two tenants.

use serde_json::Value;

use crate::access::{FOUNDS, MOST_POLLS, Node, POLL_INTERVAL, succeeds};

#[test]
fn the_doctor_passes_the_demo_and_names_its_broken_service() {
    let home = tempfile::tempdir().unwrap();
    let node = Node::start(home.path(), "data", &FOUNDS);
    let run = |line: &str| succeeds(&mut node.command(home.path(), line)).0;
    let doctor = |flags: &str| {
        let mut command = node.command(home.path(), &format!("doctor --timeout 50s {flags}"));
        let output = command.output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        (output.status.code().unwrap(), printed)
    };
    // Sends the demo's traffic, and waits until the doctor has examined all of it.
    let examine_demo = |tenant: &str, flags: &str| {
        let endpoint = format!("--endpoint http://{}", node.otlp[0]);
        let traffic = "--spans 400 --rate 0 --seed 1 --connections 1 --errors 0.3 --json";
        let report = run(&format!(
            "demo {endpoint} --tenant {tenant} {traffic}{flags}"
        ));
        let sent = &serde_json::from_str::<Value>(&report).unwrap()["traces"];
        let examined = (0..MOST_POLLS).find_map(|poll| {
            std::thread::sleep(POLL_INTERVAL * u32::from(poll > 0));
            let (code, printed) = doctor(&format!("--settled --tenant {tenant} --json"));
            let answer: Value = serde_json::from_str(&printed).ok()?;
            let is_whole =
                answer["examinedTraces"] == *sent && answer["receipt"]["complete"] == true;
            is_whole.then_some((code, answer))
        });
        examined.unwrap()
    };
    run("tenant create broken");
    run("tenant create sound");

    let (code, answer) = examine_demo("broken", " --break-propagation");
    let [finding] = &answer["findings"].as_array().unwrap()[..] else {
        panic!("{answer}");
    };
    let named = ["check", "service", "peer"].map(|field| finding[field].as_str().unwrap());
    let expected = ["unlinked_consumer", "notification-service", "orders.placed"];
    assert_eq!((code, named), (3, expected));
    let ignoring = "--settled --tenant broken --ignore unlinked_consumer:notification-service";
    assert_eq!(doctor(ignoring).0, 0);

    let (code, printed) = doctor("--settled --tenant sound");
    assert!(code == 4 && printed.contains(" in 0 traces"), "{printed}");
    // The seed is the same, so both tenants have the same trace ids.
    let (code, answer) = examine_demo("sound", "");
    assert_eq!((code, &answer["findings"]), (0, &Value::Array(vec![])));

    assert_eq!(doctor("--min-traces 501").0, 2);
    assert_eq!(doctor("--from 1700000001 --to 1700000000").0, 2);
}
