//! `spandrel node join`: a node that joins a cluster or returns to it.

use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use spandrel_actors::membership::{JoinSecret, NodeStart};
use spandrel_runtime::Clock;

use super::start;
use crate::cli::JoinArgs;
use crate::commands::config;
use crate::config::NodeStartOptions;
use crate::host_port::HostPort;
use crate::text_file;

/// Fewest characters of a join secret. It never expires, so it must be too long to guess: 128 bits in hexadecimal digits.
const MIN_SECRET_CHARS: usize = 32;
/// Most characters of a join secret. A longer file is another one, such as a private key.
const MAX_SECRET_CHARS: usize = 128;

/// Runs a node until it gets a signal to stop.
///
/// # Errors
/// The node cannot start, or the cluster refuses it.
pub async fn run(args: JoinArgs, clock: Arc<dyn Clock>) -> anyhow::Result<()> {
    let options = config::options(args.node)?;
    ensure!(
        !options.advertise_addr.is_unspecified(),
        "nobody can reach this node at {}: name an address of this machine with --advertise-addr",
        options.advertise_addr
    );
    let addresses = args.addresses.iter();
    let members = addresses.map(|address| check_address(address, &options));
    let members = members.collect::<anyhow::Result<Vec<_>>>()?;
    let expected_shards = options.given_seeds.contains(&"shards");
    let start = NodeStart::Join {
        addresses: members.iter().map(ToString::to_string).collect(),
        token: args.join_token.as_deref().map(JoinSecret::from_text),
        expected_shards: expected_shards.then_some(options.shards),
    };
    start::run(options, start, clock).await
}

/// Reads the secret of `--join-secret-file`.
pub(crate) fn secret(options: &NodeStartOptions) -> anyhow::Result<Option<JoinSecret>> {
    let Some(path) = &options.join_secret_file else {
        return Ok(None);
    };
    let shown = path.display();
    let text =
        text_file::read(path).with_context(|| format!("the join secret {shown} cannot be read"))?;
    let secret = JoinSecret::from_text(&text);
    let text = secret.reveal();
    ensure!(
        text.is_ascii() && (MIN_SECRET_CHARS..=MAX_SECRET_CHARS).contains(&text.len()),
        "the join secret {shown} must have {MIN_SECRET_CHARS} to {MAX_SECRET_CHARS} characters of ASCII: make one with `openssl rand -hex 32`"
    );
    Ok(Some(secret))
}

/// Checks the address of a member, and that this member could reach the node in turn.
fn check_address(address: &str, options: &NodeStartOptions) -> anyhow::Result<HostPort> {
    let Some(member) = HostPort::parse(address) else {
        bail!("`{address}` must be a member's link address as host:port, such as 10.0.0.1:7200");
    };
    ensure!(
        member.is_loopback() || !options.advertise_addr.is_loopback(),
        "{address} is on another machine, which cannot reach {} here: name an address of this machine with --link-addr or --advertise-addr",
        options.advertise_addr
    );
    Ok(member)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::NodeSettings;

    fn options(link_addr: &str, advertise_addr: Option<&str>) -> NodeStartOptions {
        let settings = NodeSettings {
            link_addr: Some(link_addr.parse().unwrap()),
            advertise_addr: advertise_addr.map(str::to_owned),
            ..NodeSettings::default()
        };
        settings.resolve().unwrap()
    }

    #[test]
    fn a_secret_is_long_and_never_shown() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut options = options("127.0.0.1:7201", None);
        assert_eq!(secret(&options).unwrap(), None);
        options.join_secret_file = Some(file.path().to_owned());
        for count in [0, MIN_SECRET_CHARS - 1, MAX_SECRET_CHARS + 1] {
            std::fs::write(&file, "z".repeat(count) + "\n").unwrap();
            let error = secret(&options).unwrap_err().to_string();
            assert!(error.contains("32 to 128") && !error.contains("zzzzzzzz"));
        }
        let text = "z".repeat(MIN_SECRET_CHARS);
        std::fs::write(&file, format!("{text}\n")).unwrap();
        assert_eq!(secret(&options).unwrap().unwrap().reveal(), text);
    }

    #[test]
    fn addresses_have_host_and_port() {
        let local = options("127.0.0.1:7201", None);
        let copied = check_address("http://localhost:7200/", &local).unwrap();
        assert_eq!(copied.to_string(), "localhost:7200");
        for good in ["127.0.0.1:7200", "localhost:7200", "[::1]:7200"] {
            check_address(good, &local).unwrap();
        }
        for bad in ["127.0.0.1", ":7200", "host:", "host:0", "host:99999", ""] {
            let error = check_address(bad, &local).unwrap_err().to_string();
            assert!(error.contains("host:port"), "{bad}: {error}");
        }
    }

    #[test]
    fn joining_another_machine_needs_a_reachable_address() {
        let local = options("127.0.0.1:7201", None);
        let error = check_address("10.0.0.1:7200", &local).unwrap_err();
        assert!(error.to_string().contains("--advertise-addr"), "{error}");
        check_address("10.0.0.1:7200", &options("10.0.0.2:7200", None)).unwrap();
        let advertised = options("127.0.0.1:7201", Some("10.0.0.2:7200"));
        check_address("member.example:7200", &advertised).unwrap();
    }
}
