//! Chooses the transactional id of an exactly-once task. The group's generation fences a task's
//! predecessor (KIP-447), so any unique id is correct.

use crate::Client;

/// A transactional id that no other task has.
#[derive(Debug)]
pub struct TransactionalId(String);

impl TransactionalId {
    /// Returns an id that starts with `group` and a hyphen.
    #[must_use]
    pub fn new(_client: &Client, group: &str) -> Self {
        Self(format!("{group}-{}", ottla_runtime::new_id()))
    }

    /// The id.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}
