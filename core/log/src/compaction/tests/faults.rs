//! Corrupt input, a full disk, a power loss and a log that changes under a pass.

use std::collections::BTreeMap;
use std::io::{ErrorKind, IoSlice};
use std::path::Path;

use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::{BatchBuilder, Compression, batch_crc};

use super::fixture::{DIR, Fixture, RETENTION_MS, config};
use crate::compaction::{CleanError, Step};
use crate::storage::crash::{Fault, Survival};
use crate::storage::{Disk, LogConfig, OpenMode, StorageError, names};

/// Two groups of segments, in which expired tombstones and markers follow what they remove.
fn busy_log() -> Fixture {
    let mut it = Fixture::with(LogConfig { segment_bytes: 500, ..config() });
    it.write("a=1 b=1 c=1");
    it.write("a");
    it.roll();
    it.clean();
    for round in 2..5 {
        it.write_transactional(7, &format!("b={round} c"));
        it.roll();
        it.end_transaction(7, false);
        it.write(&format!("d={round} e={round}"));
        it.roll();
    }
    it.write("d");
    it.roll();
    it.wait(RETENTION_MS);
    it
}

/// The table that an application builds from the log.
fn table(it: &mut Fixture) -> BTreeMap<String, String> {
    let mut table = BTreeMap::new();
    for record in it.committed() {
        match record.text.split_once('=') {
            Some((key, value)) => table.insert(key.to_owned(), value.to_owned()),
            None => table.remove(&record.text),
        };
    }
    table
}

/// Runs a pass with `fault` at each of its disk calls in turn, and then `check`.
fn at_every_call(fault: Fault, mut check: impl FnMut(&mut Fixture, Option<CleanError>, u64)) {
    let mut reference = busy_log();
    let (before, pass) = (table(&mut reference), reference.begin().unwrap());
    let first = reference.disk.calls();
    reference.finish(pass).unwrap();
    for call in 0..reference.disk.calls() - first {
        let mut it = busy_log();
        assert_eq!(table(&mut it), before);
        let pass = it.begin().unwrap();
        it.disk.fault_at(it.disk.calls() + call, fault);
        let error = it.finish(pass).err();
        check(&mut it, error, call);
        assert_eq!(table(&mut it), before, "call {call}");
        if let Some(pass) = it.begin() {
            it.finish(pass).unwrap();
        }
        assert_eq!(it.text(), reference.text(), "call {call}");
    }
}

#[test]
fn a_power_loss_at_any_moment_changes_no_key() {
    for survival in [Survival::Written, Survival::Synced, Survival::Random(1)] {
        at_every_call(Fault::PowerLoss, |it, _, call| {
            it.restart(survival);
            assert_eq!([it.files(".cleaned"), it.files(".swap")].concat(), [""; 0], "call {call}");
        });
    }
}

/// The fault is a full disk if the call is a write, and an I/O error otherwise.
#[test]
fn a_full_disk_or_a_failed_call_ends_the_pass_and_leaves_no_file() {
    let mut failed_writes = 0;
    at_every_call(Fault::NoSpace, |it, error, call| {
        let is_offline = it.log.log().health().is_offline();
        if let Some(error @ CleanError::Storage(StorageError::Io { action: "write", .. })) = error {
            assert!(error.is_transient() && !is_offline, "call {call}: {error}");
            failed_writes += 1;
        }
        if is_offline {
            it.restart(Survival::Written);
        }
        assert_eq!([it.files(".cleaned"), it.files(".swap")].concat(), [""; 0], "call {call}");
    });
    assert!(failed_writes > 0);
}

#[test]
fn a_flipped_bit_fails_the_pass_and_changes_no_file() {
    let build = || {
        let mut it = Fixture::new();
        it.write("a=1 b=1");
        it.write("a=2");
        it.roll();
        it
    };
    let path = Fixture::path(0, names::LOG);
    let intact = build().disk.read_small(&path, 1000).unwrap().unwrap();
    let second = build().batches()[0].1.len();
    // No checksum covers the leader epoch, and compaction does not use it.
    let is_epoch = |at: usize| (12..16).contains(&at) || (second + 12..second + 16).contains(&at);
    for at in (0..intact.len()).filter(|at| !is_epoch(*at)) {
        let (mut it, mut bytes) = (build(), intact.clone());
        bytes[at] ^= 0x10;
        it.disk.open(&path, OpenMode::Write).unwrap().write_at(&[IoSlice::new(&bytes)], 0).unwrap();
        let pass = it.begin().unwrap();
        let error = it.finish(pass).unwrap_err();
        assert!(
            matches!(error, CleanError::Storage(StorageError::Corrupt { .. })),
            "{at}: {error}"
        );
        assert_eq!(it.disk.read_small(&path, 1000).unwrap(), Some(bytes));
        assert!(it.files(".cleaned").is_empty() && !it.log.log().health().is_offline());
    }
}

#[test]
fn malformed_records_under_a_valid_checksum_fail_the_pass() {
    let batch = |deltas: [i32; 2]| {
        let mut builder = BatchBuilder::new();
        for delta in deltas {
            builder.push_at(delta, 1, Some(b"a"), Some(b"1"), std::iter::empty());
        }
        builder.build(Offset(0), LeaderEpoch(0), Compression::None).to_vec()
    };
    let patched = |at: usize, byte: u8| {
        let mut bytes = batch([0, 1]);
        bytes[at] = byte;
        let crc = batch_crc(&bytes).unwrap();
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        bytes
    };
    // Offsets that fall or repeat, then a false codec, last offset and record count.
    for bytes in [batch([1, 0]), batch([1, 1]), patched(22, 4), patched(26, 0), patched(60, 3)] {
        let mut it = Fixture::new();
        it.append(&bytes);
        it.roll();
        let pass = it.begin().unwrap();
        assert!(matches!(it.finish(pass), Err(CleanError::Storage(StorageError::Corrupt { .. }))));
    }
}

#[test]
fn a_truncation_makes_the_pass_stale() {
    for steps in 0.. {
        let mut it = busy_log();
        let mut pass = it.begin().unwrap();
        if !(0..steps).all(|_| matches!(pass.step(), Ok(Step::Continue))) {
            assert!(steps > 5);
            return;
        }
        it.log.truncate_to(it.now, Offset(4)).unwrap();
        assert!(matches!(it.finish(pass), Err(CleanError::Stale)));
        assert_eq!(it.text(), "1:b=1 2:c=1 3:a");
        assert!(it.files(".cleaned").is_empty());
    }
}

#[test]
fn retention_waits_for_the_segments_that_a_pass_still_needs() {
    let mut it = busy_log();
    let mut pass = it.begin().unwrap();
    it.configure(LogConfig { delete: true, retention_ms: 0, ..config() });
    let mut deleted_meanwhile = 0;
    loop {
        deleted_meanwhile += it.log.apply_retention(it.now, Offset(it.end())).unwrap().segments;
        assert!(it.log.log().is_retention_delayed());
        match pass.step().unwrap() {
            Step::Continue => {}
            Step::Replace(replacement) => it.log.replace_segments(it.now, replacement).unwrap(),
            Step::Done(_) => break,
        }
    }
    assert!(deleted_meanwhile > 0, "retention need not wait for the first group");
    drop(pass);
    it.log.apply_retention(it.now, Offset(it.end())).unwrap();
    assert!(!it.log.log().is_retention_delayed());
    assert_eq!(it.text(), "");
}

#[test]
fn retention_on_a_full_disk_ends_a_pass_without_a_failure() {
    let mut it = busy_log();
    let pass = it.begin().unwrap();
    let full = StorageError::io("write", Path::new(DIR), ErrorKind::StorageFull.into());
    it.log.log().health().handle_error(full);
    it.configure(LogConfig { delete: true, retention_ms: 0, ..config() });
    it.log.apply_retention(it.now, Offset(it.end())).unwrap();
    assert!(matches!(it.finish(pass), Err(CleanError::Stale)));
    assert_eq!(it.text(), "");
}

#[test]
fn a_pass_removes_nothing_once_the_policy_no_longer_compacts() {
    let mut it = busy_log();
    let (before, pass) = (it.text(), it.begin().unwrap());
    it.configure(LogConfig { compact: false, ..config() });
    assert!(matches!(it.finish(pass), Err(CleanError::Stale)));
    assert_eq!(it.text(), before);
    assert!(it.files(".cleaned").is_empty());
}
