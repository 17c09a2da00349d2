//! Tests of the producer handle that need no broker.

use super::*;

#[test]
fn a_closed_inbox_rejects_records_and_returns_the_waiter() {
    let inbox = Inbox::open();
    let room = Arc::new(Semaphore::new(3));
    let waiter = || {
        let (sender, receiver) = oneshot::channel();
        let permit = Arc::clone(&room).try_acquire_owned().unwrap();
        (Waiter { sink: ResultSink::Future(sender), _permit: permit }, Delivery(receiver))
    };
    let (first, _first) = waiter();
    let (second, _second) = waiter();
    assert!(inbox.put(NewRecord::default(), first).is_ok_and(|wake| wake));
    assert!(inbox.put(NewRecord::default(), second).is_ok_and(|wake| !wake));
    assert_eq!(inbox.close().len(), 2);
    assert_eq!(room.available_permits(), 3);
    let (third, mut third_delivery) = waiter();
    let given_back = inbox.put(NewRecord::default(), third).unwrap_err();
    given_back.done(Err(ProduceError::Closed));
    assert_eq!(third_delivery.0.try_recv().unwrap().unwrap_err(), ProduceError::Closed);
    assert_eq!(room.available_permits(), 3);
    assert!(inbox.take().is_empty() && inbox.close().is_empty());
}

#[actix::test]
async fn the_wait_for_buffer_space_is_bounded() {
    // The listener is dropped at once, so connections to its port are refused.
    let dead = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mut config = ProducerConfig::new(&dead.to_string());
    config.batching.max_block_ms = 3_600_000;
    config.buffer_memory = 100;
    let producer = Producer::start(config).unwrap();
    let waits = producer.send(NewRecord::new("t", "v")).await.unwrap();
    // Only this handle gets a short timeout, so the buffered record does not expire meanwhile.
    let mut short = producer.clone();
    short.max_block = Duration::from_millis(10);
    let long = NewRecord::new("t", "v".repeat(50));
    assert_eq!(short.send(long.clone()).await.unwrap_err(), ProduceError::BufferFull);
    producer.close(Duration::from_millis(1)).await;
    assert_eq!(waits.await.unwrap_err(), ProduceError::Closed);
    assert_eq!(short.send(long).await.unwrap_err(), ProduceError::Closed);
}
