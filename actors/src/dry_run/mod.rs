//! Dry runs of a policy file. The node that is asked coordinates, and each node replays its journal for the shards
//! that it leads.
//!
//! 1. `Plan`: the nodes say how far their journals reach, which gives the start of the window.
//! 2. `Start` and `Poll`: they replay. One that reaches a limit stops early, which gives the end of the window.
//! 3. `Report`: they sum up that window, and name the operations that they would lose.
//! 4. `Operations`: an operation is lost only if no other node would keep a trace with it.
//!
//! Nothing is stored. A node forgets a run that its coordinator has ended or no longer asks about.

mod coordinator;
mod coverage;
mod message;
mod parts;
mod replay;
mod server;

use std::sync::Arc;

use spandrel_runtime::Shared;

use crate::membership::Member;

pub(crate) use coordinator::DryRunPort;
pub(crate) use parts::Peers;
pub(crate) use server::DryRunServer;

/// Lets a node take part in the dry runs of others.
pub(crate) fn start(shared: &Arc<Shared>, member: &Member) -> DryRunServer {
    let cluster = member.settings.watch();
    let server = DryRunServer::new(Arc::clone(shared), cluster);
    member.serve(shared, server.clone());
    server
}
