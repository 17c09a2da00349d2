//! The connectors for files and HTTP.

mod archive;
mod cursor;
mod file;
mod http;
mod http_request;
mod rotation;
mod tail;
#[cfg(test)]
mod tail_tests;

pub(crate) use file::{FileSink, FileSource};
pub(crate) use http::HttpSink;
