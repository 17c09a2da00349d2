//! Request headers and response framing.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::ResponseHeader;
use kafka_protocol::protocol::{Encodable, StrBytes};

use super::legacy::Conversion;
use super::{ApiKey, WireError, strings};
use crate::base::fields::{FieldError, Reader};

/// The header of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// The API of the request.
    pub api_key: ApiKey,
    /// The API version, which may be unsupported.
    pub version: i16,
    /// The correlation id, echoed in the response.
    pub correlation_id: i32,
    /// The client's `client.id`.
    pub client_id: Option<StrBytes>,
}

/// Parses the header from the front of a frame (without its length prefix), leaving the body.
/// Unsupported versions are parsed too, because ApiVersions must respond to them (KIP-511).
pub fn decode_header(frame: &mut Bytes) -> Result<RequestHeader, WireError> {
    decode(frame, strings::client_id_at)
}

/// Parses the request headers of one connection. Its requests nearly always have the same client
/// id, which is therefore checked for valid UTF-8 only once.
#[derive(Debug, Default)]
pub struct HeaderDecoder {
    client_id: StrBytes,
}

impl HeaderDecoder {
    /// The longest client id that is remembered; no memory permit covers the copy.
    const REMEMBERED_BYTES: usize = 256;

    /// Like [`decode_header`].
    pub fn decode(&mut self, frame: &mut Bytes) -> Result<RequestHeader, WireError> {
        decode(frame, |frame, id| {
            if id == self.client_id.as_bytes() {
                return self.client_id.clone();
            }
            let id = strings::client_id_at(frame, id);
            if id.len() <= Self::REMEMBERED_BYTES {
                // A copy, because a slice would keep the whole frame allocated.
                self.client_id = StrBytes::from_string(id.as_str().to_owned());
            }
            id
        })
    }
}

/// `read_id` converts the client id, which is a part of the frame.
fn decode(
    frame: &mut Bytes,
    read_id: impl FnOnce(&Bytes, &[u8]) -> StrBytes,
) -> Result<RequestHeader, WireError> {
    let key = frame.try_get_i16().map_err(|_| WireError::Header)?;
    let version = frame.try_get_i16().map_err(|_| WireError::Header)?;
    let correlation_id = frame.try_get_i32().map_err(|_| WireError::Header)?;
    let api_key = ApiKey::try_from(key).map_err(|()| WireError::UnknownApi(key))?;
    let client_id = match frame.try_get_i16().map_err(|_| WireError::Header)? {
        -1 => None,
        length => {
            let length = usize::try_from(length).map_err(|_| WireError::Header)?;
            let id = read_id(frame, frame.get(..length).ok_or(WireError::Header)?);
            frame.advance(length);
            Some(id)
        }
    };
    if api_key.request_header_version(version) >= 2 && Conversion::of(api_key, version).is_none() {
        skip_tags(frame)?;
    }
    Ok(RequestHeader { api_key, version, correlation_id, client_id })
}

/// Skips the header's tagged fields; none of them is used.
fn skip_tags(frame: &mut Bytes) -> Result<(), WireError> {
    let mut fields = Reader::<FieldError>::new(frame);
    fields.no_tagged().map_err(|_| WireError::Header)?;
    let read = frame.len() - fields.remaining();
    frame.advance(read);
    Ok(())
}

/// `Encodable` as a trait object, so that the code around a message is not compiled for each type.
pub trait AnyMessage {
    /// The size of the message in bytes.
    fn encoded_size(&self, version: i16) -> anyhow::Result<usize>;

    /// Appends the message to `out`.
    fn encode_to(&self, out: &mut BytesMut, version: i16) -> anyhow::Result<()>;
}

impl<T: Encodable> AnyMessage for T {
    fn encoded_size(&self, version: i16) -> anyhow::Result<usize> {
        self.compute_size(version)
    }

    fn encode_to(&self, out: &mut BytesMut, version: i16) -> anyhow::Result<()> {
        self.encode(out, version)
    }
}

/// Writes a whole response: 4 bytes of length, header, body.
pub fn encode_response(
    header_version: i16,
    correlation_id: i32,
    body: &dyn AnyMessage,
    version: i16,
) -> Result<BytesMut, WireError> {
    let failed = WireError::Response { version };
    let size = body.encoded_size(version).map_err(|_| failed)?;
    let header = ResponseHeader::default().with_correlation_id(correlation_id);
    let mut out = BytesMut::with_capacity(size.saturating_add(16));
    out.put_i32(0);
    header.encode(&mut out, header_version).map_err(|_| failed)?;
    body.encode_to(&mut out, version).map_err(|_| failed)?;
    let length = i32::try_from(out.len() - 4).map_err(|_| failed)?;
    out.get_mut(..4).ok_or(failed)?.copy_from_slice(&length.to_be_bytes());
    Ok(out)
}

#[cfg(test)]
#[path = "frame_tests.rs"]
mod tests;
