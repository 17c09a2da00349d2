//! The checks of a running cluster behind `ottla doctor` and the console's overview.

mod balancer;
mod brokers;
mod bucket;
mod cleaner;
mod connectors;
mod damage;
mod defaults;
mod groups;
mod hidden;
mod min_isr;
mod mirrors;
mod offline;
mod overridden;
mod placement;
mod problems;
mod queues;
mod recoveries;
mod replay;
mod replicas;
mod report;
mod schemas;
mod sign_on;
mod stored_settings;
mod topics;
mod transactions;

pub use brokers::{check_cluster, check_free_space, examine};
pub(crate) use hidden::mask;
pub use min_isr::Replication;
pub use report::{Finding, Report, Section};
