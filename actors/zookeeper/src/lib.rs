//! A standalone ZooKeeper server, as started by `zookeeper-server-start`. It knows nothing about
//! Kafka.
//!
//! `machine` turns requests into transactions and responses, `state` is what the transactions
//! build, `store` makes them durable, and `server` runs these as actors. `simulated` runs the
//! machine alone, for the simulator.

mod acl;
mod config;
mod machine;
mod protocol;
mod server;
mod simulated;
mod state;
mod store;
mod tree;

pub use config::{Config, ConfigError};
pub use server::{Server, StartError};
pub use simulated::{Delivery, SimulatedServer};
pub use store::StoreError;
