//! Wraps the stream of a session: records when bytes arrive, counts those that are sent, and can close both directions at once.
//!
//! Without the second the queue of a peer that stopped reading would stay in memory: the transport's writer blocks in
//! the middle of a frame for as long as the kernel lets it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;
use ractor_cluster::{BoxRead, BoxWrite};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// The state that both halves and the session share.
#[derive(Debug)]
pub(crate) struct StreamMonitor {
    started: Instant,
    /// Nanoseconds from `started` to the last arrival of bytes.
    last_received_nanos: AtomicU64,
    /// Bytes that were written since [`Self::take_sent_bytes`].
    sent_bytes: AtomicU64,
    closed: AtomicBool,
    reader: AtomicWaker,
    writer: AtomicWaker,
}

impl StreamMonitor {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            started: Instant::now(),
            last_received_nanos: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
            closed: AtomicBool::new(false),
            reader: AtomicWaker::new(),
            writer: AtomicWaker::new(),
        })
    }

    /// Wraps both halves of the session's stream.
    pub(crate) fn watch(
        self: &Arc<Self>,
        reader: BoxRead,
        writer: BoxWrite,
    ) -> (WatchedReader, WatchedWriter) {
        let reader = WatchedReader {
            inner: reader,
            monitor: Arc::clone(self),
        };
        let writer = WatchedWriter {
            inner: writer,
            monitor: Arc::clone(self),
        };
        (reader, writer)
    }

    /// When bytes last arrived; before that, when the session began.
    pub(crate) fn last_received(&self) -> Instant {
        let nanos = self.last_received_nanos.load(Ordering::Relaxed);
        self.started + std::time::Duration::from_nanos(nanos)
    }

    /// The bytes that were written since the last call.
    pub(crate) fn take_sent_bytes(&self) -> u64 {
        self.sent_bytes.swap(0, Ordering::Relaxed)
    }

    /// Closes both directions: the reader sees the end of the stream, the writer an error.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.reader.wake();
        self.writer.wake();
    }

    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    fn record_sent(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = written {
            self.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        written
    }

    fn record_received(&self) {
        let nanos = u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.last_received_nanos.store(nanos, Ordering::Relaxed);
    }
}

pub(crate) struct WatchedReader {
    inner: BoxRead,
    monitor: Arc<StreamMonitor>,
}

impl AsyncRead for WatchedReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.monitor.reader.register(context.waker());
        if self.monitor.is_closed() {
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.inner).poll_read(context, buffer);
        if buffer.filled().len() > before {
            self.monitor.record_received();
        }
        polled
    }
}

pub(crate) struct WatchedWriter {
    inner: BoxWrite,
    monitor: Arc<StreamMonitor>,
}

impl WatchedWriter {
    fn poll_open(&self, context: &Context<'_>) -> io::Result<()> {
        self.monitor.writer.register(context.waker());
        if self.monitor.is_closed() {
            return Err(io::Error::new(
                io::ErrorKind::BrokenPipe,
                "the session has ended",
            ));
        }
        Ok(())
    }
}

impl AsyncWrite for WatchedWriter {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_open(context)?;
        let written = Pin::new(&mut self.inner).poll_write(context, bytes);
        self.monitor.record_sent(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_open(context)?;
        let written = Pin::new(&mut self.inner).poll_write_vectored(context, buffers);
        self.monitor.record_sent(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_open(context)?;
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_open(context)?;
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
