//! The input and the result of a controller decision.

use ottla_wire::base::BrokerId;

use super::image::MetadataImage;
use super::placement::RandomSource;
use super::record::MetadataRecord;
use super::rules::{ConfigRules, TopicDefaults};

/// The maximum number of partitions one request may create (`ReplicationControlManager`).
pub const MAX_PARTITIONS_PER_REQUEST: usize = 10_000;

/// All inputs of a decision, apart from the request.
pub struct DecisionContext<'a> {
    /// The image to which the decision's records will be applied.
    pub image: &'a MetadataImage,
    /// The broker that handles the request.
    pub broker: BrokerId,
    /// The config definitions.
    pub rules: &'a dyn ConfigRules,
    /// The defaults for values that a request omits.
    pub defaults: TopicDefaults,
    /// The source of topic ids and random numbers.
    pub rng: &'a mut dyn RandomSource,
}

/// Records to write atomically, and the response to send once they are written.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision<T> {
    /// The records to write; empty if nothing changes.
    pub records: Vec<MetadataRecord>,
    /// The response to send after the records are written.
    pub response: T,
}
