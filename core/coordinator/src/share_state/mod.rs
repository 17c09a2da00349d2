//! The share coordinator: stores which records each share group has finished (KIP-932).
//!
//! A [`ShareCoordinator`] is the state machine for one partition of `__share_group_state`.
//!
//! | File | Job |
//! |---|---|
//! | `types.rs` | The state as leaders see it, and the calls |
//! | `ranges.rs` | The ranges of one share partition, and how a delta merges into them |
//! | `progress.rs` | The state as mirrors compare and copy it |
//! | `records.rs` | Kafka's `ShareSnapshot` and `ShareUpdate` |
//! | `coordinator.rs` | The calls, and fencing by state epoch and leader epoch |
//! | `checkpoint.rs` | Rewrites the state in small steps, so that the older log can be deleted |
//! | `protocol.rs` | The calls as the requests of API keys 83–87 |

mod checkpoint;
mod coordinator;
mod progress;
pub mod protocol;
mod ranges;
mod records;
#[cfg(test)]
mod tests;
mod types;

pub use checkpoint::Prune;
pub use coordinator::{Effect, PartitionCounts, ShareCoordinator, TopicsDeleted};
pub use progress::{Progress, RANGES_TAG};
pub use records::RECORD_TYPES;
pub use types::{
    Call, DeliveryState, IF_ABSENT, Operation, PAGE_RANGES, Response, ShareKey, ShareState,
    StateChange, StateRange, StateSummary, StateWrite, Stored,
};
