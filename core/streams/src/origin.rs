//! What the contents of internal topics depend on besides the definition of their step, and how a
//! record of a store's topic relates to the store.

use std::collections::BTreeMap;

use crate::encoding::{Stamped, format_within};
use crate::plan::StoreSpec;
use crate::store::keys::{self, Series};
use crate::store::{Backend, Queue};

/// The origins of a plan's internal topics. Each map is by the name of such a topic.
#[derive(Clone, Default)]
pub struct Origins {
    /// Whether all input passes through a repartition topic before it reaches state.
    pub repartitions_inputs: bool,
    /// The topic from which a table is read.
    pub table_inputs: BTreeMap<String, String>,
    /// Returns the schema id in the keys of a store. A type may be bound after the step is added.
    pub key_schemas: BTreeMap<String, fn() -> Option<i32>>,
    /// The codecs of a repartition topic. Applications record this text, so it must not change.
    pub formats: BTreeMap<String, String>,
}

impl Origins {
    pub(crate) fn add_repartition<K, V>(&mut self, topic: &str) {
        let key = format_within::<K>(&["Option", "Windowed"]);
        let value = format_within::<V>(&["Option", "Windowed", "Delta"]);
        self.formats.insert(topic.to_owned(), format!("key={key}, value={value}"));
    }
}

impl StoreSpec {
    /// Whether its state is kept under the keys of its input. A processor chooses its own keys.
    #[must_use]
    pub fn is_keyed_by_input(&self) -> bool {
        !self.definition.starts_with("processor,") && !self.definition.starts_with("store,")
    }

    /// The input key in the key of a changelog record. Every key with state has such a record.
    #[must_use]
    pub fn input_key<'a>(&self, entry: &'a [u8]) -> Option<&'a [u8]> {
        let has_fixed_windows =
            || self.definition.contains(" tumbling ") || self.definition.contains(" hopping ");
        match *entry.first()? {
            _ if self.is_global => Some(entry),
            keys::ROW => entry.get(1..),
            keys::QUEUE if has_fixed_windows() => Some(Queue::parse(entry).ok()?.1),
            kind if kind == keys::SERIES || kind == keys::SERIES + 1 => {
                Some(Series::parse(entry).ok()?.key)
            }
            _ => None,
        }
    }

    /// Whether a checkpoint has what this record of the store's topic would restore.
    #[must_use]
    pub fn has_record(&self, checkpoint: &dyn Backend, key: &[u8], value: Option<&[u8]>) -> bool {
        if !self.is_global {
            return checkpoint.get(key).is_ok_and(|stored| stored.as_deref() == value);
        }
        checkpoint.get(&keys::row(key)).is_ok_and(|row| {
            row.as_deref().and_then(|row| Stamped::parse(row).ok()?.bytes) == value
        })
    }
}
