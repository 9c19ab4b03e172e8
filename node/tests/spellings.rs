//! The program reads values and files in the forms that users, editors and Windows write, or reports a helpful error.

use std::path::Path;
use std::process::Command;

const POLICY: &str = "decision: {idle: 5s}
policies:
  - name: errors
    type: status_code
    status_codes: [ERROR]
";
const SETTINGS: &str = "retention: 2d\nzone: west\n";
const COLLECTOR: &str = "processors:
  tail_sampling:
    policies:
      - name: errors
        type: status_code
        status_code: {status_codes: [ERROR]}
exporters:
  debug: {note: \"a\u{a0}b\"}
";

/// Runs the program and returns its output, or its message if it fails.
fn run(arguments: &[&str], home: &Path) -> Result<String, String> {
    let output = Command::new(env!("CARGO_BIN_EXE_spandrel"))
        .args(arguments)
        .env("HOME", home)
        .env("SPANDREL_JOURNAL_RECOVERY_WINDOW", "1h30m")
        // Compose files define variables without a value.
        .env("SPANDREL_TLS_CERT", "")
        .env("SPANDREL_ZONE", "")
        .current_dir(home)
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() {
        Ok(text(output.stdout))
    } else {
        Err(text(output.stderr))
    }
}

#[test]
fn settings_are_read_in_every_spelling() {
    let home = tempfile::tempdir().unwrap();
    let check = |flags: &[&str]| run(&[&["config", "check"][..], flags].concat(), home.path());
    let shown = check(&[
        "--data-dir=~/d",
        "--http-addr=localhost:3201",
        "--otlp-grpc-addr=http://127.0.0.1:4417/",
        "--memory=2G",
        "--retention=1w",
    ])
    .unwrap();
    let data_dir = format!("data_dir: \"{}/d\"", home.path().display());
    for line in [
        data_dir.as_str(),
        "http_addr: \"127.0.0.1:3201\"",
        "otlp_grpc_addr: \"127.0.0.1:4417\"",
        "memory: \"2GB\"",
        "retention: \"7d\"",
        "journal_recovery_window: \"90m\"",
    ] {
        assert!(shown.contains(line), "{line} in {shown}");
    }
    for (flag, told) in [
        ("--retention=3M", "90d for three months"),
        ("--memory=512m", "512MiB"),
        ("--http-addr=:3200", "0.0.0.0:4317 for all"),
    ] {
        let error = check(&[flag]).unwrap_err();
        assert!(error.contains(told), "{error}");
    }
}

#[test]
fn files_are_read_in_every_encoding() {
    let home = tempfile::tempdir().unwrap();
    let commands: [(&str, &[&str]); 3] = [
        (SETTINGS, &["config", "check", "--config", "~/file"]),
        (POLICY, &["policy", "check", "~/file"]),
        (COLLECTOR, &["policy", "import", "~/file"]),
    ];
    for (text, command) in commands {
        let read = |bytes: &[u8]| {
            std::fs::write(home.path().join("file"), bytes).unwrap();
            run(command, home.path())
        };
        let clean = read(text.as_bytes()).unwrap();
        let units = || text.encode_utf16().flat_map(u16::to_le_bytes);
        for same in [
            format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes(),
            [b"\xff\xfe".to_vec(), units().collect()].concat(),
        ] {
            assert_eq!(read(&same).as_ref(), Ok(&clean), "{command:?}");
        }
        let unmarked = read(&Vec::from_iter(units())).unwrap_err();
        assert!(unmarked.contains("save the file as UTF-8"), "{unmarked}");
        let value = text.find("west").or_else(|| text.find("errors")).unwrap();
        let (before, after) = text.split_at(value);
        let line = format!("line {}", before.lines().count());
        for (bytes, told) in [
            (
                [before.trim_end(), "\u{a0}", after].concat().into_bytes(),
                "no-break space",
            ),
            (
                [before, "\u{200b}", after].concat().into_bytes(),
                "invisible character",
            ),
            (
                [before, "\u{201c}", after].concat().into_bytes(),
                "quotation mark",
            ),
            (
                [before.as_bytes(), &b"\xe9"[..], after.as_bytes()].concat(),
                "save the file as UTF-8",
            ),
        ] {
            let error = read(&bytes).unwrap_err();
            assert!(
                error.contains(told) && error.contains(&line),
                "{command:?} {error}"
            );
        }
    }
}
