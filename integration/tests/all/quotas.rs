//! Tests that client quotas slow down the clients that they name, and only those.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{CreateTopicsRequest, MetadataRequest, ProduceRequest};
use kafka_protocol::protocol::StrBytes;
use ottla_integration::ottla::OttlaProcess;
use ottla_integration::raw::{RawClient, batch};
use ottla_integration::wait::wait_for;

use crate::cluster_faults::command_output;

/// A broker with the topic `t` and one quota, and a client with the id `raw`.
fn start(entity: &str, quota: &str) -> (OttlaProcess, RawClient) {
    let broker = OttlaProcess::with_defaults();
    let mut client = RawClient::connect(broker.port()).unwrap();
    assert_eq!(client.create_topic("t", 1).unwrap(), 0);
    let command = format!("configs --alter {entity} --add-config {quota}");
    let output = command_output(&command, &broker.bootstrap());
    assert!(output.contains("Completed"), "{output}");
    (broker, client)
}

/// Produces 50 KB, and returns the throttle time.
fn produce(client: &mut RawClient) -> i32 {
    let records = batch(None, &[Bytes::from(vec![0; 50_000])]);
    let data = vec![PartitionProduceData::default().with_records(Some(records))];
    let topic = TopicProduceData::default().with_name(StrBytes::from_static_str("t").into());
    let request = ProduceRequest::default().with_topic_data(vec![topic.with_partition_data(data)]);
    let response = client.call(9, &request.with_acks(1)).unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    response.throttle_time_ms
}

#[test]
fn a_producer_that_ignores_its_throttle_time_is_paused_until_the_quota_is_removed() {
    let (mut broker, _) = start("--client raw", "producer_byte_rate=25000");
    broker.restart();
    let described = command_output("configs --describe --client raw", &broker.bootstrap());
    assert!(described.contains("producer_byte_rate=25000.0"), "{described}");
    let (mut client, started) = (RawClient::connect(broker.port()).unwrap(), Instant::now());
    // The first second's worth is free.
    assert!((1..1_100).contains(&produce(&mut client)));
    assert!((1..2_100).contains(&produce(&mut client)));
    assert!(started.elapsed() >= Duration::from_secs(1));
    // Another connection shares the debt.
    assert!(produce(&mut RawClient::connect(broker.port()).unwrap()) > 0);

    let remove = "configs --alter --client raw --delete-config producer_byte_rate";
    command_output(remove, &broker.bootstrap());
    assert_eq!(produce(&mut RawClient::connect(broker.port()).unwrap()), 0);
}

#[test]
fn our_own_clients_keep_to_their_users_byte_rates() {
    let quotas = "producer_byte_rate=200000,consumer_byte_rate=200000";
    let (broker, _) = start("--user ANONYMOUS", quotas);
    let produce =
        "producer-perf-test --topic t --num-records 600 --record-size 1000 --throughput -1";
    for (command, result) in [
        (produce, "600 records sent"),
        ("console-consumer --topic t --partition 0 --offset 0 --max-messages 600", "600 messages"),
    ] {
        let started = Instant::now();
        let output = command_output(command, &broker.bootstrap());
        assert!(output.contains(result), "{command}: {}", output.lines().last().unwrap_or(""));
        // Of three seconds' worth, the first is free, and nobody waits after the last response.
        assert!(started.elapsed() >= Duration::from_millis(900), "{command}");
    }
}

#[test]
fn the_request_quota_throttles_any_request() {
    let (broker, mut client) = start("--client raw", "request_percentage=0.05");
    let request = MetadataRequest::default();
    wait_for("a throttle time", Duration::from_secs(30), || {
        (client.call(12, &request).unwrap().throttle_time_ms > 0).then_some(())
    });
    let refused = "configs --alter --ip 10.0.0.1 --add-config connection_creation_rate=1";
    assert!(command_output(refused, &broker.bootstrap()).contains("max.connections.per.ip"));
}

#[test]
fn topics_beyond_the_mutation_quota_are_rejected_or_throttled() {
    let (broker, _) = start("--client-defaults", "controller_mutation_rate=0.1");
    let create = |version, names: [&'static str; 2]| {
        let topics = names.map(|name| {
            let topic = CreatableTopic::default().with_name(StrBytes::from_static_str(name).into());
            topic.with_num_partitions(9).with_replication_factor(1)
        });
        let request = CreateTopicsRequest::default().with_topics(topics.into());
        let response = RawClient::connect(broker.port()).unwrap().call(version, &request).unwrap();
        assert!(response.throttle_time_ms > 0);
        response.topics.iter().map(|topic| topic.error_code).collect::<Vec<_>>()
    };
    assert_eq!(create(6, ["a", "b"]), [0, 89]);
    assert_eq!(create(5, ["b", "c"]), [0, 0]);
}
