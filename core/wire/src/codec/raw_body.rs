//! A message that its user encodes and decodes.

use bytes::Bytes;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, VersionRange,
};

/// The encoded body of a flexible request with the API key `KEY`, or of a response.
#[derive(Clone, Debug)]
pub struct RawBody<const KEY: i16>(pub Bytes);

/// The encoded body of a flexible response.
pub type RawResponse = RawBody<-1>;

impl<const KEY: i16> Message for RawBody<KEY> {
    const VERSIONS: VersionRange = VersionRange { min: 0, max: i16::MAX };
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl<const KEY: i16> HeaderVersion for RawBody<KEY> {
    fn header_version(_: i16) -> i16 {
        if KEY == RawResponse::KEY { 1 } else { 2 }
    }
}

impl<const KEY: i16> Encodable for RawBody<KEY> {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, _: i16) -> anyhow::Result<()> {
        buf.put_slice(&self.0);
        Ok(())
    }

    fn compute_size(&self, _: i16) -> anyhow::Result<usize> {
        Ok(self.0.len())
    }
}

impl<const KEY: i16> Decodable for RawBody<KEY> {
    fn decode<B: ByteBuf>(buf: &mut B, _: i16) -> anyhow::Result<Self> {
        let size = buf.remaining();
        Ok(Self(buf.get_bytes(size)))
    }
}

impl<const KEY: i16> Request for RawBody<KEY> {
    const KEY: i16 = KEY;
    type Response = RawResponse;
}
