//! Kafka requests from this broker to the inter-broker listeners of the others.
//!
//! | file | provides |
//! |---|---|
//! | `connector` | opens every such connection: finds the endpoint, verifies who answers there |
//! | `pool` | reusable connections for one thread, with limits on concurrent and waiting requests |
//! | `client` | a handle for any thread, backed by an actor that owns a pool |
//!
//! Connections to controller listeners are in `controller::cluster`, because a node needs them
//! before it has any metadata.

mod client;
mod connector;
mod pool;

pub use client::BrokerClient;
pub(crate) use client::{CLIENT_ID, METRICS_CLIENT_ID};
pub use connector::{ConnectError, Connector};
pub(crate) use pool::Pool;

#[cfg(test)]
mod tests;
