//! The causes inside [`EngineError`](crate::EngineError) and [`StartError`](crate::StartError).
//!
//! ```
//! use ottla::errors::PartitionError;
//! use ottla::{Batch, Engine, EngineError, Offset};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # actix::System::new().block_on(async {
//! # let engine = Engine::ephemeral().without_listener().start().await?;
//! let log = engine.topic("log").partition(0);
//! log.append(Batch::value("ready")).await?;
//! let read = match log.read(Offset(7)).await {
//!     Err(EngineError::Partition(PartitionError::OffsetOutOfRange { log_start, .. })) => {
//!         log.read(log_start).await?
//!     }
//!     read => read?,
//! };
//! assert_eq!(read.records.len(), 1);
//! # engine.stop().await;
//! # Ok(())
//! # })
//! # }
//! ```

pub use ottla_broker::controller::ControllerError;
pub use ottla_config::SettingError;
pub use ottla_log::partition::PartitionError;
pub use ottla_log::storage::StorageError;
pub use ottla_wire::record::RecordError;
