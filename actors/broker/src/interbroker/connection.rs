//! A connection to another broker. A request on it times out when its response stops arriving, not
//! after a fixed time: a large batch may take many seconds on a slow link.

use std::io;
use std::ops::RangeInclusive;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use kafka_protocol::protocol::Request;
use ottla_client::{ByteStream, ClientError, Connection, Login, Transport};
use ottla_runtime::timeout_with_grace;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// How long a response that is due may make no progress.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// The limit for one request, however steadily its response arrives.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);

/// An open connection.
pub(crate) struct BrokerConnection {
    connection: Connection,
    last_read: Arc<Mutex<Instant>>,
}

impl BrokerConnection {
    /// Wraps a connection that was opened through `transport`.
    pub(super) fn new<T>(connection: Connection, transport: &Observed<T>) -> Self {
        Self { connection, last_read: Arc::clone(&transport.last_read) }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.connection.is_closed()
    }

    /// Sends a request in the highest of `versions` that the broker supports, and awaits the
    /// response, which the broker may delay by `max_wait`. After an error, the connection must be
    /// dropped.
    pub(crate) async fn call<R: Request>(
        &self,
        versions: RangeInclusive<i16>,
        request: &R,
        max_wait: Duration,
    ) -> Result<R::Response, ClientError> {
        let version = self.connection.version_within::<R>(*versions.start(), *versions.end())?;
        let mut response = pin!(self.connection.call(version, request, REQUEST_TIMEOUT));
        let mut limit = max_wait + PROGRESS_TIMEOUT;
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
pub(super) struct Observed<T> {
    inner: T,
    last_read: Arc<Mutex<Instant>>,
}

impl<T> Observed<T> {
    pub(super) fn new(inner: T) -> Self {
        Self { inner, last_read: Arc::new(Mutex::new(Instant::now())) }
    }
}

impl Transport for Observed<&dyn Transport> {
    fn login(&self) -> Option<&Arc<Login>> {
        self.inner.login()
    }

    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            // A transaction marker that arrived late could end the producer's next transaction.
            let inner = self.inner.connect_abortive(host, port).await?;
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
#[path = "connection_tests.rs"]
mod tests;
