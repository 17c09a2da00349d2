//! Paces a consumer that polls very many partitions for a few records.
//!
//! A fetch costs the broker and the client time for each partition, whether it has records or not.
//! A caught-up consumer of a thousand partitions would repeat that work for nearly every record. So
//! its next fetch is read a little later, and then finds several.

use ottla_log::partition::FetchRequestPartition;

use crate::storage::replies::ReadReply;

/// A fetch of fewer partitions is never paused.
const MIN_PARTITIONS: usize = 200;
/// The pause is one millisecond for so many partitions, which is about ten times their cost.
const PARTITIONS_PER_MS: usize = 50;
const MAX_PAUSE_MS: usize = 10;
/// With more record bytes per partition than this, the records are the larger cost.
const SPARSE_BYTES: u64 = 256;
/// The pause grows once the thread runs or waits for a CPU for more of its time than this.
const BUSY_PERCENT: u64 = 60;
/// Each further percentage point lengthens the pause by so many percent.
const GROWTH_PERCENT: u64 = 15;
const MAX_BUSY_PAUSE_MS: u64 = 25;

/// The least time in milliseconds between this response and the reading of the next fetch. It is 0
/// if a byte limit or the end of a segment may have left records unread.
pub(super) fn pause_ms(
    requested: &[FetchRequestPartition],
    found: &[ReadReply],
    max_bytes: u32,
) -> u64 {
    if requested.len() < MIN_PARTITIONS {
        return 0;
    }
    let pause_ms = (requested.len() / PARTITIONS_PER_MS).min(MAX_PAUSE_MS);
    let mut total = 0;
    for (requested, outcome) in requested.iter().zip(found) {
        let Ok(outcome) = outcome else { return 0 };
        let bytes = outcome.records.as_ref().map_or(0, |slice| slice.length);
        if outcome.more || i64::from(bytes) * 2 > i64::from(requested.max_bytes) {
            return 0;
        }
        total += u64::from(bytes);
    }
    let sparse = (SPARSE_BYTES * requested.len() as u64).min(u64::from(max_bytes / 2));
    if (1..sparse).contains(&total) { pause_ms as u64 } else { 0 }
}

/// Lengthens a pause while CPU time is short. Producers would otherwise queue behind these fetches,
/// which delays their records for much longer than the pause does.
pub(super) fn under_load(pause_ms: u64, runnable_percent: u64) -> u64 {
    let growth_percent = runnable_percent.saturating_sub(BUSY_PERCENT) * GROWTH_PERCENT;
    (pause_ms + pause_ms * growth_percent / 100).min(MAX_BUSY_PAUSE_MS)
}

#[cfg(test)]
mod tests {
    use ottla_log::partition::TopicRef;
    use ottla_log::storage::{Disk, LogSlice, OpenMode, ScratchDisk};
    use ottla_wire::base::{LeaderEpoch, Offset};

    use super::*;
    use crate::storage::replies::ReadOutcome;

    /// The pause after a fetch in which only the first partition has records.
    fn pause(partitions: i32, length: u32, partition_max: i32, max_bytes: u32, more: bool) -> u64 {
        let dir = tempfile::tempdir().expect("a directory");
        let file = ScratchDisk.open(&dir.path().join("log"), OpenMode::Create).expect("a file");
        let zero = Offset::ZERO;
        let requested = (0..partitions).map(|partition| FetchRequestPartition {
            topic: TopicRef::Name("a".into()),
            partition,
            fetch_offset: zero,
            max_bytes: partition_max,
            current_leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
            log_start: zero,
        });
        let idle = ReadOutcome {
            high_watermark: zero,
            last_stable_offset: zero,
            log_start: zero,
            limit: zero,
            records: None,
            aborted: Vec::new(),
            more: false,
            diverging: None,
            expired: None,
            late_writes_start: None,
            dropped_end: Offset::ZERO,
            download: None,
        };
        let mut found = vec![Ok(idle.clone()); requested.len()];
        let records = Some(LogSlice { file, position: 0, length, segment_base_offset: zero });
        found[0] = Ok(ReadOutcome { records, more, ..idle });
        pause_ms(&requested.collect::<Vec<_>>(), &found, max_bytes)
    }

    #[test]
    fn the_pause_grows_with_the_partitions() {
        let pauses = [199, 200, 350, 9_000].map(|count| pause(count, 99, 1 << 20, 1 << 20, false));
        assert_eq!(pauses, [0, 4, 7, 10]);
    }

    #[test]
    fn the_pause_grows_only_on_a_busy_thread() {
        assert_eq!([0, 60, 70, 80, 100].map(|percent| under_load(6, percent)), [6, 6, 15, 24, 25]);
    }

    #[test]
    fn a_consumer_that_may_be_behind_or_got_nothing_is_not_paused() {
        assert_eq!(pause(1_000, 0, 1 << 20, 1 << 24, false), 0);
        assert_eq!(pause(1_000, 256_000, 1 << 20, 1 << 24, false), 0);
        assert_eq!(pause(1_000, 9_000, 16_000, 1 << 24, false), 0);
        assert_eq!(pause(1_000, 9_000, 1 << 20, 16_000, false), 0);
        assert_eq!(pause(1_000, 99, 1 << 20, 1 << 24, true), 0);
    }
}
