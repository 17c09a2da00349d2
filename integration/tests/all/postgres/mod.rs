//! The PostgreSQL source and sink, against a real server. kcat and psql judge the results.

mod application;
mod bypass;
mod constraints;
mod continuity;
mod copy;
pub(crate) mod database;
mod definitions;
mod encodings;
mod kills;
mod rewind;
mod rewrites;
mod rig;
mod security;
mod sink;
mod sink_offsets;
mod source;
