//! Commands that have no counterpart among Kafka's tools.

pub(super) mod backup;
pub(super) mod bench;
pub(super) mod connect;
mod connection;
pub(super) mod context;
pub(super) mod doctor;
pub(super) mod install_links;
pub(super) mod rewind;
pub(super) mod scrub;
pub(super) mod sim;
pub(super) mod top;
pub(super) mod version;
