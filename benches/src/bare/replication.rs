//! Replication between bare (baseline) servers, with the fewest messages that it can take.
//!
//! A leader sends the write requests that it has received to all followers, in rounds: one message
//! each way per follower, and one round at a time. That batches as Kafka's fetches do.

/// The correlation id that marks a request as a leader's copy.
pub(super) const REPLICATED: i32 = -1;

/// The servers of a cluster, all on 127.0.0.1. Every one has a replica of every partition.
#[derive(Clone, Debug)]
pub(super) struct Cluster {
    pub(super) ports: Vec<u16>,
    /// The index of this server's port.
    pub(super) own: usize,
}

impl Cluster {
    /// The ports of the other servers.
    pub(super) fn others(&self) -> impl Iterator<Item = u16> {
        let others = self.ports.iter().enumerate().filter(|(index, _)| *index != self.own);
        others.map(|(_, port)| *port)
    }
}

/// The requests of the next round.
#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) bytes: Vec<u8>,
    pub(super) requests: usize,
}

impl Round {
    /// Adds a copy of a whole request.
    pub(super) fn push(&mut self, frame: &[u8]) {
        // the correlation id follows the length, the API key and the version
        let correlation = self.bytes.len() + 8;
        self.bytes.extend_from_slice(frame);
        self.bytes[correlation..][..4].copy_from_slice(&REPLICATED.to_be_bytes());
        self.requests += 1;
    }
}
