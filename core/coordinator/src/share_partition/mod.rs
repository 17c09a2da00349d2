//! A topic partition as one share group consumes it (KIP-932), and the sessions of its members.
//!
//! The leader scans the log once, in order. Behind the scan it remembers only unfinished records,
//! as ranges, so a slow or delayed record costs one entry however far the others move on.
//!
//! ```text
//! log ─► (delayed) ─► (blocked by its key) ─► available ─► acquired ─► finished
//!                                                 ▲           │ │         ▲
//!                                                 └ (backoff) ┘ └► (archiving)
//! ```
//!
//! A change applies at once and is stored by the next write. Locks, keys and delivery times are not
//! stored: a new leader scans the unfinished records again.

mod acknowledge;
mod acquire;
mod blame;
mod delayed;
mod exits;
mod host;
mod machine;
mod member;
mod scan;
mod sessions;
mod spans;
mod statistics;
#[cfg(test)]
mod tests;

pub use acknowledge::{Acknowledgement, parse_acknowledgements};
pub use acquire::{Acquired, BatchExtent, Budget};
pub use blame::{SessionEnd, Slot};
pub use exits::{Exits, PendingLetter, Reason};
pub use host::{EXCLUSIVE_ANNOUNCE_MS, ExclusiveDelivery, Host};
pub use machine::{Changes, Rules, SharePartition};
pub use member::{FetchStyle, Member};
pub use scan::{Run, Scan, Wanted};
pub use sessions::{
    BACKLOG_EPOCH, CLOSE_EPOCH, EXCLUSIVE_EPOCH, OPEN_EPOCH, PartitionId, SessionKey,
    SessionUpdate, Sessions,
};
pub use spans::Holder;
pub use statistics::QueueStatistics;
