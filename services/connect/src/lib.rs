//! The connector runtime behind `ottla::connect`.
//!
//! ```text
//! Source ─► transforms ─► converters ─► one transaction with its offsets ─► topics
//! topics ─► converters ─► transforms ─► Sink ─► the offsets of the group connect-NAME
//! ```
//!
//! A [`Worker`] keeps the connectors' settings in a compacted topic, shares their tasks with the
//! other members of a consumer group, and runs each as an actor on a thread of its own.

mod allowed;
mod builtin;
mod config;
mod convert;
mod data;
mod encodings;
mod error;
mod ignored;
mod misspelt;
mod plugin;
mod secret;
mod setting;
mod sink;
mod source;
mod status;
mod task;
mod transform;
mod verify;
mod worker;

pub use config::Config;
pub use data::{Data, Field, Record, Schema, Text, Type, Value, View};
pub use encodings::{FieldEncoding, RowEncodings};
pub use error::{Error, ErrorKind, Problem, Result};
pub(crate) use misspelt::misspelt_protection;
pub use plugin::Plugins;
pub use secret::{SECRET_KEY, new_secret_key};
pub use setting::{Properties, Setting};
pub use sink::{Epochs, Offsets, Sink, SinkRecord, StoredOffsets};
pub use source::{Commits, Source, SourceContext};
pub use status::{Progress, State, TaskStatus};
pub use verify::{Pipeline, Verification};
pub use worker::{
    ConnectorStatus, Creator, Host, OffsetEntry, SinkPositions, Submission, Worker, WorkerBuilder,
    WorkerError, merge_json, refused_connectors, sink_of_group,
};
