//! Stateful, exactly-once stream processing. Start with [`Topology`], or with the manual's page
//! "Stream processing". Needs the feature `streams`.

pub use ottla_streams::*;

/// Runs the code of the manual's page as doctests.
#[cfg(doctest)]
#[doc = include_str!("../docs/streams.md")]
struct Manual;
