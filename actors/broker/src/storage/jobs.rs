//! Blocking file operations (jobs) that a storage actor runs on worker threads. Each kind has its
//! own queue (a `Lane`), so that no kind waits for another.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::sync::Arc;

use actix::Addr;
use ottla_log::storage::{
    Checkpoint, LogDir, OpenLog, PartitionLog, ReplaceError, StorageError, read_partition_metadata,
    read_topic_id_mark, write_partition_metadata,
};
use ottla_runtime::{InFlight, blocking, new_id, now, tell};
use ottla_wire::base::{Bug, Offset};

use super::dir::DisplacedLog;
use super::messages::{Attach, Closing, Job, JobDone, LaneName, Opened};
use super::offload::OffloadTask;
use super::write_back::MAX_WRITE_BACK_BYTES;
use super::{ReplaceSegments, StorageActor, StorageDir};

/// The maximum number of concurrent reads from disk into the page cache, per directory and core.
/// One keeps a fast disk busy; four would take CPU from producers.
const MAX_PREFETCHES: usize = 1;

/// The concurrent small write-backs per directory and core. Large ones run one at a time: ext4
/// blocks appends to a file while its write-back reads a block bitmap, and that read waits behind
/// all bytes in flight.
const MAX_WRITE_BACKS: usize = 4;

/// The maximum number of logs that worker threads write at once, per directory and core. It is high
/// because the kernel may throttle each heavy writer for a long time, and other logs must not queue
/// behind it.
const MAX_OFFLOADS: usize = 64;

/// The maximum number of logs that are fsynced at once, per directory and core. Concurrent fsyncs
/// share a commit of the file system's journal.
const MAX_FLUSHES: usize = 16;

/// The maximum number of logs that one job creates. Creating a log takes about as long as handing
/// a job to a worker thread and back.
const MAX_CREATIONS_PER_JOB: usize = 32;

/// The queues of one storage actor's work for worker threads. They need no size limit: each log has
/// at most one fsync and one open outstanding, and each prefetch is for a waiting or expected read.
pub(super) struct Jobs {
    opens: Lane,
    write_backs: Lane,
    prefetches: Lane,
    scans: Lane,
    offloads: Lane,
    flushes: Lane,
    housekeeping: Lane,
    /// The running jobs of this actor and its predecessors that hold no claim on a log.
    unclaimed: InFlight,
}

struct Lane {
    running: usize,
    limit: usize,
    /// Whether the running jobs are fsyncs. Those of different logs may overlap, but not with any
    /// other job of their queue: closing a log relies on its earlier fsync being complete.
    is_flushing: bool,
    queue: VecDeque<Job>,
}

impl Lane {
    fn new(limit: usize) -> Self {
        Self { running: 0, limit: limit.max(1), is_flushing: false, queue: VecDeque::new() }
    }
}

impl Jobs {
    pub(super) fn new(recovery_threads: usize, unclaimed: InFlight) -> Self {
        Self {
            opens: Lane::new(recovery_threads),
            write_backs: Lane::new(MAX_WRITE_BACKS),
            prefetches: Lane::new(MAX_PREFETCHES),
            scans: Lane::new(1),
            offloads: Lane::new(MAX_OFFLOADS),
            flushes: Lane::new(1),
            housekeeping: Lane::new(1),
            unclaimed,
        }
    }

    /// Returns a future that waits for the running jobs, except those that hold a claim on a log.
    pub(super) fn unclaimed_done(&self) -> impl Future<Output = ()> + Send + use<> {
        let unclaimed = self.unclaimed.clone();
        async move { unclaimed.wait_until_empty().await }
    }

    /// Whether files are being deleted or checkpoints written.
    pub(super) fn is_housekeeping(&self) -> bool {
        self.housekeeping.running > 0
    }

    pub(super) fn push(&mut self, job: Job, me: &Arc<Addr<StorageActor>>, dir: &Arc<StorageDir>) {
        let unclaimed = self.unclaimed.clone();
        let lane = self.lane(job.lane());
        if job.goes_first() {
            lane.queue.push_front(job);
        } else {
            lane.queue.push_back(job);
        }
        lane.start(me, dir, &unclaimed);
    }

    /// Records that a job in the queue `lane` has finished on its worker thread, and starts the
    /// next one from that queue.
    pub(super) fn done(
        &mut self,
        lane: LaneName,
        me: &Arc<Addr<StorageActor>>,
        dir: &Arc<StorageDir>,
    ) {
        let unclaimed = self.unclaimed.clone();
        let lane = self.lane(lane);
        lane.running = lane.running.saturating_sub(1);
        lane.start(me, dir, &unclaimed);
    }

    fn lane(&mut self, name: LaneName) -> &mut Lane {
        match name {
            LaneName::Open => &mut self.opens,
            LaneName::WriteBack => &mut self.write_backs,
            LaneName::Prefetch => &mut self.prefetches,
            LaneName::Scan => &mut self.scans,
            LaneName::Offload => &mut self.offloads,
            LaneName::Flush => &mut self.flushes,
            LaneName::Housekeeping => &mut self.housekeeping,
        }
    }
}

impl JobDone {
    /// Returns the queue that the finished job came from.
    pub(super) fn lane(&self) -> LaneName {
        match self {
            Self::Opened(_) => LaneName::Open,
            Self::WrittenBack(..) => LaneName::WriteBack,
            Self::Prefetched(..) | Self::ReadAhead(..) => LaneName::Prefetch,
            Self::Scanned(..) => LaneName::Scan,
            Self::OffloadDone(..) | Self::Replaced(_) => LaneName::Offload,
            Self::Flushed(..) | Self::Closed(..) | Self::Released(_) => LaneName::Flush,
            Self::Swept(_) | Self::LogStartWritten(..) | Self::Discarded => LaneName::Housekeeping,
            Self::Panicked(lane) => *lane,
        }
    }
}

impl Lane {
    fn start(&mut self, me: &Arc<Addr<StorageActor>>, dir: &Arc<StorageDir>, unclaimed: &InFlight) {
        while let Some(next) = self.queue.front() {
            let is_flush = matches!(next, Job::Flush(..));
            let limit = match next {
                Job::Flush(..) if self.is_flushing => MAX_FLUSHES,
                Job::WriteBack(_, job) => {
                    ((MAX_WRITE_BACK_BYTES / job.bytes().max(1)) as usize).clamp(1, self.limit)
                }
                _ => self.limit,
            };
            let Some(mut job) = self.queue.pop_front_if(|_| self.running < limit) else { return };
            if let Job::Open(batch) = &mut job {
                self.batch_creations(batch, dir);
            }
            (self.running, self.is_flushing) = (self.running + 1, is_flush);
            let lane = job.lane();
            let (me, dir) = (Arc::clone(me), Arc::clone(dir));
            let in_flight = (!matches!(lane, LaneName::Offload)).then(|| unclaimed.begin());
            ottla_runtime::spawn(async move {
                if let Job::Open(batch) = &job {
                    for attach in batch {
                        dir.offloaded().await_return(&attach.spec.partition).await;
                    }
                }
                let watched = match &job {
                    Job::Flush(_, _, true) => Some(dir.slow_disk_detector().watch_sync()),
                    Job::Offload(_, OffloadTask::Write) => Some(dir.slow_disk_detector().watch()),
                    _ => None,
                };
                let done = blocking(move || job.run(&dir)).await;
                drop(watched);
                tell(&me, done.unwrap_or(JobDone::Panicked(lane)));
                drop(in_flight);
            });
        }
    }

    /// Moves the next new logs from the queue to `batch`, leaving enough for the other threads. An
    /// existing log keeps its own job, because its recovery can take long.
    fn batch_creations(&mut self, batch: &mut Vec<Attach>, dir: &StorageDir) {
        let are_new = |logs: &[Attach]| logs.iter().all(|it| dir.is_likely_new(&it.spec.partition));
        if !are_new(batch) {
            return;
        }
        let is_creation = |job: &mut Job| matches!(job, Job::Open(logs) if are_new(logs));
        let size = (self.queue.len() / self.limit / 2).min(MAX_CREATIONS_PER_JOB);
        while batch.len() < size
            && let Some(Job::Open(next)) = self.queue.pop_front_if(is_creation)
        {
            batch.extend(next);
        }
    }
}

impl Job {
    /// Whether the job passes those that wait. A follower would time out behind the long reads of
    /// many consumers, and a read that is only left to verify holds its buffer.
    fn goes_first(&self) -> bool {
        matches!(self, Self::Prefetch(range, read) if read.plan.is_follower || range.is_loaded())
    }

    fn lane(&self) -> LaneName {
        match self {
            Self::Open(_) => LaneName::Open,
            Self::WriteBack(..) => LaneName::WriteBack,
            Self::Prefetch(..) | Self::ReadAhead(..) => LaneName::Prefetch,
            Self::Scan(..) => LaneName::Scan,
            Self::Offload(..) | Self::Replace(_) => LaneName::Offload,
            Self::Flush(..) | Self::Close(..) | Self::Release(..) => LaneName::Flush,
            Self::Sweep(..) | Self::WriteLogStart(..) | Self::Discard(_) => LaneName::Housekeeping,
        }
    }

    fn run(self, dir: &StorageDir) -> JobDone {
        match self {
            Self::Open(batch) => {
                let open_one = |attach| Opened { log: open(dir, &attach), attach };
                JobDone::Opened(batch.into_iter().map(open_one).collect())
            }
            Self::WriteBack(log, job) => JobDone::WrittenBack(log, job.run()),
            Self::Prefetch(mut range, read) => {
                if let Err(error) = range.warm() {
                    tracing::debug!(%error, "cannot prefetch records");
                }
                JobDone::Prefetched(range, read)
            }
            Self::ReadAhead(log, mut next) => {
                next.load();
                JobDone::ReadAhead(log, next)
            }
            Self::Scan(log, job) => JobDone::Scanned(log, Box::new(job.run())),
            Self::Offload(offload_job, task) => {
                let (offload_job, done) = offload_job.run(task);
                JobDone::OffloadDone(offload_job, done)
            }
            Self::Replace(task) => JobDone::Replaced(Box::new(task.run(dir))),
            Self::Discard(refused) => {
                let ReplaceSegments { replacement, reply } = *refused;
                drop(replacement);
                reply.send(Err(ReplaceError::Stale));
                JobDone::Discarded
            }
            Self::Flush(log, job, _) => JobDone::Flushed(log, job.run()),
            Self::Sweep(deletions, checkpoints) => {
                let deleted = deletions.into_iter().try_for_each(|job| job.run());
                dir.log_dir().health().maintain_free_space();
                let written = deleted.and_then(|()| {
                    if checkpoints { dir.log_dir().write_checkpoints() } else { Ok(()) }
                });
                JobDone::Swept(written)
            }
            Self::WriteLogStart(start, reply) => {
                JobDone::LogStartWritten(dir.log_dir().write_log_starts().map(|()| start), reply)
            }
            Self::Close(logs, good, reply) => {
                let closed = close_all(dir.log_dir(), logs);
                if let Err(error) = &closed {
                    tracing::error!(%error, "cannot close the logs cleanly");
                }
                JobDone::Closed(good && closed.is_ok(), reply)
            }
            Self::Release(job, reply) => {
                if let Some(job) = job {
                    // The error can be ignored: a failed fsync has already taken the directory
                    // offline.
                    drop(job.run());
                }
                JobDone::Released(reply)
            }
        }
    }
}

fn open(dir: &StorageDir, attach: &Attach) -> Result<PartitionLog, StorageError> {
    let spec = &attach.spec;
    if dir.has_moved_out(&spec.partition) {
        let path = dir.log_dir().partition_dir(&spec.partition);
        return Err(StorageError::Io { action: "open", path, source: ErrorKind::NotFound.into() });
    }
    let log_dir = dir.log_dir();
    log_dir.claim_name(&spec.partition)?;
    let path = log_dir.partition_dir(&spec.partition);
    let disk = &*log_dir.env().disk;
    let mut exists = log_dir.has_partition_dir(&spec.partition)?;
    let stored = if exists { read_partition_metadata(disk, &path)? } else { None };
    let found = if exists { stored.or_else(|| read_topic_id_mark(disk, &path)) } else { None };
    if let Some(other) = found.filter(|found| *found != spec.topic_id) {
        // The log belongs to an earlier topic of the same name: this broker missed its deletion, or
        // a power loss undid its removal.
        let path = log_dir.mark_stray(&spec.partition, new_id())?;
        let (partition, kept) = (&spec.partition, path.display());
        tracing::warn!(%partition, topic_id = %other, %kept, "quarantined another topic's log");
        dir.add_displaced(DisplacedLog { partition: partition.clone(), topic_id: other, path });
        exists = false;
    }
    if !exists {
        log_dir.clear_stale_checkpoints(&spec.partition)?;
    }
    log_dir.record_topic_id(&spec.partition, spec.topic_id);
    let mut state = log_dir.state_of(&spec.partition);
    // The clean-shutdown marker applies only to the first open of a log in this process. After
    // that, the log can be trusted only up to its last checkpoint.
    state.clean &= dir.first_open(&spec.partition);
    let open = OpenLog {
        env: log_dir.env().clone(),
        dir: &path,
        partition: spec.partition.clone(),
        config: Arc::clone(&spec.config),
        state,
        now: now(),
        progress: log_dir.progress(),
    };
    let inherits_start = Bug::LogStartInherited.is_planted() && open.state.log_start > Offset::ZERO;
    let mut log = if exists || inherits_start {
        PartitionLog::open(&open, spec.rules.clone())?.0
    } else {
        PartitionLog::create(&open, spec.rules.clone())?
    };
    log.track_end_in(log_dir);
    if log.log().lost_tail_start().is_some() {
        // Above the recovery point, the next recovery would end the log at the skipped offsets.
        log_dir.checkpoint_recovery_point(&spec.partition, log.log().recovery_point())?;
    }
    if let Some(high_watermark) = log_dir.checkpoint(Checkpoint::HighWatermark, &spec.partition) {
        log.load_unreplicated(open.now, high_watermark)?;
    }
    if stored != Some(spec.topic_id) && !spec.topic_id.is_nil() {
        write_partition_metadata(&*open.env.disk, &path, spec.topic_id)?;
    }
    Ok(log)
}

/// Closes and fsyncs the logs one by one, to keep few files open. Their checkpoints are updated
/// only afterwards.
fn close_all(log_dir: &LogDir, mut logs: Vec<Closing>) -> Result<(), StorageError> {
    let changed = logs.iter().filter(|closing| closing.log.is_changed()).count();
    let at_once = log_dir.prefers_syncfs(changed);
    for Closing { log, .. } in &mut logs {
        if let Some(job) = log.close(now())? {
            log.flushed(if at_once { job.skip() } else { job.run()? });
        }
        log.release_handles();
    }
    if at_once {
        log_dir.sync_file_system()?;
    }
    for Closing { log, high_watermark, commits } in &logs {
        log_dir.update_log_checkpoints(log.log());
        if high_watermark.is_some() {
            log_dir.update_checkpoint(
                Checkpoint::HighWatermark,
                log.log().partition(),
                *high_watermark,
            );
        }
        if high_watermark.is_some_and(|offset| commits.confirms(offset)) {
            log_dir.confirm_high_watermark(log.log().partition());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use ottla_log::storage::LogConfig;

    use super::*;
    use crate::partition::PartitionSpec;
    use crate::partition::testing::{Rig, batch, spec, until};
    use crate::storage::slow_disk::SlowDisk;

    #[actix::test]
    async fn each_log_of_a_batch_is_on_disk_when_it_is_reported_open() {
        let path = tempfile::tempdir().expect("a directory");
        let rig = Rig::real(path.path());
        let create = async |index| {
            let spec = spec("many", index);
            rig.open(spec.clone()).await;
            assert!(path.path().join(spec.partition.dir_name()).is_dir());
            rig.append(&spec.partition, 1, batch(1)).await.expect("appended");
        };
        futures_util::future::join_all((0..100).map(create)).await;
        rig.crash().await;
    }

    #[test]
    fn logs_are_fsynced_concurrently() {
        let dir = tempfile::tempdir().expect("a directory");
        actix_rt::System::new().block_on(async {
            let disk = SlowDisk::default();
            let rig = Rig::on(Arc::new(disk.clone()), dir.path());
            let log = Arc::new(LogConfig { flush_messages: 1, ..LogConfig::default() });
            let specs: Vec<_> = (0..8)
                .map(|index| PartitionSpec { log: Arc::clone(&log), ..spec("heavy", index) })
                .collect();
            for spec in &specs {
                rig.open(spec.clone()).await;
            }
            disk.syncs.set(true);
            let mut appends: Vec<_> =
                specs.iter().map(|spec| rig.append(&spec.partition, 1, batch(1))).collect();
            until(async || *disk.syncs.waiting.lock() == specs.len()).await;
            assert!(appends.iter_mut().all(|append| append.now_or_never().is_none()));
            disk.syncs.set(false);
            for append in appends {
                append.await.expect("appended");
            }
            assert!(rig.close().await);
        });
    }
}
