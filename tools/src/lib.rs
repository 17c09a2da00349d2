//! The commands that act as clients of a cluster, or read its files. Commands that run a broker
//! belong to `ottla-cli`, so that this crate compiles in parallel with the broker.
//!
//! Internal to Ottla: this crate has no stable API.

/// Replaces the standard macro in this crate, because warnings quote names that clients have
/// chosen, and those must not control the terminal.
macro_rules! eprintln {
    ($($format:tt)+) => {
        ::std::eprintln!("{}", $crate::kit::printable_lines(&format!($($format)+)))
    };
}

pub mod cat;
mod clients;
pub mod cluster;
pub mod kafka;
pub mod kit;
pub mod mirror;
mod reassignment;
pub mod schemas;
pub mod secure;
pub mod short;
