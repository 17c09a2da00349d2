//! Splits an AppendEntries request that is too large for one message, and reassembles it.
//!
//! A single entry can have megabytes and take seconds on a slow link. Sent whole, it would keep the
//! follower from hearing its leader, and the leader from hearing its follower, for long enough to
//! start an election or fence a broker. So the encoded request travels in chunks, each attached to
//! a heartbeat.

use bytes::Bytes;

use super::wire::DecodeError::{self, Malformed};

/// The payload of one message, in bytes: a tenth of a second at 10 Mbit/s.
pub(super) const CHUNK_BYTES: usize = 128 << 10;

/// The bound on a reassembled request, in bytes.
const MAX_REQUEST_BYTES: usize = 128 << 20;

/// A part of an encoded request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Chunk {
    /// Identifies the request.
    pub(super) transfer: u64,
    /// The position of `data` in the request.
    pub(super) position: u64,
    pub(super) is_last: bool,
    pub(super) data: Bytes,
}

/// The chunks of `request`, in order.
pub(super) fn split(request: Bytes, transfer: u64) -> impl Iterator<Item = Chunk> {
    (0..request.len()).step_by(CHUNK_BYTES).map(move |start| {
        let end = request.len().min(start + CHUNK_BYTES);
        let (is_last, data) = (end == request.len(), request.slice(start..end));
        Chunk { transfer, position: start as u64, is_last, data }
    })
}

/// The request that is being received. A node has one leader, so a new request replaces the last.
#[derive(Debug, Default)]
pub(super) struct Reassembly {
    transfer: u64,
    bytes: Vec<u8>,
}

impl Reassembly {
    /// Adds a chunk, and returns the request if that completes it. Fails, and changes nothing, if
    /// the chunk neither starts a request nor continues the current one.
    pub(super) fn push(&mut self, chunk: &Chunk) -> Result<Option<Vec<u8>>, DecodeError> {
        if chunk.position == 0 {
            *self = Self { transfer: chunk.transfer, bytes: Vec::new() };
        }
        let continues =
            chunk.transfer == self.transfer && chunk.position == self.bytes.len() as u64;
        if !continues || self.bytes.len() + chunk.data.len() > MAX_REQUEST_BYTES {
            return Err(Malformed);
        }
        self.bytes.extend_from_slice(&chunk.data);
        Ok(chunk.is_last.then(|| std::mem::take(&mut self.bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_reassembled_despite_chunks_of_an_abandoned_one() {
        for size in [CHUNK_BYTES + 1, 3 * CHUNK_BYTES] {
            let request: Vec<u8> = (0..=250).cycle().take(size).collect();
            let abandoned: Vec<_> = split(vec![7; size].into(), 1).collect();
            let mut reassembly = Reassembly::default();
            assert_eq!(reassembly.push(&abandoned[0]), Ok(None));
            for chunk in split(request.clone().into(), 2) {
                assert_eq!(reassembly.push(&chunk), Ok(chunk.is_last.then(|| request.clone())));
                assert_eq!(reassembly.push(&abandoned[1]), Err(Malformed));
            }
        }
    }
}
