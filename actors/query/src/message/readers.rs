//! Readers of traces and sums that other nodes read piece by piece. A reader is closed at its end, on request, or when it
//! was idle for a while.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use spandrel_link::limits::MAX_ANSWER_BYTES;
use spandrel_model::credit::Credit;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{NodeId, TenantId, TraceId};
use spandrel_model::ports::TraceReader;
use spandrel_runtime::Reads;
use spandrel_runtime::wire::TracePiece;
use tokio::time::Instant;

use crate::limits::{
    HOLDERS_RETRY_MS, MAX_PEER_READERS, PEER_READER_IDLE_MS, SHORT_PEER_READER_IDLE_MS,
};
use crate::store::CORRUPT_BLOCK;

/// The number of a pull that closes its reader.
pub(crate) const CLOSING_PULL: u64 = u64::MAX;

/// Splits the pieces of a reader into messages, and marks the last one.
pub(crate) struct Chunks {
    reader: Box<dyn TraceReader>,
    /// The rest of the current piece.
    rest: Bytes,
    /// The next piece.
    next: Option<Bytes>,
}

impl Chunks {
    pub(crate) async fn open(mut reader: Box<dyn TraceReader>) -> Result<Self, PortError> {
        let rest = reader.next().await?.unwrap_or_default();
        let next = reader.next().await?;
        Ok(Self { reader, rest, next })
    }

    /// The same for a trace, whose reader goes on after a damaged page. It also returns whether it has left one out.
    pub(crate) async fn open_past_damage(
        mut reader: Box<dyn TraceReader>,
    ) -> Result<(Self, bool), PortError> {
        let (mut pieces, mut has_skipped) = ([None, None], false);
        for piece in &mut pieces {
            *piece = loop {
                match reader.next().await {
                    Err(error) if error.code == CORRUPT_BLOCK => has_skipped = true,
                    read => break read?,
                }
            };
        }
        let [first, next] = pieces;
        let rest = first.unwrap_or_default();
        Ok((Self { reader, rest, next }, has_skipped))
    }

    pub(crate) async fn next(&mut self) -> Result<TracePiece, PortError> {
        let bytes = self.rest.split_to(self.rest.len().min(MAX_ANSWER_BYTES));
        let goes_on = !self.rest.is_empty();
        let last = !goes_on && self.next.is_none();
        if !goes_on && let Some(next) = self.next.take() {
            self.rest = next;
            self.next = self.reader.next().await?;
        }
        Ok(TracePiece {
            bytes,
            goes_on,
            last,
        })
    }
}

/// The node that reads, and the trace. For sums, the ticket of the query takes the place of the trace id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReaderOwner {
    pub(crate) node: NodeId,
    pub(crate) tenant: TenantId,
    pub(crate) trace_id: TraceId,
}

struct Held {
    owner: ReaderOwner,
    pulls: u64,
    used: Instant,
    /// `None` during a pull.
    chunks: Option<Chunks>,
    /// `None` for sums, which have paid for themselves.
    _credit: Option<Credit>,
}

/// The readers that this node keeps for other nodes.
///
/// Invariants: there are at most [`MAX_PEER_READERS`]. A process uses each id once, and only the owner of a reader can
/// read it: after a restart, an old id cannot return another trace.
pub(crate) struct Readers {
    reads: Reads,
    held: Mutex<HeldReaders>,
}

#[derive(Default)]
struct HeldReaders {
    last_id: u64,
    by_id: BTreeMap<u64, Held>,
}

impl Readers {
    pub(crate) fn new(reads: Reads) -> Arc<Self> {
        let held = Mutex::default();
        Arc::new(Self { reads, held })
    }

    /// Keeps a reader and returns its id.
    pub(crate) fn hold(
        self: &Arc<Self>,
        owner: ReaderOwner,
        chunks: Chunks,
        credit: Option<Credit>,
    ) -> Result<u64, PortError> {
        let id = {
            let mut held = self.held.lock();
            if held.by_id.len() >= MAX_PEER_READERS {
                let message = format!("{MAX_PEER_READERS} traces are read here already");
                return Err(PortError::unavailable(
                    "too_many_readers",
                    message,
                    HOLDERS_RETRY_MS,
                ));
            }
            held.last_id += 1;
            let (id, used) = (held.last_id, Instant::now());
            let reader = Held {
                owner,
                pulls: 0,
                used,
                chunks: Some(chunks),
                _credit: credit,
            };
            held.by_id.insert(id, reader);
            id
        };
        let readers = Arc::clone(self);
        tokio::spawn(async move {
            while let Some(until) = readers.expire(id) {
                tokio::time::sleep_until(until).await;
            }
        });
        Ok(id)
    }

    /// Reads the next message of a reader; `number` counts the pulls.
    pub(crate) async fn pull(
        &self,
        owner: &ReaderOwner,
        id: u64,
        number: u64,
    ) -> Result<TracePiece, PortError> {
        let gone = || {
            let message = "the reader was idle for too long, or the node was restarted";
            PortError::new(ErrorClass::NotFound, "reader_gone", message)
        };
        let mut chunks = {
            let mut held = self.held.lock();
            let reader = held.by_id.get_mut(&id).ok_or_else(gone)?;
            if reader.owner == *owner && number == CLOSING_PULL {
                held.by_id.remove(&id);
                return Ok(TracePiece::default());
            }
            if reader.owner != *owner || reader.pulls.checked_add(1) != Some(number) {
                return Err(gone());
            }
            reader.pulls = number;
            reader.used = Instant::now();
            reader.chunks.take().ok_or_else(gone)?
        };
        let piece = chunks.next().await;
        let mut held = self.held.lock();
        match (&piece, held.by_id.get_mut(&id)) {
            (Ok(piece), Some(reader)) if !piece.last => {
                reader.used = Instant::now();
                reader.chunks = Some(chunks);
            }
            _ => {
                held.by_id.remove(&id);
            }
        }
        piece
    }

    /// Closes a reader that was idle for too long. Returns when to check again; `None` if it is closed.
    fn expire(&self, id: u64) -> Option<Instant> {
        let mut held = self.held.lock();
        let (used, now) = (held.by_id.get(&id)?.used, Instant::now());
        let short = Duration::from_millis(SHORT_PEER_READER_IDLE_MS);
        let is_needed = self.reads.is_recalled() || self.reads.pool.waiting() > 0;
        let until = used
            + if is_needed {
                short
            } else {
                Duration::from_millis(PEER_READER_IDLE_MS)
            };
        if until > now {
            return Some(until.min(now + short));
        }
        held.by_id.remove(&id);
        None
    }

    pub(crate) fn len(&self) -> usize {
        self.held.lock().by_id.len()
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::credit::CreditPool;
    use spandrel_model::future::PortFuture;

    use super::*;

    /// Returns its pieces, then its error if it has one.
    struct Pieces(Vec<Bytes>, Option<PortError>);

    impl TraceReader for Pieces {
        fn next(&mut self) -> PortFuture<'_, Option<Bytes>> {
            Box::pin(async move {
                match (self.0.pop(), self.1.take()) {
                    (Some(piece), error) => {
                        self.1 = error;
                        Ok(Some(piece))
                    }
                    (None, Some(error)) => Err(error),
                    (None, None) => Ok(None),
                }
            })
        }
    }

    async fn chunks(pieces: &[usize]) -> Chunks {
        let pieces = pieces.iter().rev().map(|len| Bytes::from(vec![7; *len]));
        let pieces = Pieces(pieces.collect(), None);
        Chunks::open(Box::new(pieces)).await.unwrap()
    }

    fn owner(node: u64) -> ReaderOwner {
        ReaderOwner {
            node: NodeId(node),
            tenant: TenantId::default(),
            trace_id: TraceId([1; 16]),
        }
    }

    #[tokio::test]
    async fn pieces_are_split_into_messages_and_the_last_one_is_marked() {
        let mut chunks = chunks(&[10, 2 * MAX_ANSWER_BYTES + 1, MAX_ANSWER_BYTES]).await;
        let expected = [
            (10, false, false),
            (MAX_ANSWER_BYTES, true, false),
            (MAX_ANSWER_BYTES, true, false),
            (1, false, false),
            (MAX_ANSWER_BYTES, false, true),
        ];
        for expected in expected {
            let piece = chunks.next().await.unwrap();
            assert_eq!((piece.bytes.len(), piece.goes_on, piece.last), expected);
        }
        let nothing = super::tests::chunks(&[]).await.next().await.unwrap();
        assert!(nothing.bytes.is_empty() && nothing.last);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_owner_reads_each_piece_once_until_the_end() {
        let readers = Readers::new(Reads::new(&CreditPool::new(1_000)));
        let id = readers.hold(owner(2), chunks(&[1, 2]).await, None).unwrap();
        assert!(
            readers.pull(&owner(3), id, 1).await.is_err(),
            "a reader of another node"
        );
        assert!(readers.pull(&owner(2), id + 1, 1).await.is_err());
        assert!(readers.pull(&owner(2), id, 0).await.is_err());
        assert!(
            readers.pull(&owner(2), id, 2).await.is_err(),
            "a pull was lost"
        );
        assert_eq!(readers.pull(&owner(2), id, 1).await.unwrap().bytes.len(), 1);
        assert!(
            readers.pull(&owner(2), id, 1).await.is_err(),
            "a repeated pull"
        );
        assert!(readers.pull(&owner(2), id, 2).await.unwrap().last);
        assert_eq!(readers.len(), 0);
        assert_eq!(
            readers.pull(&owner(2), id, 3).await.unwrap_err().code,
            "reader_gone"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn readers_are_bounded_and_expire() {
        let readers = Readers::new(Reads::new(&CreditPool::new(1_000)));
        let mut last = 0;
        for _ in 0..MAX_PEER_READERS {
            last = readers
                .hold(owner(2), chunks(&[1, 2, 3]).await, None)
                .unwrap();
        }
        let refused = readers
            .hold(owner(2), chunks(&[1, 2]).await, None)
            .unwrap_err();
        assert_eq!(refused.code, "too_many_readers");
        tokio::time::sleep(Duration::from_millis(PEER_READER_IDLE_MS - 1)).await;
        readers.pull(&owner(2), last, 1).await.unwrap();
        tokio::time::sleep(Duration::from_millis(2)).await;
        assert_eq!(readers.len(), 1, "the one that is read stays");
        tokio::time::sleep(Duration::from_millis(PEER_READER_IDLE_MS)).await;
        assert_eq!(readers.len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_reader_gives_way_to_a_query_that_waits() {
        let reads = Reads::new(&CreditPool::new(1_000));
        let readers = Readers::new(reads.clone());
        let all = reads.pool.try_take(reads.pool.capacity());
        readers.hold(owner(2), chunks(&[1, 2]).await, all).unwrap();
        let until = Instant::now() + Duration::from_millis(SHORT_PEER_READER_IDLE_MS + 1);
        assert!(reads.admit(&TenantId::default(), 10, until).await.is_some());
        assert_eq!(readers.len(), 0);
    }

    #[tokio::test]
    async fn a_reader_that_fails_is_closed() {
        let readers = Readers::new(Reads::new(&CreditPool::new(1_000)));
        let error = PortError::internal("broken");
        let pieces = vec![Bytes::from_static(b"b"), Bytes::from_static(b"a")];
        let pieces = Chunks::open(Box::new(Pieces(pieces, Some(error.clone())))).await;
        let id = readers.hold(owner(2), pieces.unwrap(), None).unwrap();
        assert_eq!(readers.pull(&owner(2), id, 1).await, Err(error));
        assert_eq!(readers.len(), 0);
    }
}
