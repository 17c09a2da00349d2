//! Sparse indexes beside a segment: offset to position, timestamp to offset.
//!
//! Both are files of fixed-size entries in ascending order. New entries collect in a short
//! in-memory tail and are appended with plain writes; lookups read only the parts of the file they
//! need. Kafka preallocates and maps a 10 MB sparse file per index. Ottla does not, but it reads
//! such files and ignores their trailing zeros.
//!
//! Lookups read into an anonymous mapping. No file is mapped, because a read error on a mapped page
//! would kill the process.
//!
//! The index of aborted transactions is not sparse and is described in its own module.

mod file;
mod lookup;
mod offset;
mod time;
mod transaction;

pub(crate) use file::{Entry, IndexFile, LogLocation};
pub(crate) use offset::OffsetEntry;
pub(crate) use time::TimeEntry;
pub use transaction::AbortedIndex;
pub(crate) use transaction::{TxnChecksum, TxnIndex, TxnSummary};
