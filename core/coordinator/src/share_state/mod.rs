//! The share coordinator: stores which records each share group has finished.

mod types;

pub use types::{DeliveryState, ShareKey, ShareState, StateRange, StateSummary, StateWrite};
