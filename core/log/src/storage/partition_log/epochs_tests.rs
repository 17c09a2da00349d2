//! Tests that a log's leader epochs follow its batches, whatever its checkpoint says.

use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use ottla_wire::base::Tick;
use proptest::prelude::*;

use super::super::LogRead;
use super::super::follow::tests::{catch_up, dir, whole};
use super::super::tests::{append, batch, fresh, open_with};
use super::*;
use crate::storage::crash::{CrashDisk, Survival};
use crate::storage::names::LEADER_EPOCH_CHECKPOINT;
use crate::storage::{Disk, LogConfig, LogState, OpenMode, ScrubStep};

const DIR: &str = "/logs/t-0";
const NOW: Tick = Tick { monotonic_ms: 1_000, wall_ms: 1_000 };

/// A log with one record per batch, in the given epochs.
fn log_of(epochs: &[i32]) -> (CrashDisk, PartitionLog) {
    let (disk, mut log) = fresh();
    for epoch in epochs {
        append(&mut log, *epoch, batch(-1, -1, -1, 1)).unwrap();
    }
    (disk, log)
}

/// The disk of such a log after a clean shutdown, with `checkpoint` in place of the right one.
fn stopped_with(epochs: &[i32], checkpoint: &[(i32, i64)]) -> CrashDisk {
    let (disk, mut log) = log_of(epochs);
    log.close(NOW).unwrap().unwrap().run().unwrap();
    let lines: String = checkpoint.iter().map(|(epoch, at)| format!("{epoch} {at}\n")).collect();
    let text = format!("0\n{}\n{lines}", checkpoint.len());
    let file = disk.open(&Path::new(DIR).join(LEADER_EPOCH_CHECKPOINT), OpenMode::Truncate);
    file.unwrap().write_at(&[IoSlice::new(text.as_bytes())], 0).unwrap();
    disk.restart(Survival::Written)
}

fn start(disk: &CrashDisk) -> PartitionLog {
    let config = LogConfig { segment_bytes: 700, replicated: true, ..LogConfig::default() };
    open_with(disk, LogState { clean: true, ..LogState::default() }, Arc::new(config))
}

fn listed(log: &PartitionLog) -> Vec<(i32, i64)> {
    log.epochs().entries().iter().map(|it| (it.epoch.0, it.start_offset.0)).collect()
}

#[test]
fn a_follower_that_led_without_writing_still_knows_where_the_earlier_epoch_began() {
    let (_, mut leader) = log_of(&[0, 0, 1, 1, 1, 1]);
    let (disk, mut brief) = log_of(&[0, 0, 1, 1]);
    brief.begin_epoch(LeaderEpoch(2), true);
    catch_up(&dir(&disk), &mut leader, &mut brief);
    assert_eq!(listed(&brief), [(0, 0), (1, 2)]);

    let (disk, mut former) = log_of(&[0, 0, 0]);
    assert_eq!(catch_up(&dir(&disk), &mut brief, &mut former), 1);
    assert_eq!(whole(&mut former), whole(&mut leader));
}

#[test]
fn a_leader_whose_checkpoint_starts_an_epoch_too_late_makes_a_divergent_follower_truncate() {
    let cases: [&[(i32, i64)]; 4] = [&[(0, 0), (1, 5)], &[(0, 0), (1, 3)], &[(1, 5)], &[(0, 0)]];
    for checkpoint in cases {
        let mut leader = start(&stopped_with(&[0, 0, 1, 1, 1, 1], checkpoint));
        leader.begin_epoch(LeaderEpoch(4), true);
        let (disk, mut former) = log_of(&[0, 0, 0]);
        assert_eq!(catch_up(&dir(&disk), &mut leader, &mut former), 1, "{checkpoint:?}");
        assert_eq!(whole(&mut former), whole(&mut leader));
        assert_eq!(listed(&leader), [(0, 0), (1, 2), (4, 6)]);
    }
}

#[test]
fn a_leader_without_a_checkpoint_knows_an_epoch_that_only_its_last_batch_has() {
    for (epochs, expected) in [(&[0, 0, 1][..], &[(0, 0), (1, 2)][..]), (&[1], &[(1, 0)])] {
        let disk = stopped_with(epochs, &[]);
        disk.remove_file(&Path::new(DIR).join(LEADER_EPOCH_CHECKPOINT)).unwrap();
        let mut leader = start(&disk);
        assert_eq!(listed(&leader), expected);
        leader.begin_epoch(LeaderEpoch(4), true);
        let (disk, mut follower) = log_of(epochs);
        assert_eq!(catch_up(&dir(&disk), &mut leader, &mut follower), 0, "{epochs:?}");
    }
}

#[test]
fn a_leader_with_a_stale_checkpoint_knows_an_epoch_that_only_its_last_batch_has() {
    for epochs in [&[0, 0, 1][..], &[0, 0, 1, 2], &[0, 0, 1, 1, 2]] {
        for clean in [true, false] {
            let config = LogConfig { replicated: true, ..LogConfig::default() };
            let state = LogState { clean, ..LogState::default() };
            let mut leader = open_with(&stopped_with(epochs, &[(0, 0)]), state, Arc::new(config));
            leader.begin_epoch(LeaderEpoch(4), true);
            let (disk, mut follower) = log_of(epochs);
            assert_eq!(catch_up(&dir(&disk), &mut leader, &mut follower), 0, "{epochs:?}, {clean}");
        }
    }
}

#[test]
fn a_follower_with_a_wrong_checkpoint_truncates_all_divergent_records() {
    let (_, mut leader) = log_of(&[0, 0, 0, 0, 0, 2]);
    let disk = stopped_with(&[0, 0, 1, 1, 1], &[(0, 0), (1, 4)]);
    let mut follower = start(&disk);
    catch_up(&dir(&disk), &mut leader, &mut follower);
    assert_eq!(whole(&mut follower), whole(&mut leader));
}

#[test]
fn a_read_or_the_scrubber_corrects_the_checkpoint_and_reports_no_damage() {
    let read: fn(&mut PartitionLog) = |log| {
        let mut slice = log.read(Offset(2), u32::MAX, Offset(6)).unwrap();
        let length = slice.length;
        log.verify(Offset(2), &mut slice).unwrap();
        assert_eq!(slice.length, length);
    };
    let scrub: fn(&mut PartitionLog) = |log| {
        let ScrubStep::Found(finding) = log.scrub_job(Offset(0)).unwrap().step() else {
            panic!("the contradiction is not found")
        };
        assert!(log.note_finding(finding).is_none());
    };
    for step in [read, scrub] {
        let disk = stopped_with(&[0, 0, 1, 1, 1, 1], &[(0, 0), (1, 5)]);
        let mut log = start(&disk);
        step(&mut log);
        assert_eq!(log.log().damage(), []);
        log.close(NOW).unwrap().unwrap().run().unwrap();
        assert_eq!(listed(&start(&disk.restart(Survival::Written))), [(0, 0), (1, 2)]);
    }
}

#[test]
fn one_batch_with_a_corrupt_epoch_does_not_refute_the_checkpoint() {
    for (at, epoch) in [(1, 9), (2, 0), (3, 0), (3, 9)] {
        let disk = stopped_with(&[0, 0, 1, 1], &[(0, 0), (1, 2)]);
        let position = at * batch(-1, -1, -1, 1).len() as u64 + 15;
        let file = disk.open(&Path::new(DIR).join("00000000000000000000.log"), OpenMode::Write);
        file.unwrap().write_at(&[IoSlice::new(&[epoch])], position).unwrap();
        let mut log = start(&disk);
        log.check_all_epochs();
        assert_eq!(listed(&log), [(0, 0), (1, 2)], "epoch {epoch} at offset {at}");
    }
}

#[test]
fn the_scrubber_reports_a_batch_with_any_bit_of_its_epoch_flipped() {
    for bit in 0..32 {
        let disk = stopped_with(&[0, 1, 1, 1], &[(0, 0), (1, 1)]);
        let position = 2 * batch(-1, -1, -1, 1).len() as u64 + 12;
        let epoch = (1_u32 ^ (1 << bit)).to_be_bytes();
        let file = disk.open(&Path::new(DIR).join("00000000000000000000.log"), OpenMode::Write);
        file.unwrap().write_at(&[IoSlice::new(&epoch)], position).unwrap();
        let mut log = start(&disk);
        let ScrubStep::Found(finding) = log.scrub_job(Offset(0)).unwrap().step() else {
            panic!("bit {bit} is not found")
        };
        assert!(log.note_finding(finding).is_none());
        let damaged: Vec<_> = log.log().damage().iter().map(|it| it.offsets.start).collect();
        assert_eq!(damaged, [Offset(2)], "bit {bit}");
    }
}

#[test]
fn neither_a_start_nor_a_follower_at_the_end_looks_up_earlier_epochs() {
    let epochs = [[0; 10], [1; 10], [2; 10]].concat();
    let disk = stopped_with(&epochs, &[(0, 0), (1, 10), (2, 20)]);
    let mut log = start(&disk);
    log.begin_epoch(LeaderEpoch(3), true);
    let calls = disk.calls();
    let read = log.read_after(Offset(30), LeaderEpoch(2), 1, Offset(30)).unwrap();
    assert!(matches!(read, LogRead::Records(_)));
    assert!(disk.calls() - calls <= 1, "at most the active segment is opened");
    assert!(log.unchecked_epochs.checked.is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    /// One entry of the checkpoint has any offset or epoch, or is missing.
    #[test]
    fn the_end_of_every_epoch_is_right_whatever_one_entry_says(
        lengths in prop::collection::vec(2..7usize, 2..6),
        entry in any::<prop::sample::Index>(),
        change in prop::option::of((0..12i32, 0..30i64)),
    ) {
        let (mut epochs, mut checkpoint) = (Vec::new(), Vec::new());
        for (epoch, length) in (0..).step_by(2).zip(lengths) {
            checkpoint.push((epoch, epochs.len() as i64));
            epochs.extend(std::iter::repeat_n(epoch, length));
        }
        let right = start(&stopped_with(&epochs, &checkpoint));
        let at = entry.index(checkpoint.len());
        let (epoch, start_offset) = checkpoint.remove(at);
        match change {
            Some((other, _)) if other % 2 == 1 => checkpoint.insert(at, (other, start_offset)),
            // A single batch does not refute a start that is too early.
            Some((_, other)) if other != start_offset - 1 => checkpoint.insert(at, (epoch, other)),
            _ => {}
        }
        prop_assume!(!checkpoint.is_empty());
        let disk = stopped_with(&epochs, &checkpoint);
        for requested in (0..=epochs.last().copied().unwrap()).step_by(2).map(LeaderEpoch) {
            let answer = start(&disk).epoch_end_for_consumer(requested);
            prop_assert_eq!(answer, right.epoch_end(requested), "{:?}", checkpoint);
        }
    }
}
