//! The invariants that tie a log's leader epochs, producers and snapshots to its records.

use ottla_wire::base::is_validating;

use super::PartitionLog;

/// The most producers that one validation visits, so that a step stays cheap with very many.
const MAX_PRODUCERS: usize = 256;

impl PartitionLog {
    /// Checks the whole state after a step, in debug builds and in the simulator. Reads no file.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn validate_state(&self) {
        // A disk failure may interrupt a change, and the log is not used afterwards.
        if !is_validating() || self.log.health().is_offline() {
            return;
        }
        self.log.validate();
        self.epochs.check();
        self.unstable.validate();
        let (name, end) = (self.log.partition(), self.log.log_end_offset());
        let epoch_start = self.epochs.entries().last().map(|entry| entry.start_offset);
        assert!(epoch_start <= Some(end), "{name}: a leader epoch starts beyond the end, {end}");
        assert!(self.newest_snapshot() <= end, "{name}: a snapshot is beyond the end, {end}");
        let first_open = self.producers.first_open_offset();
        assert!(first_open < Some(end), "{name}: a transaction starts beyond the end, {end}");
        for (id, state) in self.producers.iter().take(MAX_PRODUCERS) {
            let offsets = state.batches().iter().map(|batch| batch.last_offset).chain([end]);
            assert!(offsets.is_sorted_by(|a, b| a < b), "{name}: {id:?} has {state:?} at {end}");
        }
    }
}
