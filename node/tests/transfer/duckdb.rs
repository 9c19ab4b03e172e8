//! DuckDB reads an export. `SPANDREL_DUCKDB_PYTHON` names a Python that must have it; otherwise `python3` is tried.

use std::io::Write;
use std::process::Command;

use serde_json::{Value, json};

use super::Site;
use super::spans::{TIMES, plain, rich};
use crate::access::succeeds;

const PAGE: &str = include_str!("../../../docs/guides/export-and-import.md");
const PROGRAM: &str = "import duckdb, json, sys
database = duckdb.connect(config={'autoinstall_known_extensions': False})
print(json.dumps(database.execute(sys.argv[1]).fetchall()))";

#[test]
fn duckdb_reads_an_export_with_the_query_of_the_manual() {
    #[allow(clippy::disallowed_methods)] // a setting of the tests
    let named = std::env::var_os("SPANDREL_DUCKDB_PYTHON");
    let python = || Command::new(named.as_deref().unwrap_or("python3".as_ref()));
    let probe = python().args(["-c", "import duckdb"]).output();
    if named.is_none() && !probe.is_ok_and(|probe| probe.status.success()) {
        // The test harness would hide `eprintln!`.
        let skipped = "skipped: the test of Parquet needs DuckDB (`pip install duckdb`)";
        return writeln!(std::io::stderr(), "{skipped}").unwrap();
    }
    let site = Site::start(&[]);
    site.write("spans.json", [plain(1..=12), rich()]);
    site.run("import spans.json");
    site.export("traces", TIMES, 13);
    let rows = |query: &str| -> Value {
        let mut command = python();
        command
            .args(["-c", PROGRAM, query])
            .current_dir(site.path(""));
        serde_json::from_str(&succeeds(&mut command).0).unwrap()
    };

    let query = PAGE
        .split("```sql")
        .nth(1)
        .unwrap()
        .split("```")
        .next()
        .unwrap();
    assert_eq!(
        rows(query),
        json!([["shop", "/cart", 12, 0, 2.0], ["bank", "/pay", 1, 1, 2.0]])
    );

    let all = "read_parquet('traces/*/*/*.parquet')";
    let days = format!(
        "SELECT date::text, count(*), count(parent_span_id) FROM {all} GROUP BY ALL ORDER BY ALL"
    );
    assert_eq!(
        rows(&days),
        json!([["2020-01-01", 10, 1], ["2020-01-02", 3, 0]])
    );
    let row = format!(
        "SELECT * REPLACE (epoch_ns(start_time) // 1000 AS start_time) FROM {all} WHERE service_name = 'bank'"
    );
    let row = rows(&format!("SELECT to_json(span) FROM ({row}) span"));
    let row: Value = serde_json::from_str(row[0][0].as_str().unwrap()).unwrap();
    let expected = json!({
        "trace_id": format!("{:032x}", 1), "span_id": "0000000000000002", "parent_span_id": "0000000000000001",
        "trace_state": "vendor=1", "name": "GET /cart", "kind": "server",
        "start_time": 1_577_923_191_000_000_u64, "duration_ns": 2_000_000,
        "status_code": "error", "status_message": "declined",
        "service_name": "bank", "scope_name": "library", "scope_version": "1.2",
        "resource_attributes": {"service.name": "bank"},
        "attributes": {
            "http.route": "/pay", "text": "\"注\n😀\u{0}", "empty": "", "least": i64::MIN, "third": 1.0 / 3.0,
            "infinite": "-Infinity", "nan": "NaN", "bytes": "AP8=", "array": [0, null], "map": {"no": false},
        },
        "events": [{"time_unix_nano": 1_577_923_191_000_000_002_u64, "name": "retry", "attributes": {"why": "slow"}}],
        "links": [{"trace_id": "07".repeat(16), "span_id": "08".repeat(8), "trace_state": "other=2", "attributes": {"as": "cause"}}],
        "tenant": "default", "date": "2020-01-01",
    });
    assert_eq!(row, expected);
}
