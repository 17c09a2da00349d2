//! Tests of the connector runtime, in brokers, workers and applications. kcat reads the results.

mod converters;
mod default_port;
mod dry_run;
mod embedded;
mod files;
mod http_sink;
mod misspelt;
mod nginx;
mod positions;
mod rest;
mod revocations;
pub(crate) mod rig;
mod security;
mod workers;
