//! Copies of a log that take their start from one replica and the rest from another.

use std::path::Path;
use std::sync::Arc;

use ottla_wire::base::Offset;
use uuid::Uuid;

use super::fixture::{DIR, Fixture, RETENTION_MS, START};
use crate::storage::crash::{CrashDisk, Survival};
use crate::storage::{Disk, LogDir, LogState, Owner, TruncationReason};

/// A replica of one history, after its cleaner has made `passes` over it.
fn replica(passes: usize) -> Fixture {
    let mut it = Fixture::new();
    it.write("kept=1 deleted=1");
    it.write_transactional(7, "aborted=1");
    it.write("other=1");
    it.write("deleted");
    it.end_transaction(7, false);
    it.write_transactional(7, "committed=1");
    it.end_transaction(7, true);
    for pass in 0..3 {
        it.write("filler=0");
        it.roll();
        if pass < passes {
            it.clean();
        }
        it.wait(RETENTION_MS);
    }
    it
}

/// Copies batch by batch up to `end`, and returns how often the copy had to start again.
fn copy(to: &mut Fixture, from: &mut Fixture, end: i64) -> usize {
    let owner = Owner { node_id: 1, cluster_id: "c".into() };
    let disk = Arc::new(CrashDisk::new());
    let dir = LogDir::open(disk, Path::new("/logs"), &owner, Uuid::max(), START).unwrap();
    let (cause, mut restarts) = (TruncationReason::MissedTombstones.into(), 0);
    while to.end() < end {
        let (offset, limit) = (Offset(to.end()), Offset(from.end()));
        let records = from.log.read(offset, 1, limit).unwrap().read_to_vec().unwrap();
        let missed = from.log.expired().missed_from(offset);
        if to.log.switch_source(&dir, START, missed, cause).unwrap() {
            to.log.append_as_follower(START, &records).unwrap();
        } else {
            restarts += 1;
            assert_eq!(restarts, 1, "one source caused two restarts");
        }
    }
    to.flush();
    restarts
}

#[test]
fn no_two_sources_bring_back_a_deleted_key_or_an_aborted_record() {
    for (first, second) in (0..16).map(|pair| (pair / 4, pair % 4)) {
        // The second source is a copy itself, and so has removed nothing on its own.
        let (mut start, mut rest) = (replica(first), Fixture::new());
        let end = start.end();
        assert_eq!(copy(&mut rest, &mut replica(second), end), 0);
        start.restart(Survival::Synced);
        rest.restart(Survival::Synced);
        for switch_at in 0..end {
            let mut it = Fixture::new();
            copy(&mut it, &mut start, switch_at);
            it.restart(Survival::Synced);
            let restarts = copy(&mut it, &mut rest, end);
            let text = it.text();
            let case = format!("{first} and {second} passes, offset {switch_at}: {text}");
            assert!(text.contains("4:deleted") || !text.contains("deleted=1"), "{case}");
            assert!(!text.contains("aborted"), "{case}");
            assert!(text.starts_with("0:kept=1") && text.ends_with("6:committed=1"), "{case}");
            assert_eq!(it.log.last_stable_offset(Offset(end)), Offset(end), "{case}");
            let may_miss = first != second && second > 1 && (1..6).contains(&switch_at);
            assert!(may_miss || restarts == 0, "{case}");
        }
    }
}

#[test]
fn an_unfinished_copy_that_leads_does_not_restart_its_followers() {
    let mut it = Fixture::new();
    copy(&mut it, &mut replica(3), 1);
    assert_eq!(it.log.expired().end, Offset(6));
    it.log.end_copy().unwrap();
    it.restart(Survival::Synced);
    assert_eq!(it.log.expired().missed_from(Offset(it.end())), None);
}

#[test]
fn a_copy_keeps_the_producer_of_a_late_write_and_revives_no_expired_one() {
    const TWO_DAYS_MS: u64 = 172_800_000;
    let mut old = Fixture::new();
    old.write_idempotent(1, "a=1");
    old.write_idempotent(2, "b=1");
    let batches = old.batches();
    let mut leader = Fixture::new();
    leader.append(&batches[0].1);
    leader.wait(TWO_DAYS_MS);
    leader.append(&batches[1].1);
    assert_eq!(leader.log.expire_producers(leader.now), 1);

    let mut copy = Fixture::new();
    for (_, batch) in &batches {
        copy.log.append_copied(leader.now, batch, leader.log.late_writes_start()).unwrap();
    }
    assert_eq!(copy.log.late_writes_start(), leader.log.late_writes_start());
    assert_eq!(copy.log.expire_producers(leader.now), 0);
    assert_eq!(copy.log.producers().iter().map(|(id, _)| id.0).collect::<Vec<_>>(), [2]);
}

#[test]
fn the_old_batches_of_a_late_writer_do_not_revive_a_producer_that_wrote_after_them() {
    const TWO_DAYS_MS: u64 = 172_800_000;
    let mut old = Fixture::new();
    [1, 2, 1].into_iter().for_each(|producer| old.write_idempotent(producer, "a=1"));
    let batches = old.batches();
    let mut leader = Fixture::new();
    leader.append(&batches[0].1);
    leader.append(&batches[1].1);
    leader.wait(TWO_DAYS_MS);
    leader.append(&batches[2].1);
    for expired in [1, 0] {
        assert_eq!(leader.log.expire_producers(leader.now), expired);
        assert_eq!(leader.log.late_writes_start(), Offset(2));
    }
}

/// A log that a pass has left as it was, and the state with which a start then opens it.
fn cleaned_without_a_change() -> (Fixture, LogState) {
    let mut it = Fixture::new();
    it.write("a=1 b=1");
    it.roll();
    assert_eq!(it.clean().bytes_written, 0);
    let state = LogState { first_dirty: it.state.first_dirty.unwrap(), ..LogState::default() };
    (it, state)
}

#[test]
fn a_pass_that_changes_nothing_restarts_no_follower() {
    let (mut it, state) = cleaned_without_a_change();
    it.flush();
    it.disk = it.disk.restart(Survival::Synced);
    it.reopen(state);
    assert_eq!(it.log.expired().missed_from(Offset(1)), None);
}

#[test]
fn removals_without_a_record_are_unknown_and_the_same_after_each_start() {
    let (mut it, state) = cleaned_without_a_change();
    it.disk.remove_file(&Path::new(DIR).join("ottla.expired")).unwrap();
    it.reopen(state);
    let unknown = it.log.expired();
    assert_eq!(unknown.end, Offset(2));
    it.write("c=1");
    it.roll();
    it.clean();
    it.reopen(LogState { first_dirty: it.state.first_dirty.unwrap(), ..state });
    assert_eq!(it.log.expired(), unknown);
}

#[test]
fn a_pass_records_how_far_it_has_mapped_the_keys() {
    let mut it = Fixture::new();
    for words in ["a=1 b=1", "a=2"] {
        it.write(words);
        it.roll();
    }
    it.write("b=2");
    it.clean();
    it.restart(Survival::Written);
    assert_eq!(it.log.cleaned_end(), Offset(3));
}
