//! What the tests of several modules share.

use kafka_protocol::error::ResponseError;
use ottla_config::{Settings, validate_topic};
use ottla_metadata::{ApiError, ConfigResource, ConfigRules, ResourceType};

use crate::layout::Config;

/// Validates the settings of topics, and accepts all others.
pub(crate) struct TopicRules;

impl ConfigRules for TopicRules {
    fn validate(&self, of: &ConfigResource, config: &Config, _: &Config) -> Result<(), ApiError> {
        let invalid =
            |error: &dyn ToString| ApiError::new(ResponseError::InvalidConfig, error.to_string());
        match of.kind {
            ResourceType::Topic => {
                validate_topic(&Settings::defaults(), config).map_err(|error| invalid(&error))
            }
            _ => Ok(()),
        }
    }
}
