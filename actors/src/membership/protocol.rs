//! Holds a starting member back while its cluster runs a program with another protocol.
//!
//! The member has changed nothing in its directory by then, so the other program still starts there.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use spandrel_link::{Link, LinkError, PeerService};
use spandrel_raft::survey;
use spandrel_runtime::{Env, StartPhase};
use tokio::time::{Instant, sleep};

use super::keyring;
use super::member::{joining_link, other_addresses};
use super::message::Request;
use super::settings_dir;
use crate::limits::{JOIN_PAUSE_MS, REJOIN_CALL_MS, WAITING_LOG_MS};
use crate::options::{NodeOptions, StartError};

/// Returns once no other node speaks another protocol, or some member speaks this one. In that case the cluster was
/// upgraded, and a node that was forgotten must not hold up the others.
pub(crate) async fn await_same_protocol(
    options: &NodeOptions,
    env: &Env,
) -> Result<(), StartError> {
    let (disk, dir) = (Arc::clone(&env.disk), settings_dir(&options.data_dir));
    // A new directory has no log, and an unreadable one is reported when the settings are opened.
    let Ok(survey) = env.block(move || survey(disk.as_ref(), &dir)).await else {
        return Ok(());
    };
    let addresses = Vec::from_iter(other_addresses(options, &survey));
    if addresses.is_empty() {
        return Ok(());
    }
    let secret = keyring::read(env.disk.as_ref(), &options.data_dir, Some(&survey.state));
    let link = joining_link(options, env, 0, secret).await?;
    let mut logged: Option<Instant> = None;
    while let Some(reason) = reason_to_wait(link.as_ref(), &addresses).await {
        (env.start_phase)(StartPhase::OtherProtocol);
        if logged.is_none_or(|at| at.elapsed() >= Duration::from_millis(WAITING_LOG_MS)) {
            logged = Some(Instant::now());
            tracing::warn!(reason, "waiting for nodes that run another release");
        }
        sleep(Duration::from_millis(JOIN_PAUSE_MS)).await;
    }
    (env.start_phase)(StartPhase::Opening);
    link.close().await;
    Ok(())
}

async fn reason_to_wait(link: &dyn Link, addresses: &[&String]) -> Option<String> {
    let deadline = Duration::from_millis(REJOIN_CALL_MS);
    let asked = addresses.iter().map(|address| {
        link.call_address(
            address,
            PeerService::Membership,
            Request::Describe.encode(),
            deadline,
        )
    });
    let mut reason = None;
    for (address, answer) in addresses.iter().zip(join_all(asked).await) {
        match answer {
            Ok(_) => return None,
            Err(error @ LinkError::OtherProtocol(_)) => {
                reason = Some(format!("{address}: {error}"))
            }
            Err(_) => {}
        }
    }
    reason
}
