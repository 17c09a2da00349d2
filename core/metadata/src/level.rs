//! The metadata level: which record formats every node of the cluster can read.
//!
//! Each node registers the highest level that its build reads. The cluster's level is finalized in
//! the metadata log, rises only to a level that every node has registered, and never falls.
//! The one exception is the rise to [`MetadataLevel::FLOOR`] (see `migration.rs`).

use std::collections::BTreeSet;
use std::fmt;

use ottla_wire::base::BrokerId;

use super::image::{BrokerImage, MetadataImage};
use super::migration::finalize;
use super::record::{MetadataRecord, RegisterBrokerRecord};

/// The name of the feature that holds the level, in the image and in registrations.
pub const METADATA_LEVEL_FEATURE: &str = "ottla.metadata.level";

/// The prefix of the registered feature whose name ends in the node's software version. A tagged
/// field would be dropped from the snapshots of nodes that do not know it; a feature is kept.
const SOFTWARE_VERSION_PREFIX: &str = "ottla.version=";

/// The feature of a new cluster, until all of its voters have registered.
const FORMING: &str = "ottla.forming";

/// A set of metadata record formats. Each level includes those below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetadataLevel(pub i16);

impl MetadataLevel {
    /// The level of an image or a registration that names none.
    pub const INITIAL: Self = Self(1);
    /// The lowest level at which this build decides anything or serves clients: that of 0.4.0.
    pub const FLOOR: Self = Self(9);
    /// The highest level that this build reads and writes. It migrates the stored settings.
    pub const LATEST: Self = Self(10);

    /// The record that finalizes this level.
    pub(super) fn record(self) -> MetadataRecord {
        MetadataRecord::FeatureLevel { name: METADATA_LEVEL_FEATURE.to_owned(), level: self.0 }
    }
}

impl fmt::Display for MetadataLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl MetadataImage {
    /// The finalized level. Records of a higher level must not be written.
    #[must_use]
    pub fn metadata_level(&self) -> MetadataLevel {
        let level = self.features.get(METADATA_LEVEL_FEATURE);
        level.map_or(MetadataLevel::INITIAL, |level| MetadataLevel(*level))
    }

    /// Whether the cluster is new, and some of its voters have yet to register.
    #[must_use]
    pub fn is_forming(&self) -> bool {
        self.features.contains_key(FORMING)
    }

    /// The nodes that may be unable to read `level`. A fenced node counts, because it may return,
    /// and so does one of `voters` that has not registered yet.
    pub(super) fn nodes_below(
        &self,
        level: MetadataLevel,
        voters: &[BrokerId],
    ) -> BTreeSet<BrokerId> {
        let supported = |id: &BrokerId| {
            self.broker(*id).map_or(MetadataLevel::INITIAL, |node| node.supported_level())
        };
        let nodes = self.brokers().map(|node| node.id).chain(voters.iter().copied());
        nodes.filter(|id| supported(id) < level).collect()
    }
}

fn highest_level(features: &[(String, i16, i16)]) -> MetadataLevel {
    let range = features.iter().find(|(name, ..)| name == METADATA_LEVEL_FEATURE);
    range.map_or(MetadataLevel::INITIAL, |(.., max)| MetadataLevel(*max))
}

impl BrokerImage {
    /// The highest level that the node can read.
    #[must_use]
    pub fn supported_level(&self) -> MetadataLevel {
        highest_level(&self.features)
    }

    /// The node's software version; `None` for the first release, which registers none.
    #[must_use]
    pub fn software_version(&self) -> Option<&str> {
        self.features.iter().find_map(|(name, ..)| name.strip_prefix(SOFTWARE_VERSION_PREFIX))
    }
}

impl RegisterBrokerRecord {
    /// The highest level that the node can read.
    #[must_use]
    pub fn supported_level(&self) -> MetadataLevel {
        highest_level(&self.features)
    }

    /// The features that a node of this build registers: its levels and its software version.
    #[must_use]
    pub fn features_of_this_build() -> Vec<(String, i16, i16)> {
        vec![
            (METADATA_LEVEL_FEATURE.to_owned(), MetadataLevel::FLOOR.0, MetadataLevel::LATEST.0),
            (format!("{SOFTWARE_VERSION_PREFIX}{}", env!("CARGO_PKG_VERSION")), 1, 1),
        ]
    }
}

/// Returns the records that raise the cluster to the highest level, up to `limit`, that every
/// registered node and all `voters` support, if that is above the finalized level.
#[must_use]
pub fn upgrade_level(
    image: &MetadataImage,
    voters: &[BrokerId],
    limit: MetadataLevel,
) -> Vec<MetadataRecord> {
    // The first registration initializes the cluster, and recognizes it by its lack of features.
    if image.brokers().next().is_none() {
        return Vec::new();
    }
    let mut higher = (image.metadata_level().0 + 1..=limit.0).rev().map(MetadataLevel);
    let supported = higher.find(|level| image.nodes_below(*level, voters).is_empty());
    supported.map_or_else(Vec::new, |level| finalize(image, level))
}

/// The records that begin a new cluster. A voter that has not registered yet may run the previous
/// release, so the level is the floor until [`finish_forming`].
pub(super) fn begin_forming() -> [MetadataRecord; 2] {
    [MetadataLevel::FLOOR.record(), forming(true)]
}

/// Returns the records that give a new cluster its level, once all `voters` have registered.
#[must_use]
pub fn finish_forming(
    image: &MetadataImage,
    voters: &[BrokerId],
    limit: MetadataLevel,
) -> Vec<MetadataRecord> {
    if voters.iter().any(|id| image.broker(*id).is_none()) {
        return Vec::new();
    }
    [upgrade_level(image, voters, limit), vec![forming(false)]].concat()
}

fn forming(is_forming: bool) -> MetadataRecord {
    MetadataRecord::FeatureLevel { name: FORMING.to_owned(), level: is_forming.into() }
}

#[cfg(test)]
#[path = "level_tests.rs"]
mod tests;
