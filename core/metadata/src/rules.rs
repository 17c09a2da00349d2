//! The controller's interface to the validation of settings, which depends on the node that asks.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;

use super::ApiError;
use super::image::ConfigResource;

/// The config definitions that the controller needs.
pub trait ConfigRules {
    /// Validates `settings`, the complete dynamic settings of `resource` after a change. `existing`
    /// holds the settings before the change.
    fn validate(
        &self,
        resource: &ConfigResource,
        settings: &BTreeMap<String, String>,
        existing: &BTreeMap<String, String>,
    ) -> Result<(), ApiError>;

    /// Fails if a node of the cluster would not enforce the valid settings of a topic or group.
    fn check_supported(
        &self,
        _image: &crate::MetadataImage,
        _resource: &ConfigResource,
        _settings: &BTreeMap<String, String>,
    ) -> Result<(), ApiError> {
        Ok(())
    }

    /// Whether a log directory cannot tell apart topic names that differ only in case.
    fn ignores_case(&self) -> bool {
        false
    }
}

/// The defaults for topic parameters that a request omits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicDefaults {
    /// `num.partitions`.
    pub partitions: i32,
    /// `default.replication.factor`; `None` while it depends on brokers that have yet to register.
    pub replication_factor: Option<i16>,
}

impl TopicDefaults {
    /// The error of a creation that must be repeated once more brokers have registered.
    pub const TOO_EARLY: ResponseError = ResponseError::BrokerNotAvailable;

    pub(super) fn replicas(self) -> Result<i16, ApiError> {
        let too_early = || ApiError::new(Self::TOO_EARLY, "the cluster is waiting for its brokers");
        self.replication_factor.ok_or_else(too_early)
    }
}
