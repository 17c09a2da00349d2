//! The repair and recovery of a log whose cleanup policy no longer compacts it.

use ottla_wire::base::LeaderEpoch;
use ottla_wire::record::BatchBuilder;

use super::*;
use crate::storage::LogState;

fn uncompacted_config() -> LogConfig {
    LogConfig { compact: false, replicated: true, ..config() }
}

/// A log of five batches. A pass removes the second, at offset 1.
fn overwritten(is_cleaned: bool) -> Fixture {
    let mut it = Fixture::with(LogConfig { replicated: true, ..config() });
    for words in ["a=1", "b=1", "c=1", "b=2", "d=1"] {
        it.write(words);
    }
    it.roll();
    if is_cleaned {
        it.clean();
    }
    it
}

/// The offsets that count as lost if `source` repairs the first damage.
fn lost(it: &mut Fixture, source: &mut Fixture) -> Option<std::ops::Range<Offset>> {
    let plan = it.log.plan_repair(it.now).unwrap().unwrap();
    let wanted = plan.wanted(&plan.damage()[0]);
    wanted.lost_with(&supply(source, &wanted).unwrap())
}

#[test]
fn a_gap_from_an_earlier_policy_is_no_loss() {
    for is_cleaned in [true, false] {
        let (mut it, mut source) = (overwritten(is_cleaned), overwritten(true));
        it.configure(uncompacted_config());
        it.flush();
        it.restart(Survival::Synced);
        damage_batch(&mut it, 1);
        assert_eq!(lost(&mut it, &mut source), None);
        repair(&mut it, &mut source);
        assert_eq!(it.text(), source.text());
    }
}

#[test]
fn the_cleaners_checkpoint_shows_an_earlier_policy_even_after_it_is_reset() {
    let (mut it, mut source) = (overwritten(true), overwritten(true));
    it.configure(uncompacted_config());
    it.disk.remove_file(&Path::new(DIR).join("ottla.compacted")).unwrap();
    let state = LogState { recovery_point: Offset(5), ..LogState::default() };
    it.reopen(LogState { first_dirty: Offset(5), ..state });
    it.reopen(state);
    damage_batch(&mut it, 1);
    assert_eq!(lost(&mut it, &mut source), None);
}

#[test]
fn a_gap_from_after_the_change_of_policy_is_a_loss() {
    let [mut it, mut source] = [false, true].map(|has_gap| {
        let mut it = overwritten(true);
        it.configure(uncompacted_config());
        if has_gap {
            it.gap = 1;
        } else {
            it.write("lost=1");
        }
        it.write("e=1");
        it.flush();
        it.log.roll_if_older(it.now, i64::MIN).unwrap();
        it.flush();
        it
    });
    damage_batch(&mut it, 4);
    assert_eq!(lost(&mut it, &mut source), Some(Offset(5)..Offset(6)));
    assert!(!rewrite(&mut it, &mut source).unwrap().has_old_size);
}

#[test]
fn a_later_copy_of_the_log_shows_by_its_size_that_it_has_lost_nothing() {
    let (mut it, mut source) = (Fixture::with(uncompacted_config()), overwritten(true));
    for (_, batch) in source.batches() {
        it.log.append_as_follower(it.now, &batch).unwrap();
    }
    it.roll();
    damage_batch(&mut it, 1);
    assert!(rewrite(&mut it, &mut source).unwrap().has_old_size);
}

#[test]
fn a_change_of_policy_lets_no_repair_bring_back_a_deleted_key() {
    let (mut it, mut source) = (compacted(false), compacted(true));
    it.configure(uncompacted_config());
    damage_batch(&mut it, 3);
    repair(&mut it, &mut source);
    assert_eq!(table(&mut it), table(&mut source));
}

#[test]
fn a_rebuilt_epoch_starts_in_the_gap_of_an_earlier_policy() {
    let mut it = Fixture::new();
    it.write("a=1");
    for offset in [1, 2] {
        let mut builder = BatchBuilder::new();
        builder.push(it.now.wall_ms, Some(b"b"), Some(b"1"), &[]);
        let batch = builder.build(Offset(offset), LeaderEpoch(1), it.codec);
        it.log.append_as_follower(it.now, &batch).unwrap();
    }
    it.roll();
    it.clean();
    assert_eq!(it.text(), "0:a=1 2:b=1");
    it.configure(uncompacted_config());
    it.disk.remove_file(&Path::new(DIR).join(names::LEADER_EPOCH_CHECKPOINT)).unwrap();
    it.reopen(LogState { recovery_point: Offset(3), ..LogState::default() });
    assert_eq!(it.log.epochs().epoch_for_offset(Offset(1)), Some(LeaderEpoch(1)));
}
