//! Short everyday commands, built on the equivalents of Kafka's tools.

pub mod consume;
pub mod groups;
pub mod produce;
pub mod queues;
pub mod redrive;
pub mod trim;
