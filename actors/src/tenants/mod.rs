//! Tokens, access and limits: decides about requests, and divides the limits of tenants among the nodes.

mod access;
mod callers;
mod deletion;
mod expiry;
mod keys;
mod ledger;
mod limits;
mod peers;
mod refusal;
mod retention;
mod server;
mod session;
mod shares;
mod steering;
mod storage;
mod thinning;
mod token;

pub(crate) use access::AccessPort;
pub(crate) use callers::Callers;
pub(crate) use expiry::TokenExpiries;
pub(crate) use limits::TenantsPort;
pub(crate) use peers::Peers;
pub(crate) use server::TenantsServer;
pub(crate) use shares::Shares;
pub(crate) use storage::StorageLimits;
pub(crate) use thinning::{Thinner, disk_shortage};
