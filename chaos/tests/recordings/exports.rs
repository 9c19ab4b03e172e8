//! The requests of a recording. Each is an object of OTLP's JSON, or an array of Zipkin's spans.

use std::time::UNIX_EPOCH;

use rand::SeedableRng;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::list;

const SPANS_OF_A_REQUEST: usize = 4;

/// Replaces every time. `change` takes and returns nanoseconds.
fn change_times(key: &str, value: &mut Value, change: &mut impl FnMut(u64) -> u64) {
    match value {
        Value::String(time) if key.ends_with("UnixNano") => {
            *time = change(time.parse().unwrap()).to_string();
        }
        Value::Number(time) if key == "timestamp" => {
            *time = (change(time.as_u64().unwrap() * 1000) / 1000).into();
        }
        Value::Array(items) => {
            for item in items {
                change_times(key, item, change);
            }
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                change_times(key, field, change);
            }
        }
        _ => {}
    }
}

/// The requests in these lines, moved in time so that they have just ended.
pub(super) fn ending_now(lines: &str) -> Vec<Value> {
    let parse = |line: &str| line.parse::<Value>().unwrap();
    let mut exports: Value = lines.lines().map(parse).collect();
    let mut end = 0;
    change_times("", &mut exports, &mut |time| {
        end = end.max(time);
        time
    });
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs() * 1_000_000_000;
    change_times("", &mut exports, &mut |time| now - (end - time));
    list(&exports)
}

/// The same spans in a seeded order, as small requests.
pub(super) fn shuffled(exports: &[Value]) -> Vec<Value> {
    let mut zipkin: Vec<Value> = exports.iter().flat_map(list).collect();
    let mut otlp = Vec::new();
    for group in exports.iter().flat_map(|each| list(&each["resourceSpans"])) {
        for scope in list(&group["scopeSpans"]) {
            for span in list(&scope["spans"]) {
                let scope = json!({"scope": scope["scope"], "spans": [span]});
                otlp.push(json!({"resource": group["resource"], "scopeSpans": [scope]}));
            }
        }
    }
    let seed = std::env::var("SPANDREL_CHAOS_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    zipkin.shuffle(&mut random);
    otlp.shuffle(&mut random);
    let zipkin = zipkin.chunks(SPANS_OF_A_REQUEST).map(Value::from);
    let otlp = otlp.chunks(SPANS_OF_A_REQUEST);
    let otlp = otlp.map(|groups| json!({"resourceSpans": groups}));
    zipkin.chain(otlp).collect()
}
