//! How the past transactions of an id ended, for partitions that have lost their markers.
//!
//! In transaction version 2 an epoch identifies a transaction, so a partition can ask for its
//! outcome. Before that, all transactions of a producer share an epoch; see `commit_ranges.rs`.

use ottla_wire::base::ProducerId;
use ottla_wire::base::fields::{FieldError, Reader, Writer};

use super::Producer;

/// Consecutive epochs of one producer id whose transactions were committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    id: ProducerId,
    first: i16,
    last: i16,
}

/// What is remembered of the decisions of one transactional id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    /// The newest run first. The other one outlasts an abort or a restart of the producer.
    committed: [Option<Run>; 2],
    /// Whether a transaction was aborted in the current epoch.
    pub(super) has_abort_in_epoch: bool,
}

impl Outcomes {
    /// Whether the transaction of this id and epoch is known to be committed.
    #[must_use]
    pub fn is_committed(&self, producer: Producer) -> bool {
        let mut runs = self.committed.iter().flatten();
        runs.any(|run| run.id == producer.id && (run.first..=run.last).contains(&producer.epoch.0))
    }

    /// The producer ids that have committed transactions.
    pub(super) fn producer_ids(&self) -> impl Iterator<Item = ProducerId> {
        self.committed.iter().flatten().map(|run| run.id)
    }

    /// The outcomes after an epoch has ended without a commit.
    pub(super) fn in_next_epoch(self) -> Self {
        Self { has_abort_in_epoch: false, ..self }
    }

    /// The outcomes after a commit has ended the epoch of `producer`.
    pub(super) fn after_commit(mut self, producer: Producer) -> Self {
        let (id, epoch) = (producer.id, producer.epoch.0);
        match &mut self.committed {
            _ if self.has_abort_in_epoch => {}
            [Some(run), _] if run.id == id && run.last.checked_add(1) == Some(epoch) => {
                run.last = epoch;
            }
            [newest, older] => *older = newest.replace(Run { id, first: epoch, last: epoch }),
        }
        self.in_next_epoch()
    }

    /// Encodes the content of a tagged field.
    #[must_use]
    pub fn encode(&self) -> Writer {
        let mut out = Writer::default();
        out.bool(self.has_abort_in_epoch);
        for run in self.committed.iter().flatten() {
            out.i64(run.id.0);
            out.i16(run.first);
            out.i16(run.last);
        }
        out
    }

    /// Decodes the content of a tagged field.
    ///
    /// # Errors
    /// The field is truncated.
    pub fn decode(bytes: &[u8]) -> Result<Self, FieldError> {
        let mut input = Reader::<FieldError>::new(bytes);
        let mut outcomes = Self { has_abort_in_epoch: input.bool()?, ..Self::default() };
        for run in &mut outcomes.committed {
            if input.remaining() > 0 {
                let id = ProducerId(input.i64()?);
                *run = Some(Run { id, first: input.i16()?, last: input.i16()? });
            }
        }
        Ok(outcomes)
    }
}
