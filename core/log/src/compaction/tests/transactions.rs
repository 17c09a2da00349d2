//! Aborted records, markers, and the limits that open transactions set.

use std::io::IoSlice;

use ottla_wire::base::Offset;

use super::fixture::{Fixture, RETENTION_MS, config};
use crate::compaction::CleanError;
use crate::partition::AbortedTxn;
use crate::storage::crash::Survival;
use crate::storage::{Disk, LogConfig, LogState, OpenMode, names};

#[test]
fn an_aborted_record_never_supersedes_a_committed_one() {
    // The marker is in the same segment, in the next one, or in the active one.
    for rolls in [[false, true], [true, true], [true, false]] {
        let mut it = Fixture::new();
        it.write("a=1 b=1");
        it.write_transactional(7, "a=2 b");
        if rolls[0] {
            it.roll();
        }
        it.end_transaction(7, false);
        if rolls[1] {
            it.roll();
        }
        it.clean();
        assert_eq!(it.text(), "0:a=1 1:b=1");
        assert_eq!(it.layout(5), "0:2 2:0 4:1m");
    }
}

#[test]
fn a_marker_goes_only_after_its_data_and_its_horizon() {
    for commit in [true, false] {
        let mut it = Fixture::new();
        it.write_transactional(7, "a=1");
        it.roll();
        it.end_transaction(7, commit);
        it.write_transactional(7, "a=2");
        it.end_transaction(7, true);
        it.roll();
        it.clean();
        assert_eq!(it.layout(4), "1:1m 2:1 3:1m");
        it.wait(100 * RETENTION_MS);
        it.clean_again();
        assert_eq!(it.layout(4), "1:1mh 2:1 3:1m");
        it.wait(RETENTION_MS - 1);
        it.clean_again();
        assert_eq!(it.layout(4), "1:1mh 2:1 3:1m");
        it.wait(1);
        it.clean_again();
        assert_eq!(it.layout(4), "2:1 3:1m");
        // An index entry without its marker would hide the producer's next transaction.
        assert_eq!(it.text(), "2:a=2");
    }
}

#[test]
fn a_marker_stays_while_a_producer_snapshot_lists_its_transaction_as_open() {
    let large = "x".repeat(500);
    let mut it = Fixture::new();
    it.write(&format!("first={large}"));
    it.write_transactional(7, "a=1");
    it.roll();
    it.end_transaction(7, true);
    it.write(&format!("a={large}"));
    it.roll();
    it.wait(2 * 86_400_000);
    it.log.expire_producers(it.now);
    let clean_fully = |it: &mut Fixture| {
        for _ in 0..3 {
            it.state.first_dirty = None;
            it.clean();
            it.wait(RETENTION_MS);
        }
    };
    it.configure(LogConfig { segment_bytes: 700, ..config() });
    clean_fully(&mut it);
    it.restart(Survival::Synced);
    assert_eq!(it.log.last_stable_offset(Offset(4)), Offset(4));
    assert_eq!(it.layout(4), "0:1 2:1m 3:1");

    // A merge deletes the snapshot.
    it.configure(config());
    it.log.expire_producers(it.now);
    clean_fully(&mut it);
    assert_eq!((it.bases(), it.layout(4)), (vec![0, 4], "0:1 3:1".to_owned()));
}

#[test]
fn the_marker_that_began_a_producers_epoch_stays() {
    let mut it = Fixture::new();
    it.end_transaction(7, false);
    for expected in ["0:1mh", "0:0m", "0:0m"] {
        it.clean_again();
        assert_eq!(it.layout(1), expected);
        it.wait(RETENTION_MS);
    }
}

#[test]
fn nothing_at_or_above_the_last_stable_offset_counts() {
    let mut it = Fixture::new();
    it.write("a=1 a=2");
    it.roll();
    it.write_transactional(7, "a=3");
    it.write("a=4");
    it.roll();
    it.clean();
    assert_eq!(it.layout(9), "0:1 2:1 3:1");
    it.end_transaction(7, true);
    it.roll();
    // The marker is not committed yet.
    it.high_watermark = Some(Offset(4));
    assert_eq!(it.backlog().due, None);
    it.high_watermark = None;
    it.clean();
    assert_eq!(it.text(), "3:a=4");
}

#[test]
fn nothing_at_or_above_the_high_watermark_counts() {
    let mut it = Fixture::new();
    it.write("a=1 a=2");
    it.roll();
    it.write("a=3");
    it.write("a=4");
    it.roll();
    it.high_watermark = Some(Offset(3));
    it.clean();
    assert_eq!(it.text(), "1:a=2 2:a=3 3:a=4");
}

#[test]
fn a_transaction_index_that_lacks_an_abort_fails_the_pass() {
    let mut it = Fixture::new();
    it.write("a=1");
    it.write_transactional(7, "a=2");
    it.end_transaction(7, false);
    it.roll();
    let path = Fixture::path(0, names::TXN_INDEX);
    let entry = it.disk.read_small(&path, 100).unwrap().unwrap();
    let other = AbortedTxn { producer_id: 8.into(), ..AbortedTxn::decode(&entry).unwrap() };
    let file = it.disk.open(&path, OpenMode::Write).unwrap();
    file.write_at(&[IoSlice::new(&other.encode())], 0).unwrap();
    let pass = it.begin().unwrap();
    let Err(CleanError::Storage(error)) = it.finish(pass) else { panic!("the checksum passed") };
    assert_eq!(error.corrupt_txn_index(), Some(Offset(0)));
    // Kafka and earlier releases have saved no checksums.
    it.disk.remove_file(&path.with_file_name(names::TXN_CHECKSUMS)).unwrap();
    it.reopen(LogState { clean: true, ..LogState::default() });
    let pass = it.begin().unwrap();
    assert!(matches!(it.finish(pass), Err(CleanError::AbortNotIndexed(Offset(2)))));
    assert_eq!(it.layout(9), "0:1 1:1 2:1m");
}
