//! The state machine of a mirror fetcher, which copies partitions that this broker leads from
//! another cluster.
//!
//! It fetches like a `read_uncommitted` consumer, so it gets the stored batches below the source's
//! high watermark. Every replica of a mirrored partition is therefore a prefix of the source's log,
//! and the log end offset is the only checkpoint.
//!
//! ```text
//! locate the local log's end ─► compare its last batch with the source's ─► fetch ⇄ append
//!        ▲                                                                    │
//!        └────────────────────── any error, on either side ───────────────────┘
//! ```
//!
//! Each source broker has one request or its appends in flight, which bounds the memory.

mod batches;
mod machine;
mod partition;
mod requests;
mod responses;
#[cfg(test)]
mod tests;
mod types;

pub use batches::is_same_history;
pub use machine::MirrorMachine;
pub use partition::FIRST_COPY_MS;
pub use types::{
    Assignment, LogEnd, MirrorCommand, MirrorOutput, MirrorWrite, SourceBroker, StopReason, Ticket,
};

/// The tagged field of a partition in Fetch that asks for only the header of the first batch. Other
/// brokers than Ottla's ignore it, and send whole batches.
pub const HEADER_ONLY_TAG: u16 = 1041;
