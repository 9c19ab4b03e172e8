//! Converts port errors between nodes.

use spandrel_model::error::{ErrorClass, PortError};
use spandrel_runtime::wire::QueryRefusal;

use super::cut;
use crate::store::BLOCK_REMOVED;

/// The code of a query whose series pass a limit. Unlike other refusals it is final: no other node is asked.
pub(crate) const SERIES_LIMIT: &str = "series_limit";

/// Codes that are accepted from a node; others become `peer`.
const CODES: [&str; 14] = [
    BLOCK_REMOVED,
    "busy",
    "corrupt_frame",
    "epoch",
    "internal",
    "invalid",
    "memory",
    "not_member",
    "reader_gone",
    SERIES_LIMIT,
    "stopping",
    "too_many_queries",
    "too_many_readers",
    "unknown",
];

/// The numbers on the wire. They are never reused.
const CLASSES: [(u32, ErrorClass); 6] = [
    (1, ErrorClass::Invalid),
    (2, ErrorClass::NotFound),
    (3, ErrorClass::OverLimit),
    (4, ErrorClass::Unavailable),
    (5, ErrorClass::Corrupt),
    (6, ErrorClass::Internal),
];

pub(crate) fn encode_refusal(error: &PortError) -> QueryRefusal {
    let class = CLASSES.iter().find(|(_, class)| *class == error.class);
    QueryRefusal {
        class: class.map_or(0, |(number, _)| *number),
        code: error.code.to_owned(),
        message: cut(&error.message).to_owned(),
        retry_after_ms: error.retry_after_ms.unwrap_or_default(),
    }
}

pub(crate) fn decode_refusal(refusal: &QueryRefusal) -> PortError {
    let class = CLASSES.iter().find(|(number, _)| *number == refusal.class);
    let code = CODES.iter().find(|code| **code == refusal.code);
    PortError {
        retry_after_ms: (refusal.retry_after_ms > 0).then_some(refusal.retry_after_ms),
        ..PortError::new(
            class.map_or(ErrorClass::Internal, |(_, class)| *class),
            code.copied().unwrap_or("peer"),
            cut(&refusal.message),
        )
    }
}
