//! Splits an AppendEntries request or a snapshot into chunks, and reassembles it.
//!
//! A single entry can have megabytes and take seconds on a slow link. Sent whole, it would keep the
//! follower from hearing its leader, and the leader from hearing its follower, for long enough to
//! start an election or fence a broker. So the encoded request travels in chunks, each attached to
//! a heartbeat.

use bytes::Bytes;

use super::types::Vote;
use super::wire::DecodeError::{self, Malformed};
use super::wire::SnapshotChunk;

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

/// The snapshot that is being received.
#[derive(Debug, Default)]
pub(super) struct SnapshotReassembly {
    source: Option<(Vote, String)>,
    bytes: Vec<u8>,
}

impl SnapshotReassembly {
    /// Adds a chunk, and returns the snapshot if that completes it. A leader may repeat a chunk
    /// whose response it has missed. The error is the position that was expected instead.
    pub(super) fn push(&mut self, chunk: &SnapshotChunk) -> Result<Option<Bytes>, u64> {
        let source = Some((chunk.vote, chunk.id.clone()));
        let received = if self.source == source { self.bytes.len() } else { 0 };
        let position = usize::try_from(chunk.position).ok().filter(|it| *it <= received);
        self.bytes.truncate(position.ok_or(received as u64)?);
        self.bytes.extend_from_slice(&chunk.data);
        self.source = source;
        Ok(chunk.is_last.then(|| std::mem::take(self).bytes.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_reassembled_from_the_chunks_of_one_leader() {
        let chunk = |term, position, data: &'static str| SnapshotChunk {
            vote: Vote::new_committed(term, 1),
            meta: Default::default(),
            id: "9-1".to_owned(),
            position,
            data: data.into(),
            is_last: position == 4,
        };
        let mut reassembly = SnapshotReassembly::default();
        assert_eq!(reassembly.push(&chunk(1, 2, "cd")), Err(0));
        assert_eq!(reassembly.push(&chunk(1, 0, "ab")), Ok(None));
        assert_eq!(reassembly.push(&chunk(1, 4, "e")), Err(2), "a gap");
        assert_eq!(reassembly.push(&chunk(2, 2, "xx")), Err(0), "another leader");
        assert_eq!(reassembly.push(&chunk(1, 2, "cd")), Ok(None));
        assert_eq!(reassembly.push(&chunk(1, 2, "cd")), Ok(None), "a repetition");
        assert_eq!(reassembly.push(&chunk(1, 4, "e")), Ok(Some("abcde".into())));
    }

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
