//! Tests of merges after a power loss under Kafka or version 0.1.0, which keep no abort journal.

use std::collections::BTreeMap;

use super::*;

/// What a step of [`interleaved`] writes.
const RECORD: Option<bool> = None;
const COMMIT: Option<bool> = Some(true);
const ABORT: Option<bool> = Some(false);

fn without_journal() -> LogState {
    LogState { has_abort_journal: false, ..after_power_loss() }
}

fn merged_without_journal(batches: &[Bytes], lost: &[i64]) -> Vec<Content> {
    Replica::with(&[batches]).lose(lost, without_journal()).merged().content()
}

/// A replica that has lost its transaction index.
fn without_index(batches: &[Bytes]) -> Replica {
    let replica = Replica::with(&[batches]);
    replica.disk.remove_file(&Path::new(DIR).join("00000000000000000000.txnindex")).unwrap();
    replica
}

#[test]
fn a_transaction_that_may_have_ended_in_a_gap_is_aborted() {
    let batches = [transactional(0, 0), marker(0, false), transactional(0, 1), marker(0, true)];
    let mut replica = Replica::with(&[&batches]).lose(&[1], without_journal()).merged();
    assert_eq!(
        (replica.content(), replica.aborted()),
        (vec![Data(0), Abort, Data(0), Commit], vec![(0, 1)])
    );
    assert!(replica.quarantined().is_empty());

    let later_epoch = [transactional(0, 0), marker(1, false), transactional(1, 0), marker(2, true)];
    assert_eq!(merged_without_journal(&later_epoch, &[1]), [Data(0), Abort, Data(0), Commit]);
    assert_eq!(merged_without_journal(&later_epoch, &[1, 2]), [Data(0), Abort, Lost, Commit]);
    let idle = [transactional(0, 0), marker(0, false), plain()];
    let mut replica = Replica::with(&[&idle]).lose(&[1], without_journal()).merged();
    assert_eq!(replica.content(), [Data(0), Abort, Data(0)]);
    assert!(replica.log.producers.has_markers());
    assert_eq!(merged_without_journal(&vec![plain(); 3], &[1]), [Data(0), Lost, Data(0)]);
}

#[test]
fn a_transaction_that_evidently_spans_a_gap_keeps_its_outcome() {
    let version_1 = [0, 1, 2].map(|sequence| transactional(0, sequence));
    assert_eq!(
        merged_without_journal(&[&version_1[..], &[marker(0, true)]].concat(), &[1]),
        [Data(0), Lost, Data(0), Commit]
    );

    let first = [transactional(0, 0), marker(1, true)];
    let second = [transactional(1, 0), plain(), transactional(1, 1), marker(2, true)];
    assert_eq!(
        merged_without_journal(&[&first[..], &second].concat(), &[3]),
        [Data(0), Commit, Data(0), Commit, Data(0), Commit]
    );
}

#[test]
fn a_commit_of_version_2_does_not_cover_an_abort_of_version_1_in_its_epoch() {
    let batches = [transactional(0, 0), marker(0, false), transactional(0, 1), marker(1, true)];
    assert_eq!(merged_without_journal(&batches, &[1]), [Data(0), Abort, Data(0), Commit]);
}

#[test]
fn a_transaction_that_its_coordinator_has_committed_is_committed() {
    let batches =
        interleaved(&[(7, RECORD), (8, RECORD), (7, COMMIT), (8, ABORT), (7, RECORD), (7, ABORT)]);
    let mut replica = Replica::with(&[&batches]).lose(&[2, 3], without_journal());
    replica.run_with(&merge_of(replica.lineage()), |it| it.producer_id.0 == 7).unwrap();
    assert_eq!(
        (replica.content(), replica.aborted()),
        (vec![Data(0), Data(0), Commit, Abort, Data(0), Abort], vec![(1, 3), (4, 5)])
    );
}

#[test]
fn a_later_entry_of_the_transaction_index_shows_a_commit_also_after_a_restart() {
    let steps =
        [(7, RECORD), (7, COMMIT), (8, RECORD), (8, ABORT), (7, RECORD), (7, COMMIT), (8, RECORD)];
    let replica = Replica::with(&[&interleaved(&steps)]).lose(&[1, 5], without_journal());
    let mut replica =
        Replica::on(replica.disk.restart(Survival::Written), LogState::default()).merged();
    // The index ends before the second lost marker.
    assert_eq!(replica.content(), [Data(0), Commit, Data(0), Abort, Data(0), Abort, Data(0)]);
    let files = replica.disk.list(Path::new(DIR)).unwrap();
    assert!(files.iter().all(|it| !it.name.contains("pending")), "{files:?}");
}

#[test]
fn a_doubt_has_what_the_index_and_the_next_marker_show() {
    let steps =
        [(7, RECORD), (8, RECORD), (9, RECORD), (7, ABORT), (8, COMMIT), (7, RECORD), (7, COMMIT)];
    let mut replica = Replica::with(&[&interleaved(&steps)]).lose(&[3, 4], without_journal());
    let merge = merge_of(replica.lineage());
    let doubts = replica.log.merge_in_doubt(&replica.dir, &merge).unwrap();
    let shown: Vec<_> = doubts.iter().map(|it| (it.is_committed, it.may_have_commit)).collect();
    assert_eq!(shown, [(ABORT, true), (None, false), (None, false)]);
}

#[test]
fn the_abort_of_an_idle_transaction_leaves_the_gap_to_a_commit() {
    let batches = interleaved(&[(7, RECORD), (8, RECORD), (8, COMMIT), (8, RECORD), (8, ABORT)]);
    let mut replica = without_index(&batches).lose(&[2], without_journal());
    replica.run_with(&merge_of(replica.lineage()), |it| it.producer_id.0 == 8).unwrap();
    assert_eq!(
        (replica.content(), replica.aborted()),
        (vec![Data(0), Data(0), Commit, Data(0), Abort, Abort], vec![(3, 4), (0, 5)])
    );
}

#[test]
fn an_abort_that_another_one_follows_leaves_the_gap_to_a_commit() {
    let steps =
        [(7, RECORD), (8, RECORD), (8, COMMIT), (7, RECORD), (7, ABORT), (7, RECORD), (7, COMMIT)];
    let batches = interleaved(&[&steps[..], &[(8, RECORD), (8, ABORT)]].concat());
    let mut replica = without_index(&batches).lose(&[2, 4], without_journal());
    replica.run_with(&merge_of(replica.lineage()), |it| it.producer_id.0 == 8).unwrap();
    assert_eq!(
        (replica.content(), replica.aborted()),
        (
            vec![Data(0), Data(0), Commit, Data(0), Abort, Data(0), Commit, Data(0), Abort],
            vec![(0, 4), (7, 8)]
        )
    );
}

#[test]
fn an_open_transaction_follows_the_last_marker_of_its_producer() {
    let steps = [(7, RECORD), (7, ABORT), (8, RECORD), (7, RECORD), (9, RECORD), (9, COMMIT)];
    let open = Replica::with(&[&interleaved(&steps)]).log.open_in_doubt().unwrap();
    let open: Vec<_> = open.into_iter().map(|it| (it.last_offset.0, it.follows)).collect();
    assert_eq!(open, [(2, i64::MIN..=1000), (3, 1001..=1001)]);

    // The log may have lost any markers before a new leader epoch.
    let batches = interleaved(&[(7, RECORD), (7, COMMIT), (7, RECORD), (7, RECORD)]);
    let open = Replica::with(&<[_; 2]>::from(batches.split_at(3))).log.open_in_doubt().unwrap();
    assert_eq!(open.len(), 1);
    assert_eq!(open.first().map(|it| &it.follows), Some(&(1001..=i64::MAX)));
}

#[test]
fn no_transaction_is_aborted_if_sequences_account_for_the_gap() {
    let ours = |sequence| transactional(0, sequence);
    let theirs = |sequence| of_producer(8, 0, sequence);
    let batches = [ours(0), theirs(0), theirs(1), ours(1), ours(2), theirs(2), marker(0, true)];
    assert_eq!(
        merged_without_journal(&batches, &[2, 3]),
        [Data(0), Data(0), Lost, Lost, Data(0), Data(0), Commit]
    );
}

#[test]
fn an_abort_marker_that_does_not_fit_in_its_gap_displaces_no_record() {
    let open = [7, 8, 9, 10].map(|id| (id, RECORD));
    let rest = [(11, ABORT), (7, ABORT), (9, RECORD), (8, COMMIT), (9, COMMIT)];
    let batches = [interleaved(&[&open[..], &rest].concat()), vec![plain()]].concat();
    for call in 0.. {
        let mut replica = without_index(&batches).lose(&[4], without_journal());
        let lineage = replica.lineage();
        replica.disk.fault_at(replica.disk.calls() + call, Fault::NoSpace);
        let is_done = replica.try_merge(&lineage).is_ok();
        let mut replica = Replica::on(replica.disk.restart(Survival::Written), LogState::default());
        replica.try_merge(&lineage).unwrap();
        assert_eq!(
            replica.content(),
            [
                Data(0),
                Data(0),
                Data(0),
                Data(0),
                Abort,
                Abort,
                Data(0),
                Abort,
                Commit,
                Data(0),
                Abort
            ],
            "a failure at call {call}"
        );
        if is_done {
            break;
        }
    }
}

#[test]
fn an_abort_marker_at_the_end_of_the_intact_log_casts_no_doubt() {
    let batches = interleaved(&[(7, RECORD), (8, RECORD), (8, ABORT), (7, COMMIT)]);
    let source = Replica::with(&[&batches]).lose(&[1], without_journal());
    let (mut base, lineage) =
        (Replica::with(&[&batches]).lose(&[3], without_journal()), source.lineage());
    base.copy_from(&source, &lineage);
    base.try_merge(&lineage).unwrap();
    assert_eq!(base.content(), [Data(0), Data(0), Abort, Commit]);
}

/// A batch of transaction version 1, or its marker, for each step of a producer. A marker's
/// timestamp is 1,000 plus its offset.
fn interleaved(steps: &[(i64, Option<bool>)]) -> Vec<Bytes> {
    let mut sequences = BTreeMap::new();
    let batch = |(&(id, commit), timestamp): (&(i64, Option<bool>), i64)| {
        let Some(commit) = commit else {
            let sequence = sequences.entry(id).and_modify(|it| *it += 1).or_insert(0);
            return of_producer(id, 0, *sequence);
        };
        let (producer_id, producer_epoch) = (ProducerId(id), ProducerEpoch(0));
        Marker { producer_id, producer_epoch, coordinator_epoch: 3, commit }.to_batch(timestamp)
    };
    steps.iter().zip(1000..).map(batch).collect()
}

/// Merges `steps` without the `lost` offsets, and again after a failure of the disk. The bits of
/// `known` are the offsets whose commits a coordinator knows; the operator aborts the rest.
fn check_interrupted_merge(
    steps: &[(i64, Option<bool>)],
    lost: &[i64],
    known: u32,
    failing_call: u64,
) -> Result<(), TestCaseError> {
    // The last markers commit whatever is open.
    let steps = [steps, &[7, 8, 9].map(|producer| (producer, COMMIT))].concat();
    let outcome = |id, at| steps.iter().skip(at).filter(|it| it.0 == id).find_map(|it| it.1);
    let is_committed =
        |it: &TransactionInDoubt| outcome(it.producer_id.0, it.last_offset.0 as usize) == COMMIT;
    let mut replica = Replica::with(&[&interleaved(&steps)]).lose(lost, without_journal());
    let merge = merge_of(replica.lineage());
    for doubt in replica.log.merge_in_doubt(&replica.dir, &merge).unwrap() {
        prop_assert!(doubt.is_committed != Some(!is_committed(&doubt)), "{doubt:?}");
        let earlier = steps.iter().zip(1000..).take(doubt.last_offset.0 as usize);
        let markers = earlier.filter(|(it, _)| it.0 == doubt.producer_id.0 && it.1.is_some());
        let previous = markers.last().map_or(i64::MIN, |(_, timestamp)| timestamp);
        prop_assert!(doubt.follows.contains(&previous), "{doubt:?}");
    }
    let is_known =
        |it: &TransactionInDoubt| is_committed(it) && known & (1 << it.last_offset.0) != 0;
    replica.disk.fault_at(replica.disk.calls() + failing_call, Fault::NoSpace);
    drop(replica.run_with(&merge, is_known));
    let mut replica = Replica::on(replica.disk.restart(Survival::Written), LogState::default());
    replica.run_with(&merge, is_known).unwrap();

    let content = replica.content();
    let end = replica.log.log().log_end_offset();
    prop_assert_eq!(content.len(), steps.len());
    let index = replica.log.aborted_index(Offset::ZERO, end).unwrap();
    let aborted = index.collect(Offset::ZERO, end).unwrap();
    for ((at, &(id, step)), offset) in steps.iter().enumerate().zip((0..).map(Offset)) {
        let is_hidden = aborted.iter().any(|it| {
            it.producer_id.0 == id && (it.first_offset..it.last_offset).contains(&offset)
        });
        let is_data = content.get(at) == Some(&Data(0));
        prop_assert_eq!(is_data, step.is_none() && !lost.contains(&offset.0));
        prop_assert!(!is_data || outcome(id, at) == COMMIT || is_hidden, "{offset}");
        let must_be_visible = is_data && outcome(id, at) == COMMIT && known == u32::MAX;
        prop_assert!(!(must_be_visible && is_hidden), "{offset}");
    }
    Ok(())
}

/// A log on which the property test below has once failed.
struct Case<'a> {
    /// The producer of each offset.
    producers: [i64; 24],
    /// The offsets that are markers instead of records.
    markers: &'a [(usize, Option<bool>)],
    lost: &'a [i64],
    /// The offsets whose commits a coordinator knows.
    known_commits: &'a [u32],
}

fn check_every_interruption(case: &Case<'_>) {
    let mut steps = case.producers.map(|producer| (producer, RECORD));
    for &(offset, marker) in case.markers {
        steps.get_mut(offset).expect("a marker within the log").1 = marker;
    }
    let known = case.known_commits.iter().map(|offset| 1_u32 << offset).sum();
    (0..25).for_each(|call| check_interrupted_merge(&steps, case.lost, known, call).unwrap());
}

#[test]
fn a_repeated_merge_keeps_the_outcomes_at_the_gaps_that_are_already_filled() {
    check_every_interruption(&Case {
        producers: [7, 7, 7, 7, 7, 9, 7, 7, 9, 7, 7, 7, 7, 8, 8, 7, 9, 8, 7, 7, 7, 7, 7, 7],
        markers: &[(14, ABORT), (23, ABORT)],
        lost: &[8, 14],
        known_commits: &[],
    });
    check_every_interruption(&Case {
        producers: [7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 9, 9, 7, 7, 7, 7, 7, 7, 8, 7, 7, 7, 7],
        markers: &[(5, ABORT), (12, ABORT)],
        lost: &[1, 5, 12, 14],
        known_commits: &Vec::from_iter(0..32),
    });
    check_every_interruption(&Case {
        producers: [7, 7, 7, 7, 9, 9, 8, 9, 7, 7, 9, 7, 9, 8, 7, 7, 8, 9, 8, 7, 8, 8, 7, 7],
        markers: &[(5, ABORT), (15, ABORT), (17, COMMIT), (19, ABORT)],
        lost: &[5, 12, 16],
        known_commits: &[11, 14, 15, 16, 19, 22],
    });
    check_every_interruption(&Case {
        producers: [7, 7, 7, 7, 7, 8, 7, 9, 7, 7, 8, 8, 7, 7, 9, 7, 8, 7, 7, 7, 7, 7, 7, 7],
        markers: &[(9, ABORT), (11, COMMIT), (16, ABORT)],
        lost: &[9, 13],
        known_commits: &[8, 9, 10, 12, 14, 15, 17, 21],
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn no_aborted_record_is_committed_and_no_known_commit_is_aborted(
        steps in prop::collection::vec((7..10_i64, prop::option::weighted(0.3, any::<bool>())), 24),
        lost in prop::collection::vec(1..24_i64, 1..6),
        known in prop_oneof![any::<u32>(), Just(u32::MAX)],
        failing_call in prop_oneof![0..25_u64, 0..80_u64],
    ) {
        check_interrupted_merge(&steps, &lost, known, failing_call)?;
    }
}

#[test]
fn a_replica_with_a_journal_aborts_for_a_source_without_one() {
    let batches = [transactional(0, 0), marker(0, false), transactional(0, 1), marker(0, true)];
    let source = Replica::with(&[&batches]).lose(&[1], without_journal());
    assert!(source.log.extent(Offset::ZERO).may_lack_aborts);
    let (mut base, lineage) = (Replica::with(&[&batches[..1]]), source.lineage());
    base.copy_from(&source, &lineage);
    let mut restarted = Replica::on(base.disk.restart(Survival::Written), after_power_loss());
    restarted.try_merge(&lineage).unwrap();
    assert_eq!(restarted.content(), [Data(0), Abort, Data(0), Commit]);
}
