//! What the metadata keeps for the balancer: a mark on each reassignment that it has started, and
//! whether it is on by default.
//!
//! Any change of a partition's replicas removes its mark. So a reassignment that an operator
//! replaces is the operator's from then on.

use ottla_wire::base::{BrokerId, TopicId};
use serde::{Deserialize, Serialize};

use super::codec::{CodecError, Reader, Writer};
use super::decision::Draft;
use super::image::{MetadataImage, PartitionKey, ResourceType};
use super::reassignment::{reassign, start_reassignment};
use super::record::{ConfigRecord, MetadataRecord};

/// The cluster-wide setting in which a command keeps its `--throttle` while its moves last.
pub const COMMAND_RATE: &str = "ottla.reassignment.command.rate";

/// The feature of a cluster that was formed by a release with the balancer.
const HEALS_BY_DEFAULT: &str = "ottla.heals.by.default";

/// Why the balancer moves a replica, the most urgent first. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MoveReason {
    /// Its broker is dead.
    DeadBroker = 0,
    /// Its disk is nearly full.
    FullDisk = 1,
    /// Its broker is cordoned.
    CordonedBroker = 2,
    /// It shares a rack with another replica.
    SharedRack = 3,
    /// Another broker or disk has less.
    Imbalance = 4,
}

impl MoveReason {
    /// The name in reports and logs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::DeadBroker => "dead broker",
            Self::FullDisk => "full disk",
            Self::CordonedBroker => "cordoned broker",
            Self::SharedRack => "shared rack",
            Self::Imbalance => "imbalance",
        }
    }
}

/// Marks a partition's current reassignment as the balancer's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveMark {
    key: PartitionKey,
    reason: MoveReason,
}

impl MoveMark {
    pub(super) const API_KEY: u32 = 10_400;

    pub(super) fn encode(&self, w: &mut Writer) {
        w.uuid(self.key.topic_id);
        w.i32(self.key.partition);
        w.i8(self.reason as i8);
        w.no_tagged();
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, CodecError> {
        let key = PartitionKey { topic_id: r.uuid()?, partition: r.i32()? };
        let reason = match r.i8()? {
            0 => MoveReason::DeadBroker,
            1 => MoveReason::FullDisk,
            2 => MoveReason::CordonedBroker,
            3 => MoveReason::SharedRack,
            _ => MoveReason::Imbalance,
        };
        Ok(Self { key, reason })
    }
}

impl MetadataImage {
    /// Why the balancer is reassigning a partition; `None` if it is not.
    #[must_use]
    pub fn move_reason(&self, topic_id: TopicId, partition: i32) -> Option<MoveReason> {
        self.move_marks.get(&PartitionKey { topic_id, partition }).copied()
    }

    /// The number of the balancer's reassignments in progress.
    #[must_use]
    pub fn balancer_move_count(&self) -> usize {
        self.move_marks.size()
    }

    /// Whether the balancer's default mode is `heal`. An upgrade or a takeover leaves it off.
    #[must_use]
    pub fn heals_by_default(&self) -> bool {
        self.features.contains_key(HEALS_BY_DEFAULT)
    }

    pub(super) fn set_move_mark(&mut self, mark: MoveMark) {
        self.move_marks.insert_mut(mark.key, mark.reason);
    }

    pub(super) fn move_mark_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let marks = self.move_marks.iter();
        marks.map(|(&key, &reason)| MetadataRecord::MoveMark(MoveMark { key, reason }))
    }
}

/// The record that turns the balancer on by default, if `image` is that of a new cluster.
#[must_use]
pub fn initial_balancer_mode(image: &MetadataImage) -> Option<MetadataRecord> {
    let record = MetadataRecord::FeatureLevel { name: HEALS_BY_DEFAULT.to_owned(), level: 1 };
    image.features().is_empty().then_some(record)
}

/// A partition in the state on which the balancer has decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionVersion {
    /// The topic's id.
    pub topic_id: TopicId,
    /// The partition's index.
    pub index: i32,
    /// Its partition epoch.
    pub epoch: i32,
}

/// A decision of the balancer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BalancerChange {
    /// Starts a reassignment.
    Start {
        /// The partition.
        partition: PartitionVersion,
        /// The new replicas, preferred leader first.
        target: Vec<BrokerId>,
        /// Why they change.
        reason: MoveReason,
    },
    /// Cancels one of its own reassignments.
    Cancel(PartitionVersion),
    /// Removes [`COMMAND_RATE`], which an interrupted command has left behind.
    ClearCommandRate,
}

/// Returns the records for `changes`. Those that other changes have overtaken are dropped.
#[must_use]
pub fn apply_balancer_changes(
    image: &MetadataImage,
    changes: &[BalancerChange],
) -> Vec<MetadataRecord> {
    let mut draft = Draft::new(image);
    for change in changes {
        records_of(&draft.image, change).into_iter().flatten().for_each(|it| draft.push(it));
    }
    draft.records
}

fn records_of(image: &MetadataImage, change: &BalancerChange) -> Option<Vec<MetadataRecord>> {
    let unchanged = |version: &PartitionVersion| {
        let partition = image.partition_ref(version.topic_id, version.index);
        partition.filter(|it| it.partition_epoch == version.epoch)
    };
    match change {
        BalancerChange::Start { partition, target, reason } => {
            let key = PartitionKey { topic_id: partition.topic_id, partition: partition.index };
            let partition = unchanged(partition).filter(|it| !it.is_reassigning())?;
            let added = || target.iter().filter(|id| !partition.replicas.contains(id));
            if added().any(|id| !image.is_alive(*id) || image.is_cordoned(*id)) {
                return None;
            }
            // A new order of the same replicas is complete at once, and so gets no mark.
            let mark = added().next().map(|_| MoveMark { key, reason: *reason });
            let mut records = vec![start_reassignment(partition, target)];
            records.extend(mark.map(MetadataRecord::MoveMark));
            Some(records)
        }
        BalancerChange::Cancel(version) => {
            image.move_reason(version.topic_id, version.index)?;
            let partition = unchanged(version)?;
            // Writes may depend on a new replica that is in sync.
            if partition.complete_replicas().any(|id| partition.adding_replicas.contains(&id)) {
                return None;
            }
            Some(vec![reassign(image, &partition.topic.name, version.index, None, true).ok()?])
        }
        BalancerChange::ClearCommandRate => {
            let is_needed = image.partition_refs().any(|it| {
                it.is_reassigning() && image.move_reason(it.topic.id, it.index).is_none()
            });
            let removal = MetadataRecord::Config(ConfigRecord {
                resource_type: ResourceType::Broker.code(),
                resource_name: String::new(),
                name: COMMAND_RATE.to_owned(),
                value: None,
            });
            (!is_needed).then(|| vec![removal])
        }
    }
}
