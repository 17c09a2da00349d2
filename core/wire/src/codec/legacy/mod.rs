//! The request versions that `kafka-protocol` lacks: those that Kafka 4.0 removed (KIP-896).
//!
//! They differ from the oldest version of the library by a few fields. So a request is rewritten
//! in that version before it is decoded, and its response is encoded in that version and then
//! rewritten. Handlers see the client's version in the header, for what differs in meaning.

mod layouts;
mod list_offsets;
mod rewrite;

use bytes::{BufMut, Bytes, BytesMut};
pub use list_offsets::{OffsetList, encode_offset_lists, max_offset_counts};
use rewrite::{Encoding, Rewriter};

use super::guard::MAX_FIELDS;
use super::{AnyMessage, WireError};
use crate::codec::ApiKey;

/// A version of an API that is rewritten.
#[derive(Clone, Copy, Debug)]
pub struct Conversion {
    version: i16,
    layout: &'static layouts::Layout,
}

impl Conversion {
    /// `None` for a version that `kafka-protocol` has.
    #[inline]
    #[must_use]
    pub fn of(key: ApiKey, version: i16) -> Option<Self> {
        layouts::of(key, version).map(|layout| Self { version, layout })
    }

    /// The version that requests are rewritten in.
    #[must_use]
    pub fn base(self) -> i16 {
        self.layout.base
    }

    /// Rewrites a request body in the base version.
    pub fn to_base(self, body: &[u8]) -> Result<Bytes, WireError> {
        let mut out = Vec::with_capacity(body.len() + 16);
        let rewriter =
            Rewriter::new(body, self.client_encoding(), self.base_encoding(), MAX_FIELDS);
        let rewritten = rewriter.run(self.layout.request, &mut out);
        rewritten.map_err(|_| WireError::Body { version: self.version })?;
        Ok(out.into())
    }

    /// Writes a whole response: 4 bytes of length, header, body.
    pub fn encode_response(
        self,
        correlation_id: i32,
        body: &dyn AnyMessage,
    ) -> Result<Bytes, WireError> {
        let failed = WireError::Response { version: self.version };
        let Some(fields) = self.layout.response else { return Err(failed) };
        let mut base = BytesMut::new();
        body.encode_to(&mut base, self.base()).map_err(|_| failed)?;
        let mut out = start_frame(correlation_id, base.len());
        let rewriter =
            Rewriter::new(&base, self.base_encoding(), self.client_encoding(), usize::MAX);
        rewriter.run(fields, &mut out).map_err(|_| failed)?;
        finish_frame(out).ok_or(failed)
    }

    fn client_encoding(self) -> Encoding {
        Encoding { version: self.version, is_flexible: false }
    }

    fn base_encoding(self) -> Encoding {
        Encoding { version: self.layout.base, is_flexible: self.layout.is_base_flexible }
    }
}

fn start_frame(correlation_id: i32, capacity: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(capacity + 8);
    out.put_i32(0);
    out.put_i32(correlation_id);
    out
}

fn finish_frame(mut out: Vec<u8>) -> Option<Bytes> {
    let length = i32::try_from(out.len() - 4).ok()?;
    *out.first_chunk_mut()? = length.to_be_bytes();
    Some(out.into())
}

#[cfg(test)]
mod tests;
