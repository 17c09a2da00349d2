//! Tests of the check on intact and corrupted directories.

#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use std::cell::Cell;
use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_wire::base::{LeaderEpoch, Tick};
use ottla_wire::record::{BatchBuilder, BatchHeader, Compression};
use uuid::Uuid;

use super::*;
use crate::partition::{ProducerStates, encode_snapshot};
use crate::storage::{BatchMeta, EpochStart, Log, LogConfig, OpenMode, Owner, Problem, RealDisk};

/// A log directory with topic `t` of one partition: 100 batches of 2 records in several segments.
struct Fixture {
    dir: tempfile::TempDir,
    segments: Vec<Offset>,
}

impl Fixture {
    fn new(clean: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let owner = Owner { node_id: 1, cluster_id: "_kEcQe8aRgTnBkpKyQG8VQ".to_owned() };
        let disk = Arc::new(RealDisk);
        let opened =
            LogDir::open(disk, dir.path(), &owner, Uuid::from_u128(7), Tick::at(1)).unwrap();
        let partition = TopicPartition::new("t", 0);
        let config =
            LogConfig { segment_bytes: 8000, index_interval_bytes: 500, ..LogConfig::default() };
        let path = opened.partition_dir(&partition);
        let env = opened.env().clone();
        let mut log = Log::create(env, &path, partition, Arc::new(config), Tick::at(1)).unwrap();
        for at in 0..100 {
            append(&mut log, 1_000 + at);
        }
        let epoch = EpochStart { epoch: LeaderEpoch(3), start_offset: Offset::ZERO };
        log.write_leader_epochs(&[epoch]).unwrap();
        log.write_snapshot(Offset(200), &encode_snapshot(&ProducerStates::new(1_000))).unwrap();
        let segments = log.base_offsets().collect();
        if let Some(job) = log.close(Tick::at(2)).unwrap() {
            job.run().unwrap();
        }
        for which in Checkpoint::ALL.into_iter().filter(|which| *which != Checkpoint::LogStart) {
            opened.update_checkpoint(which, log.partition(), Some(log.log_end_offset()));
        }
        opened.write_checkpoints().unwrap();
        if clean {
            opened.mark_clean(-1).unwrap();
        }
        Self { dir, segments }
    }

    fn file(&self, base: Offset, suffix: &str) -> PathBuf {
        self.dir.path().join("t-0").join(names::segment_file(base, suffix))
    }

    fn write(&self, path: &Path, at: u64, bytes: &[u8]) {
        let file = RealDisk.open(path, OpenMode::Create).unwrap();
        file.write_at(&[IoSlice::new(bytes)], at).unwrap();
    }

    /// Runs the check and verifies that progress counts every byte once.
    fn check(&self) -> CheckReport {
        let read = Cell::new(0);
        let add = |bytes| read.set(read.get() + bytes);
        let checked = check_dir_with(&RealDisk, self.dir.path(), &add);
        assert_eq!(read.get(), segment_bytes(&RealDisk, self.dir.path()));
        assert!(read.get() >= checked.bytes && read.get() > 0);
        checked
    }
}

fn append(log: &mut Log, timestamp: i64) {
    let mut builder = BatchBuilder::new();
    builder.push(timestamp, None, Some(&[7; 100]), &[]);
    builder.push(timestamp, None, Some(&[8; 20]), &[]);
    let bytes = builder.build(log.log_end_offset(), LeaderEpoch(3), Compression::None);
    let meta = BatchMeta::from(&BatchHeader::parse(&bytes).unwrap());
    log.append(Tick::at(1), &bytes, &[meta]).unwrap();
}

fn errors(checked: &CheckReport) -> Vec<String> {
    let worth = checked.findings.iter().filter(|finding| finding.severity > Severity::Note);
    worth.map(|finding| format!("{}: {}", finding.severity.name(), finding.kind)).collect()
}

#[test]
fn a_closed_directory_is_intact() {
    let fixture = Fixture::new(true);
    let checked = fixture.check();
    assert!(checked.findings.is_empty(), "{:?}", checked.findings);
    assert_eq!(checked.meta.as_ref().map(|meta| meta.node_id), Some(1));
    assert_eq!(checked.partitions, [TopicPartition::new("t", 0)]);
    assert_eq!(checked.segments, fixture.segments.len() as u64);
    assert_eq!(checked.batches, 100);
    // The check changed nothing: the clean shutdown marker, which opening the directory would
    // remove, is still there.
    assert!(RealDisk.exists(&fixture.dir.path().join(CLEAN_SHUTDOWN)).unwrap());
}

#[test]
fn an_unclean_stop_is_no_damage() {
    let fixture = Fixture::new(false);
    let checked = fixture.check();
    assert!(matches!(checked.findings[..], [Finding { kind: FindingKind::Unclean, .. }]));
    let last = *fixture.segments.last().unwrap();
    let log = fixture.file(last, names::LOG);
    let len = RealDisk.stat(&log).unwrap().unwrap().len;
    fixture.write(&log, len, &[9; 30]);
    let torn = errors(&fixture.check());
    assert_eq!(
        torn,
        [format!(
            "warning: the file ends inside a batch at byte {len}; 30 bytes from there to the end"
        )]
    );
}

#[test]
fn damage_in_a_segment_is_found_where_it_is() {
    let fixture = Fixture::new(true);
    let first = fixture.file(fixture.segments[0], names::LOG);
    // Corrupt the records of the second batch.
    let batch =
        BatchHeader::parse(&RealDisk.read_small(&first, 1 << 20).unwrap().unwrap()).unwrap();
    let second = batch.size_in_bytes() as u64;
    fixture.write(&first, second + 90, &[0xff]);
    let checked = fixture.check();
    let FindingKind::Batches { position, problem, torn, .. } = checked.findings[0].kind else {
        panic!("{:?}", checked.findings)
    };
    assert_eq!((position, problem, torn), (second, Problem::Checksum, false));
    assert_eq!(checked.findings[0].severity, Severity::Error);
    assert_eq!(checked.findings[0].path, first);
}

#[test]
fn indexes_must_lead_to_their_batches() {
    let fixture = Fixture::new(true);
    let index = fixture.file(fixture.segments[0], names::INDEX);
    let good = RealDisk.read_small(&index, 1 << 20).unwrap().unwrap();
    assert!(good.len() >= 24, "too few entries to corrupt");
    // Shift the position of the second entry by one byte.
    let position = u32::from_be_bytes(good[12..16].try_into().unwrap()) + 1;
    fixture.write(&index, 12, &position.to_be_bytes());
    assert_eq!(errors(&fixture.check()), ["warning: entry 1 does not point to its batch"]);
    fixture.write(&index, 12, &good[..4]);
    let back = errors(&fixture.check());
    assert!(back[0].contains("index entries are out of order"), "{back:?}");
    RealDisk.remove_file(&index).unwrap();
    assert_eq!(errors(&fixture.check()), ["warning: the index is missing"]);
}

#[test]
fn segments_must_not_overlap_nor_vanish_under_a_checkpoint() {
    let fixture = Fixture::new(true);
    let [first, second] = fixture.segments[..2] else { panic!("two segments") };
    let copy = RealDisk.read_small(&fixture.file(first, names::LOG), 1 << 20).unwrap().unwrap();
    let between = Offset(second.0 - 2);
    fixture.write(&fixture.file(between, names::LOG), 0, &copy);
    let found = errors(&fixture.check());
    assert!(found[0].starts_with(&format!("error: starts at offset {between}")), "{found:?}");
    RealDisk.remove_file(&fixture.file(between, names::LOG)).unwrap();

    let last = *fixture.segments.last().unwrap();
    for suffix in [names::LOG, names::INDEX, names::TIME_INDEX] {
        RealDisk.remove_file(&fixture.file(last, suffix)).unwrap();
    }
    let found = errors(&fixture.check());
    let says = |text: &str| found.iter().any(|found| found.contains(text));
    assert!(says("has offset 200 for t-0"), "{found:?}");
    assert!(says("refers to offset 200, but the log ends at"), "{found:?}");
}

#[test]
fn a_gap_is_noted_only_where_the_cleaner_has_not_been() {
    let fixture = Fixture::new(true);
    for suffix in [names::LOG, names::INDEX, names::TIME_INDEX] {
        RealDisk.remove_file(&fixture.file(fixture.segments[1], suffix)).unwrap();
    }
    let is_gap = |finding: &Finding| matches!(finding.kind, FindingKind::OffsetGap { .. });
    assert!(!fixture.check().findings.iter().any(is_gap));
    RealDisk.remove_file(&fixture.dir.path().join(Checkpoint::Cleaner.file_name())).unwrap();
    assert!(fixture.check().findings.iter().any(is_gap));
}

#[test]
fn small_files_are_read_as_the_broker_reads_them() {
    let fixture = Fixture::new(true);
    let dir = fixture.dir.path();
    fixture.write(&dir.join("meta.properties"), 0, b"version=7\n#");
    fixture.write(&dir.join("replication-offset-checkpoint"), 0, b"x");
    fixture.write(&dir.join("t-0").join("leader-epoch-checkpoint"), 0, b"0\n9\n");
    fixture.write(&fixture.file(Offset(200), names::SNAPSHOT), 2, &[1, 2, 3]);
    let found = errors(&fixture.check());
    for part in ["meta.properties", "replication-offset", "leader-epoch", "snapshot is corrupt"] {
        assert!(found.iter().any(|found| found.contains(part)), "{part}: {found:?}");
    }
    let nowhere = check_dir(&RealDisk, &dir.join("nowhere"));
    assert_eq!(errors(&nowhere).len(), 1);
}

#[test]
fn a_locked_directory_is_reported() {
    let fixture = Fixture::new(true);
    let _held = RealDisk.lock(&fixture.dir.path().join(LOCK)).unwrap().unwrap();
    let checked = fixture.check();
    assert!(matches!(checked.findings[..], [Finding { kind: FindingKind::InUse, .. }]));
}

#[test]
fn an_unsynced_page_that_a_power_loss_took_is_left_to_recovery() {
    let fixture = Fixture::new(false);
    fixture.write(&fixture.file(fixture.segments[1], names::LOG), 0, &[0; 100]);
    let severities = || -> Vec<_> {
        let findings = fixture.check().findings.into_iter();
        findings
            .filter(|it| matches!(it.kind, FindingKind::Batches { .. }))
            .map(|it| it.severity)
            .collect()
    };
    fixture.write(&fixture.dir.path().join(".boot"), 0, b"earlier");
    assert_eq!(severities(), [Severity::Error], "below the recovery point");
    RealDisk.remove_file(&fixture.dir.path().join("recovery-point-offset-checkpoint")).unwrap();
    assert_eq!(severities(), [Severity::Warning]);
}

#[test]
fn corruption_torn_tails_and_gaps_are_distinguished() {
    let fixture = Fixture::new(true);
    let dir = fixture.dir.path().join("t-0");
    assert_eq!(find_corruption(&RealDisk, &dir.join("nowhere")).unwrap(), []);
    assert_eq!(find_corruption(&RealDisk, &dir).unwrap(), []);
    let [first, second, last] = fixture.segments[..] else { panic!("three segments") };
    let of = |base| fixture.file(base, names::LOG);
    let content = RealDisk.read_small(&of(first), 1 << 20).unwrap().unwrap();
    let size = BatchHeader::parse(&content).unwrap().size_in_bytes() as u64;

    // Corrupt the length field of the third batch.
    fixture.write(&of(first), 2 * size + 10, &[9]);
    // Truncate the very last batch.
    let file = RealDisk.open(&of(last), OpenMode::Write).unwrap();
    let len = file.len().unwrap();
    file.set_len(len - 1).unwrap();
    let lost = |path, position, bytes, problem, from: i64, next: Option<i64>| {
        let (from, next) = (Offset(from), next.map(Offset));
        LogCorruption { path, position, bytes, problem, from, next }
    };
    let torn = lost(of(last), len - size, size - 1, Problem::Truncated, 198, None);
    let found = find_corruption(&RealDisk, &dir).unwrap();
    let damaged = lost(of(first), 2 * size, size, Problem::Checksum, 4, Some(6));
    assert_eq!(found, [damaged.clone(), torn.clone()]);
    assert!(found[0].to_string().ends_with("offsets 4 to 5 cannot be read"), "{}", found[0]);
    assert!(found[1].to_string().ends_with("from offset 198 on can be read"), "{}", found[1]);

    RealDisk.remove_file(&of(second)).unwrap();
    let found = find_corruption(&RealDisk, &dir).unwrap();
    let missing = lost(of(last), 0, 0, Problem::Missing, second.0, Some(last.0));
    assert_eq!(found, [damaged, missing, torn]);
    assert_eq!(file.len().unwrap(), len - 1);
}

#[test]
fn only_a_separate_metadata_directory_needs_no_meta_properties() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join(METADATA_LOG_DIR)).unwrap();
    assert!(check_dir(&RealDisk, dir.path()).findings.is_empty());
    std::fs::create_dir(dir.path().join("t-0")).unwrap();
    let findings = check_dir(&RealDisk, dir.path()).findings;
    assert!(findings.iter().any(|it| matches!(it.kind, FindingKind::NoMeta)));
}
