//! Reads request bodies. No byte is buffered before credit admitted it.

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use spandrel_model::credit::Credit;

use super::admission::Admission;
use super::budget::too_large;
use crate::server::error::ApiError;

/// Reads a complete body of at most `most_bytes`. If its length is unknown, credit for the next chunk, which has at most
/// `chunk_bytes`, is taken before it is read.
pub(super) async fn read_whole(
    mut body: Body,
    announced_bytes: Option<u64>,
    chunk_bytes: usize,
    most_bytes: usize,
    admission: &mut Admission<'_>,
) -> Result<(Bytes, Credit), ApiError> {
    let announced = announced_bytes.map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
    if let Some(bytes) = announced.filter(|bytes| *bytes > most_bytes) {
        return Err(too_large(bytes as u64, most_bytes));
    }
    let mut credit = admission.begin(announced.unwrap_or(chunk_bytes)).await?;
    let mut buffer = Buffer::default();
    while let Some(chunk) = admission.next_chunk(&mut body).await? {
        let length = buffer.len() + chunk.len();
        if length > most_bytes {
            return Err(too_large(length as u64, most_bytes));
        }
        let admitted = usize::try_from(credit.bytes()).unwrap_or(usize::MAX);
        if length > admitted {
            let message = "the body is longer than announced";
            return Err(ApiError::invalid("content-length", message));
        }
        buffer.push(chunk, admitted);
        if announced.is_none() && admitted - length < chunk_bytes {
            // Grow by half, and at least by a chunk: this needs few requests for credit and wastes little.
            let step = chunk_bytes.max(length / 2);
            admission.expand(&mut credit, step).await?;
        }
    }
    credit.shrink_to(buffer.capacity() as u64);
    Ok((buffer.into_bytes(), credit))
}

/// Joins chunks. A single chunk is not copied.
#[derive(Default)]
pub(super) struct Buffer {
    only: Bytes,
    joined: BytesMut,
}

impl Buffer {
    pub(super) fn len(&self) -> usize {
        self.only.len() + self.joined.len()
    }

    fn capacity(&self) -> usize {
        self.only.len() + self.joined.capacity()
    }

    /// Adds a chunk. `expected` is the total size that was admitted so far.
    pub(super) fn push(&mut self, chunk: Bytes, expected: usize) {
        if self.len() == 0 {
            self.only = chunk;
            return;
        }
        if self.joined.is_empty() {
            self.joined.reserve(expected);
            self.joined
                .extend_from_slice(&std::mem::take(&mut self.only));
        }
        let wanted = expected.saturating_sub(self.joined.len()).max(chunk.len());
        self.joined.reserve(wanted);
        self.joined.extend_from_slice(&chunk);
    }

    pub(super) fn into_bytes(self) -> Bytes {
        if self.joined.is_empty() {
            self.only
        } else {
            self.joined.freeze()
        }
    }
}
