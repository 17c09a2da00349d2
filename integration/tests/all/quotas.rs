//! Tests that client quotas slow down the clients that they name, and only those.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    CreateTopicsRequest, FetchRequest, MetadataRequest, ProduceRequest,
};
use kafka_protocol::protocol::StrBytes;
use ottla_integration::cluster::OttlaCluster;
use ottla_integration::metrics::{Page, sum};
use ottla_integration::ottla::{OttlaOptions, OttlaProcess};
use ottla_integration::raw::{RawClient, batch};
use ottla_integration::wait::wait_for;
use ottla_wire::codec::ApiKey;

use crate::cluster_faults::command_output;
use crate::old::wire::{body, call, one_partition};

/// A broker with the topic `t` and one quota, and a client with the id `raw`.
fn start(entity: &str, quota: &str) -> (OttlaProcess, RawClient) {
    let broker = OttlaOptions::default().set("ottla.metrics.listener", "127.0.0.1:0").start();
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
    let response = client.call(9, &request.with_acks(-1).with_timeout_ms(30_000)).unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    response.throttle_time_ms
}

/// Produces, and asserts a pause of five minutes. The response has what is left of it.
fn assert_longest_pause(client: &mut RawClient) {
    let started = Instant::now();
    let passed_ms = u128::try_from(300_000 - produce(client)).unwrap();
    assert!(passed_ms <= started.elapsed().as_millis() + 1, "{passed_ms} ms are missing");
}

#[test]
fn a_producer_that_ignores_its_throttle_time_is_paused_until_the_quota_is_removed() {
    let (mut broker, _) = start("--client raw", "producer_byte_rate=25000");
    broker.restart();
    let described = command_output("configs --describe --client raw", &broker.bootstrap());
    assert!(described.contains("producer_byte_rate=25000.0"), "{described}");
    let (mut client, started) = (RawClient::connect(broker.port()).unwrap(), Instant::now());
    // The first second's worth is free.
    assert!(produce(&mut client) < 1_100);
    produce(&mut client);
    assert!(started.elapsed() >= Duration::from_secs(1));
    let paused = r#"ottla_quota_throttle_seconds_total{quota="producer_byte_rate"}"#;
    assert!(sum(&Page::scrape(&mut broker), paused) >= Some(1.0));
    // A debt of hours throttles for five minutes.
    let lower = "configs --alter --client raw --add-config producer_byte_rate=1";
    command_output(lower, &broker.bootstrap());
    let mut debtor = RawClient::connect(broker.port()).unwrap();
    assert_longest_pause(&mut debtor);

    // Another connection pays for its own 9 bytes, at less than half of the rate.
    let mut other = RawClient::connect(broker.port()).unwrap();
    let time_ms = other.call(9, &ProduceRequest::default().with_acks(1)).unwrap().throttle_time_ms;
    assert!((18_000..300_000).contains(&time_ms), "{time_ms}");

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
fn a_consumer_over_its_quota_gets_no_records_on_a_new_connection() {
    let (broker, mut client) = start("--user ANONYMOUS", "consumer_byte_rate=1");
    produce(&mut client);
    let mut readers = [(); 2].map(|()| RawClient::connect(broker.port()).unwrap());
    assert_eq!(readers.each_mut().map(|it| it.fetch("t", 0, 0).unwrap().len()), [1, 0]);
    let t = one_partition("t");
    let old = [body![i32(-1), i32(0), i32(0)], t.clone(), body![i64(0), i32(99_999)]].concat();
    let response = call(&mut client, ApiKey::Fetch, 1, &old);
    assert_eq!(response, [body![i32(10_000)], t, body![i16(0), i64(1), i32(0)]].concat());
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the client obeys its throttle time")]
fn a_consumer_that_waits_out_its_throttle_times_is_served_beside_one_that_does_not() {
    let (broker, mut client) = start("--user ANONYMOUS", "consumer_byte_rate=100000");
    produce(&mut client);
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        // This consumer ignores its throttle times, so its next fetch is always there first.
        scope.spawn(|| {
            for _ in (0..60).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                client.fetch("t", 0, 0).unwrap();
            }
        });
        let mut polite = RawClient::connect(broker.port()).unwrap();
        let partition = FetchPartition::default().with_partition_max_bytes(1);
        let topic = FetchTopic::default().with_topic(StrBytes::from_static_str("t").into());
        let request =
            FetchRequest::default().with_topics(vec![topic.with_partitions(vec![partition])]);
        let refused = (0..5).filter(|_| {
            let response = polite.call(11, &request).unwrap();
            let pause_ms = u64::try_from(response.throttle_time_ms).unwrap();
            thread::sleep(Duration::from_millis(pause_ms + 20));
            response.responses[0].partitions[0].records.as_ref().is_none_or(Bytes::is_empty)
        });
        let refused = refused.count();
        is_done.store(true, Ordering::Relaxed);
        assert!(refused <= 1, "{refused} of 5 fetches got no records");
    });
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the client obeys its throttle time")]
fn a_producer_that_hangs_up_leaves_its_share_to_the_others() {
    let (broker, mut client) = start("--client raw", "producer_byte_rate=100");
    assert_longest_pause(&mut client);
    drop(client);
    // Alone, 9 bytes cost 90 ms, and at most twice that while a debt remains.
    wait_for("the whole rate", Duration::from_secs(30), || {
        let mut other = RawClient::connect(broker.port()).unwrap();
        let response = other.call(9, &ProduceRequest::default().with_acks(1)).unwrap();
        thread::sleep(Duration::from_millis(response.throttle_time_ms.unsigned_abs().into()));
        (response.throttle_time_ms <= 180).then_some(())
    });
}

#[test]
fn a_brokers_client_id_does_not_lift_a_quota() {
    let cluster = OttlaCluster::start_single(&OttlaOptions::default());
    let set = "configs --alter --user ANONYMOUS --add-config producer_byte_rate=1";
    assert!(command_output(set, &cluster.bootstrap()).contains("Completed"));
    let port = cluster.bootstrap().rsplit_once(':').unwrap().1.parse().unwrap();
    assert_eq!(RawClient::connect(port).unwrap().create_topic("t", 1).unwrap(), 0);
    for id in ["engine", "ottla-broker", "ottla-replica-0-1"] {
        assert_longest_pause(&mut RawClient::connect(port).unwrap().with_client_id(id));
    }
    let set = "configs --alter --client ottla-broker --add-config request_percentage=0.05";
    assert!(command_output(set, &cluster.bootstrap()).contains("Completed"));
    let mut client = RawClient::connect(port).unwrap().with_client_id("ottla-broker");
    wait_for("a throttle time", Duration::from_secs(30), || {
        (client.call(12, &MetadataRequest::default()).unwrap().throttle_time_ms > 0).then_some(())
    });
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

#[test]
fn automatic_creation_is_charged_and_a_failed_creation_is_not() {
    let (_broker, mut client) = start("--client raw", "controller_mutation_rate=0.001");
    let topic = CreatableTopic::default().with_name(StrBytes::from_static_str("wide").into());
    let too_wide = vec![topic.with_num_partitions(9).with_replication_factor(2)];
    let response = client.call(7, &CreateTopicsRequest::default().with_topics(too_wide)).unwrap();
    assert_eq!(response.topics[0].error_code, 38);

    let codes = ["a", "b", "t"].map(|name| {
        let name = Some(StrBytes::from_static_str(name).into());
        let topics = Some(vec![MetadataRequestTopic::default().with_name(name)]);
        let response = client.call(12, &MetadataRequest::default().with_topics(topics)).unwrap();
        assert_eq!(response.throttle_time_ms, 0);
        response.topics[0].error_code
    });
    assert_eq!(codes, [0, 3, 0]);
}
