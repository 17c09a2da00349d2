//! Decoding of requests and encoding of responses.
//!
//! The `kafka-protocol` crate does the decoding, but preallocates an array for any count up to the
//! bytes that remain, so [`decode`] checks each count before the crate sees it. Byte fields share
//! the frame's buffer, so the records of a Produce request are never copied.
#![deny(clippy::indexing_slicing)]

pub mod api;
mod error;
mod frame;
mod guard;
pub mod legacy;
pub mod produce;
mod raw_body;
mod reason;
mod strings;

pub use api::ApiKey;
pub use error::WireError;
pub use frame::{AnyMessage, HeaderDecoder, RequestHeader, decode_header, encode_response};
pub use guard::{MAX_COUNT, RequestSize, decode, decode_response, measure};
pub use raw_body::{RawBody, RawResponse};
pub use reason::reason;
pub use strings::{LONGEST_TEXT, text};
