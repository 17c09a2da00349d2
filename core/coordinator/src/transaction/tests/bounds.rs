//! Expiry, listings and limits, with many ids and with a clock that jumps.

use super::*;

const YEAR_MS: i64 = 365 * 86_400_000;

/// Lists page by page, and returns the ids and the number of pages.
fn list(h: &mut Harness, filter: ListFilter) -> (Vec<TransactionalId>, usize) {
    let (filter, mut after) = (Arc::new(filter), None);
    let (mut ids, mut pages) = (Vec::new(), 0);
    loop {
        let Response::Listed(page) = h.ask(Request::List { filter: filter.clone(), after }) else {
            panic!("no listing");
        };
        ids.extend(page.listings.into_iter().map(|it| it.transactional_id));
        pages += 1;
        after = page.resume_after;
        if after.is_none() {
            return (ids, pages);
        }
    }
}

#[test]
fn a_clock_that_jumps_changes_neither_timeouts_nor_expiry() {
    for jump in [YEAR_MS, -YEAR_MS] {
        let (mut h, producer) = Harness::ongoing(V2);
        h.now.wall_ms += jump;
        h.advance(9_999);
        assert_eq!(h.state(), Ongoing);
        h.advance(1);
        h.write_markers();
        h.rejects(end(producer, true, V2), E::ProducerFenced);
        h.now.wall_ms += jump;
        h.advance(EXPIRATION_MS - 1);
        assert_eq!(h.state(), CompleteAbort);
        h.advance(1_001);
        h.rejects(end(producer, false, V2), E::InvalidProducerIdMapping);
    }
}

#[test]
fn a_transaction_from_the_future_still_times_out() {
    let (mut h, _) = Harness::ongoing(V1);
    h.now.wall_ms -= YEAR_MS;
    h.fail_over();
    h.advance(10_000);
    assert_eq!(h.state(), PrepareAbort);
}

#[test]
fn a_transaction_of_a_two_phase_commit_neither_times_out_nor_expires() {
    let prepared = Transaction { timeout_ms: i32::MAX, ..stored(Producer::new(7, 0), Ongoing) };
    let mut h = Harness::loading(prepared);
    h.jump(1 << 32);
    assert_eq!(h.state(), Ongoing);
}

#[test]
fn many_ids_are_listed_and_expired_in_small_steps() {
    const COUNT: i64 = 20_000;
    let mut h = Harness::new();
    let records: Vec<_> = (0..COUNT)
        .map(|n| {
            TransactionRecord::new(
                format!("id-{n}").into(),
                Some(stored(Producer::new(n, 0), CompleteCommit)),
            )
        })
        .map(|record| record.encode().unwrap())
        .collect();
    records.chunks(1_000).for_each(|chunk| h.seed(chunk));
    h.fail_over();
    let (ids, pages) = list(&mut h, ListFilter::default());
    assert!(ids.len() == records.len() && ids.is_sorted() && pages >= 10);
    let open = ListFilter { states: Some(vec![Ongoing]), ..ListFilter::default() };
    assert_eq!(list(&mut h, open), (Vec::new(), 1));

    h.jump(EXPIRATION_MS);
    assert_eq!(h.stats.read().ids, COUNT as u64 - 1_000);
    h.advance(1_000);
    assert_eq!(h.stats.read().ids, 0);
    h.fail_over();
    assert!(h.machine().entries.is_empty());
}

#[test]
fn a_listing_applies_every_filter() {
    let (mut h, producer) = Harness::ongoing(V1);
    h.producer(init("idle", None));
    h.advance(500);
    let mut count = |states, ids: Option<ProducerId>, older_than_ms| {
        let producer_ids = ids.map(|id| [id].into());
        list(&mut h, ListFilter { states, producer_ids, older_than_ms, includes_replaced: false })
            .0
            .len()
    };
    assert_eq!(count(None, None, None), 2);
    assert_eq!(count(Some(vec![Empty]), None, None), 1);
    assert_eq!(count(Some(Vec::new()), None, None), 0);
    assert_eq!(count(None, Some(producer.id), None), 1);
    assert_eq!(count(Some(vec![Ongoing]), None, Some(499)), 1);
    assert_eq!(count(Some(vec![Ongoing]), None, Some(500)), 0);
}

#[test]
fn new_ids_are_rejected_beyond_the_memory_budget_until_others_expire() {
    let mut h = Harness::with(TransactionSettings { id_memory_bytes: 600, ..settings() });
    for id in ["a", "b", "a"] {
        h.producer(init(id, None));
    }
    h.rejects(init("c", None), E::PolicyViolation);
    let counts = h.stats.read();
    assert!(counts.id_bytes > 500 && counts.max_id_bytes == 600, "{counts:?}");
    h.advance(EXPIRATION_MS + 1_000);
    h.producer(init("c", None));
}

#[test]
fn a_transaction_stops_growing_before_its_record_is_too_large() {
    let mut h = Harness::with(TransactionSettings { max_batch_bytes: 1_000, ..settings() });
    let producer = h.producer(init(ID, None));
    let count = (0..).find(|n| h.ask(add(producer, &[*n], AddMode::Add(V2))) != ADDED).unwrap();
    h.rejects(add(producer, &[count], AddMode::Add(V2)), E::InvalidRequest);
    h.rejects(init(&"x".repeat(1_000), None), E::InvalidRequest);
    h.producer(end(producer, true, V2));
    assert!(count > 150 && h.log.iter().all(|batch| batch.len() <= 1_000));
}

#[test]
fn partitions_beyond_the_memory_budget_wait_until_other_transactions_end() {
    let mut h = Harness::with(TransactionSettings { id_memory_bytes: 1_000, ..settings() });
    let (producer, other) = (h.producer(init(ID, None)), h.producer(init("other", None)));
    let (many, mode) = (Vec::from_iter(0..30), AddMode::Add(V2));
    let (transactional_id, partitions) = ("other".into(), partitions(&many));
    let second =
        Request::Add(AddPartitions { transactional_id, producer: other, partitions, mode });
    assert_eq!(h.ask(add(producer, &many, mode)), ADDED);
    h.fail_over();
    h.rejects(second.clone(), E::ConcurrentTransactions);
    h.producer(end(producer, true, V2));
    h.write_markers();
    assert_eq!(h.ask(second), ADDED);
}
