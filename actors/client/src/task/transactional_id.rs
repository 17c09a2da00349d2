//! Chooses the transactional id of an exactly-once task. The group's generation fences a task's
//! predecessor (KIP-447), so any unique id is correct.

use crate::Client;

/// A transactional id that no other task has.
#[derive(Debug)]
pub struct TransactionalId(String);

impl TransactionalId {
    /// Returns an id that starts with `group` and a hyphen.
    #[must_use]
    pub fn new(client: &Client, group: &str) -> Self {
        let run = client.config().transport.local_node().map(|node| node.id_suffix());
        Self(format!("{group}-{}{}", ottla_runtime::new_id(), run.unwrap_or_default()))
    }

    /// The id.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}
