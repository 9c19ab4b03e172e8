//! Ids, time, bounds and the plain tools that all other rooms use.

pub mod amount;
pub mod credit;
pub mod error;
pub mod future;
pub mod ids;
pub mod limits;
pub mod pem;
pub(crate) mod re2;
pub mod routing;
pub mod shard_set;
pub mod splitmix;
pub mod stop;
pub(crate) mod tenant_limit;
pub mod text_file;
pub mod varint;
pub mod yaml;
