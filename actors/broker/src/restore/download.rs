//! Copies logs from the bucket to the log directories, one after the other. Reading, writing and
//! syncing overlap, each within a fixed limit.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, RemoteHandle};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use ottla_bucket::{Extent, PackId};
use ottla_log::storage::LogDir;
use ottla_remote::{Bucket, BucketError};
use ottla_runtime::{blocking, spawn};

use super::RestoreError;
use super::damage::{Gap, LostExtent};
use super::plan::PlannedLog;
use super::writer::LogWriter;

/// No further read starts while this many bytes are requested and not yet taken.
const READ_AHEAD_BYTES: u64 = 24 << 20;
/// The most reads in flight. Small extents need many to hide the store's latency.
const MAX_READS: usize = 64;
/// The most write-backs and fsyncs in flight.
const MAX_SYNCS: usize = 8;
/// With at least this many logs, each file system is synced once instead of each file.
const SYNCFS_THRESHOLD: usize = 1_000;

/// What a download has left out.
pub(super) struct Skipped {
    /// In the order of the partitions.
    pub(super) gaps: Vec<Gap>,
    /// The packs that exist, but are damaged.
    pub(super) damaged_packs: BTreeSet<PackId>,
}

/// Writes `logs` durably.
pub(super) async fn download(
    bucket: &Bucket,
    mut logs: Vec<PlannedLog>,
    dirs: &[Arc<LogDir>],
    skips_damage: bool,
    progress: &mut dyn FnMut(u64),
) -> Result<Skipped, RestoreError> {
    logs.sort_by_cached_key(|log| Reverse(log.bytes()));
    let places = place(&logs, dirs)?;
    let syncs_at_once =
        logs.len() >= SYNCFS_THRESHOLD && dirs.iter().all(|dir| dir.env().disk.syncs_file_system());
    let waiting = logs.iter().flat_map(PlannedLog::extents).copied().collect();
    let mut reader = Reader { bucket, waiting, reads: VecDeque::new(), bytes: 0 };
    let mut syncs = Syncs::default();
    let mut gaps = Vec::new();
    let mut damaged_packs = BTreeSet::new();
    let copy = async {
        for (log, dir) in logs.into_iter().zip(places) {
            let extents = log.extents().to_vec();
            let saved = Arc::clone(&log.saved);
            let partition = log.spec.partition.clone();
            let mut writer = Box::new(LogWriter::new(log, dir));
            for extent in extents {
                match reader.next().await {
                    Ok(batches) => {
                        let append =
                            move || writer.append(&extent, &batches).map(|job| (writer, job));
                        let write_back;
                        (writer, write_back) = blocking(append).await??;
                        if let Some(job) = write_back {
                            syncs.start(move || Ok(job.run().map(drop)?)).await?;
                        }
                    }
                    Err(error) if !error.is_damage() => return Err(error.into()),
                    Err(cause) if skips_damage => {
                        if !matches!(cause, BucketError::Missing { .. }) {
                            damaged_packs.insert(extent.batches.pack);
                        }
                        let lost = LostExtent::examine(bucket, &saved, &extent, cause).await?;
                        writer = blocking(move || writer.skip(lost).map(|()| writer)).await??;
                    }
                    Err(cause) => {
                        return Err(RestoreError::Damaged { partition, cause: Box::new(cause) });
                    }
                }
                if let Some(gap) = writer.gaps().first().filter(|_| !skips_damage) {
                    let cause = Box::new(gap.cause.clone());
                    return Err(RestoreError::Damaged { partition, cause });
                }
                progress(extent.batches.length.into());
            }
            gaps.extend_from_slice(writer.gaps());
            syncs.start(move || writer.close(syncs_at_once)).await?;
        }
        Ok::<(), RestoreError>(())
    };
    let copied = copy.await;
    // The jobs hold the locks of the directories, which the next attempt needs.
    copied.and(syncs.finish().await)?;
    if syncs_at_once {
        let dirs = dirs.to_vec();
        blocking(move || dirs.iter().try_for_each(|dir| dir.sync_file_system())).await??;
    }
    gaps.sort_by(|a, b| a.partition.cmp(&b.partition));
    Ok(Skipped { gaps, damaged_packs })
}

/// Gives each log, largest first, the directory that has the fewest bytes so far. A log that is
/// partly written stays where it is.
fn place(logs: &[PlannedLog], dirs: &[Arc<LogDir>]) -> Result<Vec<Arc<LogDir>>, RestoreError> {
    let mut loads: Vec<_> = dirs.iter().map(|dir| Load { dir, total: 0, needed: 0 }).collect();
    for log in logs {
        if let Some(load) = log.written.and_then(|it| loads.get_mut(it.dir)) {
            load.total += log.total_bytes();
            load.needed += log.bytes();
        }
    }
    let mut places = Vec::new();
    for log in logs {
        let dir = log.written.and_then(|it| dirs.get(it.dir)).unwrap_or_else(|| {
            let emptiest = loads.iter_mut().min_by_key(|load| load.total);
            let load = emptiest.expect("a node has a log directory");
            load.total += log.bytes().max(1);
            load.needed += log.bytes();
            load.dir
        });
        places.push(Arc::clone(dir));
    }
    for Load { dir, needed, .. } in loads {
        if let Some(space) = dir.env().disk.space(dir.path()).filter(|it| it.free < needed) {
            return Err(RestoreError::Space { dir: dir.path().to_owned(), needed, space });
        }
    }
    Ok(places)
}

/// The bytes that a log directory is to hold.
struct Load<'a> {
    dir: &'a Arc<LogDir>,
    total: u64,
    /// Those that are not written yet.
    needed: u64,
}

/// Reads extents in order. Dropping it cancels its reads.
struct Reader<'a> {
    bucket: &'a Bucket,
    waiting: VecDeque<Extent>,
    reads: VecDeque<(Extent, RemoteHandle<Result<Bytes, BucketError>>)>,
    /// The size of `reads`.
    bytes: u64,
}

impl Reader<'_> {
    async fn next(&mut self) -> Result<Bytes, BucketError> {
        while self.bytes < READ_AHEAD_BYTES
            && self.reads.len() < MAX_READS
            && let Some(extent) = self.waiting.pop_front()
        {
            let bucket = self.bucket.clone();
            // Each read is a task, so that it goes on while the caller waits for the disk.
            let (task, read) = async move { bucket.read(&extent).await }.remote_handle();
            drop(spawn(task));
            self.reads.push_back((extent, read));
            self.bytes += u64::from(extent.batches.length);
        }
        let (extent, read) = self.reads.pop_front().expect("each extent is taken once");
        self.bytes -= u64::from(extent.batches.length);
        read.await
    }
}

/// The jobs that wait for the disk on worker threads.
#[derive(Default)]
struct Syncs(FuturesUnordered<BoxFuture<'static, Result<(), RestoreError>>>);

impl Syncs {
    async fn start(
        &mut self,
        job: impl FnOnce() -> Result<(), RestoreError> + Send + 'static,
    ) -> Result<(), RestoreError> {
        if self.0.len() >= MAX_SYNCS {
            self.0.next().await.transpose()?;
        }
        let running = blocking(job);
        self.0.push(Box::pin(async move { running.await? }));
        Ok(())
    }

    /// Waits for all jobs, also after one has failed.
    async fn finish(self) -> Result<(), RestoreError> {
        self.0.collect::<Vec<_>>().await.into_iter().collect()
    }
}
