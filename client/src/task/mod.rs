//! The task runtime: what consumers, tables and stream tasks share. A task runs application code on
//! a thread of its own, is restarted after a failure, and stops with its client.

mod policy;
mod supervision;
mod table_reader;
pub(crate) mod threads;
mod transactional_id;

pub use policy::{Backoff, ErrorPolicy, dead_letter};
pub(crate) use supervision::{Control, catch_panic};
pub use supervision::{StopSignal, TaskHandle, TaskState, panic_text, spawn, supervise};
pub use table_reader::TableReader;
pub use transactional_id::TransactionalId;
