//! A connection for one request at a time, as brokers use between each other.
//!
//! The caller's own task writes and reads, so a request passes no channel and wakes no other task.
//! It times out when its response stops arriving, not after a fixed time: a large batch may take
//! many seconds on a slow link.

use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::FutureExt;
use kafka_protocol::protocol::{HeaderVersion, Request};
use ottla_runtime::{ResponseTimer, timeout_with_grace};
use ottla_wire::codec::{WireError, decode_response};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::session::RENEWAL_TIMEOUT;
use super::{Connection, MAX_RESPONSE_BYTES, SharedStream, skip_header};
use crate::error::ClientError;
use crate::login::{AUTHENTICATE_VERSION, Channel, Login};

/// How long a response that is due may make no progress.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);
/// The limit for one response, however steadily it arrives.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);
/// A response of up to this size takes one system call and no allocation.
const BUFFER_BYTES: usize = 32 << 10;
/// The size of a request header of version 2, without the text of the client id.
const HEADER_BYTES: usize = 11;

/// An open connection. It must be dropped after an error or a cancelled call.
pub struct SerialConnection {
    /// Has the negotiated versions and the header's fields. Its tasks have been aborted.
    negotiated: Connection,
    stream: SharedStream,
    /// The credentials of a login that expires, and when to renew it (KIP-368).
    renewal: Option<(Arc<Login>, Instant)>,
    buffer: BytesMut,
    timer: ResponseTimer,
}

impl SerialConnection {
    /// Takes over the stream of a connection that has no request in flight.
    pub fn new(mut connection: Connection) -> Result<Self, ClientError> {
        let stream = connection.stream.take().filter(|_| !connection.is_closed());
        connection.tasks.drain(..).for_each(|task| task.abort());
        Ok(Self {
            stream: stream.ok_or(ClientError::Disconnected)?,
            renewal: connection.session.take().and_then(|session| session.into_renewal()),
            negotiated: connection,
            buffer: BytesMut::new(),
            timer: ResponseTimer::default(),
        })
    }

    /// Whether the broker has closed the connection, or has sent something without a request.
    pub fn is_closed(&mut self) -> bool {
        self.stream.read_u8().now_or_never().is_some()
    }

    /// Sends a request in the highest of `versions` that the broker supports, and awaits the
    /// response, which the broker may delay by `max_wait`.
    pub async fn call<R: Request>(
        &mut self,
        versions: RangeInclusive<i16>,
        request: &R,
        max_wait: Duration,
    ) -> Result<R::Response, ClientError> {
        let version = self.negotiated.version_within::<R>(*versions.start(), *versions.end())?;
        self.renew_login().await?;
        self.call_in(version, request, max_wait).await
    }

    async fn call_in<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        max_wait: Duration,
    ) -> Result<R::Response, ClientError> {
        let frame = self.negotiated.frame(version, request)?;
        let mut body = self.round_trip(&frame, max_wait).await?;
        skip_header(&mut body, R::Response::header_version(version))?;
        Ok(decode_response::<R>(&mut body, version)?)
    }

    /// Like [`Self::call`], with the bodies of a flexible version that every broker supports.
    pub async fn call_encoded(
        &mut self,
        api_key: i16,
        version: i16,
        body: &[u8],
        max_wait: Duration,
    ) -> Result<Bytes, ClientError> {
        self.renew_login().await?;
        let client_id = self.negotiated.client_id.as_bytes();
        let too_long = |_| WireError::Body { version };
        let length = HEADER_BYTES + client_id.len() + body.len();
        let mut frame = Vec::with_capacity(4 + length);
        frame.extend(i32::try_from(length).map_err(too_long)?.to_be_bytes());
        frame.extend(api_key.to_be_bytes());
        frame.extend(version.to_be_bytes());
        frame.extend(self.negotiated.next_correlation().to_be_bytes());
        frame.extend(i16::try_from(client_id.len()).map_err(too_long)?.to_be_bytes());
        frame.extend_from_slice(client_id);
        // The header has no tagged fields.
        frame.push(0);
        frame.extend_from_slice(body);
        let mut response = self.round_trip(&frame, max_wait).await?;
        skip_header(&mut response, 1)?;
        Ok(response)
    }

    async fn renew_login(&mut self) -> Result<(), ClientError> {
        if let Some((login, _)) = self.renewal.take_if(|(_, at)| *at <= Instant::now()) {
            // Boxed, so that the future of every request does not grow by that of a login.
            let attempt = Box::pin(login.authenticate(self, AUTHENTICATE_VERSION));
            let renewed = Box::pin(timeout_with_grace(RENEWAL_TIMEOUT, attempt)).await;
            self.renewal = renewed.ok_or(ClientError::TimedOut)??.map(|at| (login, at));
        }
        Ok(())
    }

    /// Sends a frame, and returns its response from behind the correlation id.
    async fn round_trip(&mut self, frame: &[u8], max_wait: Duration) -> Result<Bytes, ClientError> {
        // This reuses the memory of the previous response, if that has been dropped.
        self.buffer.reserve(BUFFER_BYTES);
        self.write_and_read(frame, max_wait + PROGRESS_TIMEOUT).await?;
        let mut begun = None;
        while let missing @ 1.. = self.missing_bytes()? {
            let elapsed = begun.get_or_insert_with(Instant::now).elapsed();
            if elapsed > RESPONSE_TIMEOUT {
                return Err(ClientError::TimedOut);
            }
            self.buffer.reserve(missing);
            self.write_and_read(&[], PROGRESS_TIMEOUT.max(max_wait.saturating_sub(elapsed)))
                .await?;
        }
        let mut response = match self.buffer.len() > BUFFER_BYTES {
            true => std::mem::take(&mut self.buffer),
            false => self.buffer.split(),
        };
        response.advance(4);
        if response.try_get_i32().ok() != Some(self.negotiated.correlation.get()) {
            return Err(ClientError::Disconnected);
        }
        Ok(response.freeze())
    }

    /// Writes `bytes`, if there are any, and waits for the next part of the response.
    async fn write_and_read(&mut self, bytes: &[u8], limit: Duration) -> Result<(), ClientError> {
        let read = pin!(async {
            self.stream.write_all(bytes).await?;
            // An encrypted stream buffers what the socket does not take at once.
            self.stream.flush().await?;
            self.stream.read_buf(&mut self.buffer).await
        });
        match self.timer.timeout(limit, read).await {
            Some(Ok(1..)) => Ok(()),
            Some(_) => Err(ClientError::Disconnected),
            None => Err(ClientError::TimedOut),
        }
    }

    /// How much of the response is known to be still on its way.
    #[inline]
    fn missing_bytes(&self) -> Result<usize, ClientError> {
        let length = self.buffer.first_chunk().map_or(0, |prefix| u32::from_be_bytes(*prefix));
        let missing = (4 + length as usize).checked_sub(self.buffer.len());
        missing.filter(|_| u64::from(length) <= MAX_RESPONSE_BYTES).ok_or(ClientError::Disconnected)
    }
}

impl Channel for SerialConnection {
    async fn exchange<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.call_in(version, request, Duration::ZERO).await
    }
}
