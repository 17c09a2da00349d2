//! Helpers that start real brokers and clients for the tests of this crate.
//!
//! [`OttlaProcess`] runs the Ottla binary, and [`KafkaProcess`] runs Apache Kafka for comparison.
//! [`tools`] fetches the clients from their package managers, and [`ClientProgram`] drives the
//! small programs under `integration/clients/`. Every helper kills only the processes it started,
//! in `Drop`.

pub mod binary;
pub mod broker;
pub mod child;
pub mod client;
pub mod cluster;
pub mod costs;
pub mod http;
pub mod installed;
pub mod kafka;
pub mod metrics;
pub mod old_kafka;
pub mod ottla;
pub mod prove;
pub mod raw;
pub mod records;
pub mod tools;
pub mod wait;
pub mod zookeeper;

pub use broker::Broker;
pub use child::ChildProcess;
pub use client::ClientProgram;
pub use cluster::OttlaCluster;
pub use kafka::KafkaProcess;
pub use old_kafka::{ApacheZooKeeper, OldBroker, OldKafka};
pub use ottla::{OttlaOptions, OttlaProcess};
pub use raw::RawClient;
pub use wait::{poll_until, wait_for};
pub use zookeeper::ZooKeeperProcess;

/// Whether the binary is built with the Linux side of its `os` modules.
pub const IS_LINUX: bool = cfg!(all(target_os = "linux", not(ottla_posix)));
