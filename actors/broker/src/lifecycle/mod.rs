//! The life of a broker in its cluster: starts its controller and replica manager, registers it,
//! and runs its periodic checks.

mod duties;
mod loss;
mod registration;
mod start;

pub(crate) use start::{join_cluster, start, twin, twin_runs};
