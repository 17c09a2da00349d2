//! A connection to a controller listener. A request times out only when nothing arrives for longer
//! than the distance and the request's size explain, so a large message can cross a slow link.

use std::cell::Cell;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::{EnvelopeRequest, EnvelopeResponse};
use ottla_client::{ByteStream, ClientError, Connection, Login, Transport};
use ottla_cluster::timing::{CONNECT_MS, response_timeout_ms};
use ottla_metadata::{METADATA_LEVEL_FEATURE, MetadataLevel};
use ottla_runtime::{timeout, timeout_with_grace};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use super::wire::{Address, NodeIdentity};

const CONNECT: Duration = Duration::from_millis(CONNECT_MS);

/// The limit for a request whose response keeps trickling in.
const MAX_REQUEST_TIME: Duration = Duration::from_secs(600);

/// A connection to another node's controller listener.
pub(super) struct PeerConnection {
    connection: Connection,
    /// The other end, unless it has no cluster yet.
    pub(super) peer: Option<NodeIdentity>,
    round_trip_ms: u64,
    /// The bytes received so far.
    received: Arc<AtomicUsize>,
    /// The size of the requests that await a response.
    in_flight: Cell<usize>,
}

impl PeerConnection {
    /// Resolves the address and connects.
    pub(super) async fn open(
        transport: &dyn Transport,
        address: &Address,
    ) -> Result<Self, ClientError> {
        let (started, counted) = (Instant::now(), Counted { transport, received: Arc::default() });
        let Address { host, port } = address;
        let opening = Connection::connect(&counted, host, *port, "ottla-controller", CONNECT);
        let connection = timeout(CONNECT, opening).await.unwrap_or(Err(ClientError::TimedOut))?;
        Ok(Self {
            peer: NodeIdentity::of(&connection),
            connection,
            // Opening takes two round trips.
            round_trip_ms: u64::try_from(started.elapsed().as_millis() / 2).unwrap_or(u64::MAX),
            received: Arc::clone(&counted.received),
            in_flight: Cell::new(0),
        })
    }

    /// Whether the other end cannot read the lowest metadata level at which this version runs.
    pub(super) fn is_below_floor(&self) -> bool {
        let level = self.connection.max_feature_level(METADATA_LEVEL_FEATURE);
        level.is_some_and(|level| level < MetadataLevel::FLOOR.0)
    }

    /// Sends a request. A timeout closes the connection.
    pub(super) async fn call(
        &self,
        request: &EnvelopeRequest,
    ) -> Result<EnvelopeResponse, ClientError> {
        let bytes = request.request_data.len();
        self.in_flight.set(self.in_flight.get() + bytes);
        let limit_ms = response_timeout_ms(self.round_trip_ms, self.in_flight.get());
        let mut call = pin!(self.connection.call(0, request, MAX_REQUEST_TIME));
        let result = loop {
            let before = self.received.load(Ordering::Relaxed);
            match timeout_with_grace(Duration::from_millis(limit_ms), &mut call).await {
                Some(result) => break result,
                None if self.received.load(Ordering::Relaxed) != before => {}
                None => {
                    self.connection.close();
                    break Err(ClientError::TimedOut);
                }
            }
        };
        self.in_flight.set(self.in_flight.get() - bytes);
        result
    }

    pub(super) fn is_closed(&self) -> bool {
        self.connection.is_closed()
    }

    /// Resolves when the connection has closed.
    pub(super) async fn closed(&self) {
        self.connection.ended().await;
    }
}

/// Checks that an address accepts connections.
pub(super) async fn probe(transport: &dyn Transport, address: &Address) -> io::Result<()> {
    let connected = timeout(CONNECT, transport.probe(&address.host, address.port)).await;
    connected.ok_or(io::ErrorKind::TimedOut)?
}

/// A transport whose streams count the bytes that they receive.
struct Counted<'a> {
    transport: &'a dyn Transport,
    received: Arc<AtomicUsize>,
}

impl Transport for Counted<'_> {
    fn login(&self) -> Option<&Arc<Login>> {
        self.transport.login()
    }

    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let stream = self.transport.connect(host, port).await?;
            let received = Arc::clone(&self.received);
            Ok(Box::new(CountedStream { stream, received }) as Box<dyn ByteStream>)
        })
    }
}

struct CountedStream {
    stream: Box<dyn ByteStream>,
    received: Arc<AtomicUsize>,
}

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buf);
        self.received.fetch_add(buf.filled().len() - before, Ordering::Relaxed);
        polled
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
