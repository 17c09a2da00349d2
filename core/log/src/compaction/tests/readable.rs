//! What consumers can read from a damaged log, before and after its repair.

use std::collections::BTreeSet;

use fastrand::Rng;
use ottla_wire::record::BatchIter;

use super::*;

/// Each batch has one offset. A transaction takes three, and every other one is aborted.
const END: i64 = 18;

fn marker_of(offset: i64) -> i64 {
    offset / 3 * 3 + 2
}

fn is_aborted(offset: i64) -> bool {
    offset / 3 % 2 == 0
}

/// A replica with its own segment boundaries, and with lost, shortened and corrupt segments.
fn damaged_replica(rng: &mut Rng) -> Fixture {
    let mut it = Fixture::with(LogConfig { compact: false, replicated: true, ..config() });
    for offset in 0..END {
        match offset == marker_of(offset) {
            true => it.end_transaction(7, !is_aborted(offset)),
            false => it.write_transactional(7, "a=1"),
        }
        if rng.u8(..5) == 0 || offset == END - 1 {
            it.roll();
        }
    }
    it.write("last=1");
    it.flush();
    for base in it.bases().into_iter().filter(|base| *base < END) {
        let positions: Vec<_> =
            BatchIter::new(&segment(&it, base)).flatten().map(|it| it.position).collect();
        let position = rng.choice(positions).unwrap();
        match rng.u8(..6) {
            0 | 1 => {
                for suffix in names::SEGMENT_FILES.into_iter().chain([names::SNAPSHOT]) {
                    drop(it.disk.remove_file(&Fixture::path(base, suffix)));
                }
            }
            2 => {
                let file = it.disk.open(&Fixture::path(base, names::LOG), OpenMode::Write);
                file.unwrap().set_len(position as u64).unwrap();
            }
            3 => flip(&it, base, position + 65, 1),
            _ => {}
        }
    }
    it.restart(Survival::Written);
    scrub(&mut it);
    it
}

/// The offsets that a consumer gets from `start` until the log end offset or an error.
fn consume(it: &mut Fixture, mut start: i64) -> BTreeSet<i64> {
    let mut offsets = BTreeSet::new();
    while let Some(records) = fetch(it, Offset(start), 1 << 20).filter(|it| !it.is_empty()) {
        offsets.extend(BatchIter::new(&records).map(|it| it.unwrap().header.base_offset.0));
        start = offsets.last().unwrap() + 1;
    }
    offsets
}

/// What a consumer gets from each offset on, once no replica is expected to have more.
fn readable(it: &mut Fixture) -> Vec<BTreeSet<i64>> {
    it.log.log().damage().iter().for_each(|damage| it.log.abandon(damage, None));
    (0..END).map(|start| consume(it, start)).collect()
}

fn is_listed_as_aborted(it: &mut Fixture, offset: i64) -> bool {
    let from = Offset(offset);
    let index = it.log.aborted_index(from, from.plus(1)).unwrap();
    !index.collect(from, from.plus(1)).unwrap().is_empty()
}

#[test]
fn a_repair_never_reduces_what_can_be_read() {
    for seed in 0..150 {
        let rng = &mut Rng::with_seed(seed);
        let mut it = damaged_replica(rng);
        let mut source = damaged_replica(rng);
        let before = readable(&mut it);
        let mut lost = damaged_offsets(&it);
        lost.retain(|offset| damaged_offsets(&source).contains(offset));
        repair(&mut it, &mut source);
        for stage in ["repaired", "restarted"] {
            assert_eq!(damaged_offsets(&it), lost, "seed {seed}, {stage}");
            for (before, after) in before.iter().zip(readable(&mut it)) {
                assert!(before.is_subset(&after), "seed {seed}, {stage}: {before:?}, {after:?}");
            }
            let is_decided = |it: &i64| !lost.contains(it) && !lost.contains(&marker_of(*it));
            let aborted = (0..END).filter(|it| is_aborted(*it) && *it != marker_of(*it));
            for offset in aborted.filter(is_decided) {
                assert!(is_listed_as_aborted(&mut it, offset), "seed {seed}, {stage}: {offset}");
            }
            it.restart(Survival::Written);
        }
    }
}

#[test]
fn transactions_after_the_last_damage_are_served_with_their_true_outcomes() {
    for seed in 0..150 {
        let rng = &mut Rng::with_seed(seed);
        let mut it = damaged_replica(rng);
        if rng.bool() {
            // The state is then derived from the damaged batches alone.
            for name in [it.files(names::SNAPSHOT), it.files(names::TXN_INDEX)].concat() {
                it.disk.remove_file(&Path::new(DIR).join(name)).unwrap();
            }
            it.restart(Survival::Written);
        }
        if rng.bool() {
            repair(&mut it, &mut damaged_replica(rng));
        }
        let start = damaged_offsets(&it).last().map_or(0, |last| last + 1);
        for offset in (start..END).filter(|it| *it != marker_of(*it)) {
            assert!(!it.log.may_hide_abort(Offset(offset)), "seed {seed}: {offset}");
            let is_listed = is_listed_as_aborted(&mut it, offset);
            assert_eq!(is_listed, is_aborted(offset), "seed {seed}: {offset}");
        }
        if (1..END).contains(&start) {
            assert!(it.log.may_hide_abort(Offset::ZERO), "seed {seed}");
        }
    }
}
