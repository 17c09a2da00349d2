//! Clients, request versions and message formats from before Kafka 2.1.

mod clients;
mod requests;
mod segments;
pub(crate) mod wire;
mod zookeeper;
