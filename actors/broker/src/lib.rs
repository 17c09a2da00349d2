//! The broker's actors. Each is a thin shell that applies the decisions of a state machine from the
//! crates in `core/`.
//!
//! Arbiters and supervision are in `ottla-runtime`. [`protocol`] does network I/O, and `requests`
//! has one file per API key. A module with one kind of actor usually has `mod.rs` (the actor),
//! `messages.rs`, `handlers.rs` and `outputs.rs`. docs/internals/broker.md gives the import order.

pub mod access;
pub mod backup;
mod balancer;
pub mod broker;
mod budgets;
mod capped_list;
pub mod changes;
pub mod cleaner;
pub mod client_quotas;
pub mod controller;
pub mod coordinator;
mod dead_letters;
mod expiry;
pub mod group;
mod health;
pub mod interbroker;
mod lifecycle;
pub mod login;
pub mod metrics;
mod mirror;
pub mod node;
mod os;
pub mod partition;
pub mod protocol;
pub mod repair;
pub mod replica;
pub mod request_time;
mod requests;
pub mod restore;
mod share;
pub mod share_state;
pub mod storage;
mod throttle;
mod tier;
pub mod tls;
mod topic_recovery;
pub mod transaction;
pub mod validation;
mod zookeeper;

#[cfg(test)]
mod test_kit;
