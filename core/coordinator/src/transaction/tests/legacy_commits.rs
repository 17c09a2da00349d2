//! What the records of Kafka and version 0.1.0 show to be committed.

use ottla_wire::base::Offset;

use super::*;
use crate::runtime::{Coordinator, Origin};

const MIN: i64 = i64::MIN;
const MAX: i64 = i64::MAX;

/// The epoch, state, version and time of a record. Its transaction started 5 ms before.
type Row = (i16, TransactionState, TransactionVersion, i64);

/// What is committed in each of the first four epochs. `None` is a lost record.
fn committed(rows: &[Option<Row>]) -> [Option<Committed>; 4] {
    let mut coordinator = TransactionCoordinator::new(settings(), Arc::default());
    for (row, offset) in rows.iter().zip((0..).map(Offset)) {
        let Some((epoch, state, version, updated_ms)) = *row else { continue };
        let partitions = partitions(if state.is_open() { &[0] } else { &[] }).into();
        let (base, started_ms) = (stored(Producer::new(7, epoch), state), updated_ms - 5);
        let transaction = Transaction { version, partitions, updated_ms, started_ms, ..base };
        let record = TransactionRecord::new(ID.into(), Some(transaction));
        let record = TransactionRecord { may_be_legacy: true, ..record };
        coordinator.replay(Origin { offset, transaction: None }, record);
    }
    let get = |epoch, index| {
        coordinator.legacy_commits.get(Producer::new(7, epoch), &TopicPartition::new("t", index))
    };
    assert_ne!(get(0, 1).map(|it| it.decision(&(MIN..=MIN))), Some(Decision::Commit));
    [0, 1, 2, 3].map(|epoch| get(epoch, 0))
}

#[test]
fn an_epoch_of_version_2_is_committed_if_its_start_and_its_commit_are_recorded() {
    let rows = [
        Some((0, Empty, V1, 10)),
        Some((1, PrepareCommit, V2, 20)),
        Some((1, CompleteCommit, V2, 20)),
        // The append of this one has timed out.
        Some((2, PrepareCommit, V2, 25)),
        Some((2, PrepareAbort, V2, 30)),
        Some((2, CompleteAbort, V2, 30)),
        Some((3, PrepareCommit, V2, 40)),
        Some((3, CompleteCommit, V2, 40)),
        Some((3, Ongoing, V2, 50)),
    ];
    let decisions = committed(&rows).map(|it| it.map(|it| it.untimed().decision(&(0..=0))));
    let (commit, abort) = (Some(Decision::Commit), Some(Decision::Abort));
    assert_eq!(decisions, [commit, abort, commit, Some(Decision::Absent)]);
}

#[test]
fn periods_of_version_1_end_at_an_abort_and_at_a_gap() {
    let rows = [
        Some((0, Empty, V1, 10)),
        Some((0, PrepareCommit, V1, 20)),
        Some((0, CompleteCommit, V1, 20)),
        Some((0, PrepareAbort, V1, 30)),
        Some((0, CompleteAbort, V1, 30)),
        Some((0, PrepareCommit, V1, 40)),
        Some((0, CompleteCommit, V1, 40)),
        None,
        Some((0, Ongoing, V1, 60)),
        Some((1, PrepareCommit, V2, 70)),
        Some((1, CompleteCommit, V2, 70)),
    ];
    let [Some(periods), ..] = committed(&rows) else { panic!("no periods") };
    let expected = Periods {
        committed: vec![MIN..=19, 26..=39, 61..=MAX],
        aborted: std::iter::once(20..=25).collect(),
        undecided: None,
    };
    assert_eq!(periods, Committed::Periods(expected));
    let decisions = [19..=19, 20..=20, 19..=30, 30..=30, 40..=40].map(|it| periods.decision(&it));
    let (commit, abort, ambiguous) = (Decision::Commit, Decision::Abort, Decision::Ambiguous);
    assert_eq!(decisions, [commit, abort, ambiguous, commit, ambiguous]);
    assert_eq!([19..=20, 20..=25].map(|it| periods.may_include(&it)), [true, false]);
    assert_eq!(periods.untimed(), Committed::Epoch(ambiguous));
}

#[test]
fn a_commit_after_a_gap_may_be_that_of_any_earlier_transaction() {
    for state in [PrepareCommit, CompleteCommit] {
        let rows = [Some((0, Empty, V1, 10)), None, Some((0, state, V1, 39))];
        let [Some(periods), ..] = committed(&rows) else { panic!("no periods") };
        let decisions = [20..=20, 20..=50, 40..=40].map(|it| periods.decision(&it));
        assert_eq!(decisions, [Decision::Ambiguous, Decision::Ambiguous, Decision::Absent]);
    }
}

#[test]
fn an_abort_is_certain_only_since_the_last_gap() {
    let abort = |ms| Some((0, PrepareAbort, V1, ms));
    let rows = [Some((0, Ongoing, V1, 10)), None, Some((0, Ongoing, V1, 20)), abort(30), abort(40)];
    let [Some(periods), ..] = committed(&rows) else { panic!("no periods") };
    let decisions = [21..=35, 15..=25, 36..=36].map(|it| periods.decision(&it));
    assert_eq!(decisions, [Decision::Abort, Decision::Ambiguous, Decision::Absent]);
}

#[test]
fn an_abort_that_is_not_completed_proves_nothing() {
    let rows = [(Empty, 10), (PrepareAbort, 20), (PrepareCommit, 30), (CompleteCommit, 30)];
    let rows = rows.map(|(state, ms)| Some((0, state, V1, ms)));
    let [Some(periods), ..] = committed(&rows) else { panic!("no periods") };
    assert_eq!(periods.decision(&(12..=12)), Decision::Ambiguous);
}

#[test]
fn a_commit_of_this_version_may_be_that_of_an_inherited_transaction() {
    let mut coordinator = TransactionCoordinator::new(settings(), Arc::default());
    let (producer, partition) = (Producer::new(7, 0), TopicPartition::new("t", 0));
    let decisions = [(0, Empty), (1, Ongoing), (2, PrepareCommit)].map(|(offset, state)| {
        let record = TransactionRecord::new(ID.into(), Some(stored(producer, state)));
        let record = TransactionRecord { may_be_legacy: offset == 0, ..record };
        coordinator.replay(Origin { offset: Offset(offset), transaction: None }, record);
        coordinator.legacy_commits.get(producer, &partition).map(|it| it.decision(&(0..=0)))
    });
    assert_eq!(decisions, [Some(Decision::Absent), Some(Decision::Absent), None]);
}

#[test]
fn the_records_of_this_version_show_no_periods() {
    for version in [V1, V2] {
        let (mut h, mut producer) = Harness::ongoing(version);
        for _ in 0..2 {
            h.jump(10);
            let next = h.producer(end(producer, true, version));
            h.jump(10);
            h.fail_over();
            assert_eq!(h.write_markers().legacy_decision_ms, None);
            h.fail_over();
            let partition = TopicPartition::new("t", 0);
            assert_eq!(h.machine().legacy_commits.get(producer, &partition), None);
            producer = next;
            assert_eq!(h.ask(add(producer, &[0], AddMode::Add(version))), ADDED);
        }
    }
}

#[test]
fn the_markers_of_an_inherited_transaction_carry_the_time_of_its_decision() {
    let decision = stored(Producer::new(7, 0), PrepareCommit);
    let decision = Transaction { partitions: partitions(&[0]).into(), ..decision };
    assert_eq!(Harness::loading(decision.clone()).write_markers().legacy_decision_ms, None);

    let mut h = Harness::new();
    h.seed(&[legacy_record(decision.clone())]);
    h.fail_over();
    assert_eq!(h.write_markers().legacy_decision_ms, Some(decision.updated_ms));
}

#[test]
fn an_inherited_open_transaction_can_commit_although_its_id_is_retired() {
    let mut h = Harness::with(TransactionSettings {
        has_legacy_loss: true,
        min_producer_id: ProducerId(8),
        ..settings()
    });
    let producer = Producer::new(7, 0);
    let ongoing = Transaction { partitions: partitions(&[0]).into(), ..stored(producer, Ongoing) };
    h.seed(&[legacy_record(ongoing)]);
    h.fail_over();
    assert_eq!(h.producer(end(producer, true, V1)), producer);
    assert!(h.write_markers().commit);
}

/// The record of `transaction` without the tagged fields of this version.
fn legacy_record(transaction: Transaction) -> crate::runtime::EncodedRecord {
    let mut record = TransactionRecord::new(ID.into(), Some(transaction)).encode().unwrap();
    let untagged = record.value.as_ref().and_then(|it| it.strip_suffix(b"\x01\x92\x4e\x01\0"));
    record.value = Some([untagged.unwrap(), b"\0"].concat().into());
    record
}

#[test]
fn after_a_loss_a_producer_stays_ambiguous_when_its_records_are_compacted() {
    for has_legacy_loss in [false, true] {
        let min_producer_id = ProducerId(8);
        let settings = TransactionSettings { has_legacy_loss, min_producer_id, ..settings() };
        let (producer, mut before) = (Producer::new(7, 0), Harness::with(settings.clone()));
        let ongoing =
            Transaction { partitions: partitions(&[0]).into(), ..stored(producer, Ongoing) };
        before.seed(&[legacy_record(ongoing)]);
        before.fail_over();
        before.producer(end(producer, false, V1));
        let mut h = Harness::with(settings);
        h.seed(&before.records()[1..]);
        h.fail_over();
        assert_eq!(h.write_markers().legacy_decision_ms.is_some(), has_legacy_loss);
        let known = h.machine().committed(ID, producer, &TopicPartition::new("t", 0));
        let ambiguous = has_legacy_loss.then_some(Committed::Epoch(Decision::Ambiguous));
        assert_eq!(known, Response::Committed(ambiguous));
    }
}
