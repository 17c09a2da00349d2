//! Keeps a cluster's mirrors in step with their sources: topics, settings, group offsets and ACLs.
//! It also promotes them. The records themselves are fetched by each partition's leader.
//!
//! | module | job |
//! |---|---|
//! | `machine` | Decides what to copy and when to promote; does no I/O |
//! | [`source`] | Connects to a source, and reads from it |
//! | `groups` | Reads and writes group offsets, in either cluster |
//! | `control` | The actor that polls the sources and serves the admin requests |

mod control;
mod groups;
mod machine;
pub mod source;

pub use control::{ControlHandle, Host, MirrorResponse, Transports};
use kafka_protocol::error::ResponseError;
use ottla_metadata::ApiError;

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
