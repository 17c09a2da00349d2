//! The metadata level: which record formats every node of the cluster can read.
//!
//! Each node registers the highest level that its build reads. The cluster's level is finalized in
//! the metadata log, rises only to a level that every node has registered, and never falls.

use std::collections::BTreeSet;
use std::fmt;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::BrokerId;

use super::ApiError;
use super::image::{BrokerImage, MetadataImage};
use super::record::{MetadataRecord, RegisterBrokerRecord};

/// The name of the feature that holds the level, in the image and in registrations.
pub const METADATA_LEVEL_FEATURE: &str = "ottla.metadata.level";

/// The prefix of the registered feature whose name ends in the node's software version. A tagged
/// field would be dropped from the snapshots of nodes that do not know it; a feature is kept.
const SOFTWARE_VERSION_PREFIX: &str = "ottla.version=";

/// A set of metadata record formats. Each level includes those below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetadataLevel(pub i16);

impl MetadataLevel {
    /// The formats of the first release with clusters, whose nodes register no level.
    pub const INITIAL: Self = Self(1);
    /// Adds the partition state for electing a leader by comparing the replicas' logs.
    pub const REPLICA_RECOVERY: Self = Self(2);
    /// Adds transactions and log compaction. They need no new metadata record, but every replica
    /// must understand transaction markers and compacted logs.
    pub const TRANSACTIONS: Self = Self(3);
    /// Adds the records for ACLs, SCRAM credentials and client quotas.
    pub const SECURITY: Self = Self(4);
    /// Adds the topic settings of schema validation, which an older leader would ignore.
    pub const SCHEMAS: Self = Self(5);
    /// Adds consumer, share and streams groups, whose records an older coordinator would skip.
    pub const GROUP_PROTOCOLS: Self = Self(5);
    /// Adds the merge of logs after a power loss, which an older leader would skip.
    pub const LOG_MERGE: Self = Self(5);
    /// Adds the bounds of fenced replicas' logs, which an older active controller would drop.
    pub const LOG_BOUNDS: Self = Self(6);
    /// Adds the rotation of producer ids, for which an older coordinator fsyncs too little.
    pub const ID_ROTATION: Self = Self(6);
    /// Adds the records for mirrors, and the ids of deleted topics.
    pub const MIRRORS: Self = Self(7);
    /// Adds backups and tiering to a bucket, in which every broker must take part.
    pub const BUCKET: Self = Self(7);
    /// Adds the agreed topic defaults, which an older node would not keep up to date.
    pub const CLUSTER_DEFAULTS: Self = Self(8);
    /// Adds the record of who writes to the bucket, and the recovery of topics from it.
    pub const BUCKET_OWNER: Self = Self(8);
    /// Adds the record of the replicas that await a repair.
    pub const DAMAGE_MARKS: Self = Self(8);
    /// Adds the balancer, its marks on reassignments, and the rate for adding replicas.
    pub const BALANCER: Self = Self(8);
    /// Adds topics that are left out of the backup, which an older coordinator would wait for.
    pub const BACKUP_EXCLUSION: Self = Self(8);
    /// Adds the forwarding of commands to the active controller, and their receipts.
    pub const FORWARDING: Self = Self(9);
    /// The highest level that this build reads and writes.
    pub const LATEST: Self = Self::FORWARDING;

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

    /// Whether replicas report their logs, and the metadata records which may be incomplete.
    #[must_use]
    pub fn compares_logs(&self) -> bool {
        self.metadata_level() >= MetadataLevel::REPLICA_RECOVERY
    }

    /// Whether transactions and log compaction are enabled.
    #[must_use]
    pub fn supports_transactions(&self) -> bool {
        self.metadata_level() >= MetadataLevel::TRANSACTIONS
    }

    /// Whether consumer (KIP-848), share and streams groups are enabled.
    #[must_use]
    pub fn supports_group_protocols(&self) -> bool {
        self.metadata_level() >= MetadataLevel::GROUP_PROTOCOLS
    }

    /// Fails unless every node can serve consumer, share and streams groups.
    pub fn require_group_protocols(&self) -> Result<(), ApiError> {
        self.require_level(MetadataLevel::GROUP_PROTOCOLS, "consumer, share and streams groups")
    }

    /// Fails unless every node reads and enforces `what`, which level 4 has added.
    pub(super) fn require_security_level(&self, what: &str) -> Result<(), ApiError> {
        self.require_level(MetadataLevel::SECURITY, what)
    }

    /// Fails unless every node reads and enforces `what`, which the level `needed` has added.
    pub fn require_level(&self, needed: MetadataLevel, what: &str) -> Result<(), ApiError> {
        let level = self.metadata_level();
        if level >= needed {
            return Ok(());
        }
        let text = format!(
            "{what} need metadata level {needed}, but the cluster is at {level}: upgrade all \
             nodes, then run `ottla features upgrade --feature {METADATA_LEVEL_FEATURE}={needed}`"
        );
        Err(ApiError::new(ResponseError::UnsupportedVersion, text))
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

impl BrokerImage {
    /// The highest level that the node can read.
    #[must_use]
    pub fn supported_level(&self) -> MetadataLevel {
        let range = self.features.iter().find(|(name, ..)| name == METADATA_LEVEL_FEATURE);
        range.map_or(MetadataLevel::INITIAL, |(.., max)| MetadataLevel(*max))
    }

    /// The node's software version; `None` for the first release, which registers none.
    #[must_use]
    pub fn software_version(&self) -> Option<&str> {
        self.features.iter().find_map(|(name, ..)| name.strip_prefix(SOFTWARE_VERSION_PREFIX))
    }
}

impl RegisterBrokerRecord {
    /// The features that a node of this build registers: its levels and its software version.
    #[must_use]
    pub fn features_of_this_build() -> Vec<(String, i16, i16)> {
        vec![
            (METADATA_LEVEL_FEATURE.to_owned(), MetadataLevel::INITIAL.0, MetadataLevel::LATEST.0),
            (format!("{SOFTWARE_VERSION_PREFIX}{}", env!("CARGO_PKG_VERSION")), 1, 1),
        ]
    }
}

/// Returns the record that raises the level to the highest one that this build, every registered
/// node and all `voters` support, if that is above the finalized level.
#[must_use]
pub fn upgrade_level(image: &MetadataImage, voters: &[BrokerId]) -> Option<MetadataRecord> {
    // The first registration initializes the cluster, and recognizes it by its lack of features.
    image.brokers().next()?;
    let mut levels = (MetadataLevel::INITIAL.0..=MetadataLevel::LATEST.0).rev().map(MetadataLevel);
    let supported = levels.find(|level| image.nodes_below(*level, voters).is_empty())?;
    (supported > image.metadata_level()).then(|| supported.record())
}

#[cfg(test)]
#[path = "level_tests.rs"]
mod tests;
