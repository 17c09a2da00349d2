//! The performance limits that are cheap to measure on the build under test; `integration/scripts/`
//! covers all of them.

use std::time::{Duration, Instant};

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use ottla_integration::ottla::OttlaOptions;
use ottla_integration::prove::{self, Finding};
use ottla_integration::raw::RawClient;
use ottla_integration::records::{create_topic, produce};

#[track_caller]
fn all_pass(findings: &[Finding]) {
    findings.iter().for_each(|finding| println!("{finding}"));
    assert!(findings.iter().all(Finding::passes), "{findings:#?}");
}

#[test]
fn memory_at_rest() {
    // Skip the first finding, the startup time. It needs an otherwise idle machine, so
    // `integration/scripts/` checks it.
    let findings = prove::idle();
    all_pass(&findings[1..]);
}

#[test]
#[ignore = "gate"]
fn memory_with_two_thousand_partitions_and_connections() {
    all_pass(&[prove::memory_at_scale(2000, 2000)]);
}

#[test]
#[ignore = "full: alone"]
fn restarts_with_logs() {
    all_pass(&prove::recovery(300_000_000));
}

#[test]
#[ignore = "gate"]
fn consumers_are_served_by_sendfile() {
    let finding = prove::sendfile(50_000_000);
    all_pass(&[finding]);
}

#[test]
fn a_backlog_satisfies_a_minimum_that_whole_batches_do_not_reach() {
    const LIMIT: i32 = 2_500;
    let broker = OttlaOptions::default().start();
    let client = &mut RawClient::connect(broker.port()).unwrap();
    create_topic(client, "t", 1);
    for offset in 0..3 {
        assert_eq!(produce(client, "t", 0, -1, &[0; 1_000]).unwrap(), Ok(offset));
    }
    // Returns whether the fetch has waited. Two batches fit into the limit.
    let mut waits = |offset, max_wait_ms: u16| {
        let partition =
            FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(LIMIT);
        let topic = FetchTopic::default().with_topic(TopicName("t".into()));
        let request = FetchRequest::default()
            .with_max_wait_ms(max_wait_ms.into())
            .with_min_bytes(LIMIT)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        let begun = Instant::now();
        let response = client.call(12, &request).unwrap();
        let records = response.responses[0].partitions[0].records.as_ref();
        assert!(records.is_some_and(|it| it.len() > 2_000));
        begun.elapsed() >= Duration::from_millis(max_wait_ms.into()) * 9 / 10
    };
    assert!(!waits(0, 10_000), "the third batch makes more than the minimum available");
    assert!(waits(1, 100), "only two batches are left");
}
