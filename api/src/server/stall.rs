//! Ends the requests of clients that have stopped sending their body or reading their answer, so that the memory returns.
//!
//! The server library polls no answer that it cannot send, so a body cannot end itself. Instead the bodies note since when
//! they wait for the client, and the task that runs them is dropped: a connection of HTTP/1, or one stream of HTTP/2.

use std::cell::Cell;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use futures_util::future::poll_fn;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use hyper::rt::Executor;
use spandrel_model::ports::Connections;
use tokio::time::{Instant, sleep};

use crate::limits::{SENT_FRAME_BYTES, SHORT_STALL_MS, STALL_CHECK_MS, STALL_MS};

tokio::task_local! {
    /// Since when a body of this task has waited for the client.
    static WAITING_SINCE: Cell<Option<Instant>>;
}

/// Runs a connection or a stream; `None` if its client has stalled.
pub(crate) async fn unless_stalled<T>(
    places: Arc<dyn Connections>,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    let mut next_check = None;
    let watched = poll_fn(|context| {
        if let Poll::Ready(value) = work.as_mut().poll(context) {
            return Poll::Ready(Some(value));
        }
        while let Some(since) = WAITING_SINCE.with(Cell::get) {
            let pause = || Box::pin(sleep(Duration::from_millis(STALL_CHECK_MS)));
            ready!(next_check.get_or_insert_with(pause).poll_unpin(context));
            next_check = None;
            let most_ms = if places.is_memory_short() {
                SHORT_STALL_MS
            } else {
                STALL_MS
            };
            if since.elapsed() >= Duration::from_millis(most_ms) {
                tracing::info!(most_ms, "ending the request of a client that has stalled");
                return Poll::Ready(None);
            }
        }
        Poll::Pending
    });
    WAITING_SINCE.scope(Cell::new(None), watched).await
}

/// Runs each stream of HTTP/2 until its client stalls.
#[derive(Clone)]
pub(crate) struct WatchedStreams(pub(crate) Arc<dyn Connections>);

impl<Stream: Future<Output = ()> + Send + 'static> Executor<Stream> for WatchedStreams {
    fn execute(&self, stream: Stream) {
        tokio::spawn(unless_stalled(Arc::clone(&self.0), stream));
    }
}

/// The time in which a body waits for the client. It ends when this is dropped.
struct Wait;

impl Wait {
    fn begin() -> Self {
        let _ = WAITING_SINCE.try_with(|since| since.set(Some(Instant::now())));
        Self
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        let _ = WAITING_SINCE.try_with(Cell::take);
    }
}

type Polled<Error> = Poll<Option<Result<Frame<Bytes>, Error>>>;

/// The body of a request. It waits for the client while the handler asks for bytes and gets none.
pub(crate) struct Upload<Inner> {
    body: Inner,
    wait: Option<Wait>,
}

impl<Inner> Upload<Inner> {
    pub(crate) fn new(body: Inner) -> Self {
        Self { body, wait: None }
    }
}

impl<Inner: HttpBody<Data = Bytes> + Unpin> HttpBody for Upload<Inner> {
    type Data = Bytes;
    type Error = Inner::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled<Self::Error> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        let wait = self.wait.take();
        self.wait = polled
            .is_pending()
            .then(|| wait.unwrap_or_else(Wait::begin));
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The body of a response. It waits for the client from each frame until the server library asks for the next frame.
pub(crate) struct Answer {
    body: Body,
    /// The rest of a large frame.
    unsent: Bytes,
    wait: Option<Wait>,
}

impl Answer {
    pub(crate) fn new(body: Body) -> Self {
        Self {
            body,
            unsent: Bytes::new(),
            wait: Some(Wait::begin()),
        }
    }
}

impl HttpBody for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled<Self::Error> {
        self.wait = None;
        if self.unsent.is_empty() {
            let polled = ready!(Pin::new(&mut self.body).poll_frame(context));
            match polled.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => self.unsent = data,
                Some(Ok(Err(trailers))) => return Poll::Ready(Some(Ok(trailers))),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        }
        self.wait = Some(Wait::begin());
        // A copy, because a slice would keep the whole answer in memory for as long as the connection holds its end.
        let length = self.unsent.len().min(SENT_FRAME_BYTES);
        let data = Bytes::copy_from_slice(&self.unsent[..length]);
        self.unsent.advance(length);
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let of_body = self.body.size_hint().exact();
        let all = of_body.map(|bytes| bytes + self.unsent.len() as u64);
        all.map(SizeHint::with_exact).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use axum::http::{Request, Response};
    use futures_util::stream::{self, StreamExt};
    use http_body_util::BodyExt;
    use hyper::body::Incoming;
    use hyper::client::conn::{http1, http2};
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use hyper_util::server::conn::auto::Builder;
    use spandrel_model::credit::CreditPool;
    use spandrel_model::ports::{ClientKind, ConnectionPlace};
    use tokio::io::DuplexStream;

    use super::*;

    const ANSWER_BYTES: usize = 4 << 20;

    /// The credit of a node on which each request takes 1.
    #[derive(Debug)]
    struct Node {
        pool: Arc<CreditPool>,
        is_short: bool,
    }

    impl Connections for Node {
        fn place(&self, _: ClientKind) -> Option<ConnectionPlace> {
            None
        }

        fn is_memory_short(&self) -> bool {
            self.is_short
        }
    }

    /// Serves one connection. A request holds its credit until the answer is read, which begins after a long pause.
    fn connect(is_short: bool) -> (Arc<CreditPool>, TokioIo<DuplexStream>) {
        let (client, server) = tokio::io::duplex(1 << 16);
        let pool = CreditPool::new(9);
        let node = Arc::new(Node {
            pool: Arc::clone(&pool),
            is_short,
        });
        let places = Arc::clone(&node);
        let answer = service_fn(move |request: Request<Incoming>| {
            let credit = node.pool.try_take(1);
            async move {
                Upload::new(request.into_body()).collect().await.unwrap();
                let slow = stream::once(async {
                    sleep(Duration::from_millis(2 * STALL_MS)).await;
                    Ok::<_, Infallible>(vec![7; ANSWER_BYTES])
                });
                let paid = slow.inspect(move |_| assert!(credit.is_some()));
                Ok::<_, Infallible>(Response::new(Answer::new(Body::from_stream(paid))))
            }
        });
        tokio::spawn(async move {
            let builder = Builder::new(WatchedStreams(places.clone()));
            unless_stalled(
                places,
                builder.serve_connection(TokioIo::new(server), answer),
            )
            .await;
        });
        (pool, TokioIo::new(client))
    }

    /// Sends a request by both versions of HTTP, and lets `check` go on with the credit and the awaited answer.
    async fn by_both(
        is_short: bool,
        body: fn() -> Body,
        check: impl AsyncFn(&CreditPool, tokio::task::JoinHandle<hyper::Result<Response<Incoming>>>),
    ) {
        let request = || Request::post("http://a/").body(body()).unwrap();
        let (pool, stream) = connect(is_short);
        let (mut sender, connection) = http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        check(&pool, tokio::spawn(sender.send_request(request()))).await;

        let (pool, stream) = connect(is_short);
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream)
            .await
            .unwrap();
        tokio::spawn(connection);
        check(&pool, tokio::spawn(sender.send_request(request()))).await;
        assert!(!sender.is_closed(), "other streams may go on");
    }

    async fn assert_freed_after(pool: &CreditPool, ms: u64) {
        sleep(Duration::from_millis(ms - 1)).await;
        assert_eq!(pool.used(), 1);
        sleep(Duration::from_millis(STALL_CHECK_MS + 2)).await;
        assert_eq!(pool.used(), 0);
    }

    /// Twenty clients that stopped reading a large trace held its memory for ever, and the node dropped traces for it.
    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_loses_its_answer() {
        for (is_short, ms) in [(false, STALL_MS), (true, SHORT_STALL_MS)] {
            by_both(is_short, Body::empty, async |pool, answer| {
                let body = answer.await.unwrap().unwrap().into_body();
                assert_freed_after(pool, 2 * STALL_MS + ms).await;
                assert!(body.collect().await.is_err());
            })
            .await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_sending_loses_its_request() {
        let stalled = || {
            let start = stream::iter([Ok::<_, Infallible>("start")]);
            Body::from_stream(start.chain(stream::pending()))
        };
        by_both(false, stalled, async |pool, answer| {
            assert_freed_after(pool, STALL_MS).await;
            assert!(answer.await.unwrap().is_err());
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_node_and_a_slow_client_are_not_stalled() {
        by_both(false, Body::empty, async |_, answer| {
            let mut body = answer.await.unwrap().unwrap().into_body();
            let mut bytes = 0;
            while let Some(frame) = body.frame().await {
                bytes += frame.unwrap().into_data().unwrap().len();
                sleep(Duration::from_millis(300)).await;
            }
            assert_eq!(bytes, ANSWER_BYTES);
        })
        .await;
    }
}
