//! A minimal Kafka client with hand-written encoding of the few requests that bench actors send.
//!
//! Requests that are sent 100,000 times a second are encoded once, and responses are parsed in
//! place. Only versions without tagged fields are used, which every Kafka since 2.1 supports. The
//! version is negotiated with ApiVersions.

mod client;
mod fetch;
mod fields;
mod messages;
mod produce;

pub(crate) use client::{Client, Stream, connect};
pub(crate) use fetch::{FetchLimits, FetchStream, Fetched, fetch_request};
#[cfg(all(target_os = "linux", not(ottla_posix)))]
pub(crate) use fields::{Fields, Truncated, close_frame, put_length, put_string};
pub(crate) use messages::{Api, EARLIEST, LATEST, Topic};
pub(crate) use produce::{Frame, frames, parse_produce_response};
