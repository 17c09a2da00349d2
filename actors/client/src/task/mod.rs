//! The task runtime: what consumers, tables, streams and connectors share. A task runs application
//! code on a thread of its own, is restarted after a failure, and stops with its client.

pub mod definitions;
mod policy;
mod supervision;
mod table_reader;
pub(crate) mod threads;
mod transactional_id;

pub use ottla_wire::base::Backoff;
pub use policy::{ErrorPolicy, dead_letter};
pub(crate) use supervision::{Control, catch_panic};
pub use supervision::{
    Outage, StopSignal, Supervised, TaskHandle, TaskState, panic_text, run_supervised, spawn,
    supervise,
};
pub use table_reader::TableReader;
pub use transactional_id::TransactionalId;
