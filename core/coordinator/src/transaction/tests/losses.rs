//! Transactions after a loss of acknowledged writes: retired producer ids and remembered outcomes.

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
    let decisions = [true, true, false, true].map(|commit| {
        let ended = producer;
        assert_eq!(before.ask(add(ended, &[0], AddMode::Add(V2))), ADDED);
        producer = before.producer(end(ended, commit, V2));
        before.write_markers();
        (ended, commit)
    });
    let mut h = after_loss(&before);
    assert_ne!(h.producer(init(ID, None)).id, producer.id);
    h.fail_over();
    let outcomes = h.machine().transaction(ID).unwrap().outcomes;
    for (ended, commit) in decisions.into_iter().chain([(producer, false)]) {
        assert_eq!(outcomes.is_committed(ended), commit, "{ended:?}");
    }
    for includes_replaced in [false, true] {
        let producer_ids = Some([producer.id].into());
        let filter =
            Arc::new(ListFilter { producer_ids, includes_replaced, ..ListFilter::default() });
        let listed = h.ask(Request::List { filter, after: None });
        assert_eq!(listed != Response::Listed(ListPage::default()), includes_replaced);
    }
}
