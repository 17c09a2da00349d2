//! Tests that clients leak nothing when their long polls complete, or when they disconnect or
//! half-close.

use std::net::Shutdown;

use kafka_protocol::messages::{MetadataRequest, MetadataResponse};
use ottla_wire::base::TopicPartition;
use socket2::SockRef;
use tokio::io::DuplexStream;

use super::*;
use crate::partition::testing::{parked, until};

/// A fetch that waits for a record in each of the partitions.
fn long_poll(topic: &Topic, from: &[(i32, i64)], max_wait_ms: i32) -> FetchRequest {
    fetch(12, topic, from).with_max_wait_ms(max_wait_ms)
}

/// The number of long polls parked on a partition of the test topic.
async fn watchers(internals: &Internals, partition: i32) -> usize {
    parked(&internals.node.partitions, &TopicPartition::new("t", partition)).await.1
}

/// Connects a client over an in-process stream.
async fn in_process_client(internals: &Internals) -> Client<DuplexStream> {
    let (client, stream) = tokio::io::duplex(100_000);
    let listener = &internals.node.listeners.get().unwrap()[0];
    internals.server.connect(listener, Box::new(stream), internals.bound).await;
    Client(client)
}

#[test]
fn long_polls_that_were_woken_leave_nothing_in_idle_partitions() {
    with_internals(&[], |internals, mut client, topic| async move {
        let mut producer = internals.client().await;
        for turn in 0..500 {
            let request = long_poll(&topic, &[(0, 2 * turn), (1, 0), (2, 0)], 600_000);
            // With a minimum of one byte the fetch waits in the tails, otherwise with the actors.
            let request = request.with_min_bytes(1 + (turn % 2) as i32);
            client.send(ApiKey::Fetch, 12, &request).await;
            assert_eq!(producer.produce(9, &topic, 0).await, (0, 2 * turn));
            let response: FetchResponse = client.receive(ApiKey::Fetch, 12).await;
            assert_eq!(offsets(&response), [2 * turn]);
        }
        for partition in 0..3 {
            until(async || watchers(&internals, partition).await == 0).await;
        }
    });
}

#[test]
fn a_partition_that_is_named_often_is_watched_once() {
    with_internals(&[], |internals, mut client, topic| async move {
        client.send(ApiKey::Fetch, 12, &long_poll(&topic, &[(0, 0); 10_000], 600_000)).await;
        until(async || watchers(&internals, 0).await == 1).await;
        drop(client);
        until(async || watchers(&internals, 0).await == 0).await;
    });
}

#[test]
fn a_disconnect_cancels_a_waiting_request() {
    with_internals(&[], |internals, client, topic| async move {
        for reset in [false, true] {
            let mut clients = Vec::new();
            for (partition, min_bytes) in (0..3).cycle().zip((1..3).cycle()).take(60) {
                let mut client = internals.client().await;
                let request =
                    long_poll(&topic, &[(partition, 0)], i32::MAX).with_min_bytes(min_bytes);
                client.send(ApiKey::Fetch, 12, &request).await;
                if reset {
                    SockRef::from(&client.0).set_linger(Some(Duration::ZERO)).unwrap();
                }
                clients.push(client);
            }
            for partition in 0..3 {
                until(async || watchers(&internals, partition).await == 20).await;
            }
            drop(clients);
            for partition in 0..3 {
                until(async || watchers(&internals, partition).await == 0).await;
            }
            until(async || internals.server.connections() == 1).await;
        }
        drop(client);
        until(async || internals.node.budget.used() == 0).await;
    });
}

#[test]
fn closing_an_in_process_stream_frees_it_at_once() {
    with_internals(&[], |internals, _, topic| async move {
        // The later requests wait for the response to the first.
        for requests in [1, 30] {
            let mut client = in_process_client(&internals).await;
            for _ in 0..requests {
                let request = long_poll(&topic, &[(0, 0)], i32::MAX);
                client.send(ApiKey::Fetch, 12, &request).await;
            }
            until(async || watchers(&internals, 0).await == 1).await;
            drop(client);
            until(async || watchers(&internals, 0).await == 0).await;
            until(async || internals.server.connections() == 0).await;
        }
    });
}

#[test]
fn a_half_closed_connection_gets_all_responses() {
    with_internals(&[], |internals, _, topic| async move {
        for _ in 0..5 {
            let mut client = internals.client().await;
            for _ in 0..5 {
                let request = produce(9, &topic, 0, -1, batch(1));
                client.send(ApiKey::Produce, 9, &request).await;
            }
            for _ in 0..200 {
                client.send(ApiKey::Metadata, 4, &MetadataRequest::default()).await;
            }
            // There is nothing to fetch, but once the client has closed its sending side, the fetch
            // returns without waiting for records.
            client.send(ApiKey::Fetch, 12, &long_poll(&topic, &[(1, 0)], 600_000)).await;
            client.send(ApiKey::Produce, 9, &produce(9, &topic, 0, 1, batch(1))).await;
            SockRef::from(&client.0).shutdown(Shutdown::Write).unwrap();
            for _ in 0..5 {
                let response: ProduceResponse = client.receive(ApiKey::Produce, 9).await;
                assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            }
            for _ in 0..200 {
                let _: MetadataResponse = client.receive(ApiKey::Metadata, 4).await;
            }
            let response: FetchResponse = client.receive(ApiKey::Fetch, 12).await;
            assert!(offsets(&response).is_empty());
            let _: ProduceResponse = client.receive(ApiKey::Produce, 9).await;
            assert_eq!(client.0.read(&mut [0]).await.unwrap(), 0);
        }
    });
}

#[test]
fn unread_responses_do_not_exhaust_the_memory_budget() {
    // A total budget of 512 KiB, and topics whose metadata takes a quarter of it.
    let half = "524288";
    let settings = [("queued.max.request.bytes", half), ("socket.request.max.bytes", half)];
    with_internals(&settings, |internals, mut client, topic| async move {
        let wide = client.create("wide", 4_000).await;
        assert_ne!(wide, topic.id);
        let everything = MetadataRequest::default().with_topics(None);
        let mut careless = Vec::new();
        for _ in 0..30 {
            let mut client = internals.client().await;
            SockRef::from(&client.0).set_recv_buffer_size(4_096).unwrap();
            for _ in 0..20 {
                client.send(ApiKey::Metadata, 9, &everything).await;
            }
            careless.push(client);
        }
        until(async || internals.node.budget.waiting() > 0).await;
        assert!(internals.node.budget.used() < 2 << 20, "{}", internals.node.budget.used());
        // Requests with small responses, such as produce, are still served meanwhile.
        let mut other = internals.client().await;
        for turn in 0..20 {
            assert_eq!(other.produce(9, &topic, 0).await, (0, 2 * turn));
        }
        drop(careless);
        let all: MetadataResponse = client.call(ApiKey::Metadata, 9, &everything).await;
        assert_eq!(all.topics.len(), 2);
        until(async || internals.node.budget.waiting() == 0).await;
    });
}
