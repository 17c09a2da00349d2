//! A standalone ZooKeeper server, as started by `zookeeper-server-start`. It knows nothing about
//! Kafka.
//!
//! `machine` turns requests into transactions and responses, `state` is what the transactions
//! build, `store` makes them durable, and `server` runs these as actors.

mod acl;
mod config;
mod machine;
mod protocol;
mod server;
mod state;
mod store;
mod tree;

pub use config::{Config, ConfigError};
pub use server::{Server, StartError};
pub use store::StoreError;
