//! Transactions: producer ids and epochs, the partitions of each transaction, and its outcome.
//!
//! A [`TransactionCoordinator`] is the state machine for one partition of `__transaction_state`.
//! Each record holds the whole state of one transactional id:
//!
//! ```text
//! Empty ──add──► Ongoing ──end, timeout, new instance──► PrepareCommit ──markers──► CompleteCommit
//!   ▲              ▲                                     PrepareAbort               CompleteAbort
//!   │              └──────────────────────── add ────────────────────────────────────────┤
//!   └─────────────────────────────────────── init ───────────────────────────────────────┘
//! ```
//!
//! A transaction ends in three steps: the decision is committed to the log, a marker is committed
//! in each of its partitions, and the completion is written. The runtime holds responses and
//! markers until the records before them are committed. A coordinator that loads a decision without
//! a completion sends the markers again.

mod add;
mod calls;
mod commit_ranges;
mod coordinator;
mod end;
mod expiry;
mod forgotten;
mod init;
mod late_requests;
mod legacy_commits;
mod outcomes;
mod parking;
mod queries;
mod records;
mod retired;
mod state;
mod stats;
#[cfg(test)]
mod tests;
mod validate;

use std::sync::Arc;

pub use calls::{
    AddMode, AddPartitions, Call, ClusterState, Committed, EndTransaction, InitProducer,
    ListFilter, ListPage, Listing, MarkerOutcome, Markers, MarkersDone, Request, Response,
};
pub use commit_ranges::{CommitRange, MarkerBound};
pub use coordinator::{TransactionCoordinator, TransactionSettings};
pub use forgotten::FORGOTTEN_ID;
pub use legacy_commits::{ANY_TIME, Decision, Periods};
pub use outcomes::Outcomes;
pub use records::{RECORD_TYPES, RecordError, TransactionRecord, by_topic};
pub use state::{Producer, Transaction, TransactionState, TransactionVersion};
pub use stats::{TransactionCounts, TransactionStats};

/// The name of a transactional producer (`transactional.id`).
pub type TransactionalId = Arc<str>;
