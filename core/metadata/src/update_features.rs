//! Lists the versioned features (KIP-584) and validates requests to change their levels.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::BrokerId;
use serde::{Deserialize, Serialize};

use super::api_error::ApiError;
use super::decision::Decision;
use super::image::MetadataImage;
use super::level::{METADATA_LEVEL_FEATURE, MetadataLevel};
use super::migration::finalize;
use super::record::MetadataRecord;

/// Kafka's feature for its own record formats, from 4.3-IV0 to 4.4-IV2.
const KAFKA_METADATA_VERSION: Feature =
    Feature { name: "metadata.version", min: 30, max: 33, finalized: 33 };

const ELR_FEATURE: &str = "eligible.leader.replicas.version";

/// Stored while [`ELR_FEATURE`] is disabled. Scripts for Kafka disable that feature, so the request
/// succeeds and its level is described. Elections ignore it, since no record may be lost.
const ELR_DISABLED: &str = "ottla.elr.disabled";

/// Kafka's features that are not stored, with their levels. Clients of older protocols are served
/// at those levels too.
const IMPLIED: [(&str, i16); 6] = [
    (ELR_FEATURE, 1),
    ("group.version", 1),
    // Voters can be added and removed (KIP-853), also where `controller.quorum.voters` lists them.
    ("kraft.version", 1),
    ("share.version", 2),
    ("streams.version", 1),
    ("transaction.version", 2),
];

/// A feature, with the levels that this build supports and the level in effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    /// The feature's name.
    pub name: &'static str,
    /// The lowest supported level.
    pub min: i16,
    /// The highest supported level.
    pub max: i16,
    /// The cluster's level.
    pub finalized: i16,
}

impl MetadataImage {
    /// The features that clients can describe, sorted by name.
    #[must_use]
    pub fn versioned_features(&self) -> [Feature; 8] {
        let level = Feature {
            name: METADATA_LEVEL_FEATURE,
            min: MetadataLevel::FLOOR.0,
            max: MetadataLevel::LATEST.0,
            finalized: self.metadata_level().0,
        };
        let [mut elr, group, kraft, share, streams, transactions] =
            IMPLIED.map(|(name, level)| Feature { name, min: 0, max: level, finalized: level });
        if self.features().contains_key(ELR_DISABLED) {
            elr.finalized = 0;
        }
        [elr, group, kraft, KAFKA_METADATA_VERSION, level, share, streams, transactions]
    }
}

/// The direction in which a request intends to change a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradeType {
    /// The level may only rise.
    Upgrade,
    /// The level may only fall. Kafka's safe and unsafe downgrades are treated alike.
    Downgrade,
    /// The request has a code that the protocol does not define.
    Unknown,
}

/// The requested level of one feature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureUpdate {
    /// The feature's name.
    pub name: String,
    /// The new level; 0 disables the feature.
    pub level: i16,
    /// The intended direction.
    pub upgrade_type: UpgradeType,
}

/// The updates of one request, which succeed or fail together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureUpdates {
    /// The updates, in the order of the request.
    pub updates: Vec<FeatureUpdate>,
    /// Whether to check the updates without writing them.
    pub validate_only: bool,
}

/// Decides an UpdateFeatures request. `voters` are the voters of the metadata quorum.
#[must_use]
pub fn update_features(
    image: &MetadataImage,
    voters: &[BrokerId],
    request: &FeatureUpdates,
) -> Decision<Result<(), ApiError>> {
    let mut seen = BTreeSet::new();
    let checked = request.updates.iter().map(|update| {
        let FeatureUpdate { name, level, .. } = update;
        if !seen.insert(name) {
            let text = format!("feature {name} is named more than once");
            return Err(ApiError::new(ResponseError::InvalidRequest, text));
        }
        check(image, voters, update).map_err(|reason| {
            let text = format!("cannot set {name} to {level}: {reason}");
            ApiError::new(ResponseError::InvalidUpdateVersion, text)
        })
    });
    match checked.collect::<Result<Vec<_>, _>>() {
        Ok(records) if !request.validate_only => {
            Decision { records: records.into_iter().flatten().collect(), response: Ok(()) }
        }
        outcome => Decision { records: Vec::new(), response: outcome.map(drop) },
    }
}

/// Returns the records for `update`, none if the level is in effect, or why it is rejected.
fn check(
    image: &MetadataImage,
    voters: &[BrokerId],
    update: &FeatureUpdate,
) -> Result<Vec<MetadataRecord>, String> {
    let FeatureUpdate { ref name, level, upgrade_type } = *update;
    let features = image.versioned_features();
    if upgrade_type == UpgradeType::Unknown {
        return Err("unknown upgrade type".to_owned());
    }
    let Some(&Feature { min, max, finalized, .. }) = features.iter().find(|it| it.name == name)
    else {
        let known = features.map(|it| it.name).join(", ");
        // As in Kafka, an unknown feature is at level 0.
        return if level == 0 {
            Ok(Vec::new())
        } else {
            Err(format!("the known features are {known}"))
        };
    };
    if level == finalized {
        return Ok(Vec::new());
    }
    if name == ELR_FEATURE {
        let record = |level| MetadataRecord::FeatureLevel { name: ELR_DISABLED.to_owned(), level };
        return match (level, upgrade_type) {
            (0, UpgradeType::Downgrade) => Ok(vec![record(1)]),
            (1, UpgradeType::Upgrade) => Ok(vec![record(0)]),
            _ => Err("it can only be upgraded to 1, or downgraded to 0".to_owned()),
        };
    }
    if name != METADATA_LEVEL_FEATURE {
        // A script for an earlier release of Kafka asks for less than is in effect.
        let is_met = upgrade_type == UpgradeType::Upgrade && (min.max(1)..max).contains(&level);
        return if is_met { Ok(Vec::new()) } else { Err(format!("it is always {max}")) };
    }
    if level == 0 {
        return Err("this feature cannot be disabled".to_owned());
    }
    if !(min..=max).contains(&level) {
        return Err(format!("this node supports levels {min} to {max}"));
    }
    if level < finalized {
        return Err(format!(
            "the metadata log may hold records of level {finalized}, which older versions cannot \
             read; to return to an older version, restore a backup from before the upgrade"
        ));
    }
    if upgrade_type == UpgradeType::Downgrade {
        return Err(format!("that is an upgrade from level {finalized}, not a downgrade"));
    }
    let level = MetadataLevel(level);
    let behind: Vec<_> = image.nodes_below(level, voters).iter().map(|id| id.to_string()).collect();
    if behind.is_empty() {
        return Ok(finalize(image, level));
    }
    Err(format!(
        "not supported by node {}; start each of them with a newer version, or unregister those \
         that are gone for good",
        behind.join(", ")
    ))
}
