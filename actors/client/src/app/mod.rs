//! The application API: one [`Client`] handle with typed topics, supervised consumers and tables.

mod builder;
mod client;
mod consume;
mod delayed;
mod error;
mod lookups;
mod queue_settings;
mod send_all;
mod table;
mod table_rows;
mod topic;

pub use builder::ClientBuilder;
pub use client::{Client, WeakClient};
pub use consume::{
    BoxError, ConsumerBuilder, ConsumerHandle, ConsumerStatus, HandlerResult, Output, Permanent,
    Record, RecordHandler,
};
pub use error::Error;
pub use queue_settings::QueueSettings;
pub use table::{Table, TableBuilder};
pub use topic::Topic;
