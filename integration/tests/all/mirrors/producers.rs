//! Idempotent producers whose ids come from another cluster.

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_integration::OttlaProcess;
use ottla_integration::raw::{Producer, RawClient, batch};

use super::{Site, options};

fn record(id: i64, epoch: i16, sequence: i32, value: &'static str) -> Bytes {
    batch(Some(Producer { id, epoch, sequence }), &[Bytes::from(value)])
}

/// Returns the error code of the response.
fn send(broker: &OttlaProcess, batch: &Bytes) -> i16 {
    let mut client = RawClient::connect(broker.port()).expect("a connection");
    client.send_batch("orders", 0, -1, batch.clone()).expect("a request");
    client.produced().expect("a response").error
}

#[test]
fn mirrored_batches_recognise_retries_but_reject_no_other_batch() {
    let mut brokers = [options().start(), options().start()];
    let [source, copy] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    source.feed("produce orders", "first\n");
    let retried = record(101, 0, 0, "a");
    let others = [record(102, 0, 0, "b"), record(103, 0, 0, "c"), record(104, 3, 0, "d")];
    for batch in [&retried].into_iter().chain(&others) {
        assert_eq!(send(&brokers[0], batch), 0);
    }
    copy.mirror(&source);
    copy.wait_for_end("orders", 5);
    copy.succeed("mirror delete old");
    brokers[1].crash();
    copy.feed("produce orders", "promoted\n");

    let same_id = record(102, 0, 0, "same-id");
    let after_gap = record(103, 0, 7, "after-gap");
    let lower_epoch = record(104, 0, 0, "lower-epoch");
    for batch in [retried, same_id, after_gap, lower_epoch] {
        assert_eq!([send(&brokers[1], &batch), send(&brokers[1], &batch)], [0, 0]);
    }
    let values = copy.values("orders").replace('\n', " ");
    assert_eq!(values, "first a b c d promoted same-id after-gap lower-epoch ");
    for batch in [record(103, 0, 9, "local gap"), record(102, 0, 0, "third producer")] {
        assert_eq!(send(&brokers[1], &batch), ResponseError::OutOfOrderSequenceNumber.code());
    }
}

#[test]
fn new_clusters_hand_out_different_producer_ids() {
    let [first, second] = [options().start(), options().start()]
        .map(|broker| RawClient::connect(broker.port()).unwrap().init_producer().unwrap().id);
    assert_ne!(first, second);
}

#[test]
fn a_batch_of_another_producer_with_the_same_id_is_never_taken_for_a_retry() {
    let rejected = ResponseError::OutOfOrderSequenceNumber.code();
    for timestamp_type in ["CreateTime", "LogAppendTime"] {
        let mut broker = options().set("log.message.timestamp.type", timestamp_type).start();
        let site = Site(broker.bootstrap());
        site.feed("produce orders", "first\n");
        for _ in 0..2 {
            // Each batch has a new timestamp, like the retries of Sarama and KafkaJS.
            let codes = ["a", "b", "a"].map(|value| send(&broker, &record(7, 0, 0, value)));
            assert_eq!(codes, [0, rejected, 0], "{timestamp_type}");
            broker.stop();
            broker.start_again();
            assert_eq!(site.values("orders"), "first\na\n");
        }
    }
}
