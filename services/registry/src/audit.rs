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

    /// The subjects whose latest version has nested Protobuf messages that clients may confuse.
    pub fn with_ambiguous_indexes(&self) -> impl Iterator<Item = &str> {
        let state = &self.0;
        let found = state.all().filter(move |it| {
            let latest = state.versions(&it.subject).rfind(|version| !version.deleted);
            latest.is_some_and(|latest| latest.version == it.version)
                && state.has_map_before_nested_message(it)
        });
        found.map(|it| it.subject.as_str())
    }
}
