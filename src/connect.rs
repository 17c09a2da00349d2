//! Connectors copy records between topics and other systems. Implement [`Source`] or [`Sink`], add
//! it to [`plugins`], and run it in a [`Worker`], on an embedded engine or on any Kafka cluster.
//! Needs the feature `connect`.
//!
//! ```no_run
//! use ottla::connect::{Worker, plugins};
//!
//! # #[actix::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let client = ottla::client::Client::connect("localhost:9092").await?;
//! let worker = Worker::builder(&client, "web-1", plugins()).standalone().start().await?;
//! let class = ("connector.class", "FileStreamSource");
//! worker.put("log", [class, ("file", "/var/log/nginx/access.log"), ("topic", "visits")]).await?;
//! tokio::signal::ctrl_c().await?;
//! worker.close().await;
//! # Ok(())
//! # }
//! ```

pub use ottla_connect::{
    Commits, Config, ConnectorStatus, Data, Epochs, Error, ErrorKind, Field, Offsets, Plugins,
    Problem, Progress, Record, Result, Schema, Setting, Sink, SinkRecord, Source, SourceContext,
    State, StoredOffsets, TaskStatus, Text, Type, Value, View, Worker, WorkerBuilder, WorkerError,
};
use ottla_postgres::{PostgresSink, PostgresSource};

/// The built-in connectors: for PostgreSQL, files and HTTP.
pub fn plugins() -> Plugins {
    Plugins::default().source::<PostgresSource>().sink::<PostgresSink>()
}
