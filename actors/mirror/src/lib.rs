//! Keeps a cluster's mirrors in step with their sources: topics, settings, group offsets and ACLs.
//! It also promotes them. The records themselves are fetched by each partition's leader.
//!
//! | module | job |
//! |---|---|
//! | `machine` | Decides what to copy and when to promote; does no I/O |
//! | [`source`] | Connects to a source, and reads from it |
//! | `groups` | Reads and writes group offsets, in either cluster |
//! | `offset_fetch`, `list_offsets` | Read many groups or partitions at once |
//! | `control` | The actor that polls the sources and serves the admin requests |

mod control;
mod groups;
mod list_offsets;
mod machine;
mod offset_fetch;
pub mod source;

use std::time::Duration;

pub use control::{ControlHandle, Health, Host, MirrorResponse, Transports};
use kafka_protocol::error::ResponseError;
use ottla_client::ClientError;
use ottla_metadata::ApiError;

/// Limits the wait for one broker, so that the work with the others goes on.
async fn promptly<T>(call: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    const LIMIT: Duration = Duration::from_secs(5);
    ottla_runtime::timeout(LIMIT, call).await.unwrap_or(Err(ClientError::TimedOut))
}

/// An error that a client shows instead of retrying.
fn refusal(text: impl Into<String>) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, text)
}

/// Joins the first items, and counts the rest.
fn abbreviate(items: &[String]) -> String {
    const LISTED: usize = 10;
    match items.split_at_checked(LISTED) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => items.join(", "),
    }
}
