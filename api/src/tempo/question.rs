//! The parts that all questions share, whichever way they arrive.

use std::sync::Arc;

use axum::http::HeaderMap;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::ports::Query;
use spandrel_model::query::Statement;
use spandrel_model::traceql;

use crate::analysis::budget::Budget;
use crate::input::series::Caching;
use crate::input::time::{format_instant, now};
use crate::limits::{DEFAULT_LOOKBACK_NANOS, TEMPO_TIMEOUT_MS};
use crate::server::caching;
use crate::server::error::ApiError;
use crate::server::ports::Ports;
use crate::server::tenant;

/// The data that a request may read, and the time that it has.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) query: Arc<dyn Query>,
    pub(super) tenant: TenantId,
    pub(super) budget: Budget,
    pub(super) caching: Caching,
}

impl Source {
    /// For a request with these headers, or this metadata.
    pub(super) fn new(ports: &Ports, headers: &HeaderMap) -> Result<Self, ApiError> {
        Ok(Self {
            query: Arc::clone(&ports.query),
            tenant: tenant::from_headers(ports.ingest.as_ref(), headers)?,
            budget: Budget::new(TEMPO_TIMEOUT_MS),
            caching: caching::from_headers(headers),
        })
    }
}

/// A time range whose ends are both inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Range {
    pub(super) start: UnixNanos,
    pub(super) end: UnixNanos,
    /// No end was given, so it ends now.
    is_open: bool,
}

impl Range {
    /// Checks a range. An end of 0 is none, and so is a start of 0 beside it. `since` is its length without a start.
    pub(super) fn new(
        start: Option<UnixNanos>,
        end: Option<UnixNanos>,
        since: Option<u64>,
    ) -> Result<Self, PortError> {
        let end = end.filter(|end| end.0 > 0);
        let start = start.filter(|start| start.0 > 0 || end.is_some());
        let (is_open, end) = (end.is_none(), end.unwrap_or_else(now));
        let start = start.unwrap_or(end.minus(since.unwrap_or(DEFAULT_LOOKBACK_NANOS)));
        if start > end {
            let [start, end] = [start, end].map(format_instant);
            let message = format!("`start` must not be after `end`, got {start} and {end}");
            return Err(PortError::invalid("start", message));
        }
        Ok(Self {
            start,
            end,
            is_open,
        })
    }

    /// The exclusive end of a search. Without a given end it lies in the future, because senders' clocks may be ahead.
    pub(super) fn search_end(self) -> UnixNanos {
        let ahead = if self.is_open {
            MAX_TIME_AHEAD_NANOS
        } else {
            1
        };
        self.end.plus(ahead)
    }
}

/// Parses `q`.
pub(super) fn statement(text: &str) -> Result<Statement, PortError> {
    traceql::parse(text).map_err(|error| PortError::invalid("q", error.to_string()))
}

/// Checks a count for which 0 means that none is given.
pub(super) fn count(
    name: &str,
    given: u32,
    default: usize,
    most: usize,
) -> Result<usize, PortError> {
    match given as usize {
        0 => Ok(default),
        given if given <= most => Ok(given),
        _ => {
            let message = format!("`{name}` must be at most {most}, got {given}");
            Err(PortError::invalid(name, message).with_limit(most.to_string()))
        }
    }
}
