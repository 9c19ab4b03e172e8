//! Asks members to accept a node.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use spandrel_link::{Link, LinkError, PeerService};
use spandrel_raft::Survey;
use spandrel_raft::limits::MAX_ADDRESS_BYTES;
use spandrel_runtime::wire::refusal::Reason;
use tokio::time::Instant;

use super::message::{Answer, Join, Joined, Refused, Request};
use super::register::OUTDATED_DIRECTORY;
use crate::limits::{
    JOIN_CALL_MS, JOIN_DEADLINE_MS, JOIN_KEY_GRACE_MS, JOIN_PAUSE_MS, REJOIN_CALL_MS,
    WAITING_LOG_MS,
};
use crate::options::{StartError, start_error};

/// Advice for an operator who has started a copy of a running node.
pub(super) const CLONED_DIRECTORY: &str = "this data directory is a copy of its directory. To add a node, run `spandrel node join ADDRESS` with an empty --data-dir; to move the node, stop it and then copy its directory again";

/// Advice for a node whose keys a member does not accept.
const NEEDS_KEY: &str = "get a join token by `spandrel token create --join` at a member, and give it by --join-token or SPANDREL_JOIN_TOKEN; or give all nodes the same --join-secret-file, and restart those that have read an earlier one";

/// The response of one address.
enum Reply {
    Joined(Joined),
    /// Final: every other member would respond the same.
    Refused(Refused),
    /// The member accepts none of this node's keys.
    NoCommonKey,
    /// Another member may accept the node, or this one later.
    Unavailable(String),
}

/// Asks the addresses in turn until a member accepts the node, a member refuses it, or, if the node
/// `gives_up`, the deadline has passed.
pub(crate) async fn ask_to_join(
    link: &dyn Link,
    addresses: &[String],
    join: &Join,
    gives_up: bool,
) -> Result<Joined, StartError> {
    let error = start_error("join the cluster");
    check_addresses(addresses)?;
    let deadline = Instant::now() + Duration::from_millis(JOIN_DEADLINE_MS);
    let mut logged: Option<Instant> = None;
    let mut first_refusal: Option<Instant> = None;
    loop {
        let mut reasons = Vec::new();
        let mut refusing = None;
        for address in addresses {
            match request_join(link, address, join, JOIN_CALL_MS).await {
                Reply::Joined(joined) => return Ok(joined),
                Reply::Refused(refused) => {
                    return Err(error(&format!("{address} refuses: {}", refused.message)));
                }
                Reply::NoCommonKey => {
                    refusing = Some(address);
                    reasons.push(format!("{address}: {}", LinkError::NoCommonKey));
                }
                Reply::Unavailable(reason) => reasons.push(format!("{address}: {reason}")),
            }
        }
        if let Some(address) = refusing
            && first_refusal.get_or_insert_with(Instant::now).elapsed()
                >= Duration::from_millis(JOIN_KEY_GRACE_MS)
        {
            return Err(error(&format!(
                "{address} refuses: a join token is required, and this node has none, or one that is not known or has expired: {NEEDS_KEY}"
            )));
        }
        let pause = Duration::from_millis(JOIN_PAUSE_MS);
        if gives_up && Instant::now() + pause >= deadline {
            let reasons = reasons.join("; ");
            let seconds = JOIN_DEADLINE_MS / 1_000;
            return Err(error(&format!(
                "no member accepted this node within {seconds} s: {reasons}"
            )));
        }
        let quiet = Duration::from_millis(WAITING_LOG_MS);
        if logged.is_none_or(|at| at.elapsed() >= quiet) {
            logged = Some(Instant::now());
            tracing::info!(
                reasons = reasons.join("; "),
                "no member accepts this node yet"
            );
        }
        tokio::time::sleep(pause).await;
    }
}

/// Asks once whether a used directory belongs to the cluster at these addresses. The node starts even if no member
/// responds. Another cluster may meanwhile use one address while the right one is at another.
pub(crate) async fn check_membership(
    link: &dyn Link,
    addresses: &[String],
    join: &Join,
) -> Result<Option<Joined>, StartError> {
    check_addresses(addresses)?;
    let mut foreign = None;
    for address in addresses {
        match request_join(link, address, join, REJOIN_CALL_MS).await {
            Reply::Joined(joined) => return Ok(Some(joined)),
            Reply::Refused(refused) => {
                let error = start_error("come back to the cluster");
                let error = error(&format!("{address} refuses: {}", refused.message));
                if refused.reason != Reason::Cluster {
                    return Err(error);
                }
                foreign.get_or_insert(error);
            }
            Reply::NoCommonKey => {
                foreign.get_or_insert(start_error("come back to the cluster")(&format!(
                    "{address} refuses: it does not know this directory's link secret. If the directory belongs to another cluster, use an empty data directory or an address of that cluster. If it is a copy from before the secret was replaced, {NEEDS_KEY}"
                )));
            }
            Reply::Unavailable(reason) => {
                tracing::warn!(
                    address,
                    reason,
                    "cannot ask whether this directory belongs to the cluster"
                );
            }
        }
    }
    foreign.map_or(Ok(None), Err)
}

fn check_addresses(addresses: &[String]) -> Result<(), StartError> {
    let error = start_error("join the cluster");
    if addresses.is_empty() {
        return Err(error(&"no address of a member is given"));
    }
    match addresses.iter().find(|one| one.len() > MAX_ADDRESS_BYTES) {
        Some(long) => Err(error(&format!(
            "an address of {} bytes is over the limit of {MAX_ADDRESS_BYTES}",
            long.len()
        ))),
        None => Ok(()),
    }
}

/// The reason of an error, without the node's id, which is not known here.
pub(super) fn reason_of(error: LinkError) -> String {
    match error {
        LinkError::Unreachable { reason, .. } => format!("cannot be reached: {reason}"),
        LinkError::NoAnswer { reason, .. } => format!("did not answer: {reason}"),
        LinkError::Refused { reason, .. } => format!("refused: {reason}"),
        error @ (LinkError::OtherProtocol(_)
        | LinkError::NoCommonKey
        | LinkError::TooLarge { .. }) => error.to_string(),
    }
}

/// Asks the members whether a used directory may act as its node, before it has a session or a vote. The node starts
/// even if none responds, because the others may be starting too.
///
/// A clone of a running node is refused. So is the only voter if a member knows newer settings: its log contains
/// everything that is in force, unless it is an image from the time when there was no other voter, which would lead a
/// second cluster.
pub(super) async fn check_return(
    link: &dyn Link,
    addresses: BTreeSet<&String>,
    survey: &Survey,
) -> Result<(), StartError> {
    let is_only_voter = survey.voters.iter().eq([&survey.node]);
    let request = Request::Return {
        node: survey.node,
        log_end: if is_only_voter {
            survey.end.index
        } else {
            u64::MAX
        },
        cluster_id: survey.state.cluster_id,
    };
    let request = request.encode();
    let deadline = Duration::from_millis(REJOIN_CALL_MS);
    let asked = addresses.into_iter().map(|address| {
        link.call_address(address, PeerService::Membership, request.clone(), deadline)
    });
    for answer in join_all(asked).await {
        let Ok(Ok(Answer::Refused(refused))) = answer.map(Answer::decode) else {
            continue;
        };
        let advice = match refused.reason {
            Reason::Running => CLONED_DIRECTORY,
            Reason::Refused => OUTDATED_DIRECTORY,
            _ => continue,
        };
        let message = format!("{}: {advice}", refused.message);
        return Err(start_error("come back to the cluster")(&message));
    }
    Ok(())
}

async fn request_join(link: &dyn Link, address: &str, join: &Join, deadline_ms: u64) -> Reply {
    let request = Request::Join(join.clone()).encode();
    let deadline = Duration::from_millis(deadline_ms);
    let called = link.call_address(address, PeerService::Membership, request, deadline);
    let answer = match called.await {
        Ok(bytes) => Answer::decode(bytes),
        Err(LinkError::NoCommonKey) => return Reply::NoCommonKey,
        Err(error) => return Reply::Unavailable(reason_of(error)),
    };
    match answer {
        Ok(Answer::Joined(joined)) => Reply::Joined(joined),
        Ok(Answer::Refused(refused)) => match refused.reason {
            Reason::Unavailable => Reply::Unavailable(refused.message),
            _ => Reply::Refused(refused),
        },
        Ok(Answer::Described(_) | Answer::JournalAhead(_) | Answer::Located(..)) => {
            Reply::Unavailable("unexpected answer".to_owned())
        }
        Err(error) => Reply::Unavailable(format!("its answer cannot be read: {error}")),
    }
}
