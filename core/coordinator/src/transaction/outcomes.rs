//! How the past transactions of an id ended, for partitions that have lost their markers.
//!
//! In transaction version 2 an epoch identifies a transaction, so a partition can ask for its
//! outcome. Before that, all transactions of a producer share an epoch; see `commit_ranges.rs`.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use ottla_wire::base::ProducerId;
use ottla_wire::base::fields::{FieldError, Reader, Writer};

use super::{Producer, TransactionalId};

/// The most producer ids in [`Outcomes`]. One lasts for 32,767 transactions, or until a loss
/// rotates it.
const MAX_PRODUCER_IDS: usize = 8;

/// How many runs of a producer id are kept as they are. One more spans all earlier ones.
const EXACT_RUNS: usize = 2;

/// The most runs in [`EarlierCommits`].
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

/// The runs of each producer id.
fn by_id(runs: &[Run]) -> impl Iterator<Item = &[Run]> {
    runs.chunk_by(|one, other| one.id == other.id)
}

/// What the record of a transactional id keeps of its decisions, and so what outlasts compaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    /// The newest run first.
    committed: Arc<[Run]>,
    /// Whether a transaction was aborted in the current epoch.
    pub(super) has_abort_in_epoch: bool,
}

impl Outcomes {
    /// Whether the transaction of this id and epoch is known to be committed.
    pub(super) fn is_committed(&self, producer: Producer) -> bool {
        by_id(&self.committed)
            .flat_map(|runs| runs.iter().take(EXACT_RUNS))
            .any(|it| it.contains(producer))
    }

    /// Whether this epoch is among those whose commits and aborts are no longer told apart.
    pub(super) fn is_forgotten(&self, producer: Producer) -> bool {
        by_id(&self.committed)
            .filter_map(|runs| runs.get(EXACT_RUNS))
            .any(|it| it.contains(producer))
    }

    /// The producer ids that have committed transactions.
    pub(super) fn producer_ids(&self) -> impl Iterator<Item = ProducerId> {
        self.committed.iter().map(|run| run.id)
    }

    /// The producer id that is dropped first.
    pub(super) fn oldest_id(&self) -> Option<ProducerId> {
        self.committed.last().map(|run| run.id)
    }

    /// The size of the runs in memory, which is more than their encoding.
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.committed)
    }

    /// The outcomes after an epoch has ended without a commit.
    pub(super) fn in_next_epoch(&self) -> Self {
        Self { has_abort_in_epoch: false, ..self.clone() }
    }

    /// The outcomes after a commit has ended the epoch of `producer`.
    pub(super) fn after_commit(&self, producer: Producer) -> Self {
        if self.has_abort_in_epoch {
            return self.in_next_epoch();
        }
        let (id, epoch) = (producer.id, producer.epoch.0);
        let mut runs = self.committed.to_vec();
        match runs.first_mut() {
            Some(run) if run.id == id && run.last.checked_add(1) == Some(epoch) => run.last = epoch,
            _ => runs.insert(0, Run { id, first: epoch, last: epoch }),
        }
        if let Some([dropped, earlier, ..]) = runs.get_mut(EXACT_RUNS..)
            && earlier.id == id
        {
            dropped.first = earlier.first;
            runs.remove(EXACT_RUNS + 1);
        }
        let kept = by_id(&runs).take(MAX_PRODUCER_IDS);
        runs.truncate(kept.map(<[_]>::len).sum());
        Self { committed: runs.into(), has_abort_in_epoch: false }
    }

    /// Encodes the content of a tagged field.
    pub(super) fn encode(&self) -> Writer {
        let mut out = Writer::default();
        out.bool(self.has_abort_in_epoch);
        for run in self.committed.iter() {
            out.i64(run.id.0);
            out.i16(run.first);
            out.i16(run.last);
        }
        out
    }

    /// Decodes the content of a tagged field.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FieldError> {
        let mut input = Reader::<FieldError>::new(bytes);
        let (has_abort_in_epoch, mut runs) = (input.bool()?, Vec::new());
        while input.remaining() > 0 {
            let id = ProducerId(input.i64()?);
            runs.push(Run { id, first: input.i16()?, last: input.i16()? });
        }
        // Most ids have no runs, and the default does not allocate.
        let committed = if runs.is_empty() { Arc::default() } else { runs.into() };
        Ok(Self { committed, has_abort_in_epoch })
    }
}

/// A run that has left the [`Outcomes`] of its id.
#[derive(Debug)]
struct EarlierRun {
    transactional_id: TransactionalId,
    run: Run,
    /// Its epochs, and those up to the next run, in which nothing was committed.
    known: RangeInclusive<i16>,
}

/// The latest runs that have left the [`Outcomes`] of their ids. A load finds them again in the
/// records that are not yet compacted.
#[derive(Debug, Default)]
pub(super) struct EarlierCommits(VecDeque<EarlierRun>);

impl EarlierCommits {
    /// Keeps the runs that `id` loses as its outcomes change from `old` to `new`.
    pub(super) fn replay(&mut self, id: &TransactionalId, old: &Outcomes, new: &Outcomes) {
        for runs in by_id(&old.committed).filter(|_| old.committed != new.committed) {
            let mut end = None;
            for &run in runs.iter().take(EXACT_RUNS) {
                let known = run.first..=end.unwrap_or(run.last);
                end = run.first.checked_sub(1);
                if !new.is_committed(Producer::new(run.id.0, run.last)) {
                    if self.0.len() == MAX_EARLIER_RUNS {
                        self.0.pop_front();
                    }
                    self.0.push_back(EarlierRun { transactional_id: Arc::clone(id), run, known });
                }
            }
        }
    }

    /// Whether the transaction of this id and epoch was committed, if these runs show it.
    pub(super) fn is_committed(&self, producer: Producer) -> Option<bool> {
        let of_id = self.0.iter().filter(|it| it.run.id == producer.id);
        let found = of_id.filter(|it| it.known.contains(&producer.epoch.0));
        found.map(|it| it.run.contains(producer)).max()
    }

    /// The transactional id and the producer id of each run.
    pub(super) fn producers(&self) -> impl Iterator<Item = (&TransactionalId, ProducerId)> {
        self.0.iter().map(|it| (&it.transactional_id, it.run.id))
    }
}
