//! Error types that can tell a client to retry.

use kafka_protocol::error::ResponseError;

/// An error type with a value for "the actor stopped before it responded".
pub trait Retriable {
    /// The error after which the caller looks up the leader again and retries.
    fn no_response() -> Self;
}

impl Retriable for ResponseError {
    fn no_response() -> Self {
        Self::NotLeaderOrFollower
    }
}
