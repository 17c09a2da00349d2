//! A worker: one process's share of the connectors.
//!
//! There is no leader for requests. Any worker writes a change to the config topic, and each one
//! compares that topic and its assignment with the tasks that it runs.
//!
//! | file | provides |
//! |---|---|
//! | `tables` | the contents of the config and status topics |
//! | `migration` | the conversion of what earlier releases have stored there |
//! | `assignor` | the distribution of tasks in the consumer group |
//! | `host` | what differs between a broker and a process of its own |
//! | `shared` | the state that all of the following use |
//! | `runner` | one attempt of a task: fencing, and the reaction to a failure |
//! | `actor` | the actor of a task: its messages, and the order of its attempts |
//! | `herder` | the worker's thread: reads the topics, starts and stops tasks, publishes reports |
//! | `handle`, `submit`, `offsets`, `verify` | the calls of [`Worker`] |
//! | `dry_run` | what a start would refuse |
//! | `builder`, `submission` | the settings of the worker and of a connector |

mod actor;
mod assignor;
mod builder;
mod dry_run;
mod handle;
mod herder;
mod host;
mod migration;
mod offsets;
mod runner;
mod shared;
mod submission;
mod submit;
mod tables;
mod verify;

pub use builder::WorkerBuilder;
pub use dry_run::refused_connectors;
pub use handle::{ConnectorStatus, Worker, WorkerError};
pub use host::{Creator, Host};
pub use offsets::{OffsetEntry, SinkPositions, sink_of_group};
pub use submission::{Submission, merge_json};
