//! The decisions of a mirror. Time and all that is read from either cluster are inputs.

pub(crate) mod acls;
pub(crate) mod compare;
pub(crate) mod discovery;
pub(crate) mod ends;
pub(crate) mod filter;
pub(crate) mod history;
pub(crate) mod offsets;
pub(crate) mod queues;
pub(crate) mod stalls;
pub(crate) mod writes;

use std::collections::BTreeMap;

use ottla_wire::base::TopicPartition;

/// An offset for each partition.
pub(crate) type Offsets = BTreeMap<TopicPartition, i64>;

#[cfg(test)]
mod tests;
