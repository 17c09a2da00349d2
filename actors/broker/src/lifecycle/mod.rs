//! The life of a broker in its cluster: starts its controller and replica manager, registers it,
//! and runs the actors that look after its lease, its leaderships and its log directories.

mod actor;
mod bucket;
pub(crate) mod known_partitions;
mod leader;
mod legacy_loss;
mod log_dirs;
mod loss;
mod registration;
mod start;
mod take_in;

pub(crate) use bucket::lost_backup_setting;
pub(crate) use registration::missing_setting;
pub(crate) use start::{ClusterAccess, Import, join_cluster, start};
