//! Streams groups (KIP-1071): the coordinator assigns the tasks of a Kafka Streams application.
//!
//! The first member brings the application's topology. Together with the cluster's topics, that
//! gives the layout: the number of tasks, and the internal topics to create. Until all topics fit,
//! no task is assigned, and each heartbeat's status says why.

mod describe;
mod endpoints;
mod heartbeat;
mod kind;
mod layout;
mod records;
mod reports;
mod settings;
mod tasks;
mod topology;

pub(super) use kind::Streams;
pub use topology::topics_of_topology;
