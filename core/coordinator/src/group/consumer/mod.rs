//! Consumer groups whose partitions the coordinator assigns (KIP-848).

mod assignor;
mod classic_members;
mod describe;
mod embedded;
mod heartbeat;
mod kind;
mod migration;
mod patterns;
mod records;
mod uniform;

pub use assignor::Assignor;
pub(super) use kind::Consumer;
pub use patterns::TopicFilter;
