//! Stateful, exactly-once stream processing on Ottla or any other Kafka cluster: `ottla::streams`
//! without the broker. Start with [`Topology`], which runs on a [`Client`](ottla_client::Client).
//!
//! ```text
//! Topology ─ start ─► setup ─► Worker, one per thread ─► TaskActor, one per task ─► disk
//!                                │ group, fetch, commit      ▲
//! Streams (the handle) ◄─────────┴─ Instance ─── queries ────┘
//! ```

mod definitions;
mod disk;
mod error;
mod group;
mod handle;
mod instance;
mod placement;
mod queries;
mod sample;
mod setup;
mod snapshot;
mod task;
mod topology;
mod worker;

pub use error::StreamsError;
pub use handle::Streams;
pub use instance::{Owner, TaskPhase, TaskStatus};
pub use ottla_codec::{TopicSpec, TypedTopic};
pub use ottla_streams_core::assignment::TaskId;
pub use ottla_streams_core::driver::{TestDriver, TestRecord};
pub use ottla_streams_core::dsl::{
    AsyncLimits, GlobalTable, GroupedTable, JoinWindows, KeyValueStore, Processor,
    ProcessorContext, SessionStream, SessionWindows, StoreId, Stream, Table, Timer, Windowed,
    WindowedStream, WindowedTable, Windows,
};
pub use ottla_streams_core::fault::{FailedRecord, ProcessError};
pub use ottla_streams_core::plan::Description;
pub use ottla_streams_core::query::Queryable;
pub use ottla_streams_core::task::Counters;
pub use ottla_streams_core::time::Watermark;
pub use queries::{TableView, WindowView};
pub use topology::Topology;
