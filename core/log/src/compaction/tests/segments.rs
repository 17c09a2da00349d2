//! When a log is due, and how its segments are merged, split or left alone.

use ottla_wire::base::Offset;

use super::fixture::{Fixture, RETENTION_MS, config};
use crate::compaction::Due;
use crate::storage::LogConfig;
use crate::storage::crash::Survival;

#[test]
fn a_log_is_due_above_its_dirty_ratio() {
    let mut it = Fixture::with(LogConfig { min_cleanable_dirty_ratio: 0.5, ..config() });
    it.write("a=1");
    assert_eq!(it.backlog().due, None);
    it.roll();
    it.clean();
    for (word, due) in [("b=1", None), ("c=1", Some(Due::DirtyRatio))] {
        it.write(word);
        it.roll();
        assert_eq!(it.backlog().due, due);
    }
}

#[test]
fn records_younger_than_the_minimum_lag_neither_go_nor_supersede() {
    let mut it = Fixture::with(LogConfig { min_compaction_lag_ms: 500, ..config() });
    it.write("a=1 a=2");
    it.roll();
    it.wait(499);
    it.write("a=3 a=4");
    it.roll();
    assert_eq!(it.backlog().due, None);
    it.wait(1);
    it.clean();
    assert_eq!(it.text(), "1:a=2 2:a=3 3:a=4");
}

#[test]
fn the_maximum_lag_overrides_the_dirty_ratio() {
    let lazy = LogConfig { min_cleanable_dirty_ratio: 1.0, ..config() };
    let mut it = Fixture::with(LogConfig { max_compaction_lag_ms: 500, ..lazy });
    it.write("a=1 a=2");
    it.roll();
    it.wait(500);
    assert_eq!(it.backlog().due, None);
    it.wait(20);
    assert_eq!((it.backlog().due, it.backlog().overdue_ms), (Some(Due::MaxLag), 20));
    it.clean();
    assert_eq!((it.text(), it.backlog().due), ("1:a=2".into(), None));
}

#[test]
fn merged_segments_take_their_snapshots_with_them() {
    let mut it = Fixture::new();
    for key in 0..5 {
        it.write_idempotent(7, &format!("k{key}=1"));
        it.roll();
    }
    assert_eq!(it.files(".snapshot").len(), 5);
    it.clean();
    assert_eq!(it.bases(), [0, 5]);
    assert_eq!(it.files(".snapshot"), ["00000000000000000005.snapshot"]);
}

#[test]
fn segments_are_grouped_by_size_and_by_offset_span() {
    let mut it = Fixture::with(LogConfig { segment_bytes: 150, ..config() });
    for key in 0..5 {
        it.write(&format!("k{key}=1"));
        it.roll();
    }
    it.clean();
    assert_eq!(it.bases(), [0, 2, 4, 5]);

    let mut it = Fixture::new();
    for key in 0..3 {
        it.gap = 1_000_000_000;
        it.write(&format!("k{key}=1"));
        it.roll();
    }
    let before = it.committed();
    it.clean();
    assert_eq!(it.bases(), [0, 2_000_000_002, 3_000_000_003]);
    assert_eq!(it.committed(), before);
}

#[test]
fn a_segment_is_not_rewritten_unless_it_changes() {
    let mut it = Fixture::new();
    for key in 0..20 {
        it.write(&format!("k{key}=1"));
    }
    it.roll();
    assert_eq!(it.clean().bytes_written, 0);
    it.write("other=1");
    it.roll();
    assert_eq!(it.clean().bytes_written, 0);
    assert_eq!(it.bases(), [0, 20, 21]);

    // The change comes late in the segment, after batches that were read without being copied.
    it.write("k18=2");
    it.roll();
    it.clean();
    assert_eq!(it.bases(), [0, 22]);
    assert!(it.committed().iter().map(|it| it.offset).eq((0..22).filter(|it| *it != 18)));
}

/// KAFKA-20036.
#[test]
fn output_that_outgrows_a_segment_continues_in_another() {
    let mut it = Fixture::new();
    for batch in 0..10 {
        it.write(&(0..20).map(|key| format!("{batch}.{key}")).collect::<Vec<_>>().join(" "));
    }
    it.roll();
    let segment_bytes = u32::try_from(it.log.log().size_in_bytes()).unwrap();
    // A distant horizon makes each record's timestamp delta several bytes longer.
    it.configure(LogConfig { segment_bytes, delete_retention_ms: 1 << 40, ..config() });
    let before = it.committed();
    let stats = it.clean();
    assert!(stats.bytes_retained > stats.bytes_cleaned);
    assert_eq!(it.bases().len(), 3);
    assert!(it.log.log().closed_segments().all(|segment| segment.size <= segment_bytes));
    assert_eq!(it.committed(), before);
}

#[test]
fn deleted_records_stay_deleted() {
    let mut it = Fixture::new();
    it.write("a b=1");
    it.write("c=1 c=2");
    it.roll();
    it.log.advance_log_start(Offset(2)).unwrap();
    it.clean();
    assert_eq!((it.text(), it.backlog().due), ("3:c=2".into(), None));
    assert_eq!(it.log.log().log_start_offset(), Offset(2));
}

/// Releases without a cleaner left the offsets topic with its log start offset inside a segment.
/// The records below it are not mapped, and would be read again if that checkpoint were lost.
#[test]
fn a_value_below_the_log_start_offset_does_not_outlast_its_tombstone() {
    let mut it = Fixture::new();
    it.write("a=1");
    it.write("a");
    it.write("b=1 b c=1");
    it.roll();
    it.log.advance_log_start(Offset(4)).unwrap();
    it.clean();
    it.wait(RETENTION_MS);
    it.clean_again();
    it.restart(Survival::Written);
    assert_eq!(it.log.log().log_start_offset(), Offset(0));
    assert_eq!(it.text(), "4:c=1");
}
