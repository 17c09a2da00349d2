//! Replays `_schemas` for `ottla doctor`, by the registry's own rules.

use crate::state::{Skipped, State};

/// What a registry makes of the records of its topic.
#[derive(Default)]
pub struct Audit(State);

impl Audit {
    /// Adds the next record. An empty value is a tombstone.
    pub fn add(&mut self, offset: i64, key: &[u8], value: &[u8]) {
        _ = self.0.apply(offset, key, value);
    }

    /// The number of versions that are served.
    #[must_use]
    pub fn versions(&self) -> usize {
        self.0.all().count()
    }

    /// The schemas that are not.
    pub fn skipped(&self) -> impl Iterator<Item = &Skipped> {
        self.0.skipped()
    }
}
