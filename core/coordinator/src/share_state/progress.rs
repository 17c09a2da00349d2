//! How far a share group has come in a partition, in the form in which mirrors compare and copy it.

use std::ops::Range;

use bytes::{Buf, Bytes};
use ottla_wire::base::Offset;

use super::ranges::Ranges;
use super::{DeliveryState, StateRange};

/// The tagged field of a partition in AlterShareGroupOffsets that holds its encoded ranges.
pub const RANGES_TAG: i32 = 1041;

/// The state of a share partition without its epochs. Equal progress has equal ranges, because it
/// does not tell how a record was finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    start_offset: Offset,
    ranges: Vec<StateRange>,
}

impl Progress {
    /// The progress with the most advanced of `ranges` at each offset from `start_offset` on.
    #[must_use]
    pub fn new(start_offset: Offset, ranges: impl IntoIterator<Item = StateRange>) -> Self {
        let mut merged = Ranges::default();
        for mut range in ranges.into_iter().filter(StateRange::is_valid) {
            if range.state.is_finished() {
                range.state = DeliveryState::Acknowledged;
                range.delivery_count = 0;
                range.due_ms = 0;
            }
            merged.merge(range);
        }
        Self { start_offset, ranges: merged.starting_at(start_offset).collect() }
    }

    /// The offset below which all records are finished.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        self.start_offset
    }

    /// The finished offsets after the start offset, in ascending order.
    pub fn finished(&self) -> impl Iterator<Item = Range<i64>> {
        let finished = self.ranges.iter().filter(|range| range.state.is_finished());
        finished.map(|range| range.first.0..range.last.0 + 1)
    }

    /// The progress after the work of both.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        let ranges = self.ranges.iter().chain(&other.ranges).copied();
        Self::new(self.start_offset.max(other.start_offset), ranges)
    }

    /// Whether no record has come further in `other`.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.union(other) == *self
    }

    /// The progress in a log that is truncated at `end`.
    #[must_use]
    pub fn below(&self, end: Offset) -> Self {
        let clipped = |it: &StateRange| StateRange { last: it.last.min(end.plus(-1)), ..*it };
        Self::new(self.start_offset.min(end), self.ranges.iter().map(clipped))
    }

    /// The ranges that `earlier` lacks.
    #[must_use]
    pub fn changes_since(&self, earlier: &Self) -> Vec<StateRange> {
        let is_new = |range: &StateRange| {
            let index = earlier.ranges.partition_point(|it| it.first < range.first);
            earlier.ranges.get(index) != Some(range)
        };
        self.ranges.iter().copied().filter(is_new).collect()
    }

    /// Encodes the ranges as unsigned varints: their count, and for each the distance from the
    /// last offset of its predecessor, its length less one, its state, deliveries and due time.
    #[must_use]
    pub fn encode_ranges(&self) -> Bytes {
        let mut bytes = Vec::new();
        put_varint(&mut bytes, self.ranges.len() as u64);
        let mut previous = 0;
        for range in &self.ranges {
            let fields = [
                range.first.0 - previous,
                range.last.0 - range.first.0,
                range.state as i64,
                range.delivery_count.into(),
                range.due_ms,
            ];
            fields.into_iter().for_each(|field| put_varint(&mut bytes, field.cast_unsigned()));
            previous = range.last.0;
        }
        bytes.into()
    }

    /// Decodes what [`Self::encode_ranges`] has written; `None` if it is empty or malformed.
    #[must_use]
    pub fn decode(start_offset: Offset, mut bytes: &[u8]) -> Option<Self> {
        let mut next = || take_varint(&mut bytes);
        let mut ranges = Vec::new();
        let mut previous = 0_i64;
        for _ in 0..next()? {
            let first = previous.checked_add_unsigned(next()?)?;
            previous = first.checked_add_unsigned(next()?)?;
            ranges.push(StateRange {
                first: Offset(first),
                last: Offset(previous),
                state: DeliveryState::from_code(next()?.try_into().ok()?)?,
                delivery_count: next()?.try_into().ok()?,
                due_ms: next()?.cast_signed(),
            });
        }
        Some(Self::new(start_offset, ranges))
    }
}

fn put_varint(bytes: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        bytes.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    bytes.push(value.to_le_bytes()[0]);
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = bytes.try_get_u8().ok()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}
