//! The numbering by which a leader recognises a repeated batch (KIP-98).

use ottla_wire::base::{ProducerEpoch, ProducerId};

/// The producer id, epoch and base sequence of an idempotent batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sequence {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
    /// The sequence number of the first record.
    pub base: i32,
}

impl Sequence {
    /// Advances by `count` records, wrapping to zero after `i32::MAX`.
    #[must_use]
    pub fn after(self, count: usize) -> Self {
        let sum = i64::from(self.base) + i64::try_from(count).unwrap_or(0);
        let base = i32::try_from(sum.rem_euclid(i64::from(i32::MAX) + 1)).unwrap_or(0);
        Self { base, ..self }
    }

    /// The first sequence of the next epoch; `None` if a new producer id is needed.
    #[must_use]
    pub fn next_epoch(self) -> Option<Self> {
        let epoch = self.epoch.0.checked_add(1).filter(|epoch| *epoch < i16::MAX)?;
        Some(Self { epoch: ProducerEpoch(epoch), base: 0, ..self })
    }
}
