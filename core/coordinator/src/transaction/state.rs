//! The persistent state of one transactional id.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{ProducerEpoch, ProducerId, TopicPartition};

use super::Outcomes;

/// The highest epoch that a producer is given. The one above is reserved for markers, so that a
/// producer can always be fenced.
pub(super) const LAST_PRODUCER_EPOCH: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

/// A producer id with one of its epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Producer {
    /// The producer id.
    pub id: ProducerId,
    /// The epoch.
    pub epoch: ProducerEpoch,
}

impl Producer {
    /// The value in an error response.
    pub const NONE: Self = Self { id: ProducerId::NONE, epoch: ProducerEpoch::NONE };

    /// Creates a producer from the fields of a request.
    #[must_use]
    pub fn new(id: i64, epoch: i16) -> Self {
        Self { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
    }

    /// Whether a producer may write with this epoch.
    pub(super) fn is_usable(self) -> bool {
        self.epoch <= LAST_PRODUCER_EPOCH
    }

    /// The same id with the next epoch; `None` if there is none.
    pub(super) fn bumped(self) -> Option<Self> {
        Some(Self::new(self.id.0, self.epoch.0.checked_add(1)?))
    }
}

/// The transaction protocol of a request (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionVersion {
    /// Versions 0 and 1: a producer keeps its epoch from one transaction to the next.
    V1,
    /// Version 2: the end of each transaction bumps the epoch.
    V2,
}

/// The state of a transactional id's latest transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    /// The producer has been initialized and has not started a transaction.
    Empty,
    /// A transaction is open.
    Ongoing,
    /// The transaction is committed, and markers may be missing.
    PrepareCommit,
    /// The transaction is aborted, and markers may be missing.
    PrepareAbort,
    /// All commit markers are written.
    CompleteCommit,
    /// All abort markers are written.
    CompleteAbort,
}

impl TransactionState {
    /// All states, in the order of their codes in the log.
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// The name in responses.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// The state with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Whether the transaction was committed; `None` if there is no decision.
    pub(super) fn is_committed(self) -> Option<bool> {
        match self {
            Self::Empty | Self::Ongoing => None,
            Self::PrepareCommit | Self::CompleteCommit => Some(true),
            Self::PrepareAbort | Self::CompleteAbort => Some(false),
        }
    }

    /// Whether the transaction is decided and waits for its markers.
    #[must_use]
    pub fn is_completing(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Whether a partition may hold records of the transaction without a marker.
    #[must_use]
    pub fn is_open(self) -> bool {
        self == Self::Ongoing || self.is_completing()
    }
}

/// The value of a record of `__transaction_state`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The current producer. While the transaction is completing, that of its markers.
    pub producer: Producer,
    /// The producer id that was replaced last, being exhausted or rotated; or none.
    pub previous_id: ProducerId,
    /// The epoch in which the holder of `previous_id` asked for its successor.
    pub previous_epoch: ProducerEpoch,
    /// The producer id that takes over when the transaction completes, or none.
    pub next_id: ProducerId,
    /// In state `Empty`: whether the holder of the previous epoch asked for this one (KIP-360).
    pub is_renewed: bool,
    /// How long a transaction may stay open.
    pub timeout_ms: i32,
    /// The state.
    pub state: TransactionState,
    /// The protocol of the last change. After a decision, `V2` means that the producer continues
    /// with the bumped epoch.
    pub version: TransactionVersion,
    /// The partitions of the open transaction, sorted.
    pub partitions: Arc<[TopicPartition]>,
    /// The wall-clock time of the last change.
    pub updated_ms: i64,
    /// The wall-clock time at which the transaction started, or -1.
    pub started_ms: i64,
    /// How earlier transactions ended, and this one if it is decided.
    pub outcomes: Outcomes,
}

impl Transaction {
    /// The producer that may start the next transaction, or continue the open one.
    pub(super) fn successor(&self) -> Producer {
        if self.state.is_completing() && self.next_id != ProducerId::NONE {
            Producer::new(self.next_id.0, 0)
        } else {
            self.producer
        }
    }

    /// The producer whose own request, or timeout, caused the last epoch bump. It may not have
    /// learned the new epoch, so its requests are retries and not those of a fenced instance.
    pub(super) fn predecessor(&self) -> Option<Producer> {
        let continues = match self.state {
            TransactionState::Empty => self.is_renewed,
            TransactionState::Ongoing => false,
            _ => self.version == TransactionVersion::V2,
        };
        let previous = match self.producer.epoch.0 {
            ..=0 => Producer { id: self.previous_id, epoch: self.previous_epoch },
            epoch => Producer::new(self.producer.id.0, epoch - 1),
        };
        (continues && previous.id != ProducerId::NONE).then_some(previous)
    }

    /// The current producer id, and the replaced ones that the record still names.
    pub(super) fn producer_ids(&self) -> impl Iterator<Item = ProducerId> {
        let ids = self.outcomes.producer_ids().chain([self.previous_id, self.producer.id]);
        ids.filter(|id| *id != ProducerId::NONE)
    }

    /// The highest of [`Self::producer_ids`] that the `next` record no longer names.
    pub(super) fn dropped_by(&self, next: &Self) -> Option<ProducerId> {
        let ids = self.outcomes.oldest_id().into_iter().chain([self.previous_id]);
        ids.filter(|id| *id != ProducerId::NONE && next.producer_ids().all(|it| it != *id)).max()
    }

    /// Checks that `producer` is the one that may write.
    pub(super) fn check_producer(&self, producer: Producer) -> Result<(), ResponseError> {
        let expected = self.successor();
        if producer == expected && producer.is_usable() {
            Ok(())
        } else if producer.id != ProducerId::NONE
            && [expected.id, self.producer.id, self.previous_id].contains(&producer.id)
        {
            Err(ResponseError::ProducerFenced)
        } else {
            Err(ResponseError::InvalidProducerIdMapping)
        }
    }

    /// The wall-clock time at which the transaction times out.
    pub(super) fn deadline_ms(&self) -> i64 {
        self.started_ms.saturating_add(self.timeout_ms.into())
    }

    /// Whether `partition` is part of the transaction.
    pub(super) fn contains(&self, partition: &TopicPartition) -> bool {
        self.partitions.binary_search(partition).is_ok()
    }
}
