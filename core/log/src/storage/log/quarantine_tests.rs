//! Tests that a truncation never destroys a record that may be committed: not through a crash at
//! any call, a full disk or a later truncation.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_wire::base::{LeaderEpoch, Offset, Tick, TopicId, TopicPartition};
use ottla_wire::record::{BatchBuilder, BatchIter, Compression, verify_crc};
use uuid::Uuid;

use crate::storage::check::{FindingKind, check_dir};
use crate::storage::crash::{CrashDisk, Fault, Survival};
use crate::storage::names::{self, FileKind};
use crate::storage::relocation::{FutureLog, FutureLogSpec};
use crate::storage::{
    AppendContext, AppendOrigin, Checkpoint, Disk, DiskLayer, DiskSpace, FreeSpaceConfig,
    LogConfig, LogDir, OpenLog, Owner, PartitionLog, PartitionLogRules, RecoveryProgress,
    StorageError, Truncation, TruncationReason,
};

const HOME: &str = "/logs/t-0";
/// The log end offset of a filled log: twelve batches of two records, in four segments.
const END: i64 = 24;

fn now() -> Tick {
    Tick::at(1_000)
}

fn partition() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn config() -> Arc<LogConfig> {
    Arc::new(LogConfig { segment_bytes: 300, retention_ms: -1, ..LogConfig::default() })
}

fn rules() -> PartitionLogRules {
    PartitionLogRules { validation: Arc::default(), producer_expiration_ms: 86_400_000 }
}

fn below(high_watermark: i64) -> Truncation {
    Truncation { high_watermark: Offset(high_watermark), ..TruncationReason::Diverged.into() }
}

fn open_dir(disk: &(impl Disk + Clone), path: &str) -> LogDir {
    let owner = Owner { node_id: 1, cluster_id: "AAAAAAAAAAAAAAAAAAAAAA".to_owned() };
    let id = Uuid::from_u128(path.len() as u128);
    LogDir::open(Arc::new(disk.clone()), Path::new(path), &owner, id, now()).expect("opens")
}

struct Replica {
    dir: LogDir,
    log: PartitionLog,
}

impl Replica {
    fn open(disk: &CrashDisk) -> Self {
        Self::in_dir(open_dir(disk, "/logs"))
    }

    fn in_dir(dir: LogDir) -> Self {
        let open = OpenLog {
            env: dir.env().clone(),
            dir: Path::new(HOME),
            partition: partition(),
            config: config(),
            state: dir.state_of(&partition()),
            now: now(),
            progress: &RecoveryProgress::default(),
        };
        Self { log: PartitionLog::open(&open, rules()).expect("opens").0, dir }
    }

    fn filled(disk: &CrashDisk) -> Self {
        let mut replica = Self::open(disk);
        replica.fill(1);
        assert_eq!(replica.log.log().segment_count(), 4);
        replica
    }

    /// Appends up to [`END`] in a leader epoch, and syncs.
    fn fill(&mut self, epoch: i32) {
        self.append(epoch, END);
        if let Some(job) = self.log.take_flush_job(now()).expect("a job") {
            self.log.flushed(job.run().expect("synced"));
        }
        self.dir.update_log_checkpoints(self.log.log());
        self.dir.write_checkpoints().expect("written");
    }

    fn append(&mut self, epoch: i32, end: i64) {
        while self.end() < end {
            let mut batch = BatchBuilder::new();
            for _ in 0..2 {
                batch.push(1_000, None, Some(b"some value"), &[]);
            }
            let batch = batch.build(Offset(0), LeaderEpoch::NONE, Compression::None);
            let context = AppendContext::new(LeaderEpoch(epoch), AppendOrigin::Client);
            self.log.append_as_leader(now(), batch, context).expect("appended");
        }
    }

    fn end(&self) -> i64 {
        self.log.log().log_end_offset().0
    }

    fn apply(&mut self, cut: Cut, cause: Truncation) -> Result<(), StorageError> {
        match cut {
            Cut::To(at) => self.log.truncate_in(&self.dir, now(), Offset(at), cause).map(drop),
            Cut::Fully(at) => {
                self.log.truncate_fully_and_start_at(&self.dir, now(), Offset(at), cause)
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Cut {
    To(i64),
    Fully(i64),
}

/// Truncations inside a segment, at the base of one, and of everything.
const CUTS: [Cut; 7] =
    [Cut::To(0), Cut::To(6), Cut::To(8), Cut::To(22), Cut::Fully(0), Cut::Fully(6), Cut::Fully(8)];

impl Cut {
    fn offset(self) -> i64 {
        let (Self::To(at) | Self::Fully(at)) = self;
        at
    }
}

/// The content of each file of a kind in `dir`.
fn files(disk: &CrashDisk, dir: &str, kind: fn(FileKind) -> bool) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = disk.list(Path::new(dir)).expect("listed").into_iter();
    let paths = entries.filter(|it| kind(names::classify(&it.name)));
    let read = |path: PathBuf| {
        let content = disk.read_small(&path, 1 << 20).expect("read").expect("there");
        (path, content)
    };
    paths.map(|it| read(Path::new(dir).join(it.name))).collect()
}

fn kept(disk: &CrashDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    files(disk, HOME, |kind| matches!(kind, FileKind::Aside(_) | FileKind::Pending(_)))
}

fn segments(disk: &CrashDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    files(disk, HOME, |kind| matches!(kind, FileKind::Log(_)))
}

/// The offsets in these files, which must hold only whole and valid batches.
fn offsets(files: &BTreeMap<PathBuf, Vec<u8>>) -> Vec<i64> {
    let batches = files.values().flat_map(|bytes| BatchIter::new(bytes));
    let of_batches = batches.map(|batch| batch.expect("a whole batch")).flat_map(|batch| {
        verify_crc(batch.bytes).expect("a valid batch");
        batch.header.base_offset.0..batch.header.next_offset().0
    });
    of_batches.collect()
}

fn assert_nothing_lost(disk: &CrashDisk, cut: Cut, context: &str) {
    let found = [offsets(&segments(disk)), offsets(&kept(disk))].concat();
    let lost: Vec<i64> = (cut.offset()..END).filter(|offset| !found.contains(offset)).collect();
    assert!(lost.is_empty(), "{cut:?}, {context}: lost {lost:?}");
}

#[test]
fn a_committed_tail_is_kept_and_the_log_goes_on() {
    for cut in CUTS {
        let disk = CrashDisk::new();
        let mut replica = Replica::open(&disk);
        // Nothing is synced yet, so the truncation has to make the whole tail durable.
        replica.append(1, END);
        disk.sync_dir(Path::new("/logs")).expect("synced");
        replica.apply(cut, below(cut.offset() + 1)).expect("truncated");
        assert_eq!(replica.end(), cut.offset());
        let tail: Vec<i64> = (cut.offset()..END).collect();
        assert_eq!(offsets(&kept(&disk.copy(Survival::Synced))), tail, "{cut:?}");

        replica.fill(2);
        let disk = disk.restart(Survival::Synced);
        assert_eq!(Replica::open(&disk).end(), END);
        assert!(offsets(&segments(&disk)).ends_with(&tail), "{cut:?}: new records are lost");
        assert_eq!(offsets(&kept(&disk)), tail);
    }
}

#[test]
fn uncommitted_and_deleted_records_leave_no_file() {
    for cut in CUTS.into_iter().chain([Cut::Fully(END), Cut::Fully(100)]) {
        let disk = CrashDisk::new();
        Replica::filled(&disk).apply(cut, below(cut.offset())).expect("truncated");
        assert!(kept(&disk).is_empty(), "{cut:?}");
    }
    let disk = CrashDisk::new();
    let mut replica = Replica::filled(&disk);
    replica.log.advance_log_start(Offset(14)).expect("deleted");
    replica.apply(Cut::To(2), below(END)).expect("truncated");
    assert_eq!(offsets(&kept(&disk)), (14..END).collect::<Vec<_>>());
}

#[test]
fn no_fault_at_any_call_loses_a_record() {
    let faults = [Fault::PowerLoss, Fault::NoSpace, Fault::Error];
    for (cut, fault) in CUTS.into_iter().flat_map(|cut| faults.map(|fault| (cut, fault))) {
        for call in 0.. {
            let disk = CrashDisk::new();
            let mut replica = Replica::filled(&disk);
            let at = disk.calls() + call;
            disk.fault_at(at, fault);
            let result = replica.apply(cut, below(END));
            if disk.calls() <= at {
                assert!(result.is_ok() && call > 5, "{cut:?} made {call} calls: {result:?}");
                break;
            }
            let random = (0..4).map(Survival::Random);
            for survival in [Survival::Written, Survival::Synced].into_iter().chain(random) {
                let context = format!("{fault:?} at call {call}, {survival:?}");
                let disk = disk.copy(survival);
                let mut replica = Replica::open(&disk);
                assert_nothing_lost(&disk, cut, &context);
                replica.apply(cut, below(END)).expect(&context);
                assert_nothing_lost(&disk, cut, &context);
            }
        }
    }
}

#[test]
fn a_second_truncation_replaces_no_kept_file() {
    let disk = CrashDisk::new();
    let mut replica = Replica::filled(&disk);
    for (round, epoch) in (1..4).zip(2..) {
        let before = kept(&disk);
        replica.apply(Cut::To(8), below(END)).expect("truncated");
        let after = kept(&disk);
        assert!(before.iter().all(|(path, content)| after.get(path) == Some(content)));
        assert_eq!(offsets(&after).len(), round * 16);
        replica.fill(epoch);
    }
}

/// A disk that reports as much free space as the test says.
#[derive(Clone, Debug)]
struct SmallDisk(CrashDisk, Arc<parking_lot::Mutex<u64>>);

impl DiskLayer for SmallDisk {
    fn inner(&self) -> &dyn Disk {
        &self.0
    }

    fn space(&self, _: &Path) -> Option<DiskSpace> {
        Some(DiskSpace { free: *self.1.lock(), total: 1 << 30 })
    }
}

#[test]
fn a_full_disk_delays_the_truncation() {
    let disk = SmallDisk(CrashDisk::new(), Arc::new((1 << 20).into()));
    let mut dir = open_dir(&disk, "/logs");
    dir.enable_space_guard(FreeSpaceConfig { min_free: 1_000, reserve: 0 });
    let mut replica = Replica::in_dir(dir);
    replica.fill(1);
    let before = segments(&disk.0);

    *disk.1.lock() = 1_050;
    let error = replica.apply(Cut::To(8), below(END)).expect_err("the copy does not fit");
    assert!(error.may_pass() && error.to_string().contains("no room"), "{error}");

    // Simulate another program filling the disk just as the `.aside` copy is written. That write is
    // the fourth disk call, after two syncs and a create.
    *disk.1.lock() = 1 << 20;
    disk.0.fault_at(disk.0.calls() + 3, Fault::NoSpace);
    let error = replica.apply(Cut::To(8), below(END)).expect_err("the write fails");
    assert!(error.may_pass() && error.to_string().contains(".aside"), "{error}");
    assert_eq!((replica.end(), segments(&disk.0)), (END, before));
    assert!(files(&disk.0, HOME, |kind| kind == FileKind::Deleted).is_empty(), "a partial copy");

    replica.apply(Cut::To(8), below(END)).expect("there is room now");
    assert_eq!(offsets(&kept(&disk.0)), (8..END).collect::<Vec<_>>());
}

#[test]
fn the_check_names_a_kept_file_while_the_directory_is_in_use() {
    let disk = CrashDisk::new();
    let mut replica = Replica::filled(&disk);
    replica.apply(Cut::To(21), below(END)).expect("truncated");
    let findings = check_dir(&disk, Path::new("/logs")).findings;
    assert!(findings.iter().any(|it| matches!(it.kind, FindingKind::InUse)));
    let found = findings.iter().find(|it| matches!(it.kind, FindingKind::Quarantined { .. }));
    let found = found.expect("a finding");
    let file = format!("{HOME}/00000000000000000020.log.aside");
    assert_eq!(found.path, Path::new(&file));
    assert!(found.kind.to_string().starts_with("offsets 20 to 23 "), "{}", found.kind);
    assert!(found.kind.advice().ends_with(&format!("dump-log --print-data-log --files {file}")));
}

#[test]
fn kept_files_move_to_another_log_directory_with_their_log() {
    let disk = CrashDisk::new();
    let mut replica = Replica::filled(&disk);
    replica.apply(Cut::To(8), below(END)).expect("truncated");
    let (partition, topic_id) = (&partition(), TopicId::from_u128(5));
    let spec = FutureLogSpec { partition, topic_id, config: config(), rules: rules() };
    let target = Arc::new(open_dir(&disk, "/other"));
    let future = FutureLog::open(&target, spec, None, now(), Uuid::from_u128(9)).expect("opens");
    future.promote(&mut replica.log, &replica.dir, None, now()).expect("moved");
    let disk = disk.restart(Survival::Synced);
    let moved = files(&disk, "/other/t-0", |kind| matches!(kind, FileKind::Aside(_)));
    assert_eq!(offsets(&moved), (8..END).collect::<Vec<_>>());
}

#[test]
fn only_a_confirmed_high_watermark_is_trusted_after_a_restart() {
    let mut disk = CrashDisk::new();
    drop(Replica::filled(&disk));
    // Each step is one broker run: whether its start trusts the checkpointed high watermark, and
    // whether it ends in a crash or in a clean shutdown with the high watermark confirmed or
    // unconfirmed.
    let (confirmed, unconfirmed, crash) = (Some(true), Some(false), None);
    let steps = [
        (false, confirmed),
        (true, unconfirmed),
        (false, unconfirmed),
        (false, confirmed),
        (true, crash),
        (false, crash),
    ];
    for (step, (trusted, ending)) in steps.into_iter().enumerate() {
        let dir = Replica::open(&disk).dir;
        assert_eq!(dir.take_high_watermark_confirmation(&partition()), trusted, "step {step}");
        assert!(!dir.take_high_watermark_confirmation(&partition()), "the log was reopened");
        dir.update_checkpoint(Checkpoint::HighWatermark, &partition(), Some(Offset(4)));
        dir.write_checkpoints().expect("written");
        if ending == confirmed {
            dir.confirm_high_watermark(&partition());
        }
        if ending != crash {
            let log = Replica::in_dir(dir);
            log.dir.update_log_checkpoints(log.log.log());
            log.dir.mark_clean(1).expect("marked");
        }
        disk = disk.restart(Survival::Synced);
    }
}
