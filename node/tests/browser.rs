//! Runs the browser tests of `api/ui/tests` against the built program.

// The test must find out which programs are installed.
#![allow(clippy::disallowed_methods)]

use std::env;
use std::io::Write;
use std::path::Path;
use std::process::Command;

const UI: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../api/ui");
/// The names that `api/ui/tests/support/browser.js` looks for, unless `CHROMIUM` is set.
const CHROMIUM: [&str; 4] = [
    "chromium-headless-shell",
    "chromium",
    "chromium-browser",
    "google-chrome",
];

#[test]
fn the_pages_work_in_a_browser() {
    let missing = missing();
    if !missing.is_empty() {
        let missing = missing.join("\n  ");
        say_untested(&format!(
            "the pages cannot be tested in a browser:\n  {missing}\n"
        ));
        return;
    }
    // Where `api/ui/tests/support/nginx.js` looks for it.
    if !is_on_path("nginx") && !Path::new("/usr/sbin/nginx").is_file() {
        say_untested(
            "the pages cannot be tested behind a proxy:\n  nginx is missing: install it\n",
        );
    }
    let run = Command::new("npm")
        .arg("test")
        .current_dir(UI)
        .env("SPANDREL_BIN", env!("CARGO_BIN_EXE_spandrel"))
        .output()
        .unwrap();
    let told = String::from_utf8_lossy(&run.stdout);
    let complaint = String::from_utf8_lossy(&run.stderr);
    assert!(run.status.success(), "{told}\n{complaint}");
}

/// Fails where everything must be tested, and tells the developer elsewhere.
fn say_untested(message: &str) {
    assert!(env::var_os("CI").is_none(), "{message}");
    // Not `eprintln!`, whose output is hidden for tests that pass.
    let _ = std::io::stderr().write_all(message.as_bytes());
}

/// The missing programs, with installation advice.
fn missing() -> Vec<&'static str> {
    let mut missing = Vec::new();
    if !["node", "npm"].into_iter().all(is_on_path) {
        missing.push("Node.js 18 or later with npm is missing: install nodejs and npm");
    }
    if env::var_os("CHROMIUM").is_none() && !CHROMIUM.into_iter().any(is_on_path) {
        missing.push("Chromium is missing: install it, or set CHROMIUM to its path");
    }
    if !Path::new(UI).join("node_modules").is_dir() {
        missing.push("the packages of the tests are missing: run `npm ci` in api/ui");
    }
    missing
}

fn is_on_path(program: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).any(|directory| directory.join(program).is_file())
}
