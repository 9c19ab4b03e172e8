//! Tokens, and the commands of a node's owner, with the built program and the shipped entry script.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use spandrel_api::client::{Client, ClientOptions, Credentials};

const PROGRAM: &str = env!("CARGO_BIN_EXE_spandrel");
const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/deploy");
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A minute at least, for a debug build on a busy machine.
pub(crate) const MOST_POLLS: usize = 600;
pub(crate) const FOUNDS: [(&str, &str); 2] =
    [("SPANDREL_FOUND", "true"), ("SPANDREL_ORDINAL", "0")];

/// A node that the entry script has started. Dropping it kills it.
pub(crate) struct Node {
    process: Child,
    output: BufReader<ChildStdout>,
    data_dir: PathBuf,
    pub(crate) http: String,
    pub(crate) otlp: [String; 2],
    pub(crate) link: String,
}

impl Node {
    pub(crate) fn start(home: &Path, directory: &str, variables: &[(&str, &str)]) -> Self {
        Self::start_with(home, directory, variables, &[])
    }

    /// Starts a node with further flags.
    pub(crate) fn start_with(
        home: &Path,
        directory: &str,
        variables: &[(&str, &str)],
        flags: &[&str],
    ) -> Self {
        let [http, grpc, otlp_http, link] = [(); 4].map(|()| free_addr());
        let data_dir = home.join(directory);
        let mut process = Command::new("sh")
            // The usual limit of a shell, which the node must raise.
            .args(["-c", r#"ulimit -Sn 1024 && exec sh "$@""#, "sh"])
            .arg(format!("{DEPLOY}/entrypoint.sh"))
            .args(["--http-addr", &http, "--link-addr", &link])
            .args(["--otlp-grpc-addr", &grpc, "--otlp-http-addr", &otlp_http])
            .args(["--disk-reserve", "0B"])
            .args(flags)
            .env("HOME", home)
            .env("SPANDREL_BINARY", PROGRAM)
            .env("SPANDREL_DATA_DIR", &data_dir)
            .env("SPANDREL_LOG", "error")
            .envs(variables.iter().copied())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut node = Self {
            output: BufReader::new(process.stdout.take().unwrap()),
            process,
            data_dir,
            http,
            otlp: [grpc, otlp_http],
            link,
        };
        let mut banner = node.output.by_ref().lines();
        assert!(banner.any(|line| line.unwrap().contains("first span")));
        node
    }

    /// A command for this node, of the user with this home directory.
    pub(crate) fn command(&self, home: &Path, line: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(line.split(' ')).current_dir("/");
        command.env("HOME", home).env("SPANDREL_ADDR", &self.http);
        command.env("SPANDREL_TIMEOUT", "60s");
        command
    }
}

/// An address below the range from which the system picks ports, because any connection could take one of those before
/// the node listens. Concurrent test processes start at different ports.
pub(crate) fn free_addr() -> String {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let next = || {
        let step = std::process::id() % 40 * 100 + TAKEN.fetch_add(1, Ordering::Relaxed);
        format!("127.0.0.1:{}", 5_000 + step % 4_000)
    };
    let mut tried = std::iter::repeat_with(next).take(4_000);
    tried.find(|addr| TcpListener::bind(addr).is_ok()).unwrap()
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The standard output and the standard error of a command that succeeds.
pub(crate) fn succeeds(command: &mut Command) -> (String, String) {
    let output = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    let (printed, told) = (text(output.stdout), text(output.stderr));
    assert!(output.status.success(), "{command:?}: {told}");
    (printed.trim().to_owned(), told)
}

/// The message of a command that fails.
pub(crate) fn fails(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(!output.status.success(), "{command:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// The status and the whole answer to a request such as `GET /metrics`, with one more header.
pub(crate) fn ask(addr: &str, request: &str, header: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(addr).unwrap();
    let empty = "content-type: application/x-protobuf\r\ncontent-length: 0";
    let request = format!("{request} HTTP/1.0\r\nhost: {addr}\r\n{header}\r\n{empty}\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    let answer = String::from_utf8_lossy(&answer).into_owned();
    (answer.split(' ').nth(1).unwrap().parse().unwrap(), answer)
}

const NO_TOKEN: &str = "user-agent: test";
const KEEP_ALL: &str = "\"samplingRate\":1.0";

/// With `remote`, everybody behind a proxy or a sidecar on the node's machine was an administrator.
#[test]
fn the_recipe_and_the_shipped_files_always_need_a_token() {
    for (file, setting) in [
        ("env", "SPANDREL_ACCESS=always"),
        ("Dockerfile", "SPANDREL_ACCESS=always"),
        ("values.yaml", "  access: always"),
        ("../operating/tenants.md", "spandrel access set always  "),
    ] {
        let text = std::fs::read_to_string(format!("{DEPLOY}/{file}")).unwrap();
        assert!(text.contains(setting), "{file}");
    }
}

#[test]
fn the_owner_of_a_node_needs_no_token_and_no_other_node_gets_it() {
    let homes = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (owner, other) = (homes[0].path(), homes[1].path());
    let always = ("SPANDREL_ACCESS", "always");
    let variables = [FOUNDS[0], FOUNDS[1], always, ("SPANDREL_DEMO", "true")];
    let first = Node::start(owner, "spandrel-data", &variables);
    assert_eq!(ask(&first.http, "GET /v1/admin/tokens", NO_TOKEN).0, 401);
    assert_eq!(ask(&first.http, "GET /healthz", NO_TOKEN).0, 200);

    // By the link in the home directory, by the default directory, and by the variable of containers.
    let list = |home| first.command(home, "token list");
    succeeds(&mut list(owner));
    succeeds(list(other).current_dir(owner));
    succeeds(list(other).env("SPANDREL_DATA_DIR", &first.data_dir));
    assert!(fails(&mut list(other)).contains("a token is needed"));

    // The traffic of `--demo` arrives, and so does that of the command.
    let has_services = || {
        std::thread::sleep(POLL_INTERVAL);
        let (services, _) = succeeds(&mut first.command(owner, "query services"));
        services.contains("payment-service")
    };
    assert!((0..MOST_POLLS).any(|_| has_services()));
    let demo = format!("demo --spans 10 --endpoint http://{}", first.otlp[0]);
    succeeds(&mut first.command(owner, &demo));

    // The entry script finds out without a token that its peer runs.
    let (join_token, _) = succeeds(&mut first.command(owner, "token create --join"));
    let peers_http = format!("http://{}", first.http);
    let variables = [
        always,
        ("SPANDREL_PEERS", &first.link),
        ("SPANDREL_PEERS_HTTP", &peers_http),
        ("SPANDREL_JOIN_TOKEN", &join_token),
    ];
    let second = Node::start(other, "second", &variables);
    succeeds(&mut second.command(other, "token list"));
    let mut elsewhere = second.command(owner, "token list");
    let refused = fails(elsewhere.env("SPANDREL_DATA_DIR", &first.data_dir));
    assert!(
        refused.contains("is not sent") && refused.contains("a token is needed"),
        "{refused}"
    );
}

/// `node start` or `node join` as a user types it, on free ports.
fn node_command(home: &Path, line: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    command
        .arg("node")
        .args(line.split(' '))
        .env("HOME", home)
        .current_dir(home);
    for flag in [
        "--http-addr",
        "--link-addr",
        "--otlp-grpc-addr",
        "--otlp-http-addr",
    ] {
        command.args([flag, &free_addr()]);
    }
    command
}

/// Another user of the machine read traces, made an admin token, and joined a node of their own.
#[test]
fn by_default_other_users_of_the_machine_may_only_send_spans() {
    let homes = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (owner, other) = (homes[0].path(), homes[1].path());
    let first = Node::start(owner, "first", &FOUNDS);
    assert_eq!(ask(&first.http, "GET /v1/services", NO_TOKEN).0, 200);
    // Only root can act as another user.
    if owner.metadata().unwrap().uid() == 0 {
        let ask_as_nobody = |addr: &str, request: &str| {
            let script = r#"exec 3<>"/dev/tcp/$0" && printf "$1" >&3 && cat <&3"#;
            let request = format!(
                "{request} HTTP/1.0\r\nhost: {addr}\r\ncontent-type: application/x-protobuf\r\ncontent-length: 0\r\n\r\n"
            );
            let mut bash = Command::new("bash");
            bash.args(["-c", script, &addr.replace(':', "/"), &request]);
            succeeds(bash.uid(65_534).current_dir("/")).0
        };
        for (request, role) in [
            ("GET /v1/services", "read"),
            ("GET /v1/admin/tokens", "admin"),
        ] {
            let answer = ask_as_nobody(&first.http, request);
            let command = format!("`spandrel token create --role {role}`");
            assert!(
                answer.contains(" 401 ") && answer.contains(&command),
                "{answer}"
            );
        }
        assert!(ask_as_nobody(&first.http, "GET /ready").contains(" 200 "));
        assert!(ask_as_nobody(&first.otlp[1], "POST /v1/traces").contains(" 200 "));
    }

    let refused = fails(&mut node_command(other, &format!("join {}", first.link)));
    assert!(
        refused.contains("spandrel token create --join"),
        "{refused}"
    );
    let peers_http = format!("http://{}", first.http);
    let peers = [
        ("SPANDREL_PEERS", first.link.as_str()),
        ("SPANDREL_PEERS_HTTP", &peers_http),
    ];
    let second = Node::start(owner, "second", &peers);
    succeeds(&mut second.command(owner, "cluster replace-secret"));
    let (audit, _) = succeeds(&mut first.command(owner, "audit"));
    assert!(
        audit.contains(&format!("local.token at {}  node", second.link)),
        "{audit}"
    );
    assert!(audit.contains("link secret"), "{audit}");
}

/// A trial became production: its node was restarted with `--access always`, and served without tokens.
#[test]
fn a_new_flag_that_is_safer_than_the_setting_stops_the_start() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let start = |flags: &[&str]| Node::start_with(home, "data", &FOUNDS, flags);
    let node = start(&["--retention", "14d"]);
    succeeds(&mut node.command(home, "retention set 7d --i-accept-loss"));
    drop(node);
    let flags = "start --data-dir data --access always --retention 30d --keep-all";
    let refused = fails(&mut node_command(home, flags));
    for command in ["access set always", "retention set 30d", "policy apply"] {
        assert!(refused.contains(command), "{refused}");
    }
    // An unchanged flag, a flag that is less safe, and the first start after an upgrade.
    drop(start(&["--retention", "14d", "--access", "open"]));
    std::fs::remove_file(home.join("data/flags.json")).unwrap();
    let node = start(&["--access", "always"]);
    let (access, _) = succeeds(&mut node.command(home, "access show"));
    assert!(access.starts_with("access owner"), "{access}");
}

#[tokio::test]
async fn commands_and_tokens_mean_what_they_say() {
    let home = tempfile::tempdir().unwrap();
    let node = Node::start(home.path(), "data", &FOUNDS);
    let command = |line: &str| node.command(home.path(), line);

    // A counter that first appears with a value has no rate, and the alert would miss it.
    let (_, metrics) = ask(&node.http, "GET /metrics", NO_TOKEN);
    let refusals = metrics
        .lines()
        .filter(|line| line.starts_with("spandrel_token_refusals_total"));
    assert_eq!(refusals.filter(|line| line.ends_with(" 0")).count(), 6);
    let alerts = std::fs::read_to_string(format!("{DEPLOY}/monitoring/alerts.yaml")).unwrap();
    assert!(alerts.contains("rate(spandrel_token_refusals_total["));

    succeeds(&mut command("tenant create shop"));
    let refused = fails(&mut command("retention set 30d --tenant shop"));
    assert!(refused.contains("tenant set shop retention="), "{refused}");
    let (period, note) = succeeds(command("retention show").env("SPANDREL_TENANT", "shop"));
    assert_eq!(period, "7d");
    assert!(note.contains("SPANDREL_TENANT=shop is ignored"), "{note}");

    let refused = fails(&mut command("token create --role read --expires 0s"));
    assert!(refused.contains("a period above zero"), "{refused}");
    let (token, _) = succeeds(&mut command("token create --role ingest --tenant shop"));
    check_malformed_tokens(&node, &token).await;

    let (_, warning) = succeeds(&mut command("access set remote"));
    assert!(
        warning.contains("administrator without a token"),
        "{warning}"
    );

    succeeds(&mut command("access set always"));
    succeeds(&mut command(
        "sampling set --tenant shop --probability 0.25",
    ));
    let sampler = |service| {
        ask(
            &node.otlp[1],
            &format!("GET /sampling?service={service}"),
            NO_TOKEN,
        )
    };
    assert!(sampler("cart").1.contains(KEEP_ALL));
    let (_, told) = succeeds(&mut command(
        "sampling allow --tenant shop --service cart --service tax,ads",
    ));
    assert!(told.contains("`tax,ads` counts as one service"), "{told}");
    assert!(sampler("cart").1.contains("\"samplingRate\":0.25"));
    assert!(sampler("tax").1.contains(KEEP_ALL));
    let refused = fails(&mut command("sampling allow --service cart"));
    assert!(refused.contains("listed for tenant `shop`"), "{refused}");
    succeeds(&mut command(
        "sampling disallow --tenant shop --service cart",
    ));
    assert!(sampler("cart").1.contains(KEEP_ALL));
}

/// These counted as no token, and the spans of `shop` became those of `default`.
async fn check_malformed_tokens(node: &Node, token: &str) {
    let requests = [
        (&node.otlp[0], "POST /v1/traces"),
        (&node.otlp[1], "POST /v1/traces"),
        (&node.otlp[1], "GET /sampling?service=cart"),
        (&node.http, "GET /v1/services"),
        (&node.http, "GET /v1/admin/tokens"),
    ];
    for (addr, request) in requests {
        for (header, told) in [
            (format!("x-spandrel-token: \"{token}\""), "in quotes"),
            (format!("authorization: {token}"), "wrong scheme or none"),
            (
                "authorization: Bearer ${env:TOKEN}".to_owned(),
                "not expanded",
            ),
        ] {
            let (status, answer) = ask(addr, request, &header);
            assert_eq!(status, 401, "{request} with {header}");
            assert!(answer.contains(told) && !answer.contains(token), "{answer}");
        }
        let for_proxy = "authorization: Basic YW5uOnNlY3JldA==";
        assert_eq!(ask(addr, request, for_proxy).0, 200, "{request}");
    }
    let options = ClientOptions {
        addr: node.otlp[0].clone(),
        ..ClientOptions::default()
    };
    let mut credentials = Credentials::default();
    credentials.token = Some(format!("'{token}'"));
    let exporter = Client::connect_with(options, credentials).await.unwrap();
    let refused = exporter.export(bytes::Bytes::new()).await.unwrap_err();
    assert!(refused.to_string().contains("in quotes"), "{refused}");
}

/// A new user asked for traces in `default` while they were in another tenant.
#[test]
fn answers_lead_to_the_tenant_with_the_traces() {
    let home = tempfile::tempdir().unwrap();
    let node = Node::start(home.path(), "data", &FOUNDS);
    let command = |line: &str| node.command(home.path(), line);
    let session = |header: &str| ask(&node.http, "GET /v1/session", header).1;
    succeeds(&mut command("tenant create billing"));
    succeeds(&mut command("tenant create shop"));
    assert!(session(NO_TOKEN).contains(r#""tenantWithTraces":null"#));
    let demo = format!(
        "demo --spans 10 --tenant shop --endpoint http://{}",
        node.otlp[0]
    );
    succeeds(&mut command(&demo));
    assert!(session(NO_TOKEN).contains(r#""tenantWithTraces":"shop""#));

    let trace = "query trace 0af7651916cd43dd8448eb211c80319c";
    let absent = fails(&mut command(trace));
    assert!(absent.contains("in tenant `default`"), "{absent}");

    let (found, _) = succeeds(&mut command("query search --tenant billing"));
    assert!(found.contains("in tenant `billing`"), "{found}");

    let (token, _) = succeeds(&mut command("token create --role read --tenant billing"));
    let of_team = session(&format!("x-spandrel-token: {token}"));
    assert!(of_team.contains(r#""tenantWithTraces":null"#), "{of_team}");
    let absent = fails(command(trace).env("SPANDREL_TOKEN", &token));
    assert!(absent.contains("in tenant `billing`"), "{absent}");
    let (found, _) = succeeds(command("query search").env("SPANDREL_TOKEN", &token));
    assert!(
        found.starts_with("no traces in tenant `billing`"),
        "{found}"
    );
}
