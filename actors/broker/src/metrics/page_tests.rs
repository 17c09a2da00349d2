//! Tests of the metrics page, including its size on a large broker.

use std::sync::Arc;

use ottla_coordinator::group::{GroupState, GroupType, GroupView, Lag};
use ottla_wire::base::{BrokerId, Offset, TopicName};

use super::*;
use crate::controller::EventTotals;
use crate::metrics::gather::{Broker, PartitionProblem, TopicView};
use crate::metrics::lag::GroupLag;
use crate::metrics::replication::{ClusterView, PartitionState, QuorumView};
use crate::os::Process;
use crate::partition::Totals;

fn under_replicated(index: i32) -> PartitionState {
    PartitionState {
        partition: TopicPartition::new("a-topic-of-usual-length-000", index),
        leader: BrokerId(1),
        is_under_replicated: true,
        is_under_min_isr: false,
        is_at_min_isr: false,
        is_preferred: true,
        is_detailed: false,
    }
}

/// A broker with 100 topics of 100 partitions, each consumed by a group, many under-replicated.
fn large() -> MetricsSnapshot {
    let names = (0..100).map(|n| TopicName::from(format!("a-topic-of-usual-length-{n:03}")));
    let names: Vec<TopicName> = names.collect();
    let totals = Totals {
        records_in: 123_456_789_012,
        bytes_in: 123_456_789_012_345,
        bytes_out: 123_456_789_012_345,
        produces: 123_456_789_012,
        fetches: 123_456_789_012,
        ..Totals::default()
    };
    let view = TopicView { totals, bytes: 123_456_789_012, records: 12_345_678_901 };
    let groups = names.iter().map(|name| GroupView {
        id: Arc::clone(name),
        state: GroupState::Stable,
        group_type: GroupType::Classic,
        members: 10,
        topics: Vec::new(),
        offsets: Vec::new(),
    });
    let lags = names.iter().flat_map(|name| {
        (0..100).map(|index| GroupLag {
            group: Arc::clone(name),
            partition: TopicPartition::new(Arc::clone(name), index),
            committed: Some(Offset(123_456_789_012)),
            lag: Lag { records: 10_000, ..Lag::default() },
            seconds: Some(1_234.567),
        })
    });
    let states: Vec<_> = (0..250).map(under_replicated).collect();
    let troubles =
        states.iter().map(|it| (it.partition.clone(), PartitionProblem::UnderReplicated));
    let broker = Broker {
        queues: Vec::new(),
        id: BrokerId(1),
        cluster_id: "a-cluster".into(),
        is_current: true,
        events: EventTotals::default(),
        quorum: QuorumView::UNATTACHED,
        at_min_isr: 0,
        idle: 1.0,
        cluster: Some(ClusterView {
            topics: names.iter().map(|name| (Arc::clone(name), 100)).collect(),
            ..ClusterView::default()
        }),
        metadata: (Offset(1), 1),
        hosted: 10_000,
        led: 10_000,
        topics: names.iter().map(|name| (Arc::clone(name), view)).collect(),
        partitions: Vec::new(),
        problems: troubles.collect(),
        states,
        problem_counts: [0; PartitionProblem::ALL.len()],
        groups: groups.collect(),
        lags: lags.collect(),
        min_lag: i64::MAX,
        transactions: Default::default(),
        longest_hold: 0.0,
        cleaner: Default::default(),
        backup: None,
        mirrors: Vec::new(),
        mirror_health: Vec::new(),
        repair: Default::default(),
        findings: Vec::new(),
        balancer: Default::default(),
        tier: Default::default(),
        is_cleaner_paused: false,
        dirs: Vec::new(),
        requests: Vec::new(),
        errors: Vec::new(),
        denials: Default::default(),
        throttled_seconds: Default::default(),
        closings: Vec::new(),
        connections: Vec::new(),
        memory: (0, 0, 0),
        actors: Vec::new(),
        actor_failures: Vec::new(),
        cores: Vec::new(),
        active_threads: 1,
        actor_latencies: Vec::new(),
    };
    MetricsSnapshot {
        ready: true,
        process: Process::default(),
        tls: Vec::new(),
        connectors: Vec::new(),
        broker: Some(broker),
    }
}

#[test]
fn ten_thousand_partitions_fit_into_200_kilobytes() {
    let page = write(large()).expect("written");
    assert!(page.contains("kafka_consumergroup_lag_sum{"));
    assert!(page.len() < 200_000, "{} bytes", page.len());
}

#[test]
fn errors_have_kafkas_names_and_labels_are_quoted() {
    let mut seen = large();
    if let Some(broker) = &mut seen.broker {
        broker.errors = vec![((0, 6), 7), ((3, 29_000), 8), ((11, 79), 1)];
        broker.connections = vec![("A\"B\\C".to_owned(), 9)];
    }
    let page = write(seen).expect("written");
    let errors = "kafka_network_requestmetrics_errors_total";
    let known = "{request=\"Produce\",error=\"NOT_LEADER_OR_FOLLOWER\"} 7\n";
    assert!(page.contains(&format!("{errors}{known}")), "{page}");
    assert!(!page.contains("MEMBER_ID_REQUIRED"));
    assert!(page.contains("{listener=\"A\\\"B\\\\C\"} 9\n"));
}

#[test]
fn an_unknown_lag_is_never_reported_as_zero() {
    let mut seen = large();
    if let Some(broker) = &mut seen.broker {
        broker.lags.truncate(2);
        broker.min_lag = 0;
        (broker.lags[0].lag, broker.lags[0].seconds) = (Lag::default(), Some(0.0));
        broker.lags[1].lag = Lag { unavailable: 1, ..Lag::default() };
        broker.lags[1].seconds = None;
    }
    let page = write(seen).expect("written");
    let count = |name: &str| page.lines().filter(|line| line.starts_with(name)).count();
    assert_eq!(count("kafka_consumergroup_lag_sum{"), 0);
    assert_eq!(count("kafka_consumergroup_group_max_lag_seconds{"), 0);
    assert_eq!(count("kafka_consumergroup_lag{"), 1);
    assert!(page.contains("reason=\"unavailable\"} 1\n"), "{page}");
}
