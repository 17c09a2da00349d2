//! The PostgreSQL source and sink connectors.
//!
//! Internal to Ottla: nothing here is a stable API.
//!
//! Both use one small client on `postgres-protocol`, because `tokio-postgres` has no replication
//! mode. Values travel in PostgreSQL's text format, which is the same in query results, in logical
//! replication and in `COPY`.

mod calendar;
mod connection;
mod constraints;
mod cutoff;
mod definition;
mod endpoint;
mod error;
mod placeholder;
mod sink;
mod source;
mod upgrade;
mod verify;

pub use sink::PostgresSink;
pub use source::{PostgresSource, request_definitions, source_config_from_url};
