//! The damaged logs of a broker, as its storage actors publish them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use ottla_log::storage::Damage;
use ottla_runtime::{monotonic_ms, sleep};
use ottla_wire::base::{Offset, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

/// For how long a log is not compacted after another replica has fetched from it for a repair. That
/// replica could otherwise get a value, and then miss its tombstone.
const SOURCE_PAUSE_MS: u64 = 3_000;

/// The most partitions whose lost records are remembered. The log names them all.
const MAX_LOSSES: usize = 100;

/// A log with known damage.
#[derive(Clone, Debug)]
pub(crate) struct DamagedLog {
    /// The `directory.id` of its log directory.
    pub(crate) dir: Uuid,
    /// The core of its storage actor.
    pub(crate) core: usize,
    pub(crate) damage: Vec<Damage>,
    /// When the newest damage was found, in monotonic milliseconds.
    pub(crate) found_ms: u64,
}

impl DamagedLog {
    pub(crate) fn awaits_repair(&self) -> bool {
        self.damage.iter().any(|it| it.awaits_repair)
    }
}

/// The damaged logs of all log directories.
#[derive(Default)]
pub(crate) struct DamagedLogs {
    state: Mutex<State>,
    found: Notify,
}

#[derive(Default)]
struct State {
    logs: BTreeMap<TopicPartition, DamagedLog>,
    /// The number of damaged ranges found since the start.
    found: u64,
    /// The logs that other replicas are repaired from, with the time at which their pause ends.
    sources: BTreeMap<TopicPartition, u64>,
    /// The last offsets of each log that were given up since the start, and left no damage behind.
    losses: BTreeMap<TopicPartition, Range<Offset>>,
}

impl DamagedLogs {
    /// Replaces what is known of a log, and logs the ranges that are new.
    pub(super) fn publish(&self, partition: &TopicPartition, mut log: DamagedLog) {
        let mut state = self.state.lock();
        let before = state.logs.remove(partition);
        let known = || before.iter().flat_map(|it| &it.damage);
        let mut new =
            log.damage.iter().filter(|it| known().all(|k| k.offsets.end != it.offsets.end));
        if let Some(Damage { offsets, cause, awaits_repair, .. }) = new.next() {
            let ranges = 1 + new.count() as u64;
            state.found += ranges;
            if *awaits_repair {
                tracing::warn!(
                    %partition, from_offset = %offsets.start, next_offset = %offsets.end, %cause,
                    ranges, "the log is damaged: repairing it from other replicas"
                );
            }
            self.found.notify_one();
        } else if let Some(before) = &before {
            log.found_ms = before.found_ms;
        }
        if !log.damage.is_empty() {
            state.logs.insert(partition.clone(), log);
        }
    }

    /// Records and logs that a log goes on without the records at `offsets`.
    pub(crate) fn note_loss(&self, partition: &TopicPartition, offsets: Range<Offset>) {
        tracing::warn!(
            %partition, from_offset = %offsets.start, next_offset = %offsets.end,
            "records are lost: no other replica has supplied them"
        );
        let losses = &mut self.state.lock().losses;
        if losses.len() < MAX_LOSSES {
            losses.insert(partition.clone(), offsets);
        }
    }

    /// Forgets what a deleted log had lost, which says nothing about the next log of its name.
    pub(super) fn forget_loss(&self, partition: &TopicPartition) {
        self.state.lock().losses.remove(partition);
    }

    pub(crate) fn losses(&self) -> BTreeMap<TopicPartition, Range<Offset>> {
        self.state.lock().losses.clone()
    }

    /// Forgets a log that is no longer open in the directory `dir`.
    pub(crate) fn remove(&self, partition: &TopicPartition, dir: Uuid) {
        self.state.lock().logs.retain(|name, log| name != partition || log.dir != dir);
    }

    pub(crate) fn list(&self) -> BTreeMap<TopicPartition, DamagedLog> {
        self.state.lock().logs.clone()
    }

    /// The number of damaged ranges found since the start.
    pub(crate) fn found_ranges(&self) -> u64 {
        self.state.lock().found
    }

    /// Counts damage that is corrected without another replica.
    pub(super) fn count_found(&self) {
        self.state.lock().found += 1;
    }

    /// The end of a log's first damaged range that has any of the offsets `from` to `to`.
    pub(crate) fn end_of_damage(
        &self,
        partition: &TopicPartition,
        from: Offset,
        to: Offset,
    ) -> Option<Offset> {
        let state = self.state.lock();
        let mut all = state.logs.get(partition)?.damage.iter();
        all.find(|it| it.offsets.start <= to && from < it.offsets.end).map(|it| it.offsets.end)
    }

    /// Waits until some log is damaged.
    pub(crate) async fn any(&self) {
        while self.state.lock().logs.is_empty() {
            self.found.notified().await;
        }
    }

    /// Has the caller of [`Self::any`] polled, so that an injected fault reaches it.
    #[cfg(test)]
    pub(crate) fn wake(&self) {
        self.found.notify_one();
    }

    /// Whether a log has damage that another replica may be able to repair.
    pub(crate) fn awaits_repair(&self, partition: &TopicPartition) -> bool {
        self.state.lock().logs.get(partition).is_some_and(DamagedLog::awaits_repair)
    }

    /// Records that another replica is being repaired from this broker's log.
    pub(crate) fn note_source(&self, partition: TopicPartition) {
        let (now_ms, sources) = (monotonic_ms(), &mut self.state.lock().sources);
        sources.retain(|_, until_ms| *until_ms > now_ms);
        sources.insert(partition, now_ms + SOURCE_PAUSE_MS);
    }

    /// Waits while a repair from this log pauses its compaction, but not for much longer than one
    /// fetch causes. A replica asks again and again for records that no other has, and each time
    /// would otherwise cancel a running pass.
    pub(crate) async fn wait_out_source_pause(&self, partition: &TopicPartition) {
        const POLL_MS: u64 = 100;
        for _ in 0..2 * SOURCE_PAUSE_MS / POLL_MS {
            if !self.is_source(partition) {
                return;
            }
            sleep(Duration::from_millis(POLL_MS)).await;
        }
    }

    fn is_source(&self, partition: &TopicPartition) -> bool {
        self.state.lock().sources.get(partition).is_some_and(|it| *it > monotonic_ms())
    }

    /// Whether a repair, of this log or from it, forbids compacting it.
    pub(super) fn pauses_cleaning(&self, partition: &TopicPartition) -> bool {
        self.awaits_repair(partition) || self.is_source(partition)
    }
}
