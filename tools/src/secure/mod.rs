//! Sets up a new broker or cluster with TLS, SCRAM and the authorizer.

pub mod init;
mod secrets;

pub(crate) use secrets::{NODE_KEYSTORE, Secrets, check_host, common_settings};
