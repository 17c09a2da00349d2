//! The broker's actors. Each is a thin shell that applies the decisions of a state machine in core.
//!
//! [`runtime`] is the only module that touches arbiters and supervision; [`protocol`] does network
//! I/O; [`requests`] has one file per API key. Every other module holds one kind of actor: `mod.rs`
//! (the actor), `messages.rs`, `handlers.rs`, `outputs.rs`.

pub mod broker;
mod capped_list;
pub mod changes;
pub mod controller;
pub mod group;
mod lifecycle;
pub mod metrics;
pub mod node;
pub mod partition;
pub mod protocol;
pub mod replica;
pub mod requests;
pub mod storage;
mod throttle;

#[cfg(test)]
mod test_kit;
