//! The disks of a simulated machine: a [`CrashDisk`] whose calls are traced, and which can be full
//! or fail.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use ottla_log::partition::AbortedTxn;
use ottla_log::storage::crash::{CrashDisk, Survival};
use ottla_log::storage::{
    Disk, DiskCall, DiskFile, DiskLayer, DiskSpace, FileCall, LogDir, OpenMode, Owner, names,
    read_partition_metadata,
};
use ottla_runtime::{SimulatedWorld, random};
use ottla_wire::base::{TopicId, TopicPartition};
use ottla_wire::record::{BatchIter, verify_crc};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::subscriber::NoSubscriber;

use crate::trace::Trace;

/// The errno of a failed disk.
const EIO: i32 = 5;
/// The errno of a file system that the kernel has made read-only after an error.
const EROFS: i32 = 30;

/// The disk size in bytes.
const TOTAL: u64 = 4 << 20;

/// The parent of the log directories.
pub(crate) const ROOT: &str = "/data";

/// The metadata directory, in runs that have a separate one.
pub(crate) const METADATA_DIR: &str = "/data/metadata";

/// How long a write must block a core for the broker to find the disk slow.
const STALL: Duration = Duration::from_millis(10);
/// The longest time that a disk call hangs.
pub(crate) const MAX_HANG: Duration = Duration::from_secs(20);

/// The intact batches of one replica, by base offset.
pub(crate) type Batches = BTreeMap<i64, Bytes>;

/// A `.log` file.
#[derive(Clone, Debug)]
pub(crate) struct SegmentFile {
    pub(crate) base: i64,
    pub(crate) path: PathBuf,
    pub(crate) content: Bytes,
}

impl SegmentFile {
    /// The intact batches, including those after a damaged range.
    pub(crate) fn batches(&self) -> Vec<(i64, Bytes)> {
        let (mut batches, mut position, mut next) = (Vec::new(), 0, self.base);
        while position < self.content.len() {
            let found = BatchIter::new(&self.content[position..]).next().and_then(Result::ok);
            let found = found.filter(|it| it.header.base_offset.0 >= next);
            let Some(batch) = found.filter(|it| verify_crc(it.bytes).is_ok()) else {
                position += 1;
                continue;
            };
            batches.push((batch.header.base_offset.0, self.content.slice_ref(batch.bytes)));
            (position, next) = (position + batch.bytes.len(), batch.header.next_offset().0);
        }
        batches
    }

    /// The offset after the last batch, also if a damaged header precedes it.
    fn end(&self) -> i64 {
        let end_of = |bytes: &[u8]| {
            let mut batches = BatchIter::new(bytes);
            batches.try_fold(self.base, |_, batch| Some(batch.ok()?.header.next_offset().0))
        };
        end_of(&self.content).or_else(|| end_of(&self.batches().last()?.1)).unwrap_or(self.base)
    }

    /// Whether every byte belongs to an intact batch.
    pub(crate) fn is_intact(&self) -> bool {
        self.batches().iter().map(|(_, batch)| batch.len()).sum::<usize>() == self.content.len()
    }
}

/// The file system of one machine. Clones share the same state.
#[derive(Clone)]
pub(crate) struct SimDisk {
    disk: CrashDisk,
    full: Arc<Mutex<Option<RemainingSpace>>>,
    /// Whether another program's files take nine tenths of the disk.
    is_nearly_full: Arc<Mutex<bool>>,
    /// Whether [`METADATA_DIR`] is full, and stays so whatever is freed in it.
    is_metadata_full: Arc<Mutex<bool>>,
    /// Whether each write to a replica's segment takes [`STALL`], and hangs on a worker thread.
    is_stalling: Arc<Mutex<bool>>,
    segment_opened: Arc<Notify>,
    /// How long an fsync of a future replica's segment takes, if it is slow.
    future_sync_time: Arc<Mutex<Option<Duration>>>,
    /// The directory of the replica whose next swap of segments fails.
    doomed_log: Arc<Mutex<Option<PathBuf>>>,
    swap_failed: Arc<Notify>,
    /// The segments of replicas that a broker has truncated since they were last taken.
    truncated: Arc<Mutex<Vec<PathBuf>>>,
    /// The failed directory, if any. All I/O below it fails.
    broken: Arc<Mutex<Option<PathBuf>>>,
    /// The directory, if any, below which files can be read, but not created or written.
    read_only: Arc<Mutex<Option<PathBuf>>>,
    /// By how many bits the broker's byte thresholds are shifted to the right.
    threshold_shift: u32,
    trace: Trace,
}

/// The remaining space on a full disk.
#[derive(Clone, Copy, Debug)]
struct RemainingSpace {
    free: u64,
    /// Whether the process that filled the disk also consumes any space that is freed.
    consumes_freed: bool,
}

impl SimDisk {
    pub(crate) fn new(trace: Trace) -> Self {
        Self {
            // retention takes the age of a segment without readable timestamps from its file
            disk: CrashDisk::dated(crate::START_TIME.wall_ms),
            full: Arc::default(),
            is_nearly_full: Arc::default(),
            is_metadata_full: Arc::default(),
            is_stalling: Arc::default(),
            segment_opened: Arc::default(),
            future_sync_time: Arc::default(),
            doomed_log: Arc::default(),
            swap_failed: Arc::default(),
            truncated: Arc::default(),
            broken: Arc::default(),
            read_only: Arc::default(),
            threshold_shift: 0,
            trace,
        }
    }

    /// Returns the same disk for a broker whose byte thresholds are shifted to the right.
    pub(crate) fn with_threshold_shift(&self, threshold_shift: u32) -> Self {
        Self { threshold_shift, ..self.clone() }
    }

    /// Simulates a crash and returns the disk as found afterwards. `self` is unusable from then on.
    pub(crate) fn restart(&self, survival: Survival) -> Self {
        Self { disk: self.disk.restart(survival), ..Self::new(self.trace.clone()) }
    }

    /// Like [`Self::restart`], but the machine keeps its boot id.
    pub(crate) fn remount(&self, survival: Survival) -> Self {
        Self { disk: self.disk.remount(survival), ..Self::new(self.trace.clone()) }
    }

    /// Returns an atomic snapshot of all files, including data that was not fsynced.
    pub(crate) fn backup(&self) -> Self {
        Self { disk: self.disk.copy(Survival::Written), ..Self::new(self.trace.clone()) }
    }

    /// Returns a copy made file by file, which a broker can tell from the original.
    pub(crate) fn copy_files(&self) -> Self {
        Self { disk: self.disk.copy_files(), ..Self::new(self.trace.clone()) }
    }

    /// Returns a snapshot in which the journals have been replayed, as a start would do it.
    pub(crate) fn replayed(&self) -> Self {
        let mut dirs = self.subdirs(Path::new(ROOT));
        dirs.retain(|dir| self.disk.exists(&dir.join(names::JOURNAL)).unwrap_or(false));
        if dirs.is_empty() {
            return self.clone();
        }
        let copy = self.backup();
        for dir in dirs {
            let Ok(Some(meta)) = LogDir::peek(&copy.disk, &dir) else { continue };
            let owner = Owner { node_id: meta.node_id, cluster_id: meta.cluster_id };
            let disk = Arc::new(copy.disk.clone());
            let open = || LogDir::open(disk, &dir, &owner, meta.directory_id, crate::START_TIME);
            // A directory that cannot be opened keeps what it has.
            drop(tracing::subscriber::with_default(NoSubscriber::new(), open));
        }
        copy
    }

    /// Returns a snapshot with what is certain to survive a power loss and the next replay.
    pub(crate) fn after_power_loss(&self) -> Self {
        Self { disk: self.disk.copy(Survival::Synced), ..Self::new(self.trace.clone()) }.replayed()
    }

    /// Returns the segments of replicas that a broker has truncated since the last call.
    pub(crate) fn take_truncated(&self) -> Vec<PathBuf> {
        std::mem::take(&mut self.truncated.lock())
    }

    /// Makes all that was written durable, as the kernel does by itself in time.
    pub(crate) fn write_back(&self) {
        self.disk.write_back();
    }

    /// Returns the paths of the subdirectories of `dir`.
    pub(crate) fn subdirs(&self, dir: &Path) -> Vec<PathBuf> {
        let entries = self.disk.list(dir).unwrap_or_default().into_iter();
        entries.filter(|entry| entry.is_dir).map(|entry| dir.join(entry.name)).collect()
    }

    /// Returns the paths of the files in `dir`.
    pub(crate) fn files(&self, dir: &Path) -> Vec<PathBuf> {
        let entries = self.disk.list(dir).unwrap_or_default().into_iter();
        entries.filter(|entry| !entry.is_dir).map(|entry| dir.join(entry.name)).collect()
    }

    /// Whether the log directory `dir` has the marker of a clean shutdown.
    pub(crate) fn is_closed_cleanly(&self, dir: &Path) -> bool {
        self.disk.exists(&dir.join(".kafka_cleanshutdown")).unwrap_or(false)
    }

    /// Whether `dir` holds the metadata log.
    pub(crate) fn has_metadata(&self, dir: &Path) -> bool {
        self.disk.exists(&dir.join(names::METADATA_LOG_DIR)).unwrap_or(false)
    }

    /// Returns the directory of each replica. The directories of future, deleted and stray replicas
    /// are left out: unlike the simulation's topics, they have a dot in their name.
    pub(crate) fn replicas(&self) -> Vec<(TopicPartition, PathBuf)> {
        let log_dirs = self.subdirs(Path::new(ROOT));
        let replica = |dir: PathBuf| {
            let name = dir.file_name()?.to_str()?;
            let (topic, index) = name.rsplit_once('-')?;
            let partition = TopicPartition::new(topic, index.parse().ok()?);
            (name != names::METADATA_LOG_DIR && !name.contains('.')).then_some((partition, dir))
        };
        log_dirs.iter().flat_map(|dir| self.subdirs(dir)).filter_map(replica).collect()
    }

    /// The topic id in the directory of a replica.
    pub(crate) fn topic_id(&self, log: &Path) -> Option<TopicId> {
        read_partition_metadata(&self.disk, log).ok().flatten()
    }

    /// Returns the directory of this machine's replica of `partition`, and of any obsolete copy.
    pub(crate) fn log_dirs(&self, partition: &TopicPartition) -> impl Iterator<Item = PathBuf> {
        let name = partition.dir_name();
        let places = self.subdirs(Path::new(ROOT)).into_iter().map(move |dir| dir.join(&name));
        places.filter(|dir| self.disk.exists(dir).unwrap_or(false))
    }

    /// Whether the directory `dir` holds a segment.
    pub(crate) fn holds_log(&self, dir: &Path) -> bool {
        self.disk.list(dir).unwrap_or_default().iter().any(|file| file.name.ends_with(".log"))
    }

    /// Returns the segment files of this machine's replica of `partition`, oldest first.
    pub(crate) fn segment_files(&self, partition: &TopicPartition) -> Vec<SegmentFile> {
        self.log_files(partition, str::is_empty)
    }

    /// Returns the replica's files whose name goes on after `.log` in a way that `is_wanted`.
    pub(crate) fn log_files(
        &self,
        partition: &TopicPartition,
        is_wanted: fn(&str) -> bool,
    ) -> Vec<SegmentFile> {
        let dirs = self.log_dirs(partition);
        let files = dirs.flat_map(|dir| {
            self.disk.list(&dir).unwrap_or_default().into_iter().filter_map(move |file| {
                let (base, _) = file.name.split_once(".log").filter(|(_, rest)| is_wanted(rest))?;
                let base = base.parse().ok()?;
                let path = dir.join(file.name);
                Some(SegmentFile { base, content: self.content(&path).ok()?.into(), path })
            })
        });
        files.collect()
    }

    /// Reads the intact batches of this machine's replica of `partition`. Those in quarantined
    /// files do not count, because no consumer gets them.
    pub(crate) fn batches(&self, partition: &TopicPartition) -> Batches {
        self.segment_files(partition).iter().flat_map(SegmentFile::batches).collect()
    }

    /// Returns the log end offset of this machine's replica of `partition`, if it has a segment.
    pub(crate) fn log_end(&self, partition: &TopicPartition) -> Option<i64> {
        let end_of = |dir: PathBuf| {
            let names = self.disk.list(&dir).ok()?.into_iter().map(|file| file.name);
            let last = names.filter(|name| name.ends_with(".log")).max()?;
            let (base, path) = (last.strip_suffix(".log")?.parse().ok()?, dir.join(&last));
            Some(SegmentFile { base, content: self.content(&path).ok()?.into(), path }.end())
        };
        let dirs = self.log_dirs(partition);
        dirs.filter_map(end_of).max()
    }

    /// Returns the base offset of the active segment of this machine's replica of `partition`.
    pub(crate) fn active_base(&self, partition: &TopicPartition) -> Option<i64> {
        let dirs = self.log_dirs(partition);
        let files = dirs.flat_map(|dir| self.disk.list(&dir).unwrap_or_default());
        files.filter_map(|file| file.name.strip_suffix(".log")?.parse().ok()).max()
    }

    /// Returns the entries of the transaction indexes of this machine's replica of `partition`.
    pub(crate) fn aborted_transactions(&self, partition: &TopicPartition) -> Vec<AbortedTxn> {
        let mut entries = Vec::new();
        for dir in self.log_dirs(partition) {
            let files = self.disk.list(&dir).unwrap_or_default();
            for file in files.iter().filter(|file| file.name.ends_with(".txnindex")) {
                let content = self.content(&dir.join(&file.name)).unwrap_or_default();
                entries.extend(content.chunks(AbortedTxn::SIZE).filter_map(AbortedTxn::decode));
            }
        }
        entries
    }

    /// Removes a directory durably.
    pub(crate) fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(dir)?;
        dir.parent().map_or(Ok(()), |parent| self.disk.sync_dir(parent))
    }

    /// Replaces a directory with its copy in `backup`; with an empty one if `backup` lacks it.
    pub(crate) fn replace_dir(&self, dir: &Path, backup: &Self) -> io::Result<()> {
        if self.disk.exists(dir)? {
            self.disk.remove_dir_all(dir)?;
        }
        self.disk.create_dir_all(dir)?;
        for entry in backup.disk.list(dir).unwrap_or_default() {
            let path = dir.join(entry.name);
            match entry.is_dir {
                true => self.replace_dir(&path, backup)?,
                false => self.restore(&path, &backup.content(&path)?)?,
            }
        }
        dir.parent().map_or(Ok(()), |parent| self.disk.sync_dir(parent))
    }

    /// Makes the disk full, or restores its free space.
    pub(crate) fn set_full(&self, is_full: bool) {
        let rest = || RemainingSpace { free: 0, consumes_freed: random().is_multiple_of(2) };
        *self.full.lock() = is_full.then(rest);
    }

    pub(crate) fn set_nearly_full(&self, is_nearly_full: bool) {
        *self.is_nearly_full.lock() = is_nearly_full;
    }

    pub(crate) fn set_metadata_full(&self, is_full: bool) {
        *self.is_metadata_full.lock() = is_full;
    }

    pub(crate) fn set_stalling(&self, is_stalling: bool) {
        *self.is_stalling.lock() = is_stalling;
    }

    /// Resolves once a broker's actors have opened a segment of a replica.
    pub(crate) async fn segment_opened(&self) {
        self.segment_opened.notified().await;
    }

    pub(crate) fn set_future_sync_time(&self, time: Option<Duration>) {
        *self.future_sync_time.lock() = time;
    }

    /// Resolves once the next swap of segments of `partition` has removed the old ones. All I/O of
    /// that replica fails from then on, so a kill at once leaves what one in mid-swap would.
    pub(crate) async fn fail_in_swap(&self, partition: &TopicPartition) {
        *self.doomed_log.lock() = self.log_dirs(partition).next();
        self.swap_failed.notified().await;
    }

    /// Empties the page cache of a running broker. That keeps reading its incarnation files, so
    /// they stay cached; a start that finds them evicted takes the volume for remounted.
    pub(crate) fn evict_pages(&self) {
        self.disk.evict_pages();
        for dir in self.subdirs(Path::new(ROOT)) {
            drop(self.content(&dir.join("ottla.incarnation")));
        }
    }

    /// Makes the disk of log directory `dir` fail, or repairs it with `None`.
    pub(crate) fn set_broken(&self, dir: Option<&str>) {
        *self.broken.lock() = dir.map(|name| Path::new(ROOT).join(name));
    }

    /// Makes the disk of log directory `dir` read-only, or repairs it with `None`.
    pub(crate) fn set_read_only(&self, dir: Option<&str>) {
        *self.read_only.lock() = dir.map(|name| Path::new(ROOT).join(name));
    }

    /// See [`CrashDisk::spoil_sector`].
    pub(crate) fn spoil_sector(&self, path: &Path, position: u64) -> io::Result<()> {
        self.disk.spoil_sector(path, position)
    }

    pub(crate) fn has_bad_sector(&self, path: &Path) -> bool {
        self.disk.has_bad_sector(path)
    }

    /// Returns the segment files of each partition of a topic, oldest first.
    pub(crate) fn segments(&self, topic: &str) -> Vec<Vec<PathBuf>> {
        let list = |dir: &Path| self.disk.list(dir).unwrap_or_default().into_iter();
        let root = Path::new(ROOT);
        let dirs = list(root).flat_map(|dir| {
            let dir = root.join(dir.name);
            list(&dir).map(|entry| dir.join(entry.name)).collect::<Vec<_>>()
        });
        let is_of_topic = |dir: &PathBuf| {
            let name = dir.file_name().and_then(|name| name.to_str());
            name.and_then(|name| name.rsplit_once('-')).is_some_and(|(name, _)| name == topic)
        };
        let segments = dirs.filter(is_of_topic).map(|dir| {
            let files = list(&dir).filter(|file| file.name.ends_with(".log") && file.len > 0);
            files.map(|file| dir.join(file.name)).collect()
        });
        segments.collect()
    }

    /// Whether a partition has a future replica, that is, it is moving to another log directory.
    pub(crate) fn is_moving(&self, log: &Path) -> bool {
        let list = |dir: &Path| self.disk.list(dir).unwrap_or_default().into_iter();
        let copies = list(Path::new(ROOT)).flat_map(|dir| list(&Path::new(ROOT).join(dir.name)));
        let mut copied = copies.filter_map(|entry| names::partition_of_future(&entry.name));
        copied.any(|partition| log.file_name().is_some_and(|name| *name == *partition.dir_name()))
    }

    /// Whether the broker has marked every log directory as recovered from the last power loss.
    pub(crate) fn is_recovered(&self) -> bool {
        let now = self.disk.boot_id().map(String::into_bytes);
        let dirs = self.disk.list(Path::new(ROOT)).unwrap_or_default();
        dirs.into_iter()
            .all(|dir| self.content(&Path::new(ROOT).join(dir.name).join(".boot")).ok() == now)
    }

    /// Picks a bit to corrupt near position `bit` of a segment file. A bit that no checksum covers
    /// moves eight bytes on. So no base offset changes, which the broker cannot always detect. A
    /// leader epoch may, and the broker must notice that it contradicts the checkpoint.
    pub(crate) fn detectable_bit(&self, path: &Path, bit: u64) -> io::Result<u64> {
        let content = self.content(path)?;
        let (mut start, wanted) = (0, usize::try_from(bit).unwrap_or(0) / 8 % content.len().max(1));
        while let Some(length) = content.get(start + 8..).and_then(<[u8]>::first_chunk) {
            let length = usize::try_from(i32::from_be_bytes(*length)).unwrap_or(0);
            if (start..start + 8).contains(&wanted) || (start + 12..start + 16).contains(&wanted) {
                return Ok((wanted as u64 + 8) * 8 + bit % 8);
            }
            start += 12 + length;
        }
        Ok(wanted as u64 * 8 + bit % 8)
    }

    /// Returns the content of a file.
    pub(crate) fn content(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.disk.content(path)
    }

    /// Flips one bit of a file.
    pub(crate) fn flip(&self, path: &Path, bit: u64) -> io::Result<()> {
        let file = self.disk.open(path, OpenMode::Write)?;
        let mut byte = [0];
        let position = bit / 8 % file.len()?.max(1);
        file.read_at(&mut byte, position)?;
        byte[0] ^= 1 << (bit % 8);
        file.write_at(&[IoSlice::new(&byte)], position)?;
        file.sync_data()
    }

    /// Removes a file and returns its content.
    pub(crate) fn take(&self, path: &Path) -> io::Result<Vec<u8>> {
        let content = self.content(path)?;
        self.disk.remove_file(path)?;
        path.parent().map_or(Ok(()), |dir| self.disk.sync_dir(dir))?;
        Ok(content)
    }

    /// Restores a removed file.
    pub(crate) fn restore(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let file = self.disk.open(path, OpenMode::Create)?;
        file.write_at(&[IoSlice::new(content)], 0)?;
        file.sync_data()?;
        path.parent().map_or(Ok(()), |dir| self.disk.sync_dir(dir))
    }

    /// Allocates space for `bytes` at `path`, or fails if the disk is full or read-only.
    fn allocate(&self, path: &Path, bytes: u64) -> io::Result<()> {
        if self.read_only.lock().as_ref().is_some_and(|dir| path.starts_with(dir)) {
            return Err(io::Error::from_raw_os_error(EROFS));
        }
        if *self.is_metadata_full.lock() && path.starts_with(METADATA_DIR) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut full = self.full.lock();
        let Some(rest) = &mut *full else { return Ok(()) };
        let left = rest.free.checked_sub(bytes.max(1));
        rest.free = left.ok_or(io::ErrorKind::StorageFull)?;
        Ok(())
    }

    fn check_failed(&self, path: &Path) -> io::Result<()> {
        let is_broken = self.broken.lock().as_ref().is_some_and(|dir| path.starts_with(dir));
        if is_broken { Err(io::Error::from_raw_os_error(EIO)) } else { Ok(()) }
    }

    fn note(&self, what: &str, path: &Path) {
        self.trace.note(what, 0, path.as_os_str().as_encoded_bytes());
    }
}

fn is_replica_segment(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "log")
        && !path.parent().is_some_and(|dir| dir.ends_with(names::METADATA_LOG_DIR))
}

fn is_future_segment(path: &Path) -> bool {
    let dir = path.parent().and_then(|dir| dir.file_name()?.to_str());
    is_replica_segment(path) && dir.and_then(names::partition_of_future).is_some()
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimDisk")
    }
}

impl DiskLayer for SimDisk {
    fn inner(&self) -> &dyn Disk {
        &self.disk
    }

    fn before(&self, call: DiskCall<'_>) -> io::Result<()> {
        if let DiskCall::Rename(from, _) = call
            && from.extension().is_some_and(|it| it == "swap")
            && let Some(log) = self.doomed_log.lock().take_if(|log| from.starts_with(log))
        {
            *self.broken.lock() = Some(log);
            self.swap_failed.notify_one();
        }
        self.check_failed(call.path())?;
        // the inspection that precedes the actors runs on no machine's clock
        if matches!(call, DiskCall::Open(path, _) if is_replica_segment(path))
            && SimulatedWorld::machine() != 0
        {
            self.segment_opened.notify_one();
        }
        match call {
            DiskCall::CreateDir(dir) => {
                self.note("mkdir", dir);
                self.allocate(dir, 0)?;
            }
            DiskCall::Open(path, OpenMode::Create | OpenMode::Truncate) => {
                self.note("create", path);
                if self.disk.stat(path)?.is_none() {
                    self.allocate(path, 0)?;
                }
            }
            DiskCall::Rename(_, to) => self.note("rename", to),
            DiskCall::RemoveFile(path) => self.note("remove", path),
            DiskCall::RemoveDir(dir) => self.note("rmdir", dir),
            _ => {}
        }
        Ok(())
    }

    fn before_file(&self, path: &Path, file: &dyn DiskFile, call: FileCall<'_>) -> io::Result<()> {
        self.check_failed(path)?;
        match call {
            FileCall::Write(bufs, position) => {
                for buf in bufs {
                    self.trace.note("write", position, buf);
                }
                self.allocate(path, bufs.iter().map(|buf| buf.len() as u64).sum())?;
                if *self.is_stalling.lock() && is_replica_segment(path) {
                    // the first poll moves the clock, here for all machines
                    tokio::time::advance(STALL).now_or_never();
                    SimulatedWorld::hang_work(MAX_HANG);
                }
            }
            FileCall::SetLen(len) => {
                self.trace.note("cut", len, &[]);
                let freed = file.len()?.saturating_sub(len);
                if freed > 0 && is_replica_segment(path) {
                    self.truncated.lock().push(path.to_owned());
                }
                if let Some(rest) = self.full.lock().as_mut().filter(|rest| !rest.consumes_freed) {
                    rest.free += freed;
                }
            }
            FileCall::Sync => {
                self.trace.note("sync", 0, &[]);
                if let Some(time) = self.future_sync_time.lock().filter(|_| is_future_segment(path))
                {
                    SimulatedWorld::hang_work(time);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn space(&self, _: &Path) -> Option<DiskSpace> {
        let free = if *self.is_nearly_full.lock() { TOTAL / 10 } else { TOTAL };
        let free = self.full.lock().map_or(free, |rest| rest.free);
        Some(DiskSpace { free, total: TOTAL })
    }

    fn scaled(&self, threshold: u64) -> u64 {
        (threshold >> self.threshold_shift).max(1)
    }

    fn dirty_allowance(&self) -> u64 {
        // small enough that a slow disk throttles appends
        64 << 10
    }
}
