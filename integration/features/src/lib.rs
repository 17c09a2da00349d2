//! An empty crate that gives the whole workspace one feature set.
//!
//! Cargo builds a dependency with only the features that the selected packages need. So `-p X`,
//! `--workspace` and a plain `cargo build` would each rebuild that dependency, and everything that
//! depends on it, with different features.
//!
//! This crate prevents that by requiring the union of those features. It is a dev-dependency of
//! every crate and a default member, so it is part of every build in this workspace, but never of a
//! program that depends on `ottla`.
