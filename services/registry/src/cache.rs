//! Keeps the schemas that were parsed last, within a memory limit. A version refers to its parsed
//! schema weakly, and parses it again once it has left the cache.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_schema::{Schema, budget};

/// The memory of the smallest parsed schema.
const BASE_BYTES: usize = 8 << 10;

#[derive(Default)]
pub(crate) struct Cache {
    /// Each schema with its estimated bytes, oldest first.
    entries: VecDeque<(Arc<Schema>, usize)>,
    bytes: usize,
}

impl Cache {
    pub(crate) fn insert(&mut self, schema: Arc<Schema>, bytes: usize) {
        // The largest schema leaves room for small ones, which would otherwise keep evicting it.
        let bytes = (BASE_BYTES + bytes).min(budget::limit() / 4 * 3);
        self.entries.push_back((schema, bytes));
        self.bytes += bytes;
        while self.bytes > budget::limit()
            && let Some((_, freed)) = self.entries.pop_front()
        {
            self.bytes -= freed;
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_schema::{Definition, Format};

    use super::*;

    #[test]
    fn the_oldest_schemas_are_freed_beyond_the_limit() {
        let mut cache = Cache::default();
        let schemas = [0, budget::limit() / 2, 0, budget::limit(), 0].map(|bytes| {
            let schema = Schema::parse(Definition::new(Format::Avro, "\"int\""), &[]);
            let schema = Arc::new(schema.unwrap());
            cache.insert(Arc::clone(&schema), bytes);
            Arc::downgrade(&schema)
        });
        assert_eq!(schemas.map(|it| it.strong_count()), [0, 0, 1, 1, 1]);
    }
}
