//! Transactions after a loss of acknowledged writes: retired producer ids and remembered outcomes.

use ottla_wire::base::{LeaderEpoch, Offset, TopicId};

use super::*;

/// A coordinator that loads the log of `before` after all its producer ids were retired.
fn after_loss(before: &Harness) -> Harness {
    let mut h =
        Harness::with(TransactionSettings { min_producer_id: ProducerId(500), ..settings() });
    h.last_id = 500;
    h.seed(&before.records());
    h.fail_over();
    h
}

#[test]
fn a_restore_aborts_an_open_transaction_and_no_later_epoch_of_its_id_commits() {
    for version in [V1, V2] {
        let (before, old) = Harness::ongoing(version);
        let mut h = Harness::with(TransactionSettings {
            first_id_after_restore: ProducerId(500),
            min_unrotated_producer_id: ProducerId(500),
            ..settings()
        });
        h.last_id = 500;
        h.seed(&before.records());
        h.fail_over();
        h.advance(100);
        assert!(!h.write_markers().commit);
        for producer in [old, old.bumped().unwrap()] {
            h.rejects(add(producer, &[0], AddMode::Add(version)), E::ProducerFenced);
            h.rejects(end(producer, true, version), E::ProducerFenced);
        }
        let new = h.producer(init(ID, None));
        assert_eq!(h.ask(add(new, &[0], AddMode::Add(version))), ADDED);
    }
}

#[test]
fn no_request_gets_another_epoch_of_a_retired_id() {
    let commit: fn(Producer) -> Request = |it| end(it, true, V2);
    let abort: fn(Producer) -> Request = |it| end(it, false, V2);
    let renew: fn(Producer) -> Request = |it| init(ID, Some(it));
    for (request, wait_ms) in
        [(commit, 0), (abort, 0), (renew, 0), (abort, 20_000), (renew, 20_000)]
    {
        let (before, old) = Harness::ongoing(V2);
        let mut h = after_loss(&before);
        h.advance(wait_ms);
        h.send(request(old));
        assert_eq!(h.write_markers().producer, old.bumped().unwrap());
        let new = h.producer(request(old));
        assert!(new.id.0 >= 500, "{new:?}");
        h.fail_over();
        assert_eq!(h.producer(request(old)), new);
        // The instance that got the next epoch before the loss is not taken for a retry.
        h.rejects(request(old.bumped().unwrap()), E::ProducerFenced);
        assert_eq!(h.ask(add(new, &[0], AddMode::Add(V2))), ADDED);
    }
}

#[test]
fn version_1_ends_its_transaction_after_a_loss_but_starts_no_other() {
    let (before, old) = Harness::ongoing(V1);
    let mut h = after_loss(&before);
    h.rejects(add(old, &[0], AddMode::Add(V1)), E::UnknownProducerId);
    assert_eq!(h.ask(add(old, &[0], AddMode::Verify)), ADDED);
    assert_eq!(h.producer(end(old, true, V1)), old);
    h.write_markers();
    h.rejects(add(old, &[0], AddMode::Add(V1)), E::UnknownProducerId);
    assert_eq!(h.producer(end(old, false, V1)), old);
    let new = h.producer(init(ID, Some(old)));
    assert_eq!(h.ask(add(new, &[0], AddMode::Add(V1))), ADDED);
}

#[test]
fn a_rotated_id_goes_on_in_its_epoch_but_gets_no_other() {
    let (mut before, old) = Harness::ongoing(V1);
    before.producer(end(old, false, V1));
    before.write_markers();
    let min_unrotated_producer_id = ProducerId(500);
    let mut h = Harness::with(TransactionSettings { min_unrotated_producer_id, ..settings() });
    h.last_id = 500;
    h.seed(&before.records());
    h.fail_over();
    assert_eq!(h.ask(add(old, &[0], AddMode::Add(V1))), ADDED);
    assert_eq!(h.producer(end(old, true, V1)), old);
    h.write_markers();
    assert!(h.producer(init(ID, Some(old))).id >= min_unrotated_producer_id);
}

#[test]
fn a_producer_that_keeps_using_its_retired_id_is_fenced() {
    let (before, old) = Harness::ongoing(V1);
    let mut h = after_loss(&before);
    for error in [E::UnknownProducerId; 3].into_iter().chain([E::ProducerFenced; 300]) {
        h.rejects(add(old, &[1], AddMode::Add(V1)), error);
    }
}

#[test]
fn an_epoch_with_an_abort_commits_nothing_after_a_loss() {
    let (mut before, old) = Harness::ongoing(V1);
    before.producer(end(old, false, V1));
    before.write_markers();
    after_loss(&before).rejects(add(old, &[0], AddMode::Add(V1)), E::UnknownProducerId);

    assert_eq!(before.ask(add(old, &[0], AddMode::Add(V1))), ADDED);
    let mut h = after_loss(&before);
    h.rejects(end(old, true, V1), E::UnknownProducerId);
    h.producer(end(old, false, V1));
    h.write_markers();
    let new = h.producer(init(ID, Some(old)));
    assert_eq!(h.ask(add(new, &[0], AddMode::Add(V1))), ADDED);
    assert_eq!(h.producer(end(new, true, V1)), new);
}

#[test]
fn commits_are_remembered_beyond_later_transactions_and_a_new_id() {
    let mut before = Harness::new();
    let mut producer = before.producer(init(ID, None));
    let decisions = [true, true, false, true, false, true];
    let ended = decide_all(&mut before, &mut producer, &decisions);
    let mut h = after_loss(&before);
    for _ in 0..3 {
        let successor = h.producer(init(ID, None));
        assert_ne!(successor.id, producer.id);
        assert_eq!(h.ask(add(successor, &[0], AddMode::Add(V2))), ADDED);
        h.producer(end(successor, true, V2));
        h.write_markers();
    }
    h.fail_over();
    for (ended, commit) in ended.into_iter().zip(decisions).chain([(producer, false)]) {
        assert_eq!(
            ask_committed(&mut h, ended, 0),
            commit.then_some(Committed::Epoch(Decision::Commit)),
            "{ended:?}"
        );
    }
    for includes_replaced in [false, true] {
        let producer_ids = Some([producer.id].into());
        let filter =
            Arc::new(ListFilter { producer_ids, includes_replaced, ..ListFilter::default() });
        let listed = h.ask(Request::List { filter, after: None });
        assert_eq!(listed != Response::Listed(ListPage::default()), includes_replaced);
    }
}

/// Runs a transaction of version 2 for each of `decisions`, and returns their producers.
fn decide_all(h: &mut Harness, producer: &mut Producer, decisions: &[bool]) -> Vec<Producer> {
    let decide = |commit: &bool| {
        assert_eq!(h.ask(add(*producer, &[0], AddMode::Add(V2))), ADDED);
        let next = h.producer(end(*producer, *commit, V2));
        h.write_markers();
        std::mem::replace(producer, next)
    };
    decisions.iter().map(decide).collect()
}

/// A coordinator that loads only the last `count` records of `before`.
fn after_compaction(before: &Harness, count: usize) -> Harness {
    let (mut h, records) = (Harness::new(), before.records());
    h.seed(&records[records.len() - count..]);
    h.fail_over();
    h
}

#[test]
fn compaction_never_turns_a_commit_into_an_abort() {
    let decisions = [false, true, true, false, true, false, false, true, false, true, true, false];
    let mut before = Harness::new();
    let mut producer = before.producer(init(ID, None));
    let ended = decide_all(&mut before, &mut producer, &decisions);
    let outcomes = |count: usize| -> String {
        let mut h = after_compaction(&before, count);
        let letter = |producer: &Producer| match ask_committed(&mut h, *producer, 0) {
            Some(Committed::Epoch(Decision::Commit)) => 'c',
            Some(Committed::Epoch(Decision::Forgotten)) => '?',
            None => 'a',
            other => panic!("{other:?}"),
        };
        ended.iter().map(letter).collect()
    };
    let (all, exact) = (before.records().len(), "accacaacacca");
    assert_eq!([outcomes(1), outcomes(10), outcomes(all)], ["a????aacacca", "a???caacacca", exact]);
    for left in (1..all).map(outcomes) {
        assert!(left.chars().zip(exact.chars()).all(|(it, to)| it == to || it == '?'), "{left}");
    }
}

#[test]
fn the_last_commits_of_a_retired_id_outlast_its_successors_and_compaction() {
    let mut before = Harness::new();
    let mut producer = before.producer(init(ID, None));
    let retired = decide_all(&mut before, &mut producer, &[true, false, true]);
    let mut h = after_loss(&before);
    producer = h.producer(init(ID, None));
    decide_all(&mut h, &mut producer, &[true, false].repeat(20));
    let mut h = after_compaction(&h, 1);
    let known: Vec<_> = retired.iter().map(|it| ask_committed(&mut h, *it, 0).is_some()).collect();
    assert_eq!(known, [true, false, true]);
    assert_eq!(ask_committed(&mut h, retired[0], 0), Some(Committed::Epoch(Decision::Commit)));
}

/// The transactional ids under which a search for a hanging transaction finds `producer`.
fn owners(h: &mut Harness, producer: Producer) -> Vec<String> {
    let (producer_ids, includes_replaced) = (Some([producer.id].into()), true);
    let filter = Arc::new(ListFilter { producer_ids, includes_replaced, ..ListFilter::default() });
    let Response::Listed(page) = h.ask(Request::List { filter, after: None }) else { panic!() };
    page.listings.iter().map(|it| it.transactional_id.to_string()).collect()
}

#[test]
fn the_producer_of_an_expired_id_is_reported_as_forgotten() {
    let mut before = Harness::new();
    let mut producer = before.producer(init(ID, None));
    let committed = decide_all(&mut before, &mut producer, &[true])[0];
    assert_eq!(owners(&mut before, committed), [ID]);
    before.advance(EXPIRATION_MS + 1_000);
    let keys: Vec<_> = before.records().iter().map(|it| it.key.clone()).collect();
    assert_eq!(*keys[keys.len() - 2], *b"\x27\x10\0\0", "version 0.1.0 must skip this key");
    let mut h = after_compaction(&before, 2);
    assert_eq!((owners(&mut h, committed), h.stats.read().ids), (vec![FORGOTTEN_ID.into()], 0));
    assert_eq!(ask_committed(&mut h, committed, 0), Some(Committed::Epoch(Decision::Forgotten)));
    let later = Producer::new(committed.id.0 + 1, 0);
    assert_eq!((owners(&mut h, later), ask_committed(&mut h, later, 0)), (vec![], None));
}

#[test]
fn a_producer_id_that_leaves_the_outcomes_is_reported_as_forgotten() {
    let commits = (1..=8).map(|id| Producer::new(id, 0));
    let outcomes = commits.fold(Outcomes::default(), |all, it| all.after_commit(it));
    let mut producer = Producer::new(9, 0);
    let mut before = Harness::loading(Transaction { outcomes, ..stored(producer, Empty) });
    decide_all(&mut before, &mut producer, &[true]);
    let mut h = after_compaction(&before, 3);
    assert_eq!(owners(&mut h, Producer::new(1, 0)), [FORGOTTEN_ID]);
    let decisions = [1, 2].map(|id| ask_committed(&mut h, Producer::new(id, 0), 0));
    let expected = [Decision::Forgotten, Decision::Commit];
    assert_eq!(decisions, expected.map(|it| Some(Committed::Epoch(it))));
}

#[test]
fn a_producer_id_that_is_replaced_twice_is_reported_as_forgotten() {
    let replaced = Transaction { previous_id: ProducerId(6), ..stored(Producer::new(7, 0), Empty) };
    let mut h = after_loss(&Harness::loading(replaced));
    h.producer(init(ID, None));
    assert_eq!([6, 7].map(|id| owners(&mut h, Producer::new(id, 0))), [[FORGOTTEN_ID], [ID]]);
}

#[test]
fn a_loss_under_kafka_retires_ids_at_a_running_coordinator() {
    let (mut h, producer) = Harness::ongoing(V1);
    let state = ClusterState { max_batch_bytes: 1 << 20, legacy_loss_below: Some(ProducerId(500)) };
    h.image(state);
    h.rejects(add(producer, &[1], AddMode::Add(V1)), E::UnknownProducerId);
}

#[test]
fn outcomes_are_bounded() {
    let commits = (0..20).flat_map(|id| (0..20).map(move |it| Producer::new(id, 2 * it)));
    let outcomes = commits.fold(Outcomes::default(), |all, it| all.after_commit(it));
    assert_eq!(outcomes.bytes(), 384);
    assert_eq!([11, 12].map(|id| outcomes.is_committed(Producer::new(id, 38))), [false, true]);
}

/// Ends a transaction of version 1 in `indexes`, whose leaders report the high watermark `offset`.
fn transact(
    h: &mut Harness,
    producer: Producer,
    indexes: &[i32],
    commit: bool,
    offset: Option<i64>,
) {
    assert_eq!(h.ask(add(producer, indexes, AddMode::Add(V1))), ADDED);
    h.producer(end(producer, commit, V1));
    let bound = offset.map(|it| MarkerBound {
        topic_id: TopicId::nil(),
        leader_epoch: LeaderEpoch(4),
        offset: Offset(it),
    });
    h.write_markers_at(
        partitions(indexes).into_iter().filter_map(|it| Some((it, bound?))).collect(),
    );
}

fn ask_committed(h: &mut Harness, producer: Producer, index: i32) -> Option<Committed> {
    let partition = TopicPartition::new("t", index);
    match h.ask(Request::Committed { transactional_id: ID.into(), producer, partition }) {
        Response::Committed(committed) => committed,
        other => panic!("{other:?}"),
    }
}

/// The offsets in which `producer` is known to have committed, after a loss and a new instance.
fn committed(before: &Harness, producer: Producer, index: i32) -> Option<std::ops::Range<i64>> {
    let mut h = after_loss(before);
    h.producer(init(ID, None));
    match ask_committed(&mut h, producer, index)? {
        Committed::Range(range) => Some(range.start.0..range.end.offset.0),
        other => panic!("only a range excludes an abort of version 1, not {other:?}"),
    }
}

#[test]
fn commit_ranges_of_version_1_never_include_an_abort() {
    let mut h = Harness::new();
    let producer = h.producer(init(ID, None));
    transact(&mut h, producer, &[0, 1], true, Some(10));
    transact(&mut h, producer, &[0], true, Some(20));
    assert_eq!([0, 1, 2].map(|it| committed(&h, producer, it)), [Some(0..20), Some(0..10), None]);
    assert_eq!(committed(&h, producer.bumped().unwrap(), 0), None);

    transact(&mut h, producer, &[0], false, Some(30));
    transact(&mut h, producer, &[0], true, Some(40));
    assert_eq!([0, 1].map(|it| committed(&h, producer, it)), [Some(30..40), Some(0..10)]);

    // A leader of an earlier release reports no bound.
    transact(&mut h, producer, &[0], false, None);
    transact(&mut h, producer, &[0], true, Some(60));
    assert_eq!(committed(&h, producer, 0), Some(60..60));
}

#[test]
fn commit_ranges_are_bounded_in_memory_and_in_a_record() {
    let mut h = Harness::with(TransactionSettings { max_batch_bytes: 200_000, ..settings() });
    let producer = h.producer(init(ID, None));
    for (indexes, offset) in [(0..20_000, 10), (20_000..26_000, 20), (26_000..32_000, 30)] {
        transact(&mut h, producer, &indexes.collect::<Vec<_>>(), true, Some(offset));
    }
    assert!(h.records().iter().all(|it| it.value.as_ref().unwrap().len() < 200_000));
    assert_eq!([0, 31_999].map(|it| committed(&h, producer, it)), [None, Some(0..30)]);
}
