//! The decisions of tiered storage (KIP-405): how a partition's tiered range moves, what a read
//! takes from an extent, and which extents are downloaded and kept in memory.

mod cache;
mod range;
mod read;
#[cfg(test)]
mod tests;
mod waiting;

pub use cache::ExtentCache;
pub use range::{Retention, next_range, unfinished_bytes};
pub use read::{NotSaved, Selection, extents_in, find_record, select_batches};
pub use waiting::{Wait, Waiting};
