//! A login for a caller that writes its own frames, as the benchmarks do.
//!
//! If the login expires, the caller gets one end of a pipe. A task relays whole frames between the
//! pipe and the broker, and renews the login between two requests. It ends with either of them.

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages::RequestHeader;
use kafka_protocol::protocol::{Encodable, Request};
use ottla_wire::codec::{WireError, decode_response};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex, split};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{AUTHENTICATE_VERSION, Channel, Login};
use crate::error::ClientError;
use crate::transport::{ByteStream, Transport};

/// The correlation id of a login's requests, which the caller must not use.
const CORRELATION_ID: i32 = i32::MIN;
/// The bytes of a frame's length.
const PREFIX: usize = 4;
/// The limit for a frame's length.
const MAX_FRAME_BYTES: u32 = 256 << 20;
/// The capacity of the pipe in each direction.
const PIPE_BYTES: usize = 256 << 10;

/// Logs in on a stream that `transport` has just opened, if the transport has credentials. Returns
/// a stream on which the login stays valid.
///
/// # Errors
/// The connection fails, or the broker rejects the login.
#[doc(hidden)]
pub async fn log_in(
    mut stream: Box<dyn ByteStream>,
    transport: &dyn Transport,
) -> Result<Box<dyn ByteStream>, ClientError> {
    let Some(login) = transport.login() else { return Ok(stream) };
    let mut channel = Direct(&mut *stream);
    let Some(renew_at) = login.authenticate(&mut channel, AUTHENTICATE_VERSION).await? else {
        return Ok(stream);
    };
    let (outer, inner) = duplex(PIPE_BYTES);
    ottla_runtime::spawn(relay(inner, stream, Arc::clone(login), renew_at));
    Ok(Box::new(outer))
}

async fn relay(caller: DuplexStream, broker: Box<dyn ByteStream>, login: Arc<Login>, due: Instant) {
    let ((mut from_caller, mut to_caller), (mut from_broker, writer)) =
        (split(caller), split(broker));
    let (login_responses, responses) = mpsc::channel(1);
    let requests = async {
        let (mut broker, mut frame, mut due) =
            (Relayed { writer, responses }, Vec::new(), Some(due));
        while read_frame(&mut from_caller, &mut frame).await.is_some() {
            if due.is_some_and(|due| due <= Instant::now()) {
                due = login.authenticate(&mut broker, AUTHENTICATE_VERSION).await.ok()?;
            }
            write_frame(&mut broker.writer, &frame).await?;
        }
        Some(())
    };
    let responses = async {
        let mut frame = Vec::new();
        while read_frame(&mut from_broker, &mut frame).await.is_some() {
            if frame.get(PREFIX..)?.starts_with(&CORRELATION_ID.to_be_bytes()) {
                login_responses.send(frame.clone()).await.ok()?;
            } else {
                write_frame(&mut to_caller, &frame).await?;
            }
        }
        Some(())
    };
    tokio::select! {
        biased;
        _ = responses => {}
        _ = requests => {}
    }
}

/// A stream that nobody else reads yet.
struct Direct<'a>(&'a mut dyn ByteStream);

impl Channel for Direct<'_> {
    async fn exchange<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let mut frame = encode(version, request)?;
        write_frame(&mut self.0, &frame).await.ok_or(ClientError::Disconnected)?;
        read_frame(&mut self.0, &mut frame).await.ok_or(ClientError::Disconnected)?;
        decode::<R>(version, frame)
    }
}

/// A stream whose responses the relay reads.
struct Relayed<W> {
    writer: W,
    responses: mpsc::Receiver<Vec<u8>>,
}

impl<W: AsyncWrite + Unpin> Channel for Relayed<W> {
    async fn exchange<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let frame = encode(version, request)?;
        write_frame(&mut self.writer, &frame).await.ok_or(ClientError::Disconnected)?;
        decode::<R>(version, self.responses.recv().await.ok_or(ClientError::Disconnected)?)
    }
}

/// Only for versions with classic headers, as those of a login are.
fn encode<R: Request>(version: i16, request: &R) -> Result<Vec<u8>, WireError> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(CORRELATION_ID);
    let mut body = BytesMut::new();
    let encoded = header.encode(&mut body, 1).and_then(|()| request.encode(&mut body, version));
    let length = encoded.ok().and_then(|()| u32::try_from(body.len()).ok());
    Ok([&length.ok_or(WireError::Body { version })?.to_be_bytes(), &body[..]].concat())
}

fn decode<R: Request>(version: i16, frame: Vec<u8>) -> Result<R::Response, ClientError> {
    let mut body = Bytes::from(frame);
    let _length_and_correlation_id = body.try_get_u64().map_err(|_| WireError::Header)?;
    Ok(decode_response::<R>(&mut body, version)?)
}

/// Replaces `frame` with the next frame, including its length.
async fn read_frame(reader: &mut (impl AsyncRead + Unpin), frame: &mut Vec<u8>) -> Option<()> {
    let length = reader.read_u32().await.ok().filter(|length| *length <= MAX_FRAME_BYTES)?;
    frame.clear();
    frame.extend(length.to_be_bytes());
    let read = reader.take(length.into()).read_to_end(frame).await.ok()?;
    (read == length as usize).then_some(())
}

async fn write_frame(writer: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> Option<()> {
    writer.write_all(frame).await.ok()?;
    writer.flush().await.ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kafka_protocol::messages::{SaslAuthenticateResponse, SaslHandshakeResponse};
    use ottla_wire::codec::{ApiKey, decode_header, encode_response};

    use super::*;
    use crate::{Security, Tcp};

    const LIFETIME: Duration = Duration::from_secs(1);

    /// A broker that admits everybody, and echoes other requests until the login expires.
    async fn serve(mut stream: DuplexStream) -> Option<()> {
        let (mut frame, mut expiry) = (Vec::new(), Instant::now());
        loop {
            read_frame(&mut stream, &mut frame).await?;
            let header = decode_header(&mut Bytes::copy_from_slice(&frame[PREFIX..])).ok()?;
            let id = header.correlation_id;
            let response = match header.api_key {
                ApiKey::SaslHandshake => {
                    encode_response(0, id, &SaslHandshakeResponse::default(), 1)
                }
                ApiKey::SaslAuthenticate => {
                    expiry = Instant::now() + LIFETIME;
                    let response = SaslAuthenticateResponse::default();
                    encode_response(0, id, &response.with_session_lifetime_ms(1_000), 1)
                }
                _ if Instant::now() < expiry => Ok(BytesMut::from(&frame[..])),
                _ => return None,
            };
            write_frame(&mut stream, &response.ok()?).await?;
        }
    }

    #[test]
    fn pipelined_frames_pass_unchanged_through_many_renewals() {
        actix_rt::System::new().block_on(async {
            tokio::time::pause();
            let (near, far) = duplex(64);
            ottla_runtime::spawn(serve(far));
            let settings = [
                ("security.protocol", "SASL_PLAINTEXT"),
                ("sasl.mechanism", "PLAIN"),
                ("sasl.username", "a"),
                ("sasl.password", "b"),
            ];
            let transport = Security::from_properties(settings).unwrap().over(Arc::new(Tcp));
            let mut stream = log_in(Box::new(near), &*transport).await.unwrap();
            let request = encode(0, &kafka_protocol::messages::MetadataRequest::default()).unwrap();
            for _ in 0..20 {
                write_frame(&mut stream, &request.repeat(10)).await.unwrap();
                tokio::time::sleep(LIFETIME / 3).await;
            }
            let mut received = vec![0; request.len() * 200];
            stream.read_exact(&mut received).await.unwrap();
            assert_eq!(received, request.repeat(200));
        });
    }
}
