//! The messages of a `TaskActor`. All are sent with `ask`, and all but `ReadStore` by its worker.

use std::sync::Arc;

use actix::Message;
use ottla_client::{FetchedBatches, Offset};
use ottla_streams_core::fault::{Fault, Flow};
use ottla_streams_core::query::Query;
use ottla_streams_core::store::{Pair, Write};
use ottla_streams_core::task::{Input, Prepared};
use ottla_streams_core::time::{Snapshot, Watermark};
use ottla_wire::record::RecordCursor;

use crate::Counters;

/// Applies batches of a changelog. The reply is the memory of all stores.
#[derive(Message)]
#[rtype(result = "Flow<usize>")]
pub(crate) struct RestoreBatches {
    pub(crate) store: usize,
    pub(crate) batches: Vec<RecordCursor>,
}

/// Starts processing at the committed positions.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct StartTask {
    pub(crate) inputs: Vec<Input>,
    /// Whether an input has no committed position. The task then commits at once, or a later start
    /// could not tell that records of that input were deleted meanwhile.
    pub(crate) has_new_input: bool,
}

/// Adds input, and processes for one time slice.
#[derive(Message)]
#[rtype(result = "Progress")]
pub(crate) struct ProcessBatches {
    /// For each input.
    pub(crate) fetched: Vec<FetchedBatches>,
    /// Whether only to finish async calls, because a commit is due.
    pub(crate) drains: bool,
    /// The slice ends when memory and uncommitted data have grown by this many bytes.
    pub(crate) allowance: usize,
    /// How many bytes of state an input may cause ahead of the watermark.
    pub(crate) lead: usize,
    pub(crate) snapshot: Option<Arc<Snapshot>>,
}

#[derive(Clone, Copy)]
pub(crate) struct InputProgress {
    pub(crate) position: Offset,
    pub(crate) is_empty: bool,
    pub(crate) is_waiting: bool,
}

/// The state of a task after a time slice.
#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) fault: Option<Box<Fault>>,
    /// Whether another slice may get further at once.
    pub(crate) is_busy: bool,
    pub(crate) can_commit: bool,
    /// Whether other tasks need it to commit.
    pub(crate) is_unpublished: bool,
    pub(crate) watermark: Option<Watermark>,
    pub(crate) inputs: Vec<InputProgress>,
    pub(crate) uncommitted_bytes: usize,
    pub(crate) memory: usize,
    pub(crate) lag: Option<i64>,
    pub(crate) counters: Counters,
}

/// Hands out the task's part of a transaction.
#[derive(Message)]
#[rtype(result = "Flow<Option<Prepared>>")]
pub(crate) struct PrepareCommit;

/// Commits the stores, or rolls them back and stops processing. The reply is their memory.
#[derive(Message)]
#[rtype(result = "usize")]
pub(crate) enum EndTransaction {
    Commit,
    Rollback,
}

/// Returns the committed writes of a store that are not on disk.
#[derive(Message)]
#[rtype(result = "Vec<Write>")]
pub(crate) struct BeginCheckpoint(pub(crate) usize);

/// Reports that those writes are on disk. The reply is the memory of all stores.
#[derive(Message)]
#[rtype(result = "usize")]
pub(crate) struct EndCheckpoint {
    pub(crate) store: usize,
    pub(crate) evict: bool,
}

/// Sent by a view: reads committed state. The reply is `None` if the task cannot answer now.
#[derive(Message)]
#[rtype(result = "Option<Flow<Vec<Pair>>>")]
pub(crate) struct ReadStore {
    pub(crate) store: usize,
    pub(crate) query: Query,
    pub(crate) allows_stale: bool,
}
