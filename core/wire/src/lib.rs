//! Types and formats that every other crate shares: ids, ticks and the timer wheel in [`base`],
//! record batches in [`record`], request and response framing in [`codec`], Kafka's newest
//! [`messages`], the assignment of stream tasks in [`tasks`], and ZooKeeper's serialization in
//! [`zookeeper`].
//!
//! Internal to Ottla: this crate has no stable API.

pub mod base;
pub mod codec;
pub mod dropped_jobs;
pub mod messages;
pub mod record;
pub mod tasks;
pub mod zookeeper;
