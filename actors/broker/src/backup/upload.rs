//! Plans and reads what the logs that this broker leads add to the bucket in one round.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ottla_bucket::renewal::plan_repair;
use ottla_bucket::round::{Leaderships, note_leadership};
use ottla_bucket::{
    Catalog, Changes, LocalLog, LogChange, LogKey, MERGE_BYTES, UploadWindow, plan,
};
use ottla_config::TieringConfig;
use ottla_log::partition::PartitionError;
use ottla_metadata::MetadataImage;
use ottla_runtime::random;
use ottla_wire::base::Offset;
use tokio::time::Instant;

use super::Shared;
use super::packer::{LogCopy, Packer};
use super::protocol::{Failure, Uploaded};
use super::upkeep::Renewal;
use crate::partition::LedLog;
use crate::tier::memory_setting;

/// The logs that are worked on at once, so that thousands of small ones do not wait in turn.
const CONCURRENT_LOGS: usize = 8;
/// The size of a log's first read, which is made without waiting for larger logs.
const FIRST_READ_BYTES: u32 = 64 << 10;
/// The size of its further reads. A core may verify a read, so this bounds its delay.
const READ_BYTES: u32 = 512 << 10;
/// After this time and this many bytes, the rest is left for the next round, so that a failure
/// loses little. Time alone would never let a slow machine finish a round.
const ROUND_TIME: Duration = Duration::from_secs(10);
const ROUND_BYTES: u64 = 2 * MERGE_BYTES;
const UPLOAD_MEMORY: &str = "ottla.remote.upload.memory.bytes";

/// One broker's upload in one round.
pub(super) struct Upload {
    shared: Arc<Shared>,
    base: Arc<Catalog>,
    /// The metadata from before the cut, and from after it.
    images: [Arc<MetadataImage>; 2],
    /// See [`LocalLog::rewrite_before`].
    rewrite_before: u64,
    renewal: Renewal,
    packer: Packer,
    /// Large logs are read one at a time, which bounds memory and takes one processor at most.
    bulk_turn: tokio::sync::Mutex<()>,
    started_at: Instant,
    read_bytes: Cell<u64>,
    merge_budget: Cell<u64>,
    has_backlog: Cell<bool>,
}

fn key_of(log: &LedLog) -> LogKey {
    LogKey { topic_id: log.spec.topic_id, partition: log.spec.partition.partition }
}

impl Upload {
    pub(super) fn new(
        shared: Arc<Shared>,
        base: Arc<Catalog>,
        image_before_cut: Arc<MetadataImage>,
        may_merge: bool,
        rewrite_before: u64,
        renewal: Renewal,
    ) -> Self {
        shared.first_sequence.fetch_min(base.sequence, Ordering::Relaxed);
        // Only a round that stores all its packs puts the window back.
        let window = shared.upload_window.lock().take().unwrap_or_else(|| {
            UploadWindow::new(memory_setting(&shared.host.settings, UPLOAD_MEMORY))
        });
        Self {
            images: [image_before_cut, shared.host.image.load_full()],
            packer: Packer::new(shared.host.bucket.clone(), base.sequence, window),
            shared,
            base,
            rewrite_before,
            renewal,
            bulk_turn: tokio::sync::Mutex::default(),
            started_at: Instant::now(),
            read_bytes: Cell::new(0),
            merge_budget: Cell::new(if may_merge { MERGE_BYTES } else { 0 }),
            has_backlog: Cell::new(false),
        }
    }

    /// Fails if a pack was not stored. A log that cannot be read is only left out.
    pub(super) async fn run(self, mut logs: Vec<LedLog>) -> Result<Uploaded, Failure> {
        let mut led = Leaderships::new();
        logs.iter().for_each(|log| note_leadership(&mut led, key_of(log), log.view.epoch));
        // A log that has never had a record needs no task.
        logs.retain(|log| {
            log.view.bounds.log_end > Offset::ZERO || self.base.log(key_of(log)).is_some()
        });
        // With a lasting backlog, every log must get its turn.
        logs.sort_by_key(key_of);
        let first = (random() as usize).checked_rem(logs.len()).unwrap_or(0);
        logs.rotate_left(first);
        let upload = &self;
        let saves = stream::iter(logs).map(|log| async move {
            upload.save(&log).await.map_err(|Failure { reason, .. }| {
                Failure::transient(format_args!("cannot save {}: {reason}", log.spec.partition))
            })
        });
        let results: Vec<_> = saves.buffer_unordered(CONCURRENT_LOGS).collect().await;
        let packs = self.packer.finish().await?;
        *self.shared.upload_window.lock() = Some(self.packer.into_window());
        let failure = results.iter().find_map(|it| it.as_ref().err()).cloned();
        let logs = results.into_iter().flatten().flatten().collect();
        let changes = Changes { packs, logs, removed: Vec::new() };
        Ok(Uploaded { led, changes, has_backlog: self.has_backlog.get(), failure })
    }

    async fn save(&self, log: &LedLog) -> Result<Option<LogChange>, Failure> {
        let [_, image] = &self.images;
        if image.is_excluded_from_backup(&log.spec.partition.topic) {
            let end = log.view.bounds.log_end;
            return Ok((end > Offset::ZERO).then(|| LogChange::excluded(key_of(log), end)));
        }
        let Some(mut change) = self.plan(log).await? else { return Ok(None) };
        if self.must_stop() {
            return Ok(None);
        }
        // The copy's future is large, and most logs have not changed.
        let copy = Box::pin(self.copy(log, &change)).await?;
        // A transaction in the copy may be aborted by a marker behind it.
        let rest = copy.next..log.view.bounds.log_end;
        let mut aborted = Vec::new();
        if !rest.is_empty() {
            let read = self.shared.host.partitions.read_for_upload(log, rest, 1).await;
            aborted = read.map_err(Failure::transient)?.aborted;
        }
        if !log.is_still_led() {
            return Err(Failure::transient("its leader has changed"));
        }
        change.extents = copy.extents;
        change.finish(copy.next, &aborted);
        let is_same = self.base.log(change.key).is_some_and(|saved| {
            [change.start, change.from, change.end, change.stable]
                == [saved.start, saved.end, saved.end, saved.stable]
        });
        Ok((!is_same).then_some(change))
    }

    async fn plan(&self, log: &LedLog) -> Result<Option<LogChange>, Failure> {
        let host = &self.shared.host;
        let key = key_of(log);
        // The image of the restore point is between these two, and must find its tiered records.
        let ranges =
            self.images.iter().filter_map(|it| it.tiered_range(key.topic_id, key.partition));
        let keep_from = ranges.map(|range| range.start).min();
        let bounds = log.view.bounds;
        if keep_from.is_none() && !host.is_backup_enabled() {
            return Ok(None);
        }
        self.check_offloaded(key, bounds.log_start)?;
        let summary = host.partitions.summarize(&log.spec.partition).await;
        let summary = summary.map_err(Failure::transient)?;
        let end = if host.is_backup_enabled() {
            bounds.log_end
        } else {
            let overrides = host.image.load().topic_config(&log.spec.partition.topic);
            match TieringConfig::of(&host.dynamic.load(), &overrides).copies {
                true => summary.closed_end.min(bounds.log_end),
                false => Offset::ZERO,
            }
        };
        let local = LocalLog {
            key,
            start: bounds.log_start,
            keep_from,
            end,
            log_end: bounds.log_end,
            stable: log.last_stable_offset(),
            bytes: summary.bytes,
            is_compacted: log.is_cleaned(),
            damage_end: summary.damage_end,
            expired: summary.expired,
            epochs: &summary.epochs,
            rewrite_before: if self.is_rolled_back(log) {
                self.base.sequence
            } else {
                self.rewrite_before.max(self.erase_before(log, summary.damage_end).await)
            },
        };
        let mut merge_budget = self.merge_budget.get();
        let saved = self.base.log(key);
        self.shared.note_loss(&self.base, log, &summary.epochs);
        let repair = saved.and_then(|saved| plan_repair(saved, &local, &self.renewal.lost));
        let change = repair.or_else(|| plan(saved, &local, &mut merge_budget));
        self.merge_budget.set(merge_budget);
        // Replicas may delete the tiered range at any time, so a copy of it is replaced whole.
        let tiered_end = log.spec.log.tiered.map_or(Offset::ZERO, |range| range.end);
        let saved_end = self.base.log(key).map_or(Offset::ZERO, |saved| saved.end);
        let kept_end = tiered_end.min(saved_end);
        let change = change.filter(|it| it.end >= kept_end);
        Ok(change.map(|it| LogChange { min_end: it.min_end.max(kept_end), ..it }))
    }

    /// Whether another process has saved records in this leader's epoch or a later one. The cluster
    /// was then started from an older copy of its disks, and equal epochs prove nothing.
    fn is_rolled_back(&self, log: &LedLog) -> bool {
        let first_sequence = self.shared.first_sequence.load(Ordering::Relaxed);
        let last = self.base.log(key_of(log)).and_then(|saved| saved.extents.last());
        last.is_some_and(|it| {
            it.last_epoch >= log.view.epoch && it.batches.pack.sequence < first_sequence
        })
    }

    /// The sequence number before which packs are replaced because they hold values that the
    /// cleaner has removed; usually 0. A damaged log never replaces its copy for that.
    async fn erase_before(&self, log: &LedLog, damage_end: Offset) -> u64 {
        let key = key_of(log);
        if log.is_cleaned()
            && damage_end <= log.view.bounds.log_start
            && let Some(sequence) = self.renewal.rewrite_before(&self.base, key)
            && let Some(saved) = self.base.log(key)
        {
            let size = self.shared.host.partitions.bytes_below(&log.spec.partition, saved.end);
            if size.await.is_ok_and(|size| size != saved.bytes()) {
                return sequence;
            }
        }
        0
    }

    /// Fails if the bucket lacks tiered records that have left the disk, as an empty mount point or
    /// an old copy does. An upload would turn them into a gap, and let more records leave the disk.
    fn check_offloaded(&self, key: LogKey, local_start: Offset) -> Result<(), Failure> {
        let [_, image] = &self.images;
        let range = image.tiered_range(key.topic_id, key.partition).unwrap_or_default();
        let start = range.start;
        let end = range.end.min(local_start);
        if end <= start || self.base.log(key).is_some_and(|it| it.start <= start && end <= it.end) {
            return Ok(());
        }
        Err(Failure::transient(format_args!(
            "the bucket lacks tiered records between offsets {start} and {end}: check \
             ottla.remote.url and its mount; if they are lost, trim the partition to offset {end}"
        )))
    }

    /// Reads the records of `change` into packs, or their first part if the round must stop.
    async fn copy(&self, log: &LedLog, change: &LogChange) -> Result<LogCopy, Failure> {
        let partitions = &self.shared.host.partitions;
        let partition = &log.spec.partition;
        // A copy that ends below removed tombstones starts again whenever more are removed. So it
        // passes them in one round, without new passes of the cleaner.
        if change.from < change.expired.end {
            log.stop_compaction();
        }
        let min_end = change.min_end.max(change.expired.end);
        let mut copy = LogCopy::starting_at(change.from, log.spec.log.compact);
        let mut turn = None;
        while copy.next < change.end {
            let is_first = copy.next == change.from;
            if !is_first && turn.is_none() {
                turn = Some(self.bulk_turn.lock().await);
            }
            if !is_first && copy.next >= min_end && self.must_stop() {
                break;
            }
            let max_bytes = if is_first { FIRST_READ_BYTES } else { READ_BYTES };
            let read = partitions.read_for_upload(log, copy.next..change.end, max_bytes).await;
            // Records that neither a replica nor the bucket has must not prevent all backups.
            if let Err(PartitionError::Damaged { from, next }) = read
                && next > copy.next
                && copy.next >= change.min_end
                && !partitions.awaits_repair(partition)
            {
                tracing::warn!(%partition, %from, %next, "the upload skips damaged records");
                copy.next = next.min(change.end);
                continue;
            }
            let read = read.map_err(Failure::transient)?;
            if read.expired != change.expired.missed_from(copy.next) {
                return Err(Failure::transient("it was compacted during the upload"));
            }
            let Some(slice) = read.records else {
                copy.next = change.end;
                break;
            };
            self.read_bytes.set(self.read_bytes.get() + u64::from(slice.length));
            copy = self.packer.add(copy, slice, read.aborted, change.end).await?;
        }
        self.packer.seal(copy).await
    }

    /// Whether the round has done its share. Ask only when work remains, which is then a backlog.
    fn must_stop(&self) -> bool {
        if self.read_bytes.get() >= ROUND_BYTES && self.started_at.elapsed() >= ROUND_TIME {
            self.has_backlog.set(true);
        }
        self.has_backlog.get()
    }
}
