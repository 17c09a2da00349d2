//! The messages that a share partition's actor handles, apart from `Claim`.

use actix::Message;
use kafka_protocol::error::ResponseError;
use ottla_coordinator::share_partition::{
    Acknowledgement, Holder, QueueStatistics, Scan, SessionEnd,
};
use ottla_coordinator::share_state::{ShareState, StateSummary};
use ottla_log::partition::PartitionError;
use ottla_runtime::ReplyPort;

use super::chunk::Chunk;
use super::letters::Attempt;

/// Sent by a request handler: apply acknowledgements. Replies once their state is committed.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Acknowledge {
    pub(crate) holder: Holder,
    pub(crate) acknowledgements: Vec<Acknowledgement>,
    pub(crate) reply: ReplyPort<Result<(), ResponseError>>,
}

/// Sent by a request handler or a closing connection.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) enum SessionChanged {
    /// A session has added the partition. The group may have been empty, and reset, before.
    Joined,
    /// A session has ended: release its records.
    Ended(Holder, SessionEnd),
}

/// Sent for DescribeShareGroupOffsets and metrics. Replies once the oldest record is known.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Inspect {
    /// The epoch of the stored state, as the sender has just read it.
    pub(super) state_epoch: i32,
    pub(super) reply: ReplyPort<Option<QueueStatistics>>,
}

/// Sent by work that the actor has started. Without an event, that work has panicked.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Completed {
    pub(super) generation: u64,
    pub(super) event: Option<Event>,
}

pub(super) enum Event {
    Loaded(Result<ShareState, ResponseError>),
    Checked(Result<StateSummary, ResponseError>),
    Written(Result<(), ResponseError>),
    Read(Result<Option<(Chunk, Scan)>, PartitionError>),
    LogChanged,
    LettersWritten(Attempt),
}
