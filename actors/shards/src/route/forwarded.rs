//! Accepts frames that entry nodes have packed for shards led here.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ractor::ActorRef;
use spandrel_assembler::CompiledSettings;
use spandrel_model::credit::{Need, Purpose};
use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;
use spandrel_runtime::{RecordSpans, Shared, Stage, credit_for};
use spandrel_storage::journal::{EncodedFrame, Frame, FrameBatch, RecordHead, SentFrame};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{no_memory, stopping};
use crate::limits::{FRAME_RATIO, LATE_BACKLOG_WAIT_MS, STORE_CREDIT_WAIT_MS};
use crate::replication::growth;
use crate::writer::{Append, AppendAnswer, ForwardedFrame, Part, REPACK, Ticket, WriterMessage};

/// Passes frames to the writer as they are, each with its scan: they are neither decompressed nor compressed again. If
/// the writer cannot journal a frame like that, its spans are packed again.
pub(crate) async fn take_forwarded(
    shared: &Arc<Shared>,
    writer: &ActorRef<WriterMessage>,
    frames: Vec<SentFrame>,
) -> AppendAnswer {
    // The entry node does not know of this backlog. A slow answer makes its exports wait.
    let patience = Duration::from_millis(LATE_BACKLOG_WAIT_MS);
    shared.wait_for_late_backlog(patience).await;
    let (reader, bytes) = (
        Arc::clone(shared),
        frames.iter().map(|frame| frame.scan.len()).sum(),
    );
    let read = move || {
        let frames = frames.into_iter().map(|frame| {
            let read = read_by_scan(&reader, &frame)?;
            Ok::<_, PortError>((frame.bytes, read))
        });
        frames.collect::<Result<Vec<_>, _>>()
    };
    let read = shared.compute(Stage::Scan, bytes, read).await?;
    let until = Instant::now() + Duration::from_millis(STORE_CREDIT_WAIT_MS);
    let mut answers = Vec::new();
    for (frame, read) in read {
        let answer = match read {
            Some((encoded, spans)) => {
                let (received_at, heads) = (spans.received_at, spans.heads.clone());
                let (parts, answer) = spans.into_parts(shared, until).await?;
                // At once: a frame that holds credit must not wait for the credit of the next one.
                let forwarded = WriterMessage::Forwarded(Box::new(ForwardedFrame {
                    encoded,
                    received_at,
                    heads,
                    parts,
                }));
                writer.cast(forwarded).map_err(|_| stopping())?;
                Some(answer)
            }
            None => None,
        };
        answers.push((frame, answer));
    }
    let answers = answers.into_iter().map(async |(frame, answer)| {
        let answer = match answer {
            Some(answer) => answer.await.map_err(|_| stopping())?,
            None => return repack(shared, writer, frame).await,
        };
        match answer {
            Err(error) if error.code == REPACK => repack(shared, writer, frame).await,
            answer => answer,
        }
    });
    let refused = futures_util::future::try_join_all(answers).await?;
    Ok(refused.into_iter().flatten().collect())
}

/// Passes the spans of a frame to the writer, which packs them again.
async fn repack(
    shared: &Arc<Shared>,
    writer: &ActorRef<WriterMessage>,
    frame: Bytes,
) -> AppendAnswer {
    let (reader, bytes) = (Arc::clone(shared), frame.len() * FRAME_RATIO);
    let read = move || read_by_opening(&reader, &frame);
    let spans = shared.compute(Stage::Scan, bytes, read).await?;
    let until = Instant::now() + Duration::from_millis(STORE_CREDIT_WAIT_MS);
    let (parts, answer) = spans.into_parts(shared, until).await?;
    let append = WriterMessage::Append(Append { parts });
    writer.cast(append).map_err(|_| stopping())?;
    answer.await.map_err(|_| stopping())?
}

/// Reads a forwarded frame by its scan. `None` if the scan is missing or does not fit this node's settings.
fn read_by_scan(
    shared: &Shared,
    frame: &SentFrame,
) -> Result<Option<(EncodedFrame, ForwardedSpans)>, PortError> {
    let settings = shared.settings.load();
    let interests = settings.rules().interests();
    let scanned = EncodedFrame::parse_scanned(frame.bytes.clone(), &frame.scan, interests);
    let scanned = scanned.map_err(|error| invalid(&error))?;
    let Some((encoded, found)) = scanned.filter(|(encoded, _)| !encoded.is_numbered()) else {
        return Ok(None);
    };
    let held = frame.sent_bytes() + found.memory_bytes();
    let spans = ForwardedSpans::new(shared, &settings, found.heads, found.batches, held);
    Ok(Some((encoded.with_sent_filter(&frame.filter), spans)))
}

/// Decodes a forwarded frame.
fn read_by_opening(shared: &Shared, bytes: &Bytes) -> Result<ForwardedSpans, PortError> {
    let frame = Frame::decode(bytes).map_err(|error| invalid(&error))?;
    let settings = shared.settings.load();
    let batches = frame.batches(settings.rules().interests());
    let batches = batches.map_err(|error| invalid(&error))?;
    let (heads, held) = (frame.records().to_vec(), frame.raw_bytes());
    Ok(ForwardedSpans::new(shared, &settings, heads, batches, held))
}

fn invalid(error: &dyn std::fmt::Display) -> PortError {
    PortError::invalid("frame", error.to_string())
}

/// The spans of a forwarded frame. Their time of receipt is that of this node, because the times of traces follow the
/// clock of their primary.
struct ForwardedSpans {
    settings: Arc<CompiledSettings>,
    received_at: UnixNanos,
    heads: Vec<RecordHead>,
    batches: Vec<FrameBatch>,
    /// Bytes of memory that they use.
    held: usize,
}

impl ForwardedSpans {
    fn new(
        shared: &Shared,
        settings: &Arc<CompiledSettings>,
        heads: Vec<RecordHead>,
        mut batches: Vec<FrameBatch>,
        held: usize,
    ) -> Self {
        let received_at = shared.env.now();
        for one in &mut batches {
            one.receive(received_at);
            shared
                .fair_shares
                .count(&one.batch.tenant, one.batch.spans.len());
        }
        Self {
            settings: Arc::clone(settings),
            received_at,
            heads,
            batches,
            held,
        }
    }

    /// Turns the records into parts for the writer, in the same order. Waits for credit for their memory and for the
    /// growth of the entries, but no longer than `until`. Also returns the receiver of the writer's response.
    async fn into_parts(
        self,
        shared: &Shared,
        until: Instant,
    ) -> Result<(Vec<Part>, oneshot::Receiver<AppendAnswer>), PortError> {
        let records = self.batches.iter().flat_map(|one| &one.records);
        let grown: u64 = records.map(|(_, rows)| growth(rows.len())).sum();
        let tenant = self.batches.first().map(|one| one.batch.tenant.clone());
        let need = Need {
            tenant: tenant.unwrap_or_default(),
            purpose: Purpose::Store,
            bytes: self.held as u64 + grown,
            held: 0,
        };
        let patience = until.saturating_duration_since(Instant::now());
        let credit = credit_for(&shared.pool, need, patience).await;
        let mut request = credit.ok_or_else(no_memory)?;
        let mut growths = request.split(grown);
        let (ticket, answer) = Ticket::new(self.heads.len());
        let request = Arc::new(request);
        let mut parts: Vec<(usize, Part)> = Vec::with_capacity(self.heads.len());
        for FrameBatch { batch, records } in self.batches {
            let rows: Vec<u32> = (0u32..).take(batch.spans.len()).collect();
            let (batch, rows): (_, Arc<[u32]>) = (Arc::new(batch), rows.into());
            for (number, part) in records {
                let Some(head) = self.heads.get(number) else {
                    continue;
                };
                let credit = growths.split(growth(part.len()));
                let spans = RecordSpans {
                    batch: Arc::clone(&batch),
                    settings: Arc::clone(&self.settings),
                    rows: Arc::clone(&rows),
                    start: part.start,
                    end: part.end,
                    repeated: false,
                };
                let part = Part {
                    shard: head.shard,
                    spans,
                    credit,
                    request: Arc::clone(&request),
                    ticket: ticket.clone(),
                    own: None,
                };
                parts.push((number, part));
            }
        }
        parts.sort_by_key(|(number, _)| *number);
        Ok((parts.into_iter().map(|(_, part)| part).collect(), answer))
    }
}
