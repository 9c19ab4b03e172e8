//! Every alert fires on series that show its fault, with the right names in its text.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{ALERTS, is_installed, path, read};

const CASES: &str = "chaos/tests/monitoring/alert_cases.yaml";

/// The elements of the lists `inner` in the elements of the list `outer` of a YAML file.
fn nested(file: &str, [outer, inner]: [&str; 2]) -> Vec<Value> {
    let file: Value = serde_saphyr::from_str(&read(file)).unwrap();
    let lists = file[outer].as_array().unwrap().iter();
    let lists = lists.map(|one| one[inner].as_array().unwrap());
    lists.flatten().cloned().collect()
}

#[test]
fn every_alert_has_a_case_in_which_it_fires() {
    let name = |value: &Value| value.as_str().unwrap().to_owned();
    let rules = nested(ALERTS, ["groups", "rules"]);
    let alerts: BTreeSet<String> = rules.iter().map(|rule| name(&rule["alert"])).collect();
    assert_eq!(alerts.len(), rules.len(), "two alerts have one name");
    let mut cases = nested(CASES, ["tests", "alert_rule_test"]);
    cases.retain(|case| case["exp_alerts"][0].is_object());
    let fired = cases.iter().map(|case| name(&case["alertname"]));
    assert_eq!(fired.collect::<BTreeSet<_>>(), alerts);
}

#[tokio::test]
async fn the_cases_hold() {
    if !is_installed("promtool") {
        return;
    }
    let _turn = crate::turn::beside_others().await;
    let mut promtool = tokio::process::Command::new("promtool");
    promtool.args(["test", "rules"]).arg(path(CASES));
    let output = promtool.output().await.unwrap();
    let [told, complaint] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{told}\n{complaint}");
}
