//! The follower's side of an incremental fetch session (KIP-227).

use std::collections::BTreeSet;

use super::PartitionId;

/// The session's identity, and what the leader has not been told yet.
#[derive(Debug, Default)]
pub(super) struct Session {
    pub(super) id: i32,
    /// The epoch of the next request; 0 makes it a full fetch, which opens a new session.
    pub(super) epoch: i32,
    /// The partitions that the next request must list, in any order and possibly repeated.
    pub(super) changed: Vec<PartitionId>,
    /// The partitions that the next request removes from the session.
    pub(super) forgotten: BTreeSet<PartitionId>,
}

impl Session {
    /// Whether the next request is a full fetch.
    pub(super) fn is_full(&self) -> bool {
        self.epoch == 0
    }

    /// Abandons the session.
    pub(super) fn reset(&mut self) {
        *self = Self::default();
    }

    /// Advances to the next epoch after a response with this session id; 0 means that the leader
    /// keeps no session.
    pub(super) fn advance(&mut self, id: i32) {
        self.id = id;
        self.epoch = if id == 0 { 0 } else { self.epoch.checked_add(1).unwrap_or(1) };
    }

    /// Removes a partition. If it is added again, the leader resends its high watermark.
    pub(super) fn remove(&mut self, id: PartitionId) {
        self.changed.retain(|changed| *changed != id);
        if !self.is_full() {
            self.forgotten.insert(id);
        }
    }
}
