//! The stored state of a share partition, as its leader reads and writes it.

use std::fmt;
use std::sync::Arc;

use ottla_wire::base::{LeaderEpoch, Offset, TopicId};

/// A topic partition as one share group consumes it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareKey {
    /// The group id.
    pub group: Arc<str>,
    /// The topic id.
    pub topic_id: TopicId,
    /// The partition index.
    pub partition: i32,
}

/// Kafka's coordinator key, `group:topicId:partition`, with the id in URL-safe Base64.
impl fmt::Display for ShareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group, self.topic_id, self.partition)
    }
}

/// The stored state of a record, with Kafka's codes. Locks are not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DeliveryState {
    /// To be delivered.
    Available = 0,
    /// Accepted by a consumer.
    Acknowledged = 2,
    /// Waiting for its dead letter to be written.
    Archiving = 3,
    /// Rejected, out of attempts, or not a record.
    Archived = 4,
}

impl DeliveryState {
    /// The state with this code.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        [Self::Available, Self::Acknowledged, Self::Archiving, Self::Archived]
            .into_iter()
            .find(|state| *state as i8 == code)
    }

    /// Whether nothing more will happen to the record.
    #[must_use]
    pub fn is_finished(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}

/// Consecutive offsets in the same state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateRange {
    /// The first offset.
    pub first: Offset,
    /// The last offset, inclusive.
    pub last: Offset,
    /// The state of each record.
    pub state: DeliveryState,
    /// How often each record has been delivered.
    pub delivery_count: i16,
    /// The Unix time in milliseconds before which the records are not delivered, or 0.
    pub due_ms: i64,
}

/// All that is stored for a share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareState {
    /// Changes when the state is reset, or deleted and created again.
    pub state_epoch: i32,
    /// All earlier records are finished. [`Offset::NONE`] until a leader has chosen the start.
    pub start_offset: Offset,
    /// Ascending and disjoint. An offset in no range is available.
    pub ranges: Vec<StateRange>,
}

/// A change of the state. Writes commute, so a late or repeated one does no harm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWrite {
    /// The epoch of the state that the writer read.
    pub state_epoch: i32,
    /// The writer's leader epoch of the topic partition.
    pub leader_epoch: LeaderEpoch,
    /// The start offset, or [`Offset::NONE`] to keep it.
    pub start_offset: Offset,
    /// The ranges that have changed, in any order.
    pub ranges: Vec<StateRange>,
}

/// The state without its ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateSummary {
    /// See [`ShareState::state_epoch`]; 0 if there is no state.
    pub state_epoch: i32,
    /// The newest leader epoch that has read or written the state.
    pub leader_epoch: LeaderEpoch,
    /// See [`ShareState::start_offset`].
    pub start_offset: Offset,
    /// The number of finished offsets after the start offset.
    pub finished: i64,
}
