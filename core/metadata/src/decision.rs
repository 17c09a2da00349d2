//! The input and the result of a controller decision: the handling of one request, which yields
//! metadata records and a response.

use ottla_wire::base::BrokerId;

use super::apply::ImageDelta;
use super::image::MetadataImage;
use super::placement::RandomSource;
use super::record::MetadataRecord;
use super::rules::{ConfigRules, TopicDefaults};

/// The maximum number of partitions one request may create (`ReplicationControlManager`).
pub const MAX_PARTITIONS_PER_REQUEST: usize = 10_000;

/// Everything that the controller needs to handle a request, apart from the request itself.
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

/// The metadata records produced so far for a request with several items, and the image with those
/// records applied. A request may name a partition twice, and the second item must then see the
/// result of the first.
pub(super) struct Draft {
    pub(super) image: MetadataImage,
    pub(super) records: Vec<MetadataRecord>,
}

impl Draft {
    pub(super) fn new(image: &MetadataImage) -> Self {
        Self { image: image.clone(), records: Vec::new() }
    }

    /// Adds a record that was built from `self.image`, and applies it to that image.
    pub(super) fn push(&mut self, record: MetadataRecord) {
        let applied = self.image.apply_one(&record, &mut ImageDelta::default());
        assert!(applied.is_ok(), "{record:?} does not fit the image it was decided on");
        self.records.push(record);
    }
}
