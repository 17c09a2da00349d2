//! Which records stay: keys, tombstones, codecs, and more keys than the map holds.

use ottla_wire::base::{Offset, ProducerId};
use ottla_wire::record::{BatchBuilder, Compression};

use super::fixture::{Fixture, RETENTION_MS, START, config};
use crate::compaction::Due;
use crate::storage::crash::Survival;
use crate::storage::{Disk, LogConfig};

#[test]
fn the_latest_record_of_each_key_stays_in_every_codec() {
    for codec in Compression::ALL {
        let mut it = Fixture::new();
        it.codec = codec;
        it.write("a=1 b=1 =keyless c=1");
        it.write("a=2 d=1");
        it.roll();
        it.write("e=1 f=1");
        it.write("d=2");
        it.roll();
        it.write("b=2");
        let before = it.committed();
        it.clean();
        assert_eq!(it.text(), "1:b=1 2:=keyless 3:c=1 4:a=2 6:e=1 7:f=1 8:d=2 9:b=2");
        assert!(it.committed().iter().all(|record| before.contains(record)), "timestamps changed");
        assert!(it.batches().iter().all(|(header, _)| header.compression() == Ok(codec)));
        assert_eq!(it.backlog().due, None);

        it.roll();
        it.clean();
        assert_eq!(it.text(), "2:=keyless 3:c=1 4:a=2 6:e=1 7:f=1 8:d=2 9:b=2");
    }
}

#[test]
fn records_without_a_key_stay_even_without_a_value() {
    let mut it = Fixture::new();
    it.write("=one =two");
    it.write("");
    it.write("a=1 =three");
    it.write("a=2");
    it.roll();
    for _ in 0..3 {
        it.clean_again();
        assert_eq!(it.text(), "0:=one 1:=two 2: 4:=three 5:a=2");
        assert_eq!(it.layout(6), "0:2 2:1 3:1 5:1");
        it.wait(RETENTION_MS);
    }
}

#[test]
fn a_tombstone_goes_once_its_horizon_has_passed_even_without_new_writes() {
    let mut it = Fixture::new();
    it.write("a=1 b=1");
    it.write("a c=1");
    it.roll();
    // The horizon counts from the first pass, not from the tombstone's timestamp.
    it.wait(100 * RETENTION_MS);
    it.clean();
    assert_eq!((it.text(), it.layout(9)), ("1:b=1 2:a 3:c=1".into(), "0:1 2:2h".into()));
    assert_eq!(it.committed()[1].timestamp, START.wall_ms);
    it.wait(RETENTION_MS - 1);
    assert_eq!(it.backlog().due, None);
    it.wait(1);
    assert_eq!(it.backlog().due, Some(Due::DeleteHorizon));
    it.clean();
    assert_eq!(it.text(), "1:b=1 3:c=1");
    it.wait(100 * RETENTION_MS);
    assert_eq!(it.backlog().due, None);
}

#[test]
fn later_passes_do_not_move_a_horizon() {
    let mut it = Fixture::new();
    it.write("a b=1");
    it.roll();
    it.clean();
    it.wait(RETENTION_MS - 1);
    it.write("b=2");
    it.clean_again();
    assert_eq!(it.text(), "0:a 2:b=2");
    it.wait(1);
    it.clean_again();
    assert_eq!(it.text(), "2:b=2");
}

#[test]
fn expired_tombstones_stay_while_a_replica_may_lack_them() {
    let mut it = Fixture::new();
    it.write("a=1 a");
    it.roll();
    it.clean();
    it.wait(RETENTION_MS);
    it.limits.may_expire = false;
    it.clean_again();
    assert_eq!(it.text(), "1:a");
    it.limits.may_expire = true;
    it.wait(RETENTION_MS);
    it.clean();
    assert_eq!(it.text(), "");
}

#[test]
fn a_copied_tombstone_outlasts_the_pass_that_removes_its_value() {
    let (mut leader, mut follower) = (Fixture::new(), Fixture::new());
    leader.write("a b=1");
    leader.roll();
    leader.clean();
    follower.write("a=1");
    follower.append(&leader.batches()[0].1);
    follower.roll();
    for expected in ["1:a 2:b=1", "2:b=1"] {
        follower.wait(RETENTION_MS);
        follower.clean();
        assert_eq!(follower.text(), expected);
    }
}

#[test]
fn a_clock_that_jumps_moves_only_the_time_at_which_tombstones_go() {
    const YEAR_MS: i64 = 365 * 86_400_000;
    let mut it = Fixture::with(LogConfig { max_compaction_lag_ms: 500, ..config() });
    let mut pass_at = |wall_ms: i64, words: &str| {
        it.now.wall_ms = wall_ms;
        it.write(words);
        it.roll();
        it.clean();
        assert_eq!(it.backlog().due, None, "the cleaner would not rest at {wall_ms}");
        it.text()
    };
    assert_eq!(pass_at(START.wall_ms, "a=1 b=1 c=1"), "0:a=1 1:b=1 2:c=1");
    assert_eq!(pass_at(START.wall_ms + YEAR_MS, "a"), "1:b=1 2:c=1 3:a");
    assert_eq!(pass_at(1, "b"), "2:c=1 3:a 4:b");
    assert_eq!(pass_at(START.wall_ms, "c=2"), "3:a 5:c=2");
    assert_eq!(pass_at(START.wall_ms + 2 * YEAR_MS, "d=1"), "5:c=2 6:d=1");
}

#[test]
fn an_endless_retention_does_not_overflow() {
    let mut it = Fixture::with(LogConfig { delete_retention_ms: i64::MAX, ..config() });
    it.write("a=1 a");
    it.roll();
    it.clean();
    it.wait(1 << 50);
    it.clean_again();
    assert_eq!(it.text(), "1:a");
}

#[test]
fn a_checkpoint_that_is_too_high_does_not_revive_a_deleted_key() {
    let mut it = Fixture::new();
    it.write("a=1");
    it.roll();
    it.write("a");
    it.roll();
    it.state.first_dirty = Some(Offset(2));
    for expected in ["0:a=1 1:a", "1:a", ""] {
        it.clean_again();
        assert_eq!(it.text(), expected);
        it.wait(RETENTION_MS);
    }
}

#[test]
fn more_keys_than_the_map_holds_take_several_passes() {
    for map_bytes in [0, 24 * 10] {
        let mut it = Fixture::new();
        it.limits.map_bytes = map_bytes;
        let words = |suffix: &str| (0..30).map(|key| format!("k{key}{suffix}")).collect::<Vec<_>>();
        it.write(&words("=1").join(" "));
        it.write(&words("").join(" "));
        it.roll();
        let mut passes = 0;
        while it.backlog().due.is_some() {
            let before = it.state.first_dirty;
            it.clean();
            assert!(it.state.first_dirty > before);
            let has_horizon = it.layout(60).contains('h');
            assert_eq!(has_horizon, it.state.first_dirty == Some(Offset(60)));
            passes += 1;
        }
        assert_eq!(passes, if map_bytes == 0 { 60 } else { 7 });
        assert_eq!(it.layout(60), "30:30h");
    }
}

#[test]
fn the_map_grows_with_the_number_of_keys() {
    let mut it = Fixture::new();
    it.limits.map_bytes = 64 << 20;
    for _ in 0..2 {
        for batch in 0..30 {
            let words: Vec<_> = (0..1000).map(|key| format!("{batch}.{key}=1")).collect();
            it.write(&words.join(" "));
        }
    }
    it.roll();
    it.clean();
    assert!(it.committed().iter().map(|record| record.offset).eq(30_000..60_000));
}

#[test]
fn batches_larger_than_the_buffer_are_compacted() {
    for size in [1_000, 9 << 20] {
        let mut it = Fixture::new();
        it.limits.chunk_bytes = size / 8;
        it.write(&format!("a=1 b={}", "x".repeat(size)));
        it.write("a=2");
        it.roll();
        it.clean();
        let sizes: Vec<_> = it.committed().iter().map(|record| record.text.len()).collect();
        assert_eq!(sizes, [size + 2, 3]);
    }
}

#[test]
fn the_batches_that_an_active_producer_may_retry_stay_empty() {
    let mut it = Fixture::new();
    for _ in 0..6 {
        it.write_idempotent(7, "a=1 b=1");
    }
    it.write("a=3 b=3");
    it.roll();
    it.clean();
    assert_eq!(it.layout(14), "2:0 4:0 6:0 8:0 10:0 12:2");

    // A new replica has no snapshot and learns the producer's state from the batches.
    for snapshot in it.files(".snapshot") {
        it.disk.remove_file(&std::path::Path::new(super::fixture::DIR).join(snapshot)).unwrap();
    }
    it.restart(Survival::Written);
    let last = it.log.last_records_of_active_producers()[&ProducerId(7)];
    assert_eq!((last.oldest_retriable, last.last_data_offset), (Some(Offset(3)), Some(Offset(11))));

    it.wait(2 * 86_400_000);
    it.log.expire_producers(it.now);
    it.clean_again();
    assert_eq!(it.layout(14), "12:2");
}

/// KAFKA-17076 and KAFKA-20452.
#[test]
fn only_the_last_batch_of_the_range_stays_empty() {
    let mut it = Fixture::new();
    it.write("a");
    it.roll();
    it.write("b c");
    it.roll();
    it.clean();
    it.wait(RETENTION_MS);
    it.clean();
    assert_eq!(it.layout(3), "1:0");
    assert_eq!(it.batches()[0].0.next_offset(), Offset(3));
    it.clean_again();
    assert_eq!(it.layout(3), "");
}

#[test]
fn a_producer_of_old_timestamps_expires_by_the_time_of_its_writes() {
    const DAY_MS: u64 = 86_400_000;
    for has_snapshot in [true, false] {
        let mut it = Fixture::new();
        for sequence in 0..2 {
            let mut batch = BatchBuilder::new().producer(7.into(), 0.into(), sequence);
            batch.push(1_000, Some(b"k"), Some(b"v"), &[]);
            it.append(&batch.build(Offset(0), 0.into(), Compression::None));
        }
        let before = it.log.producers().clone();
        if has_snapshot {
            it.roll()
        } else {
            it.flush()
        }
        it.restart(Survival::Synced);
        assert_eq!(it.log.producers(), &before);
        assert_eq!(it.log.expire_producers(it.now.plus_ms(DAY_MS - 1)), 0);
        assert_eq!(it.log.expire_producers(it.now.plus_ms(DAY_MS)), 1);
    }
}
