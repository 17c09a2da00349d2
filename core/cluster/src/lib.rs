//! The state machines of cluster membership. They read no clock and do no I/O: the broker's actors
//! feed them and execute their outputs.
//!
//! | module | question |
//! |---|---|
//! | [`bootstrap`] | Does a node without metadata join a cluster, form one, or wait? |
//! | [`lifecycle`] | May this process serve? |
//! | [`liveness`] | Which brokers must the active controller fence? |
//! | [`timing`] | How long may a peer take? |

pub mod bootstrap;
pub mod lifecycle;
pub mod liveness;
pub mod timing;

#[cfg(test)]
mod testing;
