//! The futures that the methods of ports return.
//!
//! The ports do not use `async_trait`. Its `where` clauses on lifetimes keep the compiler from caching that a type is
//! `Send`, so it proves that anew for all the state of a node at each `await`. That took two fifths of the time to
//! compile the crate of queries.

use std::pin::Pin;

use crate::error::PortError;

/// The future of a trait object's method.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The future of a port's method that can fail.
pub type PortFuture<'a, T> = BoxFuture<'a, Result<T, PortError>>;
