//! A blocked producer uses about `buffer.memory` bytes, however small its records are.

use std::time::Duration;

use ottla_client::{NewRecord, ProduceError, Producer, ProducerConfig};

use super::HELD;

#[actix::test]
async fn tiny_records_stay_within_the_buffer_limit() {
    const BUFFER: usize = 4 << 20;
    // Bound but never accepting: the broker is reachable and never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut config = ProducerConfig::new(&silent.local_addr().unwrap().to_string());
    config.buffer_memory = BUFFER;
    let producer = Producer::start(config).unwrap();
    let before = HELD.get();
    let mut deliveries = Vec::with_capacity(BUFFER / 32);
    let ours = HELD.get() - before;
    loop {
        let value = Some(vec![b'v'].into());
        match producer.try_send(NewRecord { topic: "t".into(), value, ..NewRecord::default() }) {
            Ok(delivery) => deliveries.push(delivery),
            Err(error) => break assert_eq!(error, ProduceError::BufferFull),
        }
        if deliveries.len() % 100 == 0 {
            // Yield, so that the producer's actor can take the queued records.
            tokio::task::yield_now().await;
        }
    }
    let held = HELD.get() - before - ours;
    let each = held / deliveries.len();
    assert!(held > BUFFER / 2, "{each} bytes for each of {} records", deliveries.len());
    // Allow for vectors that grow by doubling.
    assert!(held < BUFFER * 3 / 2, "{each} bytes for each of {} records", deliveries.len());
    producer.close(Duration::ZERO).await;
    for delivery in deliveries.drain(..) {
        assert_eq!(delivery.await.unwrap_err(), ProduceError::Closed);
    }
    let left = HELD.get().saturating_sub(before + ours);
    assert!(left < BUFFER / 8, "{left} bytes are still allocated");
}
