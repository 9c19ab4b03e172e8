//! Carries the calls of a bulk session in frames of its own, which `docs/internals/formats.md` describes.
//!
//! Through ractor_cluster a call and its response pass some twenty actors and tasks, and each wake-up costs 13 to 17
//! us, because a thread finds neither its code nor its data in a cache. Here each side has one task per session.
//! Control sessions and sessions of joining nodes stay with ractor_cluster: they
//! carry little.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use ractor::concurrency::OneshotSender;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::mpsc;

use super::outbox::Outgoing;
use crate::MAX_LINK_MESSAGE_BYTES;
use crate::hub::dispatcher::{Dispatcher, ReplyTo};
use crate::protocol::envelope::{HEADER_BYTES, MAX_ANSWER_BYTES};
use crate::transport::stream_monitor::{StreamMonitor, WatchedReader, WatchedWriter};
use crate::transport::streams::LinkStream;

/// Bytes before a frame's content: length, kind and call number.
const HEAD_BYTES: usize = 13;
const KIND_CALL: u8 = 1;
const KIND_ANSWER: u8 = 2;
/// Largest content in bytes that is copied to share a write with other frames.
const SMALL_BYTES: usize = 8 << 10;

/// An outgoing frame. The session's credit bounds the calls, the peer's credit the responses.
enum Frame {
    Call(u64, Outgoing),
    Answer(u64, Vec<u8>),
}

/// The callers that wait for a response, by call number.
type Waiting = Arc<Mutex<BTreeMap<u64, OneshotSender<Vec<u8>>>>>;

#[derive(Debug)]
pub(crate) struct FrameSender {
    frames: mpsc::UnboundedSender<Frame>,
    waiting: Waiting,
    next: u64,
}

impl FrameSender {
    /// False when the session has ended: nothing was sent.
    pub(crate) fn send(&mut self, message: Outgoing, reply: OneshotSender<Vec<u8>>) -> bool {
        let number = self.next;
        self.next += 1;
        let mut waiting = self.waiting.lock();
        waiting.insert(number, reply);
        let is_sent = self.frames.send(Frame::Call(number, message)).is_ok();
        if !is_sent {
            waiting.remove(&number);
        }
        is_sent
    }
}

#[derive(Debug)]
pub(crate) struct FrameReply {
    frames: mpsc::UnboundedSender<Frame>,
    number: u64,
}

impl FrameReply {
    pub(crate) fn send(self, answer: Vec<u8>) {
        // Fails when the session has ended.
        let _ = self.frames.send(Frame::Answer(self.number, answer));
    }
}

/// Both directions of a session's connection.
pub(crate) struct FrameTransport {
    frames: mpsc::UnboundedSender<Frame>,
    outgoing: mpsc::UnboundedReceiver<Frame>,
    waiting: Waiting,
}

impl FrameTransport {
    pub(crate) fn new() -> (Self, FrameSender) {
        let (frames, outgoing) = mpsc::unbounded_channel();
        let waiting = Waiting::default();
        let sender = FrameSender {
            frames: frames.clone(),
            waiting: Arc::clone(&waiting),
            next: 0,
        };
        let transport = Self {
            frames,
            outgoing,
            waiting,
        };
        (transport, sender)
    }

    /// Runs until the stream ends or is closed. Callers that still wait for a response then get an error.
    pub(crate) async fn run(
        self,
        stream: LinkStream,
        monitor: Arc<StreamMonitor>,
        dispatcher: Arc<Dispatcher>,
    ) {
        let (reader, writer) = monitor.watch(stream.reader, stream.writer);
        let Self {
            frames,
            outgoing,
            waiting,
        } = self;
        // Credit bounds the outgoing frames, so reading always gets its turn.
        let ended = tokio::select! {
            biased;
            ended = write_all(writer, outgoing) => ended,
            ended = read_all(reader, &frames, &waiting, &dispatcher) => ended,
        };
        match ended {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::warn!(%error, from = stream.peer, "invalid message from peer, closing the link");
            }
            // The driver logs why a session ends.
            _ => {}
        }
        let mut waiting = waiting.lock();
        waiting.clear();
    }
}

/// Handles incoming frames until the stream ends.
async fn read_all(
    reader: WatchedReader,
    frames: &mpsc::UnboundedSender<Frame>,
    waiting: &Waiting,
    dispatcher: &Dispatcher,
) -> io::Result<()> {
    let mut reader = BufReader::new(reader);
    loop {
        let mut head = [0; HEAD_BYTES];
        reader.read_exact(&mut head).await?;
        let mut rest = head.as_slice();
        let (length, kind, number) = (rest.get_u32_le(), rest.get_u8(), rest.get_u64_le());
        let length = usize::try_from(length).map_err(io::Error::other)?;
        match kind {
            KIND_CALL => {
                let mut header = [0; HEADER_BYTES];
                let payload = length.checked_sub(HEADER_BYTES);
                let payload = payload.filter(|bytes| *bytes <= MAX_LINK_MESSAGE_BYTES);
                let payload = payload.ok_or_else(|| malformed("a call"))?;
                reader.read_exact(&mut header).await?;
                let payload = read(&mut reader, payload).await?;
                let reply = FrameReply {
                    frames: frames.clone(),
                    number,
                };
                dispatcher.deliver(&header, payload, ReplyTo::Frames(reply));
            }
            KIND_ANSWER if length <= MAX_ANSWER_BYTES => {
                let answer = read(&mut reader, length).await?;
                let mut waiting = waiting.lock();
                if let Some(reply) = waiting.remove(&number) {
                    // Fails when the caller has gone away.
                    let _ = reply.send(answer);
                }
            }
            _ => return Err(malformed("an answer")),
        }
    }
}

/// Reads a number of bytes that the caller has checked against its limit.
async fn read(reader: &mut BufReader<WatchedReader>, bytes: usize) -> io::Result<Vec<u8>> {
    let mut content = Vec::with_capacity(bytes);
    let mut rest = reader.take(u64::try_from(bytes).map_err(io::Error::other)?);
    while content.len() < bytes {
        if rest.read_buf(&mut content).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(content)
}

fn malformed(what: &str) -> io::Error {
    let reason = format!("the other side has sent {what} over its limit, or an unknown frame");
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// Writes the outgoing frames; small ones share a write.
async fn write_all(
    mut writer: WatchedWriter,
    mut outgoing: mpsc::UnboundedReceiver<Frame>,
) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    while let Some(first) = outgoing.recv().await {
        let mut next = Some(first);
        while let Some(frame) = next {
            let content = frame.encode(&mut buffer);
            if content.len() > SMALL_BYTES {
                let mut together = buffer.split().freeze().chain(content);
                writer.write_all_buf(&mut together).await?;
            } else {
                buffer.extend_from_slice(&content);
            }
            next = outgoing.try_recv().ok();
        }
        writer.write_all_buf(&mut buffer).await?;
        writer.flush().await?;
    }
    Ok(())
}

impl Frame {
    /// Adds everything before the content to the buffer, and returns the content.
    fn encode(self, buffer: &mut BytesMut) -> Bytes {
        let (kind, number, header, content) = match self {
            Self::Call(number, message) => (KIND_CALL, number, message.header, message.payload),
            Self::Answer(number, answer) => (KIND_ANSWER, number, Vec::new(), answer.into()),
        };
        // The length fits: a payload has MAX_LINK_MESSAGE_BYTES at most.
        let length = u32::try_from(header.len() + content.len()).unwrap_or(u32::MAX);
        buffer.extend_from_slice(&length.to_le_bytes());
        buffer.extend_from_slice(&[kind]);
        buffer.extend_from_slice(&number.to_le_bytes());
        buffer.extend_from_slice(&header);
        content
    }
}
