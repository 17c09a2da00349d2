//! Tests of the journal on the crashing disk: power losses, stale entries, damage and failures.

#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use std::io::IoSlice;
use std::sync::Arc;

use ottla_wire::base::{LeaderEpoch, Tick};
use ottla_wire::record::{BatchBuilder, BatchIter, Compression};
use uuid::Uuid;

use super::*;
use crate::storage::TruncationReason::Diverged;
use crate::storage::check::{FindingKind, check_dir};
use crate::storage::crash::{CrashDisk, Fault, Survival};
use crate::storage::{
    LogConfig, OpenLog, Owner, PartitionLog, PartitionLogRules, write_partition_metadata,
};

const NOW: Tick = Tick { monotonic_ms: 1_000, wall_ms: 1_000 };
const ROOT: &str = "/logs";
const LOGS: usize = 3;
/// More groups than the smallest journal has room for.
const TWO_LAPS: usize = 32;

/// A log directory with the smallest journal, and a few logs in it.
struct Rig {
    disk: CrashDisk,
    dir: LogDir,
    logs: Vec<PartitionLog>,
}

fn topic_id() -> TopicId {
    TopicId::from_u128(9)
}

fn partition(index: usize) -> TopicPartition {
    TopicPartition::new("orders", i32::try_from(index).unwrap())
}

fn open_log(dir: &LogDir, index: usize) -> Result<PartitionLog, StorageError> {
    let partition = partition(index);
    let open = OpenLog {
        env: dir.env().clone(),
        dir: &dir.partition_dir(&partition),
        state: dir.state_of(&partition),
        partition: partition.clone(),
        config: Arc::new(LogConfig { fsync: true, segment_bytes: 2_000, ..LogConfig::default() }),
        now: NOW,
        progress: dir.progress(),
    };
    let rules = PartitionLogRules { validation: Arc::default(), producer_expiration_ms: 60_000 };
    if dir.has_partition_dir(&partition)? {
        return Ok(PartitionLog::open(&open, rules)?.0);
    }
    dir.clear_stale_checkpoints(&partition)?;
    let log = PartitionLog::create(&open, rules)?;
    write_partition_metadata(&*open.env.disk, open.dir, topic_id())?;
    Ok(log)
}

impl Rig {
    fn open(disk: &CrashDisk) -> Result<Self, StorageError> {
        let owner = Owner { node_id: 1, cluster_id: "AAAAAAAAAAAAAAAAAAAAAA".to_owned() };
        let (path, id) = (Path::new(ROOT), Uuid::from_u128(7));
        let mut dir = LogDir::open(Arc::new(disk.clone()), path, &owner, id, NOW)?;
        dir.journal.size = MIN_BYTES;
        let logs = (0..LOGS).map(|index| open_log(&dir, index)).collect::<Result<_, _>>()?;
        Ok(Self { disk: disk.clone(), dir, logs })
    }

    /// Each log has one synced record, and the journal is empty.
    fn new() -> Self {
        let mut rig = Self::open(&CrashDisk::new()).unwrap();
        rig.commit_to_all("first").unwrap();
        rig.dir.maintain_journal(0x5a17).unwrap();
        assert!(rig.dir.has_journal_room());
        rig
    }

    fn restart(&self, survival: Survival) -> Self {
        Self::open(&self.disk.restart(survival)).unwrap()
    }

    fn append(&mut self, index: usize, value: &str) -> Result<(), StorageError> {
        let log = &mut self.logs[index];
        let mut batch = BatchBuilder::new();
        batch.push(NOW.wall_ms, None, Some(value.as_bytes()), &[]);
        let batch = batch.build(log.log().log_end_offset(), LeaderEpoch(0), Compression::None);
        let appended = log.append_as_follower(NOW, &batch).map(drop);
        appended.map_err(|error| StorageError::io("append", Path::new(ROOT), io_error(error)))
    }

    /// Writes one group with the logs that qualify. Returns whether maintenance is due.
    fn write_group(&mut self) -> bool {
        let take = |(index, log): (usize, &mut PartitionLog)| {
            Some((index, (topic_id(), log.take_journal_job(NOW)?)))
        };
        let (indexes, jobs): (Vec<_>, _) =
            self.logs.iter_mut().enumerate().filter_map(take).unzip();
        let written = self.dir.write_journal(jobs);
        for (index, done) in indexes.into_iter().zip(written.flushed) {
            done.into_iter().for_each(|done| self.logs[index].flushed(done));
        }
        written.needs_maintenance
    }

    /// Flushes as the broker does: through the journal, and whatever that leaves by an fsync.
    fn flush(&mut self) -> Result<(), StorageError> {
        let needs_maintenance = self.write_group();
        for log in self.logs.iter_mut().filter(|log| !is_flushed(log)) {
            let job = log.take_records_flush_job(NOW)?.unwrap();
            log.flushed(job.run()?);
        }
        if needs_maintenance { self.dir.maintain_journal(0) } else { Ok(()) }
    }

    fn commit_to_all(&mut self, value: &str) -> Result<(), StorageError> {
        (0..LOGS).try_for_each(|index| self.append(index, value))?;
        self.flush()
    }

    fn flushed_offsets(&self) -> Vec<Offset> {
        self.logs.iter().map(|log| log.log().flushed_offset()).collect()
    }

    /// The value of each record of a log.
    fn values(&mut self, index: usize) -> Vec<String> {
        let (log, mut values) = (&mut self.logs[index], Vec::new());
        let (mut next, end) = (Offset::ZERO, log.log().log_end_offset());
        while next < end {
            let bytes = log.read(next, u32::MAX, end).unwrap().read_to_vec().unwrap();
            for batch in BatchIter::new(&bytes).map(Result::unwrap) {
                assert_eq!(batch.header.base_offset, next);
                next = batch.header.next_offset();
                // A batch of one short record ends with its value and a header count of zero.
                let value = &batch.bytes[VALUE_POSITION..batch.bytes.len() - 1];
                values.push(String::from_utf8(value.to_vec()).unwrap());
            }
        }
        values
    }

    fn has_journal(&self) -> bool {
        self.disk.exists(&self.dir.journal_path()).unwrap()
    }

    /// Durably overwrites a byte of the journal's block with that index.
    fn damage_block(&self, block: usize) {
        let file = self.disk.open(&self.dir.journal_path(), OpenMode::Write).unwrap();
        file.write_at(&[IoSlice::new(b"?")], (block * BLOCK + 5) as u64).unwrap();
        file.sync_data().unwrap();
    }
}

/// Where the value of a batch's only record starts, if that is short and has no key.
const VALUE_POSITION: usize = 67;

fn io_error(error: impl std::fmt::Display) -> io::Error {
    io::Error::other(error.to_string())
}

fn is_flushed(log: &PartitionLog) -> bool {
    log.log().flushed_offset() == log.log().log_end_offset()
}

fn numbered(rounds: usize) -> Vec<String> {
    let rounds = (0..rounds).map(|round| format!("round {round}"));
    std::iter::once("first".to_owned()).chain(rounds).collect()
}

#[test]
fn one_write_and_one_fsync_make_all_logs_durable() {
    let mut rig = Rig::new();
    (0..LOGS).for_each(|index| rig.append(index, "second").unwrap());
    let calls = rig.disk.calls();
    rig.flush().unwrap();
    assert_eq!(rig.disk.calls() - calls, 2);

    let disk = rig.disk.restart(Survival::Synced);
    let findings = check_dir(&disk, Path::new(ROOT)).findings;
    assert!(findings.iter().any(|it| matches!(it.kind, FindingKind::Journal)), "{findings:?}");
    let mut rig = Rig::open(&disk).unwrap();
    assert!(!rig.has_journal());
    for index in 0..LOGS {
        assert_eq!(rig.values(index), ["first", "second"]);
    }
}

/// The logs also roll, and both halves are used twice.
#[test]
fn flushed_records_survive_a_power_loss_at_any_call() {
    let values = numbered(TWO_LAPS);
    for call in 0.. {
        let mut rig = Rig::new();
        rig.disk.fault_at(rig.disk.calls() + call, Fault::PowerLoss);
        let is_complete = values[1..].iter().all(|value| rig.commit_to_all(value).is_ok());
        for survival in [Survival::Synced, Survival::Random(call)] {
            let mut recovered = Rig::open(&rig.disk.copy(survival)).unwrap();
            for (index, flushed) in rig.flushed_offsets().into_iter().enumerate() {
                let found = recovered.values(index);
                assert!(values.starts_with(&found), "call {call}: {found:?}");
                assert!(Offset(i64::try_from(found.len()).unwrap()) >= flushed, "call {call}");
            }
        }
        if is_complete {
            break;
        }
    }
}

#[test]
fn a_replay_survives_a_power_loss_at_any_call() {
    let mut rig = Rig::new();
    let values = numbered(3);
    values[1..].iter().for_each(|value| rig.commit_to_all(value).unwrap());
    let crashed = rig.disk.restart(Survival::Synced);
    for call in 0.. {
        let disk = crashed.copy(Survival::Synced);
        disk.fault_at(disk.calls() + call, Fault::PowerLoss);
        let is_complete = Rig::open(&disk).is_ok();
        let mut recovered = Rig::open(&disk.restart(Survival::Random(call))).unwrap();
        (0..LOGS).for_each(|index| assert_eq!(recovered.values(index), values, "call {call}"));
        if is_complete {
            break;
        }
    }
}

#[test]
fn a_full_journal_refuses_jobs_until_it_is_maintained() {
    let mut rig = Rig::new();
    let refused = (0..TWO_LAPS).find(|_| {
        rig.append(0, "more").unwrap();
        rig.write_group();
        !is_flushed(&rig.logs[0])
    });
    assert!(refused.is_some() && !rig.dir.has_journal_room());
    rig.dir.maintain_journal(0).unwrap();
    rig.write_group();
    assert!(is_flushed(&rig.logs[0]));
    let values = rig.values(0);
    assert_eq!(rig.restart(Survival::Synced).values(0), values);
}

#[test]
fn a_replay_does_not_undo_a_truncation() {
    let mut rig = Rig::new();
    rig.commit_to_all("divergent").unwrap();
    rig.logs[0].truncate_in(&rig.dir, NOW, Offset(1), Diverged).unwrap();
    let mut recovered = rig.restart(Survival::Written);
    assert_eq!(recovered.values(0), ["first"]);
    assert_eq!(recovered.values(1), ["first", "divergent"]);
}

#[test]
fn a_job_from_before_a_truncation_is_not_written() {
    let mut rig = Rig::new();
    rig.append(0, "divergent").unwrap();
    let job = rig.logs[0].take_journal_job(NOW).unwrap();
    rig.logs[0].truncate_in(&rig.dir, NOW, Offset(1), Diverged).unwrap();
    rig.append(0, "from the new leader").unwrap();
    assert!(rig.dir.write_journal(vec![(topic_id(), job)]).flushed[0].is_none());
}

#[test]
fn a_truncation_removes_a_journal_that_has_no_room_for_its_entry() {
    let mut rig = Rig::new();
    while rig.dir.has_journal_room() {
        (0..LOGS).for_each(|index| rig.append(index, "more").unwrap());
        rig.write_group();
    }
    let flushed = rig.flushed_offsets();
    rig.logs[0].truncate_in(&rig.dir, NOW, Offset(1), Diverged).unwrap();
    assert!(!rig.has_journal());
    assert_eq!(Rig::open(&rig.disk.copy(Survival::Written)).unwrap().values(0), ["first"]);
    assert!(rig.restart(Survival::Synced).flushed_offsets()[1] >= flushed[1]);
}

#[test]
fn a_log_that_is_created_again_gets_no_records_of_its_predecessor() {
    let mut rig = Rig::new();
    rig.commit_to_all("deleted").unwrap();
    rig.dir.delete_log(rig.logs.remove(0).into_log(), Uuid::from_u128(1), NOW).unwrap();
    rig.logs.insert(0, open_log(&rig.dir, 0).unwrap());
    // Its size puts the end of the new segment where the old entry starts.
    rig.append(0, "again").unwrap();
    rig.flush().unwrap();
    assert_eq!(rig.restart(Survival::Synced).values(0), ["again"]);
}

/// A release without a journal may have run in between, and have truncated the log.
#[test]
fn a_replay_overwrites_no_intact_batch() {
    for expected in [&["first", "written later"][..], &["a batch that covers the entry's position"]]
    {
        let mut rig = Rig::new();
        rig.commit_to_all("journaled").unwrap();
        let (path, disk) = (rig.dir.journal_path(), rig.disk.restart(Survival::Synced));
        let hidden = path.with_file_name("hidden");
        disk.rename(&path, &hidden).unwrap();
        let mut older = Rig::open(&disk).unwrap();
        older.logs[0].truncate_in(&older.dir, NOW, Offset::ZERO, Diverged).unwrap();
        for value in expected {
            older.append(0, value).unwrap();
        }
        disk.rename(&hidden, &path).unwrap();
        assert_eq!(older.restart(Survival::Written).values(0), expected);
    }
}

#[test]
fn a_clean_shutdown_leaves_the_records_in_their_segments_and_no_journal() {
    let mut rig = Rig::new();
    rig.commit_to_all("second").unwrap();
    for log in &mut rig.logs {
        let job = log.close(NOW).unwrap().unwrap();
        log.flushed(job.run().unwrap());
    }
    rig.dir.mark_clean(1).unwrap();
    rig.dir.maintain_journal(0).unwrap();
    assert!(!rig.has_journal());
    assert_eq!(rig.restart(Survival::Synced).values(0), ["first", "second"]);
}

#[test]
fn only_damage_before_the_last_group_makes_the_logs_incomplete() {
    // Block 0 is the header, and each round takes one more.
    for (block, is_damage, kept) in [(0, true, 4), (2, true, 2), (3, false, 3)] {
        let mut rig = Rig::new();
        let values = numbered(3);
        values[1..].iter().for_each(|value| rig.commit_to_all(value).unwrap());
        rig.damage_block(block);
        let findings = check_dir(&rig.disk.copy(Survival::Written), Path::new(ROOT)).findings;
        let is_found = findings.iter().any(|it| matches!(it.kind, FindingKind::DamagedJournal));
        assert_eq!(is_found, is_damage, "block {block}");
        let killed = Rig::open(&rig.disk.copy(Survival::Written)).unwrap();
        assert_eq!(killed.dir.lost_power(), is_damage, "block {block}");
        let mut recovered = rig.restart(Survival::Synced);
        let end = Offset(kept);
        assert!(recovered.logs[0].log().log_end_offset() >= end, "block {block}");
        recovered.commit_to_all("after the start").unwrap();
    }
}

#[test]
fn a_group_that_cannot_be_written_or_synced_flushes_nothing() {
    for (call, fault, is_offline) in [(0, Fault::NoSpace, false), (1, Fault::Error, true)] {
        let mut rig = Rig::new();
        rig.append(0, "second").unwrap();
        rig.disk.fault_at(rig.disk.calls() + call, fault);
        rig.write_group();
        assert!(!is_flushed(&rig.logs[0]));
        assert_eq!(rig.dir.health().is_offline(), is_offline);
        assert_eq!(rig.flush().is_err(), is_offline);
    }
}

#[test]
fn flushes_go_on_without_a_journal_that_cannot_be_created() {
    let mut rig = Rig::open(&CrashDisk::new()).unwrap();
    rig.commit_to_all("first").unwrap();
    rig.disk.fault_at(rig.disk.calls() + 1, Fault::NoSpace);
    assert!(rig.dir.maintain_journal(0).is_err());
    assert!(!rig.dir.has_journal_room() && !rig.dir.health().is_offline());
    let files = rig.disk.list(Path::new(ROOT)).unwrap();
    assert!(!files.iter().any(|file| file.name.starts_with(JOURNAL)), "{files:?}");
    rig.commit_to_all("second").unwrap();
    assert_eq!(rig.restart(Survival::Synced).values(0), ["first", "second"]);
}
