//! Tests of logs whose files were moved elsewhere and replaced with symbolic links.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_wire::base::{LeaderEpoch, Offset, Tick, TopicPartition};
use ottla_wire::record::{BatchBuilder, Compression};
use tempfile::TempDir;
use uuid::Uuid;

use super::*;
use crate::storage::start::{StartupSettings, inspect};
use crate::storage::{
    Disk, LogConfig, LogDir, OpenLog, OpenMode, Owner, PartitionLog, PartitionLogRules, RealDisk,
    ScratchDisk, StorageError, TruncationReason,
};

const NOW: Tick = Tick { monotonic_ms: 1_000, wall_ms: 1_000 };
const END: Offset = Offset(6);
const FIRST: &str = "t-0/00000000000000000000.log";
const ACTIVE: &str = "t-0/00000000000000000004.log";

/// A log directory, `logs`, with a log of three segments that was not closed.
struct Site(TempDir);

impl Site {
    fn new() -> Self {
        let site = Self(tempfile::tempdir().unwrap());
        let (dir, mut log) = site.open().unwrap();
        for offset in 0..END.0 {
            let mut batch = BatchBuilder::new();
            batch.push(NOW.wall_ms, None, Some(b"value"), &[]);
            let batch = batch.build(Offset(offset), LeaderEpoch(0), Compression::None);
            log.append_as_follower(NOW, &batch).unwrap();
        }
        dir.update_log_checkpoints(log.log());
        dir.write_checkpoints().unwrap();
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("logs").join(name)
    }

    fn open(&self) -> Result<(LogDir, PartitionLog), StorageError> {
        let owner = Owner { node_id: 1, cluster_id: "AAAAAAAAAAAAAAAAAAAAAA".to_owned() };
        let dir = LogDir::open(Arc::new(ScratchDisk), &self.path(""), &owner, Uuid::max(), NOW)?;
        let partition = TopicPartition::new("t", 0);
        let open = OpenLog {
            env: dir.env().clone(),
            dir: &dir.partition_dir(&partition),
            state: dir.state_of(&partition),
            partition,
            config: Arc::new(LogConfig { segment_bytes: 150, ..LogConfig::default() }),
            now: NOW,
            progress: dir.progress(),
        };
        let rules = PartitionLogRules { validation: Arc::default(), producer_expiration_ms: 1 };
        let log = PartitionLog::open(&open, rules)?.0;
        Ok((dir, log))
    }

    /// Moves a file or directory out of the log directory, leaves a link, and returns its target.
    fn move_away(&self, name: &str) -> PathBuf {
        let target = self.0.path().join(name.replace('/', "+"));
        fs::rename(self.path(name), &target).unwrap();
        symlink(&target, self.path(name)).unwrap();
        target
    }

    fn inspect(&self) -> Result<(), StorageError> {
        let log_dirs = vec![self.path("")];
        let settings = StartupSettings { node_id: 1, log_dirs, ..StartupSettings::default() };
        inspect(&RealDisk, &settings).map(drop)
    }
}

fn records(log: &mut PartitionLog) -> Vec<u8> {
    let read = |offset| log.read(Offset(offset), 1, END).unwrap().read_to_vec().unwrap();
    (0..END.0).flat_map(read).collect()
}

#[test]
fn linked_segments_are_served_and_truncated_and_their_targets_outlive_retention() {
    let site = Site::new();
    let expected = records(&mut site.open().unwrap().1);
    let [first, active] = [FIRST, ACTIVE].map(|name| site.move_away(name));
    let size = |path: &Path| fs::metadata(path).unwrap().len();
    let full = size(&active);
    let (dir, mut log) = site.open().unwrap();
    assert_eq!(records(&mut log), expected);
    assert!(log.log().damage().is_empty());

    log.truncate_in(&dir, NOW, Offset(5), TruncationReason::Diverged).unwrap();
    assert_eq!(size(&active), full / 2);
    let flushed = log.take_flush_job(NOW).unwrap().unwrap().run().unwrap();
    log.flushed(flushed);
    log.advance_log_start(Offset(2)).unwrap();
    assert_eq!(log.apply_retention(NOW, Offset(5)).unwrap().segments, 1);
    log.take_deletions(NOW.plus_ms(60_000)).unwrap().run().unwrap();
    assert!(!site.path(FIRST).is_symlink());
    assert_eq!(size(&first), full);
}

#[test]
fn a_linked_partition_directory_is_served_and_outlives_its_topic() {
    let site = Site::new();
    let expected = records(&mut site.open().unwrap().1);
    let target = site.move_away("t-0");
    let (dir, mut log) = site.open().unwrap();
    assert_eq!(dir.partitions(), [TopicPartition::new("t", 0)]);
    assert_eq!(records(&mut log), expected);
    if RealDisk.syncs_file_system() {
        dir.sync_file_system().unwrap();
    }
    dir.delete_log(log.into_log(), Uuid::nil(), NOW).unwrap();
    dir.take_deletions(NOW.plus_ms(60_000)).unwrap().run().unwrap();
    assert!(RealDisk.list(dir.path()).unwrap().iter().all(|it| !it.name.starts_with("t-0")));
    assert!(target.is_dir());
}

#[test]
fn a_broken_link_is_neither_a_missing_nor_an_empty_log() {
    for name in [FIRST, ACTIVE, "t-0"] {
        let site = Site::new();
        let expected = records(&mut site.open().unwrap().1);
        let (target, unmounted) = (site.move_away(name), site.0.path().join("unmounted"));
        fs::rename(&target, &unmounted).unwrap();
        assert!(site.open().is_err(), "{name}");
        let segment = site.path(if name == "t-0" { FIRST } else { name });
        let error = RealDisk.open(&segment, OpenMode::Read).unwrap_err();
        assert_ne!(error.kind(), ErrorKind::NotFound);
        assert!(error.to_string().contains(target.to_str().unwrap()), "{error}");
        assert!(name != "t-0" || site.inspect().is_err());

        fs::rename(&unmounted, &target).unwrap();
        assert_eq!(records(&mut site.open().unwrap().1), expected, "{name}");
    }
}

#[test]
fn a_broken_link_that_no_log_needs_stops_nothing() {
    let site = Site::new();
    for name in ["backup-2024", "t-0/notes", "t-0/00000000000000000000.log.deleted"] {
        symlink("gone", site.path(name)).unwrap();
    }
    site.inspect().unwrap();
    assert_eq!(site.open().unwrap().1.log().log_end_offset(), END);
}
