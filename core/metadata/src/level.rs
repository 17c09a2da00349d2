//! The metadata level: which record formats every node of the cluster can read.

use super::image::{BrokerImage, MetadataImage};

/// The name of the feature that holds the level, in the image and in registrations.
pub const METADATA_LEVEL_FEATURE: &str = "ottla.metadata.level";

/// A set of metadata record formats. Each level includes those below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetadataLevel(pub i16);

impl MetadataLevel {
    /// The formats of the first release with clusters, whose nodes register no level.
    pub const INITIAL: Self = Self(1);
    /// Adds the partition state for electing a leader by comparing the replicas' logs.
    pub const REPLICA_RECOVERY: Self = Self(2);
    /// The highest level that this build reads and writes.
    pub const LATEST: Self = Self::REPLICA_RECOVERY;
}

impl MetadataImage {
    /// The finalized level. Records of a higher level must not be written.
    #[must_use]
    pub fn metadata_level(&self) -> MetadataLevel {
        let level = self.features.get(METADATA_LEVEL_FEATURE);
        level.map_or(MetadataLevel::INITIAL, |level| MetadataLevel(*level))
    }
}

impl BrokerImage {
    /// The highest level that the node can read.
    #[must_use]
    pub fn supported_level(&self) -> MetadataLevel {
        let range = self.features.iter().find(|(name, ..)| name == METADATA_LEVEL_FEATURE);
        range.map_or(MetadataLevel::INITIAL, |(.., max)| MetadataLevel(*max))
    }
}
