//! Stops the connectors of a drill, with records in Kafka Connect's format.
//!
//! They would work beside the originals: a sink would write old records over newer ones, and a
//! database source would take changes from the original's replication slot.

use std::collections::BTreeSet;

use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{
    BatchBuilder, BatchIter, Compression, RecordError, RecordIter, decompress,
};

const CONNECTOR: &[u8] = b"connector-";
const TARGET_STATE: &[u8] = b"target-state-";
const STOPPED: &[u8] = br#"{"state":"PAUSED","state.v2":"STOPPED"}"#;

/// The limit on one batch's decompressed size.
const MAX_BATCH: usize = 64 << 20;

/// The connectors in a config topic.
#[derive(Default)]
pub(super) struct Connectors {
    names: BTreeSet<Vec<u8>>,
    /// The newest timestamp. The records take it, so that they are equal on all replicas.
    timestamp: i64,
}

impl Connectors {
    /// Applies the next batches of the topic.
    pub(super) fn read(&mut self, batches: &[u8]) -> Result<(), RecordError> {
        for batch in BatchIter::new(batches) {
            let batch = batch?;
            self.timestamp = self.timestamp.max(batch.header.max_timestamp);
            let section = decompress(batch.header.compression()?, batch.payload(), MAX_BATCH)?;
            for record in RecordIter::new(section, batch.header.records_count) {
                let record = record?;
                let name = record.key.as_deref().and_then(|key| key.strip_prefix(CONNECTOR));
                match name {
                    Some(name) if record.value.is_some() => _ = self.names.insert(name.to_vec()),
                    Some(name) => _ = self.names.remove(name),
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Returns one batch for each connector, from offset `first` on.
    pub(super) fn stop_all(&self, first: Offset, epoch: LeaderEpoch) -> Vec<u8> {
        let mut batches = Vec::new();
        for (name, index) in self.names.iter().zip(0..) {
            let key = [TARGET_STATE, name.as_slice()].concat();
            let mut batch = BatchBuilder::new();
            batch.push(self.timestamp, Some(&key), Some(STOPPED), &[]);
            batches.extend_from_slice(&batch.build(first.plus(index), epoch, Compression::None));
        }
        batches
    }
}
