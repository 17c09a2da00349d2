//! An empty crate that gives the whole workspace one feature set.
//!
//! Cargo builds a dependency with the features that the selected packages need, so `-p X`,
//! `--workspace` and a plain `cargo build` would each rebuild it and everything above it. This
//! crate needs the union of those features. It is a dev-dependency of every crate and a default
//! member, so it is always selected here, and never in a program that depends on `ottla`.
