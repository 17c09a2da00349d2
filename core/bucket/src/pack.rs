//! Packs: the objects that hold data. A pack has no structure of its own; the catalog has the
//! position and the checksum of each part.

use std::ops::Range;

use bytes::Bytes;
use ottla_log::partition::AbortedTxn;
use ottla_wire::record::{BatchIter, NO_TIMESTAMP, verify_crc};

use crate::codec::checksum;
use crate::{Aborts, Extent, FormatError, PackId};

/// The size limit of an extent with more than one batch.
pub const EXTENT_BYTES: usize = 4 << 20;
/// The size at which a pack is full.
pub const PACK_BYTES: usize = 16 << 20;

/// A range of bytes in a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Location {
    /// The pack.
    pub pack: PackId,
    /// The position of the first byte.
    pub position: u32,
    /// The number of bytes.
    pub length: u32,
    /// The CRC-64/NVME of the bytes.
    pub checksum: u64,
}

impl Location {
    /// The positions of the bytes.
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        u64::from(self.position)..u64::from(self.position) + u64::from(self.length)
    }

    /// Checks that `bytes` are what was stored here.
    ///
    /// # Errors
    /// Their length or checksum differs.
    pub fn check(&self, bytes: &[u8]) -> Result<(), FormatError> {
        if bytes.len() != self.length as usize {
            return Err(FormatError::Truncated);
        }
        if checksum(bytes) == self.checksum { Ok(()) } else { Err(FormatError::Checksum) }
    }
}

/// A pack that is ready for upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pack {
    /// Its id.
    pub id: PackId,
    /// The total size of the parts in bytes.
    pub size: u32,
    /// Its contents.
    pub parts: Vec<Bytes>,
}

/// Collects the parts of a pack without copying them. It computes checksums, so it belongs on a
/// worker thread.
#[derive(Debug)]
pub struct PackBuilder(Pack);

impl PackBuilder {
    /// Starts an empty pack.
    #[must_use]
    pub fn new(id: PackId) -> Self {
        Self(Pack { id, size: 0, parts: Vec::new() })
    }

    /// Whether nothing has been added.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.parts.is_empty()
    }

    /// Whether the pack should be finished. Extents end on batch boundaries, so nearly full counts.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.room() < EXTENT_BYTES / 2
    }

    /// The bytes that are left of [`PACK_BYTES`]. The last extent may exceed them.
    #[must_use]
    pub fn room(&self) -> usize {
        PACK_BYTES.saturating_sub(self.0.size as usize)
    }

    /// Adds consecutive whole batches of one log, and those of `aborted` whose markers they hold.
    ///
    /// # Errors
    /// There is no batch, or one is corrupt. The pack is then unchanged.
    pub fn push(&mut self, batches: Bytes, aborted: &[AbortedTxn]) -> Result<Extent, FormatError> {
        let mut base = None;
        let mut last = None;
        let mut max_timestamp = NO_TIMESTAMP;
        for batch in BatchIter::new(&batches) {
            let batch = batch.and_then(|batch| verify_crc(batch.bytes).map(|()| batch));
            let header = batch.map_err(FormatError::malformed)?.header;
            // A batch's checksum does not cover its offset.
            if last.is_some_and(|(end, _)| header.base_offset < end) {
                return Err(FormatError::malformed("the offsets of the batches do not rise"));
            }
            base.get_or_insert(header.base_offset);
            last = Some((header.next_offset(), header.partition_leader_epoch));
            max_timestamp = max_timestamp.max(header.max_timestamp);
        }
        let (base, (end, last_epoch)) = base.zip(last).ok_or(FormatError::Truncated)?;
        let batches = self.push_bytes(batches);
        let ended = aborted.iter().filter(|it| (base..end).contains(&it.last_offset));
        let aborts = ended.clone().map(|it| it.first_offset).min().map(|first_offset| Aborts {
            first_offset,
            entries: self.push_bytes(ended.flat_map(AbortedTxn::encode).collect()),
        });
        Ok(Extent { base, end, last_epoch, max_timestamp, batches, aborts })
    }

    /// Adds any bytes.
    pub fn push_bytes(&mut self, bytes: Bytes) -> Location {
        let position = self.0.size;
        let size = u32::try_from(position as usize + bytes.len());
        self.0.size = size.expect("a pack exceeds its limit by at most one batch");
        let length = self.0.size - position;
        let location = Location { pack: self.0.id, position, length, checksum: checksum(&bytes) };
        self.0.parts.push(bytes);
        location
    }

    /// Returns the pack.
    #[must_use]
    pub fn finish(self) -> Pack {
        self.0
    }
}

/// Decodes the bytes at [`Aborts::entries`].
///
/// # Errors
/// An entry is invalid.
pub fn decode_aborts(bytes: &[u8]) -> Result<Vec<AbortedTxn>, FormatError> {
    let entries: Option<_> = bytes.chunks(AbortedTxn::SIZE).map(AbortedTxn::decode).collect();
    entries.ok_or_else(|| FormatError::malformed("an aborted transaction is invalid"))
}
