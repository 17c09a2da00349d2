//! Which tombstones and transaction markers compaction has removed from a log.
//!
//! The start of one replica and the rest of another do not always make a valid log: the start may
//! have a value or an aborted record whose tombstone or marker the rest no longer has. The parts
//! fit if the rest has lost nothing, or if both replicas have removed the same, because a log
//! removes a tombstone or a marker only after the records that it applies to.

use bytes::Buf;
use kafka_protocol::messages::fetch_response::PartitionData;
use ottla_wire::base::Offset;

/// Identifies the set of batches from which expired tombstones or markers were removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expired {
    /// The offset after the last of the batches.
    pub end: Offset,
    /// The sum of the hashes of their offsets, so that the order of removal does not matter.
    pub digest: u64,
}

impl Expired {
    /// The tagged field that carries this value in a partition of a fetch response to a replica.
    pub const TAG: u16 = 1_000;

    /// The set of one batch, which ends before `end`.
    pub(crate) fn batch(end: Offset) -> Self {
        Self { end, digest: hash(end.0.cast_unsigned()) }
    }

    /// An unknown set below `end`. `salt` makes it differ from those of other logs.
    pub(crate) fn unknown(end: Offset, salt: u64) -> Self {
        Self { end, digest: hash(!salt) }
    }

    /// The part of the set below `end`.
    pub(crate) fn below(self, end: Offset) -> Self {
        if self.end <= end { self } else { Self::unknown(end, self.digest) }
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self { end: self.end.max(other.end), digest: self.digest.wrapping_add(other.digest) }
    }

    /// This set, if a reader that starts at `offset` misses any of it.
    #[must_use]
    pub fn missed_from(self, offset: Offset) -> Option<Self> {
        (offset < self.end).then_some(self)
    }

    /// The content of the field [`Self::TAG`].
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        [self.end.0.to_be_bytes(), self.digest.to_be_bytes()].concat()
    }

    /// Reads the field [`Self::TAG`]; `None` if nothing was removed from the fetch offset on.
    #[must_use]
    pub fn of_response(data: &PartitionData) -> Option<Self> {
        Self::decode(data.unknown_tagged_fields.get(&i32::from(Self::TAG))?)
    }

    /// Reads the content of the tagged field.
    pub(crate) fn decode(field: &[u8]) -> Option<Self> {
        let mut field = field.get(..16)?;
        Some(Self { end: Offset(field.get_i64()), digest: field.get_u64() })
    }
}

/// One step of SplitMix64, which is the same in every process and release.
fn hash(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
