//! Cordoned brokers (KIP-1066), which keep their replicas but receive no new ones.

use kafka_protocol::error::ResponseError;
use ottla_wire::base::BrokerId;

use super::ApiError;
use super::image::{ConfigResource, MetadataImage, ResourceType};
use super::record::{ConfigRecord, MetadataRecord, RegisterBrokerRecord};

/// The broker setting that lists cordoned log directories, or `*` for all.
pub const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// The registered feature of a broker whose static settings cordon all its log directories.
const CORDONED: &str = "ottla.cordoned";

/// Whether a value of [`CORDONED_LOG_DIRS`] covers all of a broker's `log_dirs` directories.
#[must_use]
pub fn cordons_all(value: &str, log_dirs: usize) -> bool {
    value.trim() == "*"
        || value.split(',').filter(|it| !it.trim().is_empty()).count() >= log_dirs.max(1)
}

impl RegisterBrokerRecord {
    /// Marks the broker as cordoned, unless a dynamic setting overrides that.
    pub fn cordon(&mut self) {
        self.features.push((CORDONED.to_owned(), 1, 1));
    }
}

impl MetadataImage {
    /// Whether all log directories of a broker are cordoned.
    #[must_use]
    pub fn is_cordoned(&self, id: BrokerId) -> bool {
        let Some(broker) = self.broker(id) else { return false };
        match self.dynamic_cordon(id) {
            None => broker.features.iter().any(|(name, ..)| name == CORDONED),
            Some(dirs) => cordons_all(dirs, broker.log_dirs.len()),
        }
    }

    fn dynamic_cordon(&self, id: BrokerId) -> Option<&str> {
        Some(self.config(&ConfigResource::broker(id))?.get(CORDONED_LOG_DIRS)?.trim())
    }

    /// Fails if one of the brokers that are to get a new replica is cordoned.
    pub(super) fn reject_cordoned<'a>(
        &self,
        brokers: impl IntoIterator<Item = &'a BrokerId>,
    ) -> Result<(), ApiError> {
        let Some(id) = brokers.into_iter().find(|id| self.is_cordoned(**id)) else { return Ok(()) };
        let text = format!("broker {id} receives no new replicas: see its {CORDONED_LOG_DIRS}");
        Err(ApiError::new(ResponseError::InvalidReplicaAssignment, text))
    }

    /// Removes the dynamic cordon of a broker that leaves, so that its id can be used again.
    pub(super) fn remove_cordon(&self, id: BrokerId) -> Option<MetadataRecord> {
        self.dynamic_cordon(id).map(|_| setting(id, None))
    }
}

fn setting(id: BrokerId, value: Option<&str>) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: ResourceType::Broker.code(),
        resource_name: id.to_string(),
        name: CORDONED_LOG_DIRS.to_owned(),
        value: value.map(str::to_owned),
    })
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::testing::cluster;

    #[test]
    fn a_dynamic_cordon_overrides_the_static_one_and_must_cover_all_directories() {
        let (broker_id, log_dirs) = (BrokerId(2), [1, 2].map(Uuid::from_u128).to_vec());
        let mut broker = RegisterBrokerRecord { broker_id, log_dirs, ..Default::default() };
        broker.cordon();
        let image = cluster(1).apply(&[MetadataRecord::RegisterBroker(broker)]).unwrap().0;
        assert!(image.is_cordoned(broker_id) && !image.is_cordoned(BrokerId(1)));
        for (dirs, expected) in [("", false), ("/a", false), ("/a,/b", true), ("*", true)] {
            let image = image.apply(&[setting(broker_id, Some(dirs))]).unwrap().0;
            assert_eq!(image.is_cordoned(broker_id), expected, "{dirs}");
        }
    }
}
