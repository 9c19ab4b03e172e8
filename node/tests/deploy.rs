//! The files for containers, and what the program says of the files that it is deployed with.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

const IMAGE: &str = concat!("spandrel:", env!("CARGO_PKG_VERSION"));

/// Node 0 founded a second cluster when it had lost its volume and started before the others. `chaos/tests/helm` shows
/// what the entry script does with these variables.
#[test]
fn the_nodes_of_the_compose_file_found_one_cluster_with_a_secret_of_their_own() {
    let compose: Value = serde_saphyr::from_str(&read("docs/deploy/compose.yaml")).unwrap();
    let services = compose["services"].as_object().unwrap();
    assert_eq!(services.len(), 4);
    assert!(services.values().all(|service| service["image"] == IMAGE));
    for node in ["node-0", "node-1", "node-2"].map(|name| &services[name]) {
        assert_eq!(node["environment"]["SPANDREL_FOUND"], "if-all-empty");
        assert_eq!(
            node["environment"]["SPANDREL_JOIN_SECRET_FILE"],
            "/join/secret"
        );
        assert_eq!(node["volumes"][1], "join:/join:ro");
    }

    let script = services["join-secret"]["entrypoint"][2].as_str().unwrap();
    let secret_in = |volume: &Path| {
        let script = script.replace("/data", volume.to_str().unwrap());
        assert!(
            Command::new("sh")
                .args(["-c", &script])
                .status()
                .unwrap()
                .success()
        );
        std::fs::read_to_string(volume.join("secret")).unwrap()
    };
    let volumes = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [first, again, other] = [0, 0, 1].map(|volume| secret_in(volumes[volume].path()));
    assert!(first.len() == 64 && first == again && first != other);
}

#[test]
fn builds_and_data_stay_out_of_the_image() {
    let ignored = read(".dockerignore");
    for pattern in [".git", "**/target", "**/node_modules", "**/spandrel-data"] {
        assert!(ignored.lines().any(|line| line == pattern), "{pattern}");
    }
}

/// The message for an encrypted key was "no items found", or spoke of base64.
#[test]
fn an_encrypted_key_is_named_as_such() {
    const KEYS: [&str; 2] = [
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n",
        "-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nAAAA\n-----END EC PRIVATE KEY-----\n",
    ];
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_spandrel"));
        for listener in ["HTTP", "OTLP_GRPC", "OTLP_HTTP", "LINK"] {
            command.env(format!("SPANDREL_{listener}_ADDR"), "127.0.0.1:0");
        }
        let output = command.args(line.split(' ')).current_dir(&dir).output();
        output.unwrap()
    };
    let issue = "cluster ca issue --dir authority --host localhost --out";
    assert!(run("cluster ca init --dir authority").status.success());
    assert!(run(&format!("{issue} tls")).status.success());
    for key in KEYS {
        for (file, line) in [
            (
                "tls/node.key",
                "node start --tls-cert tls/node.pem --tls-key tls/node.key",
            ),
            ("tls/node.key", "node start --link-tls-dir tls"),
            ("authority/ca.key", &format!("{issue} other")),
        ] {
            std::fs::write(dir.path().join(file), key).unwrap();
            let said = String::from_utf8(run(line).stderr).unwrap();
            let told = format!("{file} is encrypted");
            assert!(said.contains(&told), "{line}: {said}");
        }
    }
}
