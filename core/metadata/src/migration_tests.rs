//! Tests of the rise of an old cluster, and of what it rewrites.

use ottla_config::UNCLEAN_ELECTION;
use ottla_wire::base::{BrokerId, ProducerId};
use uuid::Uuid;

use super::*;
use crate::assignment::validate_manual;
use crate::mirror::{MirroredTopic, TopicState};
use crate::testing::{ids, placed};
use crate::{
    BrokerEndpoint, LogCondition, LossReport, METADATA_LEVEL_FEATURE, RegisterBrokerRecord,
    ResourceType, TRANSACTION_STATE, TopicRecord, allocate_producer_ids, fence_brokers,
    register_broker, register_with_losses, unregister_broker, upgrade_level,
};

const TOPIC: Uuid = Uuid::from_u128(1);

fn after(image: &MetadataImage, records: &[MetadataRecord]) -> MetadataImage {
    image.apply(records).unwrap().0
}

/// A node of the release whose highest level is `level`.
fn old_node(id: i32, level: i16) -> RegisterBrokerRecord {
    let features = vec![(METADATA_LEVEL_FEATURE.to_owned(), 1, level)];
    RegisterBrokerRecord { broker_id: BrokerId(id), features, ..Default::default() }
}

fn new_node(id: i32) -> RegisterBrokerRecord {
    let features = RegisterBrokerRecord::features_of_this_build();
    RegisterBrokerRecord { broker_id: BrokerId(id), features, ..Default::default() }
}

/// A cluster at `level`, with one partition of `topic` on all of its `nodes`.
fn old_cluster(level: i16, topic: &str, nodes: &[i32]) -> MetadataImage {
    let mut records = vec![MetadataLevel(level).record()];
    records.extend(nodes.iter().map(|id| MetadataRecord::RegisterBroker(old_node(*id, level))));
    records.push(MetadataRecord::Topic(TopicRecord { name: topic.into(), topic_id: TOPIC }));
    records.push(MetadataRecord::Partition(placed(TOPIC, 0, nodes)));
    after(&MetadataImage::default(), &records)
}

fn raised(image: &MetadataImage) -> MetadataImage {
    let image = after(image, &raise_to_floor(image, Some("RAFT")));
    assert_eq!(image.metadata_level(), MetadataLevel::FLOOR);
    assert_eq!(raise_to_floor(&image, Some("RAFT")), []);
    image
}

fn start(image: &MetadataImage, node: RegisterBrokerRecord) -> MetadataImage {
    after(image, &register_broker(image, node, false, 1))
}

fn upgraded(image: &MetadataImage) -> MetadataImage {
    after(image, &upgrade_level(image, &[], MetadataLevel::LATEST))
}

#[test]
fn a_dead_node_holds_back_only_the_levels_above_the_floor_until_it_is_removed() {
    assert_eq!(raise_to_floor(&MetadataImage::default(), None), [], "a new cluster");
    let image = start(&raised(&old_cluster(8, "t", &[1, 2])), new_node(1));
    assert_eq!(upgraded(&image).metadata_level(), MetadataLevel::FLOOR);
    let image = after(&image, &fence_brokers(&image, &ids(&[2])));
    let image = after(&image, &unregister_broker(&image, BrokerId(2)).records);
    assert_eq!(upgraded(&image).metadata_level(), MetadataLevel::LATEST);
}

#[test]
fn a_controller_of_the_first_release_gets_no_replicas() {
    let fenced = |id, listeners: &[&str]| {
        let endpoints = listeners.iter().map(|name| BrokerEndpoint {
            name: (*name).to_owned(),
            host: "host".to_owned(),
            port: 1,
            security_protocol: 0,
        });
        let (endpoints, node) = (endpoints.collect(), old_node(id, 1));
        MetadataRecord::RegisterBroker(RegisterBrokerRecord { endpoints, fenced: true, ..node })
    };
    let nodes = [fenced(2, &["CLIENT"]), fenced(3, &["CLIENT", "RAFT"]), fenced(9, &["RAFT"])];
    let image = raised(&after(&old_cluster(1, "t", &[1]), &nodes));
    assert!(validate_manual(&image, &ids(&[1, 2, 3]), None).is_ok());
    assert!(validate_manual(&image, &ids(&[1, 9]), None).is_err());
}

#[test]
fn a_file_that_allows_unclean_elections_is_held_until_it_is_set_again() {
    let allowing = |id| {
        let mut node = new_node(id);
        node.declare_unclean_elections(true);
        node
    };
    let old = raised(&old_cluster(8, "t", &[1]));
    assert!(!start(&old, allowing(2)).allows_unclean(TOPIC, 0), "node 1 may forbid them");
    let mut image = old;
    for _ in 0..2 {
        image = upgraded(&start(&image, allowing(1)));
        assert!(!image.allows_unclean(TOPIC, 0));
        assert!(image.ignored_unclean_declarations().unwrap().contains("earlier releases"));
    }
    assert!(start(&start(&image, new_node(1)), allowing(1)).allows_unclean(TOPIC, 0));
    assert!(start(&old_cluster(9, "t", &[1]), allowing(1)).allows_unclean(TOPIC, 0));
}

#[test]
fn ignored_settings_are_removed_after_the_last_upgrade_and_never_take_effect() {
    let misnamed = ConfigResource { kind: ResourceType::Broker, name: "01".to_owned() };
    let stored = [
        (ConfigResource::topic("t"), UNCLEAN_ELECTION, "True"),
        (ConfigResource::all_brokers(), UNCLEAN_ELECTION, "TRUE"),
        (misnamed, "log.retention.ms", "1"),
        (ConfigResource::topic("allowed"), UNCLEAN_ELECTION, "true"),
        (ConfigResource::topic("forbidden"), UNCLEAN_ELECTION, "False"),
    ];
    let records = stored.map(|(resource, key, text)| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: resource.kind.code(),
            resource_name: resource.name,
            name: key.to_owned(),
            value: Some(text.to_owned()),
        })
    });
    let mut image = after(&old_cluster(9, "t", &[1, 2]), &records);
    for (node, left) in
        [(1, vec!["allowed", "forbidden", "t", "", "01"]), (2, vec!["allowed", "forbidden"])]
    {
        image = upgraded(&start(&image, new_node(node)));
        assert_eq!(Vec::from_iter(image.configs().map(|(it, _)| &*it.name)), left);
        assert!(!image.allows_unclean(TOPIC, 0));
    }
}

#[test]
fn a_power_loss_retires_the_producer_ids_if_the_coordinators_synced_too_little() {
    for replicas in [&[1][..], &[1, 2]] {
        for (level, is_retired) in [(5, true), (6, false)] {
            let image = old_cluster(level, TRANSACTION_STATE, replicas);
            let mut image = raised(&after(&image, &[allocate_producer_ids(&image, BrokerId(1)).1]));
            for id in replicas {
                assert_eq!(image.min_producer_id(), ProducerId(0));
                let losses = LossReport::uniform(LogCondition::Incomplete);
                image = after(&image, &register_with_losses(&image, new_node(*id), &losses, 1));
            }
            assert_eq!(image.min_producer_id() > ProducerId(0), is_retired, "level {level}");
        }
    }
}

#[test]
fn the_default_retention_that_a_mirror_has_copied_waits_for_queues_again() {
    let gains_limit = |is_copy: bool, retention_ms: &str| {
        let mut records = vec![MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Topic.code(),
            resource_name: "t".to_owned(),
            name: "retention.ms".to_owned(),
            value: Some(retention_ms.to_owned()),
        })];
        let state = TopicState::Promoted;
        let copy = MirroredTopic { id: TOPIC, name: "t".into(), state, ..Default::default() };
        records.extend(is_copy.then(|| MetadataRecord::from(copy)));
        let image = upgraded(&start(&after(&old_cluster(9, "t", &[1]), &records), new_node(1)));
        image.topic_config("t").contains_key(MAX_EXPIRED_BYTES)
    };
    assert!(gains_limit(true, "604800000"));
    assert!(!gains_limit(true, "1209600000") && !gains_limit(false, "604800000"));
}
