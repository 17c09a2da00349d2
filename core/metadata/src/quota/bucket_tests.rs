//! Tests of how a bucket paces the connections that share it.

use super::{Bucket, Member, Rate};

const RATE: Rate = Rate { per_second: 100_000.0, burst_seconds: 1.0, max_debt_seconds: 10.0 };

/// A client that always has more to do.
#[derive(Clone, Copy, Debug)]
struct Client {
    /// The units of a request. A fetch has as many of these batches as it may, and at least one.
    batch: f64,
    /// The most units that it fetches at once; `None` if its requests cannot be refused.
    max_fetch: Option<f64>,
    /// The time from the end of a pause until its next request arrives.
    delay_ms: u64,
}

fn consumer(batch: f64, max_fetch: f64, delay_ms: u64) -> Client {
    Client { batch, max_fetch: Some(max_fetch), delay_ms }
}

fn producer(batch: f64, delay_ms: u64) -> Client {
    Client { batch, max_fetch: None, delay_ms }
}

/// The units that each client gets.
fn totals(clients: &[Client], seconds: u64) -> Vec<f64> {
    let mut bucket = Bucket::default();
    let mut members: Vec<_> = clients.iter().map(|_| Member::default()).collect();
    let (mut due_ms, mut totals) = (vec![0; clients.len()], vec![0.0; clients.len()]);
    loop {
        let at = (0..clients.len()).min_by_key(|at| due_ms[*at]).unwrap();
        let (now_ms, client, member) = (due_ms[at], clients[at], &mut members[at]);
        if now_ms >= seconds * 1_000 {
            return totals;
        }
        let amount = match client.max_fetch {
            None => client.batch,
            Some(_) if !bucket.on_ask(now_ms, RATE, member) => 0.0,
            Some(max) => {
                let batches = bucket.on_portion(RATE, member).min(max) / client.batch;
                batches.floor().max(1.0) * client.batch
            }
        };
        totals[at] += amount;
        let pause_ms = bucket.on_use(now_ms, RATE, member, amount);
        let wait_ms = client.max_fetch.map_or(pause_ms, |_| bucket.retry_ms(pause_ms));
        due_ms[at] += u64::from(wait_ms) + client.delay_ms;
    }
}

/// Asserts that each client gets half of an equal share, and that all together get the rate.
fn assert_shared(clients: &[Client], seconds: u64) {
    let (totals, quota) = (totals(clients, seconds), RATE.per_second * seconds as f64);
    let (total, equal) = (totals.iter().sum::<f64>(), quota / clients.len() as f64);
    assert!((0.85..1.15).contains(&(total / quota)), "{total} of {quota}: {:?}", clients[0]);
    assert!(totals.iter().all(|it| *it >= equal / 2.0), "{totals:?}: {:?}", clients[0]);
}

#[test]
fn consumers_share_a_quota_whatever_their_distance_and_the_size_of_their_fetches() {
    assert_shared(&[0, 5, 20].map(|delay_ms| consumer(16e3, 1e6, delay_ms)), 60);
    assert_shared(&[consumer(100.0, 1e6, 0), consumer(100.0, 2e3, 20)], 60);
    assert_shared(&[consumer(5e5, 1e6, 0), consumer(1e3, 1e6, 20), consumer(1e3, 1e4, 5)], 120);
    assert_shared(&[consumer(3e6, 1e6, 0), consumer(1e3, 1e6, 20)], 600);
    assert_shared(&[consumer(100.0, 1e6, 5); 200], 60);
    // Each is ahead by the batch that it is paying for, which here makes 25 seconds' worth.
    assert_shared(&[consumer(5e4, 1e6, 5); 50], 300);
}

#[test]
fn many_consumers_of_a_few_records_and_one_of_large_batches_do_not_stall_each_other() {
    let mut clients = [consumer(1.0, 1.0, 500); 51];
    clients[0] = consumer(2e5, 1e6, 0);
    let totals = totals(&clients, 60);
    assert!(totals[0] >= 0.85 * 60.0 * RATE.per_second, "{totals:?}");
    assert!(totals.iter().all(|it| *it >= 90.0), "{totals:?}");
}

#[test]
fn requests_that_cannot_be_refused_share_a_quota_whatever_their_size() {
    assert_shared(&[producer(1e5, 0), producer(1e3, 5), producer(70.0, 0)], 60);
    assert_shared(&[producer(1e6, 1); 10], 1_200);
    // Each of these requests costs less than a millisecond.
    assert_shared(&[producer(40.0, 2); 20], 60);
}

#[test]
fn a_client_that_waits_its_throttle_times_gets_its_rate() {
    let rate = Rate { per_second: 1_000.0, ..RATE };
    for size in [7, 900, 25_000] {
        let (mut bucket, mut now_ms, count) = (Bucket::default(), 50_000, 100_000 / size);
        let member = &mut Member::default();
        for _ in 0..count {
            now_ms += u64::from(bucket.on_use(now_ms, rate, member, size as f64));
        }
        assert_eq!(now_ms - 50_000, count * size - 1_000, "requests of {size} bytes");
        assert!(!bucket.is_full(now_ms + 999) && bucket.is_full(now_ms + 1_000));
    }
}

#[test]
fn a_refund_cancels_a_debt_but_does_not_overfill_the_bucket() {
    let (mut bucket, rate) = (Bucket::default(), Rate { per_second: 1.0, ..RATE });
    let member = &mut Member::default();
    let times = [5.0, -9.0, 2.0].map(|amount| bucket.on_use(0, rate, member, amount));
    assert_eq!(times, [4_000, 0, 1_000]);
}

#[test]
fn closed_connections_leave_a_bounded_debt() {
    let mut bucket = Bucket::default();
    for _ in 0..10 {
        let member = &mut Member::default();
        assert!(bucket.on_use(0, RATE, member, 9e5) >= 8_000);
        bucket.on_leave(member);
    }
    let newcomer = &mut Member::default();
    assert!(!bucket.on_ask(0, RATE, newcomer));
    assert_eq!(bucket.on_use(0, RATE, newcomer, 0.0), 10_000);
    assert!(bucket.is_full(11_000));
}

#[test]
fn a_new_connection_waits_once_and_a_small_request_pauses_only_briefly() {
    let (mut bucket, mut bulk, mut small) = Default::default();
    assert_eq!(Bucket::on_use(&mut bucket, 0, RATE, &mut bulk, 2e5), 1_000);
    assert!(!bucket.on_ask(0, RATE, &mut small));
    assert_eq!(bucket.on_use(0, RATE, &mut small, 0.0), 2_000);
    bucket.on_use(1_000, RATE, &mut bulk, 2e5);
    assert!(!bucket.on_ask(1_999, RATE, &mut small));
    assert!(bucket.on_ask(2_000, RATE, &mut small));
    assert_eq!(bucket.on_use(2_000, RATE, &mut small, 100.0), 2);
}

#[test]
fn the_only_member_pauses_for_exactly_its_debt() {
    let (mut bucket, mut member) = (Bucket::default(), Member::default());
    let pauses = [150_000.0; 2].map(|amount| bucket.on_use(0, RATE, &mut member, amount));
    assert_eq!(pauses, [500, 2_000]);
}
