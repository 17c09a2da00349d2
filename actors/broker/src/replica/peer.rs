//! A replica fetcher's connection to another broker. A request on it times out when its response
//! stops arriving, not after a fixed time: a large batch may take many seconds on a slow link.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest};
use kafka_protocol::protocol::Request;
use ottla_client::{ByteStream, ClientError, Connection, Transport};
use ottla_runtime::timeout_with_grace;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// The timeout for resolving the name, connecting and negotiating versions: three round trips.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a response that is due may make no progress.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// The limit for one request, however steadily its response arrives.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);

/// A request that replica fetchers send.
pub(super) trait PeerRequest: Request + 'static {
    /// The lowest and the highest usable version.
    const USABLE: (i16, i16);

    /// How long the broker may delay its response.
    fn max_wait(&self) -> Duration {
        Duration::ZERO
    }
}

impl PeerRequest for FetchRequest {
    /// Version 15 added the follower's broker epoch.
    const USABLE: (i16, i16) = (15, 17);

    fn max_wait(&self) -> Duration {
        Duration::from_millis(self.max_wait_ms.unsigned_abs().into())
    }
}

impl PeerRequest for ListOffsetsRequest {
    /// Version 4 added the leader epoch.
    const USABLE: (i16, i16) = (4, 7);
}

/// An open connection.
pub(super) struct PeerConnection {
    pub(super) connection: Connection,
    last_read: Arc<Mutex<Instant>>,
}

impl PeerConnection {
    /// Resolves `host` and connects.
    pub(super) async fn open(
        transport: &dyn Transport,
        host: &str,
        port: u16,
        client_id: &str,
    ) -> Result<Self, ClientError> {
        let last_read = Arc::new(Mutex::new(Instant::now()));
        let transport = Observed { inner: transport, last_read: Arc::clone(&last_read) };
        let opened = Connection::connect(&transport, host, port, client_id, CONNECT_TIMEOUT);
        let opened = timeout_with_grace(CONNECT_TIMEOUT, opened).await;
        Ok(Self { connection: opened.ok_or(ClientError::TimedOut)??, last_read })
    }

    /// Sends a request and awaits its response. After an error, the connection must be dropped.
    pub(super) async fn call<R: PeerRequest>(
        &self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let version = self.connection.version_within::<R>(R::USABLE.0, R::USABLE.1)?;
        let mut response = pin!(self.connection.call(version, request, REQUEST_TIMEOUT));
        let mut limit = request.max_wait() + PROGRESS_TIMEOUT;
        while !limit.is_zero() {
            if let Some(response) = timeout_with_grace(limit, &mut response).await {
                return response;
            }
            limit = PROGRESS_TIMEOUT.saturating_sub(self.last_read.lock().elapsed());
        }
        Err(ClientError::TimedOut)
    }
}

/// A transport, or one of its streams, that records when bytes last arrived.
struct Observed<T> {
    inner: T,
    last_read: Arc<Mutex<Instant>>,
}

impl Transport for Observed<&dyn Transport> {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let inner = self.inner.connect(host, port).await?;
            let last_read = Arc::clone(&self.last_read);
            Ok(Box::new(Observed { inner, last_read }) as Box<dyn ByteStream>)
        })
    }
}

impl AsyncRead for Observed<Box<dyn ByteStream>> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.inner).poll_read(cx, buffer);
        if read.is_ready() {
            *self.last_read.lock() = Instant::now();
        }
        read
    }
}

impl AsyncWrite for Observed<Box<dyn ByteStream>> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
#[path = "peer_tests.rs"]
mod tests;
