//! How the past transactions of an id ended, for partitions that have lost their markers.
//!
//! In transaction version 2 an epoch identifies a transaction, so a partition can ask for its
//! outcome. Before that, all transactions of a producer share an epoch; see `commit_ranges.rs`.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_wire::base::ProducerId;
use ottla_wire::base::fields::{FieldError, Reader, Writer};

use super::{Producer, TransactionalId};

/// The most runs in [`EarlierCommits`]. Only markers of the last seconds are at risk.
const MAX_EARLIER_RUNS: usize = 8_192;

/// Consecutive epochs of one producer id whose transactions were committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    id: ProducerId,
    first: i16,
    last: i16,
}

impl Run {
    fn contains(&self, producer: Producer) -> bool {
        self.id == producer.id && (self.first..=self.last).contains(&producer.epoch.0)
    }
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
    pub(super) fn is_committed(&self, producer: Producer) -> bool {
        self.committed.iter().flatten().any(|run| run.contains(producer))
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
    pub(super) fn encode(&self) -> Writer {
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
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FieldError> {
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

/// The latest runs that have left the [`Outcomes`] of their ids. A load finds them again in the
/// records that are not yet compacted.
#[derive(Debug, Default)]
pub(super) struct EarlierCommits(VecDeque<(TransactionalId, Run)>);

impl EarlierCommits {
    /// Keeps the runs that `id` loses as its outcomes change from `old` to `new`.
    pub(super) fn replay(&mut self, id: &TransactionalId, old: &Outcomes, new: &Outcomes) {
        let is_dropped = |run: &&Run| !new.is_committed(Producer::new(run.id.0, run.last));
        for run in old.committed.iter().flatten().filter(is_dropped) {
            if self.0.len() == MAX_EARLIER_RUNS {
                self.0.pop_front();
            }
            self.0.push_back((Arc::clone(id), *run));
        }
    }

    pub(super) fn contains(&self, producer: Producer) -> bool {
        self.0.iter().any(|(_, run)| run.contains(producer))
    }

    /// The transactional id and the producer id of each run.
    pub(super) fn producers(&self) -> impl Iterator<Item = (&TransactionalId, ProducerId)> {
        self.0.iter().map(|(id, run)| (id, run.id))
    }
}
