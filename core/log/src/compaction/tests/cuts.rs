//! A follower with a cut segment ends with the same batches as its leader.

use std::sync::Arc;

use fastrand::Rng;
use ottla_wire::base::LeaderEpoch;

use super::*;
use crate::storage::crash::CrashDisk;
use crate::storage::{LogDir, LogState, Owner, TruncationReason};

fn cut(it: &Fixture, base: i64, length: usize) {
    let file = it.disk.open(&Fixture::path(base, names::LOG), OpenMode::Write).unwrap();
    file.set_len(length as u64).unwrap();
}

/// The bytes of all segments.
fn stored(it: &Fixture) -> Vec<u8> {
    it.bases().into_iter().flat_map(|base| segment(it, base)).collect()
}

/// The checkpoints of a killed broker that had synced the log up to `offset`.
fn synced_to(offset: i64) -> LogState {
    let end = Offset(offset);
    LogState { recovery_point: end, end, clean: false, lost_power: false, ..LogState::default() }
}

fn truncate(it: &mut Fixture, offset: Offset) {
    let owner = Owner { node_id: 1, cluster_id: "AAAAAAAAAAAAAAAAAAAAAA".to_owned() };
    let (disk, id) = (Arc::new(CrashDisk::new()), uuid::Uuid::from_u128(7));
    let checkpoints = LogDir::open(disk, Path::new("/logs"), &owner, id, it.now).unwrap();
    it.log.truncate_in(&checkpoints, it.now, offset, TruncationReason::LostTail).unwrap();
}

/// Fetches as a follower does, until the leader has no more or cannot be read.
fn follow(it: &mut Fixture, leader: &mut Fixture) {
    if let Some(start) = it.log.log().lost_tail_start() {
        truncate(it, start);
    }
    while let Some(records) = fetch(leader, Offset(it.end()), 200).filter(|it| !it.is_empty()) {
        it.log.append_as_follower(it.now, &records).unwrap();
    }
}

fn heal(it: &mut Fixture, leader: &mut Fixture) {
    follow(it, leader);
    if !damaged_offsets(it).is_empty() {
        repair(it, leader);
    }
}

#[test]
fn a_replica_that_is_cut_at_any_byte_ends_with_the_same_batches() {
    for seed in 0..600 {
        let mut rng = Rng::with_seed(seed);
        let mut leader = replica();
        let mut it = replica();
        let state = match rng.u8(..3) {
            0 => LogState { clean: true, ..synced_to(it.end()) },
            _ => LogState { lost_power: rng.bool(), ..synced_to(rng.i64(0..=it.end())) },
        };
        if state.clean
            && let Some(job) = it.log.close(it.now).unwrap()
        {
            job.run().unwrap();
        }
        let base = rng.choice(it.bases()).unwrap();
        let length = rng.usize(..segment(&it, base).len());
        let case = format!("seed {seed}: segment {base} cut to {length} bytes with {state:?}");
        cut(&it, base, length);
        it.reopen(state);
        if rng.u8(..4) == 0 {
            it.reopen(synced_to(it.log.log().recovery_point().0));
        }
        (0..rng.u8(..3)).for_each(|_| leader.write("later=1"));
        heal(&mut it, &mut leader);
        assert!(damaged_offsets(&it).is_empty(), "{case}");
        assert!(stored(&it) == stored(&leader), "{case}");
        assert_eq!(it.text(), leader.text(), "{case}");
        assert!(it.files(names::DAMAGED).is_empty(), "{case}");
    }
}

#[test]
fn a_truncation_inside_a_corrupt_range_leaves_the_next_batches_readable() {
    let mut leader = replica();
    let mut it = replica();
    cut(&it, 2, 10);
    it.reopen(synced_to(it.end()));
    truncate(&mut it, Offset(4));
    follow(&mut it, &mut leader);
    assert_eq!(damaged_offsets(&it), [2, 3]);
    repair(&mut it, &mut leader);
    assert_eq!(stored(&it), stored(&leader));
}

#[test]
fn a_start_removes_torn_bytes_that_were_left_before_their_batch() {
    let mut it = replica();
    let whole = segment(&it, 2);
    let file = it.disk.open(&Fixture::path(2, names::LOG), OpenMode::Write).unwrap();
    file.write_at(&[IoSlice::new(&whole)], 30).unwrap();
    it.log.log().mark_damaged(Offset(2)).unwrap();
    it.reopen(synced_to(it.end()));
    assert_eq!(segment(&it, 2), whole);
    assert_eq!(it.text(), COMMITTED);
    assert!(it.files(names::DAMAGED).is_empty());
}

#[test]
fn a_follower_passes_the_tail_that_its_leader_has_lost_too() {
    let [mut leader, mut follower] = [replica(), replica()].map(|mut it| {
        cut(&it, 5, segment(&it, 5).len() - 7);
        it.reopen(synced_to(8));
        it
    });
    leader.log.begin_epoch(LeaderEpoch(1), true);
    assert!(leader.log.filler_for_lost(Offset(7), true).is_none());
    leader.log.mark_lost_tail(leader.now, LeaderEpoch(1), Some(Offset(8))).unwrap();
    assert!(leader.log.filler_for_lost(Offset(7), false).is_none(), "a consumer skips a loss");
    follow(&mut follower, &mut leader);
    assert_eq!(follower.end(), 7);
    let filler = leader.log.filler_for_lost(Offset(7), true).unwrap().read_to_vec().unwrap();
    follower.log.append_as_follower(follower.now, &filler).unwrap();
    follow(&mut follower, &mut leader);
    assert_eq!(follower.end(), leader.end());
    assert_eq!(follower.log.epochs().entries(), leader.log.epochs().entries());
}

#[test]
fn a_torn_tail_that_was_never_committed_becomes_a_gap_on_the_leader_too() {
    let [mut leader, mut follower] = [replica(), replica()];
    cut(&leader, 5, segment(&leader, 5).len() - 7);
    leader.reopen(synced_to(8));
    truncate(&mut follower, Offset(7));
    leader.log.begin_epoch(LeaderEpoch(1), true);
    leader.log.mark_lost_tail(leader.now, LeaderEpoch(1), Some(Offset(7))).unwrap();
    let filler = leader.log.filler_for_lost(Offset(7), false).unwrap().read_to_vec().unwrap();
    follower.log.append_as_follower(follower.now, &filler).unwrap();
    follow(&mut follower, &mut leader);
    repair(&mut leader, &mut follower);
    assert!(damaged_offsets(&leader).is_empty());
    assert_eq!(stored(&leader), stored(&follower));
}
