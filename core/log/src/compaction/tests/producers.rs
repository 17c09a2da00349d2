//! The producer state that recovery derives from a compacted log.

use ottla_wire::base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use ottla_wire::record::BatchBuilder;

use super::fixture::{Fixture, START, config};
use crate::storage::crash::Survival;
use crate::storage::{Disk, LogConfig, LogState, names};

const DAY_MS: i64 = 86_400_000;

/// A log in which only the first of the two batches of an expired producer is left.
fn with_expired_producer() -> Fixture {
    let mut it = Fixture::new();
    it.now.wall_ms -= 2 * DAY_MS;
    it.write_idempotent(7, "tea=200");
    it.write_idempotent(7, "water=100");
    it.now = START;
    assert_eq!(it.log.expire_producers(it.now), 1);
    it.write("water=110");
    it.roll();
    it.clean();
    assert_eq!(it.text(), "0:tea=200 2:water=110");
    it
}

#[test]
fn recovery_resumes_from_the_snapshot_at_the_active_segment() {
    let mut it = with_expired_producer();
    it.restart(Survival::Written);
    assert_eq!(it.log.producers().get(ProducerId(7)), None);
}

#[test]
fn a_producer_stays_expired_without_a_snapshot_or_a_recovery_point() {
    for recovery_point in [Offset(3), Offset::ZERO] {
        let mut it = with_expired_producer();
        it.disk.remove_file(&Fixture::path(3, names::SNAPSHOT)).unwrap();
        it.reopen(LogState { recovery_point, ..LogState::default() });
        assert_eq!(it.log.producers().get(ProducerId(7)), None);
    }
}

#[test]
fn a_snapshot_keeps_an_active_producer_with_old_timestamps() {
    let mut it = Fixture::new();
    let mut builder = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), 0);
    builder.push(START.wall_ms - 2 * DAY_MS, Some(b"tea"), Some(b"200"), &[]);
    it.append(&builder.build(Offset(0), LeaderEpoch(0), it.codec));
    it.write("water=100");
    it.write("water=110");
    it.roll();
    it.clean();
    it.restart(Survival::Written);
    assert!(it.log.producers().get(ProducerId(7)).is_some());
}

#[test]
fn a_producer_stays_expired_after_a_change_of_policy() {
    let mut it = with_expired_producer();
    it.configure(LogConfig { compact: false, ..config() });
    it.disk.remove_file(&Fixture::path(3, names::SNAPSHOT)).unwrap();
    it.reopen(LogState { recovery_point: Offset(3), ..LogState::default() });
    assert_eq!(it.log.producers().get(ProducerId(7)), None);
}
