//! Tests of transactions, committed reads and conditional appends on one engine.

use std::collections::BTreeSet;
use std::time::Duration;

use actix::System;
use futures_util::future::try_join_all;
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use kafka_protocol::error::ResponseError;
use ottla_client::{Compression, IsolationLevel};

use super::*;
use crate::engine::cluster_tests::{collector, receive, text_of};
use crate::engine::{Acks, NewTopic, ReadOptions, StartAt};

const MINUTE: Duration = Duration::from_secs(60);

fn with_engine(test: impl AsyncFn(&Engine)) {
    System::new().block_on(async {
        let apart = Engine::ephemeral().without_listener();
        for builder in [apart.clone().on_current_arbiter(), apart] {
            let engine = builder.start().await.expect("started");
            tokio::time::timeout(MINUTE, test(&engine)).await.expect("the test ends in time");
            engine.stop().await;
        }
    });
}

/// The first `count` committed values of a topic.
async fn values(engine: &Engine, topic: &str, count: usize) -> Vec<String> {
    let records = engine.topic(topic).partition(0).stream(Offset(0)).take(count);
    records.map_ok(|record| text_of(&record)).try_collect().await.unwrap()
}

async fn write(engine: &Engine, topic: &str, value: &str) -> Transaction {
    let transaction = engine.transaction().await.unwrap();
    transaction.append(&engine.topic(topic), Batch::value(value)).await.unwrap();
    transaction
}

#[test]
fn committed_readers_see_neither_open_nor_aborted_nor_dropped_transactions() {
    with_engine(async |engine| {
        let open = write(engine, "t", "first").await;
        write(engine, "t", "aborted").await.abort().await.unwrap();
        drop(write(engine, "t", "dropped").await);
        engine.topic("t").append(Batch::value("plain")).await.unwrap();
        let partition = engine.topic("t").partition(0);
        let read = partition.read(Offset(0)).await.unwrap();
        assert_eq!((read.records.len(), read.next_offset), (0, Offset(0)));
        assert_eq!(partition.latest().await, Ok(Offset(0)));
        let all = engine.topic("t").isolation(IsolationLevel::ReadUncommitted).partition(0);
        let all = all.read(Offset(0)).await.unwrap().records;
        let all: Vec<_> = all.iter().map(text_of).collect();
        assert_eq!(all, ["first", "aborted", "dropped", "plain"]);

        open.append(&engine.topic("t"), Batch::value("last").sealed()).await.unwrap();
        open.commit().await.unwrap();
        assert_eq!(values(engine, "t", 3).await, ["first", "plain", "last"]);
    });
}

#[test]
fn a_read_passes_any_amount_of_aborted_records_and_ends_behind_the_last_marker() {
    with_engine(async |engine| {
        for _ in 0..5 {
            write(engine, "t", "aborted").await.abort().await.unwrap();
        }
        write(engine, "t", "kept").await.commit().await.unwrap();
        values(engine, "t", 1).await;
        let partition = engine.topic("t").partition(0);
        let one_batch = ReadOptions { max_bytes: 1, ..ReadOptions::default() };
        let read = partition.read_with(Offset(0), one_batch).await.unwrap();
        assert_eq!(read.records.iter().map(text_of).collect::<Vec<_>>(), ["kept"]);
        // The marker is all that is left, and the read does not wait behind it.
        let options = ReadOptions::wait(10 * MINUTE);
        let read = partition.read_with(read.next_offset, options).await.unwrap();
        assert_eq!((read.records.len(), read.next_offset), (0, Offset(12)));
    });
}

#[test]
fn subscribers_and_members_read_committed_and_get_past_the_markers() {
    with_engine(async |engine| {
        write(engine, "t", "aborted").await.abort().await.unwrap();
        write(engine, "t", "kept").await.commit().await.unwrap();
        let (subscriber, mut deliveries) = collector();
        let topic = engine.topic("t");
        let subscription = topic.subscribe(subscriber.clone(), StartAt::Earliest).await.unwrap();
        assert_eq!(receive(&mut deliveries, 1).await, ["kept"]);
        while subscription.positions()[&0] < Offset(4) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let group = engine.group("g");
        let member = group.join(&["t"], subscriber).await.unwrap();
        assert_eq!(receive(&mut deliveries, 1).await, ["kept"]);
        member.leave().await.unwrap();
        assert_eq!(group.committed("t").await.unwrap()[&0].offset, Offset(4));
    });
}

#[test]
fn offsets_count_only_once_their_transaction_is_committed() {
    with_engine(async |engine| {
        engine.topic("t").append(Batch::value("input")).await.unwrap();
        let (group, offsets) = (engine.group("g"), BTreeMap::from([(0, Offset(1))]));
        let mut transaction = engine.transaction().await.unwrap();
        transaction.send_offsets(&group, "t", &offsets).await.unwrap();
        transaction.abort().await.unwrap();
        assert!(group.committed("t").await.unwrap().is_empty());

        let mut transaction = engine.transaction().await.unwrap();
        transaction.send_offsets(&group, "t", &offsets).await.unwrap();
        // The lookup starts while the offsets are pending, and waits for the outcome.
        let (found, committed) = tokio::join!(group.committed("t"), transaction.commit());
        assert_eq!((found.unwrap()[&0].offset, committed), (Offset(1), Ok(())));
    });
}

#[test]
fn a_failed_or_cancelled_call_keeps_the_rest_of_the_transaction_from_being_committed() {
    with_engine(async |engine| {
        let topic = engine.topic("t");
        let failed = write(engine, "t", "failed").await;
        let error = failed.append_to(&topic.partition(7), Batch::value("x")).await.unwrap_err();
        assert_eq!(error.code(), ResponseError::UnknownTopicOrPartition);
        assert_eq!(failed.commit().await, Err(error));

        let mut failed = write(engine, "t", "no offsets").await;
        let (group, offsets) = (engine.group("g"), BTreeMap::from([(7, Offset(1))]));
        let error = failed.send_offsets(&group, "t", &offsets).await.unwrap_err();
        assert_eq!(failed.commit().await, Err(error));

        // A topic that has to be created first keeps the append from completing at once.
        let cancelled = write(engine, "t", "cancelled").await;
        assert!(cancelled.append(&engine.topic("new"), Batch::value("x")).now_or_never().is_none());
        assert_eq!(
            cancelled.commit().await.unwrap_err().code(),
            ResponseError::TransactionAbortable
        );

        write(engine, "t", "kept").await.commit().await.unwrap();
        assert_eq!(values(engine, "t", 1).await, ["kept"]);
    });
}

#[test]
fn an_append_in_a_transaction_keeps_its_compression_and_reports_like_any_other() {
    with_engine(async |engine| {
        let topic = NewTopic::new("t").config("message.timestamp.type", "LogAppendTime");
        engine.admin().create_topic(topic).await.unwrap();
        // Only when compressed does this fit into max.message.bytes.
        let large: Batch = std::iter::repeat_n([0; 100_000], 20).collect();
        let (topic, small) = (engine.topic("t"), large.clone().compressed(Compression::Lz4));
        let transaction = engine.transaction().await.unwrap();
        let batches = [Batch::value("plain"), small.clone(), small.sealed()];
        let appended =
            try_join_all(batches.map(|it| transaction.append(&topic, it))).await.unwrap();
        let offsets = appended.iter().map(|it| (it.first_offset.0, it.last_offset.0));
        assert_eq!(Vec::from_iter(offsets), [(0, 0), (1, 20), (21, 40)]);
        assert!(appended.iter().all(|it| it.log_append_time.is_some()));
        let other = transaction.append(&engine.topic("other"), Batch::value("v")).await.unwrap();
        assert_eq!(other.log_append_time, None);
        let error = transaction.append(&topic, large).await.unwrap_err();
        assert!(error.to_string().contains("exceed max.message.bytes of t"), "{error}");

        let transaction = engine.transaction().await.unwrap();
        let error = transaction.append(&topic, Batch::encoded("no batch".into())).await;
        assert_eq!(error.unwrap_err().code(), ResponseError::InvalidRecord);
    });
}

#[test]
fn a_begin_whose_future_is_dropped_leaves_the_producer_usable() {
    with_engine(async |engine| {
        let producer = engine.transactional_producer("id", MINUTE).await.unwrap();
        drop(producer.begin().now_or_never());
        let transaction = producer.begin().await.unwrap();
        transaction.append(&engine.topic("t"), Batch::value("kept")).await.unwrap();
        transaction.commit().await.unwrap();
        assert_eq!(values(engine, "t", 1).await, ["kept"]);
    });
}

#[test]
fn a_commit_whose_future_is_dropped_completes() {
    with_engine(async |engine| {
        drop(write(engine, "t", "kept").await.commit().now_or_never());
        assert_eq!(values(engine, "t", 1).await, ["kept"]);
    });
}

#[test]
fn a_successor_fences_a_producer_for_good() {
    with_engine(async |engine| {
        let topic = engine.topic("t");
        let old = engine.transactional_producer("id", MINUTE).await.unwrap();
        let zombie = old.begin().await.unwrap();
        zombie.append(&topic, Batch::value("zombie")).await.unwrap();
        let new = engine.transactional_producer("id", MINUTE).await.unwrap();
        assert!(zombie.append(&topic, Batch::value("late")).await.is_err());
        assert_eq!(zombie.commit().await.unwrap_err().code(), ResponseError::ProducerFenced);
        assert_eq!(old.begin().await.unwrap_err().code(), ResponseError::ProducerFenced);

        let transaction = new.begin().await.unwrap();
        transaction.append(&topic, Batch::value("kept")).await.unwrap();
        transaction.commit().await.unwrap();
        assert_eq!(values(engine, "t", 1).await, ["kept"]);
    });
}

#[test]
fn a_producer_continues_after_its_transaction_has_timed_out() {
    with_engine(async |engine| {
        let topic = engine.topic("t");
        let producer = engine.transactional_producer("id", MINUTE).await.unwrap();
        let late = producer.begin().await.unwrap();
        late.append(&topic, Batch::value("late")).await.unwrap();
        topic.append(Batch::value("plain")).await.unwrap();
        engine.clock().advance(2 * MINUTE).await.unwrap();
        assert_eq!(values(engine, "t", 1).await, ["plain"]);
        let error = late.commit().await.unwrap_err();
        assert!(!matches!(error, EngineError::CommitUnknown { .. }), "{error}");

        let transaction = producer.begin().await.unwrap();
        transaction.append(&topic, Batch::value("kept")).await.unwrap();
        transaction.commit().await.unwrap();
        assert_eq!(values(engine, "t", 2).await, ["plain", "kept"]);
    });
}

#[test]
fn a_producer_whose_id_has_expired_continues_unless_it_has_a_successor() {
    with_engine(async |engine| {
        let producer = engine.transactional_producer("id", MINUTE).await.unwrap();
        let replaced = engine.transactional_producer("replaced", MINUTE).await.unwrap();
        engine.clock().advance(8 * 24 * 60 * MINUTE).await.unwrap();
        let transaction = producer.begin().await.unwrap();
        transaction.append(&engine.topic("t"), Batch::value("kept")).await.unwrap();
        transaction.commit().await.unwrap();
        assert_eq!(values(engine, "t", 1).await, ["kept"]);

        engine.transactional_producer("replaced", MINUTE).await.unwrap();
        assert_eq!(replaced.begin().await.unwrap_err().code(), ResponseError::ProducerFenced);
    });
}

#[test]
fn more_transactions_than_ids_run_concurrently_on_any_thread() {
    with_engine(async |engine| {
        let topic = engine.topic("t");
        let tasks = (0..150).map(|number: u32| {
            let (begin, topic) = (engine.transaction(), topic.clone());
            // Unlike `spawn_local`, this needs futures that are `Send`.
            tokio::spawn(async move {
                let transaction = begin.await?;
                transaction.append(&topic, Batch::value(number.to_string())).await?;
                if number.is_multiple_of(3) {
                    transaction.abort().await
                } else {
                    transaction.commit().await
                }
            })
        });
        for result in try_join_all(tasks).await.unwrap() {
            result.unwrap();
        }
        let values = values(engine, "t", 100).await;
        let found: BTreeSet<u32> = values.iter().map(|value| value.parse().unwrap()).collect();
        assert_eq!(found, (0..150).filter(|number: &u32| !number.is_multiple_of(3)).collect());
    });
}

#[test]
fn a_transaction_that_is_dropped_before_a_stop_does_not_hold_up_the_next_run() {
    let directory = tempfile::tempdir().unwrap();
    let builder = Engine::ephemeral().without_listener();
    let builder = builder.config("log.dirs", directory.path().display());
    System::new().block_on(async {
        let engine = builder.clone().start().await.unwrap();
        drop(write(&engine, "t", "dropped").await);
        engine.stop().await;
        let engine = builder.start().await.unwrap();
        assert_eq!(engine.topic("t").partition_count(), Ok(1));
        engine.topic("t").append(Batch::value("plain")).await.unwrap();
        // The transaction's own timeout would take a minute.
        let found = tokio::time::timeout(MINUTE / 2, values(&engine, "t", 1)).await;
        assert_eq!(found.unwrap(), ["plain"]);
        engine.stop().await;
    });
}

#[test]
fn an_invalid_id_or_timeout_is_rejected() {
    with_engine(async |engine| {
        let error = engine.transactional_producer("", MINUTE).await.unwrap_err();
        assert_eq!(error.code(), ResponseError::InvalidRequest);
        let error = engine.transactional_producer("id", 60 * MINUTE).await.unwrap_err();
        assert_eq!(error.code(), ResponseError::InvalidTransactionTimeout);
    });
}

#[test]
fn a_conditional_append_names_the_real_end_whatever_the_acks() {
    with_engine(async |engine| {
        let partition = engine.topic("t").acks(Acks::None).partition(0);
        let appended = partition.append_at(Offset(0), ["a", "b"].into_iter().collect()).await;
        assert_eq!(appended.unwrap().last_offset, Offset(1));
        for expected in [Offset(-1), Offset(0), Offset(3)] {
            let error = partition.append_at(expected, Batch::value("c")).await.unwrap_err();
            assert!(!error.is_retriable());
            assert_eq!(error, EngineError::OffsetMismatch { expected, end: Offset(2) });
        }
    });
}
