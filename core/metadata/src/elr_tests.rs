//! Tests that the ELR stays valid when `min.insync.replicas` is altered.

use kafka_protocol::error::ResponseError;
use uuid::Uuid;

use super::super::testing::{FixedRng, broker, cluster, context, ids, placed};
use super::super::*;
use super::*;

const TOPIC: Uuid = Uuid::from_u128(1);

fn after(image: &MetadataImage, records: &[MetadataRecord]) -> MetadataImage {
    image.apply(records).unwrap().0
}

fn request(resource: &ConfigResource, alteration: ConfigAlteration) -> ResourceAlteration {
    let name = resource.name.clone();
    ResourceAlteration { kind: resource.kind.code(), name, alteration: Ok(alteration) }
}

fn run(image: &MetadataImage, request: ResourceAlteration) -> Result<MetadataImage, ResponseError> {
    let mut decision = alter_configs(&context(image, &mut FixedRng::default()), &[request], false);
    decision.response.remove(0).map_err(|error| error.code)?;
    Ok(after(image, &decision.records))
}

/// Sets `min.insync.replicas` of `resource`, or deletes it.
fn alter(
    image: &MetadataImage,
    resource: &ConfigResource,
    value: Option<&str>,
) -> Result<MetadataImage, ResponseError> {
    let operation = value.map_or(ConfigOperation::Delete, |it| ConfigOperation::Set(it.to_owned()));
    run(
        image,
        request(resource, ConfigAlteration::Incremental(vec![(MIN_ISR.to_owned(), operation)])),
    )
}

/// A partition on three brokers, in a cluster with `min.insync.replicas=2`.
fn healthy() -> MetadataImage {
    let topic = MetadataRecord::Topic(TopicRecord { name: "t".into(), topic_id: TOPIC });
    let partition = MetadataRecord::Partition(placed(TOPIC, 0, &[1, 2, 3]));
    let image = after(&cluster(3), &[topic, partition]);
    alter(&image, &ConfigResource::all_brokers(), Some("2")).unwrap()
}

/// Fences broker 3, then broker 2.
fn degrade(image: &MetadataImage) -> MetadataImage {
    [3, 2]
        .iter()
        .fold(image.clone(), |image, id| after(&image, &fence_brokers(&image, &ids(&[*id]))))
}

#[test]
fn a_changed_minimum_clears_the_elr() {
    let image = degrade(&healthy());
    assert_eq!(image.elr(TOPIC, 0), ids(&[2]));
    for resource in [ConfigResource::topic("t"), ConfigResource::all_brokers()] {
        let lowered = alter(&image, &resource, Some("1")).unwrap();
        assert_eq!(lowered.elr(TOPIC, 0), []);
        // Broker 1 commits alone now, so broker 2 must not take over when 1 stops.
        let stopped = after(&lowered, &fence_brokers(&lowered, &ids(&[1])));
        let MetadataRecord::RegisterBroker(second) = broker(2, None) else { panic!() };
        let back = after(&stopped, &register_broker(&stopped, second, false, 2));
        assert!(!back.partition("t", 0).unwrap().has_leader());
    }
}

#[test]
fn the_elr_stays_exactly_while_the_effective_minimum_does() {
    let topic = ConfigResource::topic("t");
    let own = alter(&degrade(&healthy()), &topic, Some("2")).unwrap();
    let own = alter(&own, &ConfigResource::all_brokers(), Some("1")).unwrap();
    assert_eq!(own.elr(TOPIC, 0), ids(&[2]));
    assert_eq!(alter(&own, &topic, None).unwrap().elr(TOPIC, 0), []);
}

#[test]
fn a_broker_gets_no_minimum_of_its_own_and_the_cluster_keeps_its() {
    let (image, all) = (healthy(), ConfigResource::all_brokers());
    let rejected = Err(ResponseError::InvalidConfig);
    assert_eq!(alter(&image, &ConfigResource::broker(BrokerId(1)), Some("1")), rejected);
    let deleted = alter(&image, &all, None).unwrap();
    assert_eq!(deleted.setting(&all, MIN_ISR), Some(1));
    assert_eq!(run(&image, request(&all, ConfigAlteration::Replace([].into()))), rejected);
}

#[test]
fn a_broker_minimum_from_an_earlier_release_counts_until_it_is_deleted() {
    let earlier = MetadataRecord::Config(ConfigRecord {
        resource_type: ResourceType::Broker.code(),
        resource_name: "1".to_owned(),
        name: MIN_ISR.to_owned(),
        value: Some("1".to_owned()),
    });
    let image = after(&healthy(), &[earlier]);
    assert_eq!(degrade(&image).elr(TOPIC, 0), [], "broker 1 commits alone");
    let deleted = alter(&image, &ConfigResource::broker(BrokerId(1)), None).unwrap();
    assert_eq!(degrade(&deleted).elr(TOPIC, 0), ids(&[2]));
}
