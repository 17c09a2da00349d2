//! Tests that a future replica receives all records, and that exactly one complete log is current
//! after a crash at any point of its promotion.

#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use bytes::Bytes;
use ottla_metadata::TieredRange;
use ottla_wire::base::{ProducerEpoch, ProducerId};
use ottla_wire::record::{BatchBuilder, BatchIter, Compression};

use super::*;
use crate::storage::crash::{CrashDisk, Fault, Survival};
use crate::storage::relocation::{Found, MoveProgress, Next};
use crate::storage::{
    AppendContext, AppendOrigin, Disk, Owner, TruncationReason, complete_interrupted_moves,
};

const TOPIC: TopicId = TopicId::from_u128(5);

fn partition() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn rules() -> PartitionLogRules {
    PartitionLogRules { validation: Arc::default(), producer_expiration_ms: 86_400_000 }
}

fn config() -> Arc<LogConfig> {
    Arc::new(LogConfig { segment_bytes: 700, retention_ms: -1, ..LogConfig::default() })
}

fn dirs(disk: &CrashDisk) -> Vec<Arc<LogDir>> {
    let owner = Owner { node_id: 1, cluster_id: "AAAAAAAAAAAAAAAAAAAAAA".to_owned() };
    let open = |(path, id)| {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        LogDir::open(disk, Path::new(path), &owner, Uuid::from_u128(id), Tick::at(1))
    };
    let mut dirs: Vec<LogDir> =
        [("/a", 1), ("/b", 2)].into_iter().map(|dir| open(dir).expect("opens")).collect();
    let mut next = 100;
    let unique = || {
        next += 1;
        Uuid::from_u128(next)
    };
    complete_interrupted_moves(&mut dirs, Tick::at(1), unique).expect("settled");
    dirs.into_iter().map(Arc::new).collect()
}

fn open(dir: &LogDir) -> PartitionLog {
    open_with(dir, config())
}

fn open_with(dir: &LogDir, config: Arc<LogConfig>) -> PartitionLog {
    let open = OpenLog {
        env: dir.env().clone(),
        dir: &dir.partition_dir(&partition()),
        partition: partition(),
        config,
        state: dir.state_of(&partition()),
        now: Tick::at(1),
        progress: &RecoveryProgress::default(),
    };
    PartitionLog::open(&open, rules()).expect("opens").0
}

/// The log in the first directory, with `batches` batches of two records.
fn original(dir: &LogDir, batches: i32) -> PartitionLog {
    let path = dir.partition_dir(&partition());
    dir.env().disk.create_dir_all(&path).expect("made");
    let mut log = open(dir);
    write_partition_metadata(&*dir.env().disk, &path, TOPIC).expect("written");
    append(&mut log, 0, 0..batches);
    log
}

fn append(log: &mut PartitionLog, epoch: i32, batches: std::ops::Range<i32>) {
    for at in batches {
        let (producer, epoch_of_it) = (ProducerId(7), ProducerEpoch(0));
        let mut builder = BatchBuilder::new().producer(producer, epoch_of_it, at * 2);
        for _ in 0..2 {
            builder.push(1000, None, Some(b"some value"), &[]);
        }
        let batch: Bytes = builder.build(Offset(0), LeaderEpoch::NONE, Compression::None);
        let leader_epoch = LeaderEpoch(epoch);
        let context = AppendContext::new(leader_epoch, AppendOrigin::Client);
        log.append_as_leader(Tick::at(1000), batch, context).expect("appended");
    }
}

fn begin(dir: &Arc<LogDir>, found: Option<PathBuf>) -> FutureLog {
    let spec = FutureLogSpec {
        partition: &partition(),
        topic_id: TOPIC,
        config: config(),
        rules: rules(),
    };
    let unique = Uuid::from_u128(9);
    FutureLog::open(dir, spec, found, Tick::at(1), unique).expect("opens")
}

/// Copies as the broker does, until the future replica is ready for promotion.
fn catch_up(copy: &mut FutureLog, log: &mut PartitionLog) {
    let mut progress = MoveProgress::new(&*copy.dir.env().disk);
    for _ in 0..1_000 {
        match progress.next() {
            Next::Swap => return,
            Next::Sync => {
                copy.sync(Tick::at(1)).expect("synced");
                progress.on_synced();
            }
            Next::Read => {
                let end = log.log().log_end_offset();
                let read = log.read_after(copy.end(), copy.last_epoch(), 400, end);
                let (found, records) = match read {
                    Ok(LogRead::Records(slice)) => {
                        (Found::Records, slice.read_to_vec().expect("read"))
                    }
                    Ok(LogRead::Diverging { epoch, end_offset }) => {
                        (Found::Diverging(epoch, end_offset), Vec::new())
                    }
                    Err(StorageError::OffsetOutOfRange { start, .. }) => {
                        (Found::OutOfRange(start), Vec::new())
                    }
                    Err(error) => panic!("{error}"),
                };
                let change = progress.on_found(found);
                copy.change(Tick::at(1), change, &records).expect("changed");
                if change == Change::Append {
                    copy.follow_log_start(log.log().log_start_offset()).expect("followed");
                    progress.on_appended(records.len() as u64, copy.lag(end));
                }
            }
        }
    }
    panic!("the future replica never catches up");
}

fn offsets(log: &mut PartitionLog) -> Vec<i64> {
    let (mut at, end) = (log.log().log_start_offset(), log.log().log_end_offset());
    let mut offsets = Vec::new();
    while at < end {
        let part = log.read(at, u32::MAX, end).expect("read").read_to_vec().expect("read");
        for batch in BatchIter::new(&part) {
            let header = batch.expect("whole").header;
            offsets.push(header.base_offset.0);
            at = header.next_offset();
        }
    }
    offsets
}

#[test]
fn a_moved_log_keeps_the_epochs_and_producers_of_its_tiered_records() {
    for local_start in [Offset(6), Offset(8)] {
        let disk = CrashDisk::new();
        let dirs = dirs(&disk);
        let tiered = Some(TieredRange { start: Offset::ZERO, end: local_start });
        let config = Arc::new(LogConfig { tiered, retention_ms: -1, ..LogConfig::default() });
        drop(original(&dirs[0], 2));
        let mut log = open_with(&dirs[0], Arc::clone(&config));
        append(&mut log, 1, 2..4);
        log.advance_log_start(local_start).expect("advanced");
        let mut copy = begin(&dirs[1], None);
        catch_up(&mut copy, &mut log);
        copy.promote(&mut log, &dirs[0], Some(Offset(8)), Tick::at(1)).expect("promoted");

        let mut moved = open_with(&dirs[1], config);
        moved.validate_state();
        assert_eq!(moved.epoch_end_for_consumer(LeaderEpoch(0)), Some((LeaderEpoch(0), Offset(4))));
        append(&mut moved, 1, 2..3);
        assert_eq!(moved.log().log_end_offset(), Offset(8), "the retry is a duplicate");
    }
}

#[test]
fn a_future_log_replaces_a_growing_log() {
    let disk = CrashDisk::new();
    let dirs = dirs(&disk);
    let mut log = original(&dirs[0], 20);
    let mut copy = begin(&dirs[1], None);
    catch_up(&mut copy, &mut log);
    append(&mut log, 2, 20..23);
    log.advance_log_start(Offset(5)).expect("moved");
    copy.promote(&mut log, &dirs[0], Some(Offset(40)), Tick::at(1)).expect("taken");

    let mut new = open(&dirs[1]);
    assert_eq!(offsets(&mut new), offsets(&mut log));
    assert_eq!(new.log().log_start_offset(), Offset(5));
    assert_eq!(new.epochs().entries(), log.epochs().entries());
    assert_eq!(new.producers().iter().count(), 1);
    // An idempotent producer continues with its next sequence number.
    append(&mut new, 2, 23..24);
    assert_eq!(new.log().log_end_offset(), Offset(48));
}

#[test]
fn the_cleaned_end_moves_with_the_log() {
    let dirs = dirs(&CrashDisk::new());
    let mut log = original(&dirs[0], 10);
    log.raise_cleaned_end(Offset(12));
    begin(&dirs[1], None).promote(&mut log, &dirs[0], None, Tick::at(1)).expect("taken");
    assert_eq!(open(&dirs[1]).cleaned_end(), Offset(12));
}

#[test]
fn a_future_log_deletes_only_what_its_source_has_deleted() {
    let disk = CrashDisk::new();
    let dirs = dirs(&disk);
    let mut log = original(&dirs[0], 40);
    // The settings may have changed since the future replica was opened.
    let tiered = Some(TieredRange { start: Offset::ZERO, end: Offset(2) });
    let config = Arc::new(LogConfig { retention_bytes: 1, tiered, ..(*config()).clone() });
    let spec = FutureLogSpec { partition: &partition(), topic_id: TOPIC, config, rules: rules() };
    let mut copy = FutureLog::open(&dirs[1], spec, None, Tick::at(1), Uuid::nil()).expect("opens");
    catch_up(&mut copy, &mut log);
    let whole = copy.bytes();
    assert_eq!(whole, log.log().size_in_bytes());
    log.advance_log_start(Offset(61)).expect("moved");
    catch_up(&mut copy, &mut log);
    assert!(copy.bytes() < whole / 2);
    let files = disk.list(copy.path()).expect("listed");
    let segments = files.iter().filter(|file| file.name.contains(".log"));
    assert_eq!(segments.count(), copy.log.log().segment_count());
    copy.promote(&mut log, &dirs[0], None, Tick::at(1)).expect("taken");
    assert_eq!(offsets(&mut open(&dirs[1])), offsets(&mut log));
}

#[test]
fn a_move_keeps_the_records_whose_deletion_a_power_loss_has_undone() {
    for call in 0.. {
        for survival in [Survival::Written, Survival::Synced, Survival::Random(call)] {
            let disk = CrashDisk::new();
            let before = dirs(&disk);
            let mut log = original(&before[0], 30);
            let job = log.take_flush_job(Tick::at(1)).expect("a job").expect("unsynced records");
            log.flushed(job.run().expect("synced"));
            let mut copy = begin(&before[1], None);
            catch_up(&mut copy, &mut log);
            copy.follow_log_start(Offset(50)).expect("followed");
            disk.fault_at(disk.calls() + call, Fault::PowerLoss);
            let is_done = copy.sync(Tick::at(1)).is_ok();

            let after = dirs(&disk.restart(survival));
            let (_, path) = after[1].take_futures().pop().expect("a future replica");
            let copy = begin(&after[1], Some(path));
            copy.promote(&mut open(&after[0]), &after[0], None, Tick::at(1)).expect("taken");
            let whole: Vec<i64> = (0..30).map(|at| at * 2).collect();
            assert_eq!(offsets(&mut open(&after[1])), whole, "call {call}, {survival:?}");
            if is_done {
                return;
            }
        }
    }
}

#[test]
fn a_future_log_drops_records_that_its_source_has_lost() {
    let disk = CrashDisk::new();
    let dirs = dirs(&disk);
    let mut log = original(&dirs[0], 10);
    let mut copy = begin(&dirs[1], None);
    catch_up(&mut copy, &mut log);
    log.truncate_in(&dirs[0], Tick::at(1), Offset(8), TruncationReason::Diverged).expect("cut");
    append(&mut log, 1, 4..8);
    catch_up(&mut copy, &mut log);
    copy.promote(&mut log, &dirs[0], None, Tick::at(1)).expect("taken");
    let mut new = open(&dirs[1]);
    assert_eq!(offsets(&mut new), offsets(&mut log));
    assert_eq!(new.epochs().entries(), log.epochs().entries());
}

#[test]
fn a_promotion_notices_a_source_that_was_truncated_and_has_grown_to_the_same_end() {
    let disk = CrashDisk::new();
    let dirs = dirs(&disk);
    let mut log = original(&dirs[0], 10);
    let mut copy = begin(&dirs[1], None);
    catch_up(&mut copy, &mut log);
    log.truncate_in(&dirs[0], Tick::at(1), Offset(8), TruncationReason::Diverged).expect("cut");
    append(&mut log, 1, 4..10);
    assert_eq!(copy.end(), log.log().log_end_offset());
    copy.promote(&mut log, &dirs[0], None, Tick::at(1)).expect("taken");
    assert_eq!(open(&dirs[1]).epochs().entries(), log.epochs().entries());
}

#[test]
fn one_complete_log_survives_a_crash_at_any_point() {
    let mut outcomes = [0; 2];
    for call in 0.. {
        for survival in [Survival::Written, Survival::Synced, Survival::Random(call)] {
            let disk = CrashDisk::new();
            let before = dirs(&disk);
            let mut log = original(&before[0], 8);
            if let Some(job) = log.take_flush_job(Tick::at(1)).expect("a job") {
                log.flushed(job.run().expect("synced"));
            }
            let mut copy = begin(&before[1], None);
            catch_up(&mut copy, &mut log);
            disk.fault_at(disk.calls() + call, Fault::PowerLoss);
            let taken = copy.promote(&mut log, &before[0], None, Tick::at(1)).is_ok();

            let disk = disk.restart(survival);
            let after = dirs(&disk);
            let holds = |dir: &&Arc<LogDir>| dir.partitions().contains(&partition());
            let holders: Vec<_> = after.iter().filter(holds).collect();
            assert_eq!(holders.len(), 1, "call {call}, {survival:?}");
            let mut found = open(holders[0]);
            let whole: Vec<i64> = (0..8).map(|at| at * 2).collect();
            assert_eq!(offsets(&mut found), whole, "call {call}, {survival:?}");
            let is_new = holders[0].path() == Path::new("/b");
            assert!(is_new || !taken, "call {call}, {survival:?}");
            outcomes[usize::from(is_new)] += 1;
            if !is_new {
                // The leftover future replica is resumed.
                let mut left = after[1].take_futures();
                let (of, path) = left.pop().expect("a future replica");
                assert_eq!((of, left.len()), (partition(), 0));
                let mut copy = begin(&after[1], Some(path));
                append(&mut found, 1, 8..9);
                catch_up(&mut copy, &mut found);
                copy.promote(&mut found, &after[0], None, Tick::at(1)).expect("taken");
                assert_eq!(offsets(&mut open(&after[1])).len(), 9);
            }
            if taken {
                assert!(outcomes.iter().all(|count| *count > 0), "{outcomes:?}");
                return;
            }
        }
    }
}

#[test]
fn a_disk_that_fails_leaves_the_log_as_it_was() {
    for call in 0.. {
        let disk = CrashDisk::new();
        let dirs = dirs(&disk);
        let mut log = original(&dirs[0], 8);
        let mut copy = begin(&dirs[1], None);
        catch_up(&mut copy, &mut log);
        disk.fault_at(disk.calls() + call, Fault::Error);
        if copy.promote(&mut log, &dirs[0], None, Tick::at(1)).is_ok() {
            return;
        }
        let home = dirs[0].partition_dir(&partition());
        assert!(disk.exists(&home).expect("asked"), "call {call}");
        if dirs[0].health().is_offline() {
            continue;
        }
        append(&mut log, 0, 8..9);
        assert_eq!(offsets(&mut log).len(), 9, "call {call}");
        assert!(!disk.exists(&home.join(names::MOVED)).expect("asked"), "call {call}");
    }
}

#[test]
fn a_moved_log_remembers_how_far_an_earlier_policy_compacted_it() {
    let disk = CrashDisk::new();
    let dirs = dirs(&disk);
    let mut log = original(&dirs[0], 3);
    log.set_config(Arc::new(LogConfig { compact: true, ..LogConfig::default() }), rules());
    log.set_config(config(), rules());
    append(&mut log, 0, 3..5);
    begin(&dirs[1], None).promote(&mut log, &dirs[0], None, Tick::at(1)).expect("promoted");
    assert_eq!(open(&dirs[1]).log().compacted_end(), Offset(6));
}
