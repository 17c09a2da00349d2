//! Shared fixtures of the controller tests: a cluster, config rules and a deterministic RNG.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{BrokerId, TopicId};
use uuid::Uuid;

use super::*;

/// A deterministic RNG: topic ids count up, and random numbers are always 0.
#[derive(Default)]
pub(super) struct FixedRng(u128);

impl RandomSource for FixedRng {
    fn below(&mut self, _n: usize) -> usize {
        0
    }

    fn topic_id(&mut self) -> Uuid {
        self.0 += 1;
        Uuid::from_u128(self.0)
    }
}

pub(super) fn ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

pub(super) fn bytes(hex: &str) -> Vec<u8> {
    let digit = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(digit).collect()
}

/// A partition with all of `brokers` in the ISR and the first as leader.
pub(super) fn placed(topic_id: TopicId, partition_id: i32, brokers: &[i32]) -> PartitionRecord {
    PartitionRecord::new(topic_id, partition_id, ids(brokers))
}

/// Config rules with just one list, `cleanup.policy`, and the numbers `retention.ms` and
/// `min.insync.replicas`.
pub(super) struct FewRules;

impl ConfigRules for FewRules {
    fn validate(
        &self,
        _resource: &ConfigResource,
        settings: &BTreeMap<String, String>,
        _existing: &BTreeMap<String, String>,
    ) -> Result<(), ApiError> {
        for (key, value) in settings {
            let error = match key.as_str() {
                "cleanup.policy" => continue,
                "retention.ms" | "min.insync.replicas" if value.parse::<i64>().is_ok() => continue,
                "retention.ms" => format!(
                    "Invalid value {value} for configuration {key}: expected a whole number"
                ),
                _ => format!("Unknown topic config name: {key}"),
            };
            return Err(ApiError::new(ResponseError::InvalidConfig, error));
        }
        Ok(())
    }
}

pub(super) fn broker(id: i32, rack: Option<&str>) -> MetadataRecord {
    MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id: BrokerId(id),
        broker_epoch: 1,
        rack: rack.map(str::to_owned),
        log_dirs: vec![Uuid::from_u128(1000 + id.unsigned_abs() as u128)],
        ..RegisterBrokerRecord::default()
    })
}

/// An image with brokers 1 to `count`.
pub(super) fn cluster(count: i32) -> MetadataImage {
    let brokers: Vec<_> = (1..=count).map(|id| broker(id, None)).collect();
    MetadataImage::default().apply(&brokers).unwrap().0
}

pub(super) fn context<'a>(image: &'a MetadataImage, rng: &'a mut FixedRng) -> DecisionContext<'a> {
    DecisionContext {
        image,
        broker: BrokerId(1),
        rules: &FewRules,
        defaults: TopicDefaults { partitions: 1, replication_factor: Some(1) },
        rng,
    }
}

/// The records that restart broker `id` with all its logs in `condition`.
pub(super) fn restart_with(
    image: &MetadataImage,
    id: i32,
    condition: LogCondition,
) -> Vec<MetadataRecord> {
    let MetadataRecord::RegisterBroker(record) = broker(id, None) else { panic!() };
    register_with_losses(image, record, &LossReport::uniform(condition), 1)
}
