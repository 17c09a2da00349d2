//! The stored state of a share partition, as its leader reads and writes it.

use std::fmt;
use std::sync::Arc;

use base64::display::Base64Display;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use kafka_protocol::error::ResponseError;
use ottla_wire::base::{LeaderEpoch, Offset, TopicId};

use super::Progress;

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
        let topic = Base64Display::new(self.topic_id.as_bytes(), &BASE64_URL_SAFE_NO_PAD);
        write!(f, "{}:{topic}:{}", self.group, self.partition)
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
    /// The newest leader epoch that has read or written the state in its state epoch, or -1.
    pub leader_epoch: LeaderEpoch,
    /// See [`ShareState::start_offset`].
    pub start_offset: Offset,
    /// The number of finished offsets after the start offset.
    pub finished: i64,
}

impl Default for StateSummary {
    fn default() -> Self {
        Self {
            state_epoch: 0,
            leader_epoch: LeaderEpoch(0),
            start_offset: Offset::NONE,
            finished: 0,
        }
    }
}

/// The number of ranges in a full page of a read.
pub const PAGE_RANGES: usize = 8_192;

/// The state epoch of an initialisation that must not replace an existing state.
pub const IF_ABSENT: i32 = 0;

/// What a call does to a share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Creates the state, or replaces one of a lower epoch.
    Initialize {
        /// The new epoch; -1 means the next one.
        state_epoch: i32,
        /// The new start offset.
        start_offset: Offset,
        /// Whether the progress stays, and leaders only have to read it again.
        keeps_progress: bool,
    },
    /// Reads the state, and fences earlier leaders.
    Read {
        /// The reader's leader epoch of the topic partition; -1 if it is no leader.
        leader_epoch: LeaderEpoch,
        /// Limits the response to one page that starts at this offset.
        from: Option<Offset>,
    },
    /// Merges a delta.
    Write(Arc<StateWrite>),
    /// Deletes the state, if there is any.
    Delete,
    /// Reads the summary.
    Summary,
}

/// A request to a share coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The share partition.
    pub key: ShareKey,
    /// What to do.
    pub operation: Operation,
}

/// What a call has read; the default for calls that only write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// The summary.
    pub summary: StateSummary,
    /// The ranges of a [`Operation::Read`].
    pub ranges: Vec<StateRange>,
}

/// The response to a [`Call`]. As in Kafka, reading or writing a share partition that is not
/// initialised is an `InvalidRequest`.
pub type Response = Result<Stored, ResponseError>;

/// What a group coordinator wants done to the state of a share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateChange {
    /// Creates the state with this start offset, unless it exists.
    Create(Offset),
    /// Replaces the state by this start offset.
    Reset(Offset),
    /// Replaces the state by that of a mirror's source.
    Import(Arc<Progress>),
    /// Deletes the state.
    Delete,
}
