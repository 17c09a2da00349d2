//! Sets up a new broker or cluster with TLS, SCRAM and the authorizer, and manages its users.

pub mod init;
mod secrets;
pub mod users;

pub(crate) use secrets::{NODE_KEYSTORE, Secrets, check_host, common_settings};
