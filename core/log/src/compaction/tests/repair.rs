//! The repair of one log from another, with and without compaction.

#[path = "cuts.rs"]
mod cuts;
#[path = "history.rs"]
mod history;
#[path = "readable.rs"]
mod readable;

use std::io::IoSlice;
use std::path::Path;

use ottla_wire::base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use ottla_wire::record::BatchBuilder;

use super::fixture::{DIR, Fixture, RETENTION_MS, config};
use super::queues::{EIGHT_DAYS_MS, Queue};
use crate::compaction::{Backlog, Pass, Plan};
use crate::storage::crash::{Fault, Survival};
use crate::storage::{
    CleanerState, Disk, LogConfig, OpenMode, ReplaceError, Rewrite, RewriteStep, Rewritten,
    ScanDecision, ScrubStep, StorageError, Supply, Wanted, names,
};

const COMMITTED: &str = "0:a=1 4:c=1 5:d=1 7:e=1";

/// Segments at 0, 2 and 5. The middle one has the marker that aborts offsets 1 and 2.
fn replica() -> Fixture {
    let mut it = Fixture::with(LogConfig { compact: false, replicated: true, ..config() });
    it.write("a=1");
    it.write_transactional(7, "b=1");
    it.roll();
    it.write_transactional(7, "b=2");
    it.end_transaction(7, false);
    it.write_idempotent(8, "c=1");
    it.roll();
    it.write_transactional(7, "d=1");
    it.end_transaction(7, true);
    it.write("e=1");
    it.flush();
    it
}

fn segment(it: &Fixture, base: i64) -> Vec<u8> {
    it.disk.read_small(&Fixture::path(base, names::LOG), 1 << 20).unwrap().unwrap()
}

fn flip(it: &Fixture, base: i64, position: usize, mask: u8) {
    let byte = [segment(it, base)[position] ^ mask];
    let file = it.disk.open(&Fixture::path(base, names::LOG), OpenMode::Write).unwrap();
    file.write_at(&[IoSlice::new(&byte)], position as u64).unwrap();
    file.sync_data().unwrap();
}

/// Scans the segment that `error` names, and returns whether it did.
fn scan(it: &mut Fixture, error: &StorageError) -> bool {
    let ScanDecision::Start(job) = it.log.request_scan(it.now, error).unwrap() else {
        return false;
    };
    it.log.complete_scan(it.now, job.run()).unwrap();
    true
}

fn scrub(it: &mut Fixture) {
    let mut from = Offset::ZERO;
    while let Some(mut job) = it.log.scrub_job(from) {
        from = job.end_offset();
        if let ScrubStep::Found(finding) = job.step()
            && let Some(error) = it.log.note_finding(finding)
        {
            scan(it, &error);
        }
    }
}

/// Reads as the broker does.
fn fetch(it: &mut Fixture, from: Offset, max_bytes: u32) -> Option<Vec<u8>> {
    let read = it.log.read(from, max_bytes, Offset(it.end())).and_then(|mut slice| {
        it.log.check_withheld(from, &slice)?;
        it.log.verify(from, &mut slice).map(|()| slice)
    });
    match read {
        Ok(slice) => Some(slice.read_to_vec().unwrap()),
        Err(error) if scan(it, &error) => fetch(it, from, max_bytes),
        Err(_) => None,
    }
}

fn supply(source: &mut Fixture, wanted: &Wanted) -> Option<Supply> {
    let later = (1..=wanted.max_skip()).map(|count| wanted.skip(count));
    let mut supply = std::iter::once(wanted.clone())
        .chain(later)
        .find_map(|it| it.accept(&fetch(source, it.fetch_offset(), 1 << 20)?.into(), None))?;
    supply.expired =
        Some(source.log.expired().missed_from(wanted.fetch_offset()).unwrap_or_default());
    Some(supply)
}

fn rewrite(it: &mut Fixture, source: &mut Fixture) -> Option<Rewritten> {
    it.log.plan_repair(it.now).unwrap();
    it.flush();
    let plan = it.log.plan_repair(it.now).unwrap().unwrap();
    let damage = plan.damage().iter().find(|it| supply(source, &plan.wanted(it)).is_some())?;
    run(plan.rewrite(damage), source).or_else(|| run(plan.copy(false), source))
}

fn run(mut rewrite: Rewrite, source: &mut Fixture) -> Option<Rewritten> {
    let mut answer = None;
    loop {
        match rewrite.step(answer.take()).unwrap() {
            RewriteStep::Continue => {}
            RewriteStep::Fetch(wanted) => answer = supply(source, &wanted),
            RewriteStep::Done(rewritten) => return Some(*rewritten),
            RewriteStep::Unchanged => panic!("the source has supplied nothing"),
            RewriteStep::Misfit(_) => return None,
        }
    }
}

fn repair(it: &mut Fixture, source: &mut Fixture) {
    while let Some(rewritten) = rewrite(it, source) {
        it.log.install_repair(None, it.now, rewritten).unwrap();
        it.state = CleanerState::default();
    }
}

fn damaged_offsets(it: &Fixture) -> Vec<i64> {
    it.log.log().damage().iter().flat_map(|it| it.offsets.start.0..it.offsets.end.0).collect()
}

#[test]
fn a_flip_in_any_byte_is_scrubbed_and_repaired() {
    let mut source = replica();
    for base in [2, 5] {
        for position in 0..segment(&source, base).len() {
            let mut it = replica();
            flip(&it, base, position, 1 << (position % 8));
            scrub(&mut it);
            repair(&mut it, &mut source);
            assert_eq!(segment(&it, base), segment(&source, base), "byte {position} of {base}");
            assert_eq!(it.text(), COMMITTED);
            assert!(it.files(names::DAMAGED).is_empty() && damaged_offsets(&it).is_empty());
        }
    }
}

#[test]
fn no_read_returns_a_flipped_byte_or_skips_a_batch() {
    let mut source = replica();
    for position in 0..segment(&source, 2).len() {
        for (mask, max_bytes) in [(1, 1), (4, 1), (1, 1 << 20), (0x80, 1 << 20)] {
            let mut it = replica();
            flip(&it, 2, position, mask);
            for from in (0..it.end()).map(Offset) {
                let Some(read) = fetch(&mut it, from, max_bytes) else { break };
                let expected = fetch(&mut source, from, max_bytes).unwrap();
                assert!(expected.starts_with(&read), "byte {position} ^ {mask}, from {from}");
            }
            assert!(!damaged_offsets(&it).is_empty(), "byte {position} ^ {mask}");
        }
    }
}

#[test]
fn a_repair_from_a_replica_that_has_dropped_jobs_raises_the_dropped_end() {
    let [mut it, mut source] = [Queue::new(), Queue::new()];
    for (queue, finished) in [(&mut it, 1..8), (&mut source, 1..11)] {
        queue.fixture.wait(EIGHT_DAYS_MS);
        queue.answer(0, [finished]);
        assert!(queue.clean());
    }
    let (it, source) = (&mut it.fixture, &mut source.fixture);
    assert_eq!(it.log.log().dropped_end(), Offset(8));

    let base = it.log.log().segment_base(Offset(8)).0;
    flip(it, base, segment(it, base).len() - 1, 1);
    scrub(it);
    repair(it, source);
    assert_eq!(Vec::from_iter(it.committed().iter().map(|record| record.offset)), [0, 11]);
    assert_eq!(it.log.log().dropped_end(), Offset(12));
}

#[test]
fn a_missing_segment_is_withheld_and_fetched_again() {
    let (mut it, mut source) = (replica(), replica());
    for suffix in names::SEGMENT_FILES {
        it.disk.remove_file(&Fixture::path(2, suffix)).unwrap();
    }
    scrub(&mut it);
    assert_eq!(fetch(&mut it, Offset(2), 1), None);
    repair(&mut it, &mut source);
    assert_eq!(it.text(), COMMITTED);
}

#[test]
fn what_no_replica_has_stays_corrupt_and_the_rest_is_repaired() {
    let (mut it, mut source) = (replica(), replica());
    flip(&source, 2, 130, 1);
    for position in [65, 130] {
        flip(&it, 2, position, 1);
    }
    scrub(&mut it);
    assert_eq!(damaged_offsets(&it), [2, 3]);
    repair(&mut it, &mut source);
    it.restart(Survival::Synced);
    assert_eq!(damaged_offsets(&it), [3]);
    let aborted = it.log.aborted_index(Offset(0), Offset(2)).unwrap();
    assert_eq!(aborted.collect(Offset(0), Offset(2)).unwrap().len(), 1);
    repair(&mut it, &mut replica());
    assert_eq!(it.text(), COMMITTED);
}

#[test]
fn a_missing_segment_is_restored_except_for_the_batch_that_is_corrupt_in_its_source() {
    let (mut it, mut source) = (replica(), replica());
    it.disk.remove_file(&Fixture::path(2, names::LOG)).unwrap();
    flip(&source, 2, 65, 1);
    scrub(&mut it);
    repair(&mut it, &mut source);
    assert_eq!(damaged_offsets(&it), [2]);
    assert_eq!(fetch(&mut it, Offset(3), 1 << 20), fetch(&mut replica(), Offset(3), 1 << 20));
}

#[test]
fn a_corrupt_transaction_index_is_rebuilt() {
    // One byte of each field.
    for position in [1, 8, 16, 24, 32] {
        let mut it = replica();
        let file = it.disk.open(&Fixture::path(2, names::TXN_INDEX), OpenMode::Write).unwrap();
        file.write_at(&[IoSlice::new(&[1])], position).unwrap();
        let step = it.log.scrub_job(Offset(2)).unwrap().step();
        let ScrubStep::Found(finding) = step else { panic!("byte {position}") };
        it.log.rebuild_txn_index(it.now, finding.corrupt_txn_index().unwrap()).unwrap();
        assert!(matches!(it.log.scrub_job(Offset(2)).unwrap().step(), ScrubStep::Clean));
        assert_eq!(it.text(), COMMITTED);
    }
}

/// A replica whose state was derived without the abort marker and the batch of producer 8.
fn misled() -> Fixture {
    let mut it = replica();
    for position in [130, 215] {
        flip(&it, 2, position, 1);
    }
    for (base, suffix) in [(5, names::SNAPSHOT), (2, names::TXN_INDEX)] {
        it.disk.remove_file(&Fixture::path(base, suffix)).unwrap();
    }
    it.restart(Survival::Written);
    assert_eq!((damaged_offsets(&it), it.log.producers().len()), (vec![3, 4], 1));
    it
}

#[test]
fn derived_state_is_corrected_whenever_the_power_fails() {
    let mut source = replica();
    for call in 0.. {
        let mut it = misled();
        let rewritten = rewrite(&mut it, &mut source).unwrap();
        it.disk.fault_at(it.disk.calls() + call, Fault::PowerLoss);
        let installed = it.log.install_repair(None, it.now, rewritten);
        it.restart(Survival::Synced);
        scrub(&mut it);
        repair(&mut it, &mut source);
        assert_eq!((&*it.text(), it.log.producers().len()), (COMMITTED, 2), "call {call}");
        if let Ok(is_replaced) = installed {
            return assert!(is_replaced);
        }
    }
}

#[test]
fn a_repair_restores_each_batch_that_its_producer_may_retry() {
    let replica = |age_ms| {
        let mut it = Fixture::with(LogConfig { compact: false, replicated: true, ..config() });
        for sequence in 0..3 {
            let mut batch = BatchBuilder::new().producer(ProducerId(8), ProducerEpoch(0), sequence);
            batch.push(it.now.wall_ms - age_ms, Some(b"a"), Some(b"1"), &[]);
            it.append(&batch.build(Offset(0), LeaderEpoch(0), it.codec));
        }
        it.write("b=1");
        it
    };
    let retained = |it: &Fixture| -> Vec<_> {
        it.log.producers().iter().flat_map(|(_, state)| state.batches().to_vec()).collect()
    };
    // A producer with old timestamps is kept by the time of its last write alone.
    for age_ms in [0, 2 * 86_400_000] {
        for damaged in 0..3 {
            let (mut it, mut source) = (replica(age_ms), replica(age_ms));
            flip(&it, 0, damaged * 70 + 68, 1);
            it.restart(Survival::Written);
            assert_eq!(retained(&it).len(), 2);
            repair(&mut it, &mut source);
            assert_eq!(retained(&it), retained(&source), "batch {damaged}, {age_ms} ms old");
        }
    }
}

#[test]
fn a_truncation_makes_a_repair_stale() {
    let mut it = misled();
    let rewritten = rewrite(&mut it, &mut replica()).unwrap();
    it.log.truncate_to(it.now, Offset(7)).unwrap();
    assert!(matches!(it.log.install_repair(None, it.now, rewritten), Err(ReplaceError::Stale)));
}

#[test]
fn a_batch_of_another_epoch_is_taken_only_if_committed() {
    let mut it = misled();
    let plan = it.log.plan_repair(it.now).unwrap().unwrap();
    let mut records = fetch(&mut replica(), Offset(3), 1).unwrap();
    records[15] = 9;
    let (wanted, records) = (plan.wanted(&plan.damage()[0]), records.into());
    let taken =
        [None, Some(3), Some(4)].map(|it| wanted.accept(&records, it.map(Offset)).is_some());
    assert_eq!(taken, [false, false, true]);
}

#[test]
fn a_source_that_is_compacted_differently_brings_back_no_deleted_key() {
    let log = |is_cleaned: bool| {
        let mut it = Fixture::with(LogConfig { replicated: true, ..config() });
        for words in ["a=1 b=1", "c=1", "a", "d=1", "filler=0"] {
            it.write(words);
            it.roll();
            if is_cleaned {
                it.clean();
            }
            it.wait(RETENTION_MS + 1);
        }
        it
    };
    assert_eq!(log(true).text(), "1:b=1 2:c=1 4:d=1");
    // The damage hits the tombstone that the source lacks, or the value that only it has.
    for (is_cleaned, base) in [(false, 3), (true, 0)] {
        let (mut it, mut source) = (log(is_cleaned), log(!is_cleaned));
        flip(&it, base, 65, 1);
        scrub(&mut it);
        repair(&mut it, &mut source);
        assert_eq!(it.text(), source.text());
        assert_eq!(it.log.expired().end, Offset(4), "followers must learn of the tombstone");
    }
}

/// A segment for each step. The cleaned replica has lost all traces of the keys `a` and `x`.
fn compacted(is_cleaned: bool) -> Fixture {
    let mut it = Fixture::with(LogConfig { replicated: true, ..config() });
    for words in ["a=1 b=1", "x=1", "c=1", "a d=1", "abort", "e=1", "f=1", "g=1", "h=1"] {
        match words {
            "x=1" => it.write_transactional(7, words),
            "abort" => {
                it.end_transaction(7, false);
                it.write_transactional(7, "y=1");
                it.end_transaction(7, true);
            }
            _ => it.write(words),
        }
        it.roll();
        if let Some(pass) = it.begin().filter(|_| is_cleaned) {
            it.finish(pass).unwrap();
        }
        it.wait(RETENTION_MS + 1);
    }
    it
}

/// Damages the batch with this index, and lets the log find that.
fn damage_batch(it: &mut Fixture, index: usize) {
    let (header, bytes) = it.batches().swap_remove(index);
    let base = it.bases().into_iter().rfind(|base| *base <= header.base_offset.0).unwrap();
    let position = segment(it, base).windows(bytes.len()).position(|it| it == bytes).unwrap();
    flip(it, base, position + 30, 1);
    scrub(it);
}

fn table(it: &mut Fixture) -> Vec<String> {
    let all: Vec<_> = it.committed().into_iter().map(|it| it.text).collect();
    let is_live = |text: &&String| !all.iter().any(|tombstone| *tombstone == text[..1]);
    all.iter().filter(is_live).cloned().collect()
}

#[test]
fn two_damaged_replicas_never_combine_to_a_deleted_key_or_an_aborted_record() {
    let [whole, cleaned] = [false, true].map(|it| compacted(it).batches().len());
    let (expected, mut healed) = (table(&mut compacted(true)), 0);
    for (one, other) in (0..whole).flat_map(|one| (0..cleaned).map(move |other| (one, other))) {
        let (mut it, mut source) = (compacted(false), compacted(true));
        damage_batch(&mut it, one);
        damage_batch(&mut source, other);
        for _ in 0..4 {
            repair(&mut it, &mut source);
            if damaged_offsets(&it).is_empty() {
                assert_eq!(table(&mut it), expected, "batches {one} and {other}");
            }
            std::mem::swap(&mut it, &mut source);
        }
        healed += usize::from([it, source].iter().all(|it| damaged_offsets(it).is_empty()));
    }
    assert!(healed * 4 > whole * cleaned * 3, "only {healed} of {whole} * {cleaned} pairs heal");
}

#[test]
fn only_an_unclean_copy_goes_on_without_a_tombstone_that_no_disk_has() {
    let (mut it, mut source) = (compacted(false), compacted(true));
    damage_batch(&mut it, 3);
    damage_batch(&mut source, 0);
    assert!(rewrite(&mut it, &mut source).is_none() && it.files(names::CLEANED).is_empty());
    let plan = it.log.plan_repair(it.now).unwrap().unwrap();
    it.log.install_repair(None, it.now, run(plan.copy(true), &mut source).unwrap()).unwrap();
    assert_eq!(table(&mut it)[..2], ["a=1", "b=1"]);
}

#[test]
fn a_repair_without_a_fitting_source_succeeds_once_an_intact_replica_runs() {
    let mut it = compacted(false);
    let mut damaged = compacted(true);
    damage_batch(&mut it, 3);
    damage_batch(&mut damaged, 0);
    assert!(rewrite(&mut it, &mut damaged).is_none());
    let mut intact = compacted(true);
    repair(&mut it, &mut intact);
    assert_eq!(table(&mut it), table(&mut intact));
}

#[test]
fn retention_waits_for_a_copy() {
    for start in 1..10 {
        let (mut it, mut source) = (compacted(false), compacted(true));
        damage_batch(&mut it, 3);
        let plan = it.log.plan_repair(it.now).unwrap().unwrap();
        let copied = run(plan.copy(false), &mut source).unwrap();
        drop(plan);
        for replica in [&mut it, &mut source] {
            replica.log.advance_log_start(Offset(start)).unwrap();
        }
        let end = Offset(it.end());
        assert_eq!(it.log.apply_retention(it.now, end).unwrap().segments, 0);
        it.log.install_repair(None, it.now, copied).unwrap();
        it.flush();
        it.log.apply_retention(it.now, end).unwrap();
        assert!(!it.log.log().has_segment_below_start() && damaged_offsets(&it).is_empty());
        assert_eq!(table(&mut it), table(&mut source), "from offset {start}");
        assert_eq!(it.log.last_stable_offset(end), end);
    }
}

#[test]
fn a_copy_destroys_no_record_that_its_source_has_lost_unnoticed() {
    let [mut it, mut source] = [false, true].map(|has_holes| {
        let mut it = Fixture::with(LogConfig { replicated: true, ..config() });
        for words in ["a=1 b=1", "lost=1", "a c=1", "d=1", "lost=2", "e=1"] {
            if has_holes && words.starts_with("lost") {
                it.gap = 1;
                continue;
            }
            it.write(words);
            it.roll();
            if has_holes {
                it.clean();
            }
            it.wait(RETENTION_MS + 1);
        }
        it
    });
    let lost = segment(&it, 2);
    damage_batch(&mut it, 2);
    repair(&mut it, &mut source);
    it.restart(Survival::Synced);
    assert_eq!(it.text(), "1:b=1 4:c=1 5:d=1 6:lost=2 7:e=1");
    assert_eq!(it.disk.read_small(&Fixture::path(2, "log.aside"), 1 << 20).unwrap(), Some(lost));
}

/// Cuts the power at each call of `work`, and then loses the segment that holds `offset`.
fn assert_loss_is_noticed(offset: i64, work: impl Fn(&mut Fixture) -> bool) {
    for survival in [Survival::Written, Survival::Synced, Survival::Random(1)] {
        for call in 0.. {
            let mut it = Fixture::with(LogConfig { replicated: true, ..config() });
            for words in ["a=1 b=1", "a=2 c=1", "c=2"] {
                it.write(words);
                it.roll();
            }
            it.write("d=1");
            it.flush();
            it.disk.fault_at(it.disk.calls() + call, Fault::PowerLoss);
            let is_done = work(&mut it);
            it.disk = it.disk.restart(survival);
            let bases = it.files(".log").into_iter().map(|name| name[..20].parse().unwrap());
            if let Some(base) = bases.filter(|base| *base <= offset).max() {
                it.disk.remove_file(&Fixture::path(base, names::LOG)).unwrap();
            }
            it.restart(Survival::Written);
            let is_noticed = it.end() <= offset || damaged_offsets(&it).contains(&offset);
            let is_kept = |it: &mut Fixture| it.committed().iter().any(|it| it.offset == offset);
            assert!(is_noticed || is_kept(&mut it), "{offset}: call {call}, {survival:?}");
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn a_segment_that_is_lost_during_its_compaction_is_noticed() {
    for offset in [1, 2, 4] {
        assert_loss_is_noticed(offset, |it| {
            let backlog = Backlog::assess(&mut it.log, it.state, Offset(6), it.now);
            let plan = backlog.ok().and_then(|due| Plan::new(&mut it.log, &due, it.now).ok());
            plan.is_some_and(|plan| it.finish(Pass::new(plan.unwrap(), it.limits)).is_ok())
        });
    }
}

#[test]
fn a_segment_that_is_lost_before_its_roll_is_flushed_is_noticed() {
    let mut it = replica();
    let manifest = Path::new(DIR).join(names::MANIFEST);
    let synced = it.disk.open(&manifest, OpenMode::Write).unwrap();
    let length = synced.len().unwrap();
    it.log.roll_if_older(it.now, i64::MIN).unwrap();
    it.write("f=1");
    synced.set_len(length).unwrap();
    it.disk.remove_file(&Fixture::path(5, names::LOG)).unwrap();
    it.disk.write_back();
    it.restart(Survival::Synced);
    assert_eq!(damaged_offsets(&it), [5, 6, 7]);
}

#[test]
fn a_flipped_leader_epoch_in_the_last_batch_is_repaired_after_a_crash() {
    for survival in [Survival::Written, Survival::Synced] {
        let (mut it, mut source) = (replica(), replica());
        let last = segment(&it, 5).len() - it.batches().pop().unwrap().1.len();
        flip(&it, 5, last + 15, 4);
        it.restart(survival);
        assert_eq!(it.log.extent(Offset::ZERO), source.log.extent(Offset::ZERO));
        scrub(&mut it);
        repair(&mut it, &mut source);
        assert_eq!(segment(&it, 5), segment(&source, 5));
    }
}

#[test]
fn a_new_leader_epoch_is_never_taken_for_a_flipped_one() {
    for fault in [Fault::PowerLoss, Fault::NoSpace] {
        for call in 0..12 {
            let mut it = replica();
            let mut batch = it.batches().pop().unwrap().1.to_vec();
            (batch[7], batch[15]) = (8, 4);
            it.disk.fault_at(it.disk.calls() + call, fault);
            drop(it.log.append_as_follower(it.now, &batch));
            it.restart(Survival::Written);
            let epochs = it.log.extent(Offset::ZERO).epochs.len();
            assert_eq!(epochs == 2, it.end() == 9, "{fault:?} at call {call}");
        }
    }
}
