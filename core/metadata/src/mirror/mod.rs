//! Mirrors: topics that copy those of another cluster, offset for offset.
//!
//! | module | job |
//! |---|---|
//! | `state` | The records, and the part of the image that they build |
//! | `codec` | The bytes of those records |
//! | `changes` | The decisions from a mirror's creation to its promotion |
//! | `topics` | The decisions that keep topics like their sources |
//! | `acls` | The same for ACLs |
//! | `difference` | The results of comparing both clusters |
//! | `queues` | The same for the settings of share groups |
//! | `adoption` | The decisions that turn local topics into copies |
//! | `recovered` | The decisions about copies whose source is a restore point |
//! | `api` | The admin requests and their responses |

mod acls;
mod adoption;
mod api;
mod changes;
mod codec;
mod difference;
mod queues;
mod recovered;
mod state;
mod topics;

pub use acls::AclComparison;
pub use adoption::{
    AdoptAction, AdoptRequest, AdoptedPartition, AdoptedTopic, Adoption, AdoptionPlan,
    AdoptionStep, BEING_ADOPTED, Fork, TruncatedReplica,
};
pub use api::{
    AclChoice, AclObstacle, GroupPosition, MirrorPlan, MirrorRequest, MirrorStatus, MirrorUpdate,
    PartitionProgress, PlannedTopic, PromotedTopic, Promotion, SkippedTopic, TopicStatus,
};
pub use changes::{MirrorChange, MirrorOutcome, SourceEpoch, change_mirror, may_lack_tombstones};
pub(crate) use codec::RECORD_TYPES;
pub use difference::{Attention, Difference, DifferenceKind, Effect};
pub use ottla_wire::base::COPIED_OFFSET_EPOCH;
pub use queues::{DEAD_LETTER_OWNER, QueueSettings};
pub use recovered::{BackupSource, SavedPartition, SavedTopic};
pub(crate) use state::Mirrors;
pub use state::{
    AbortedTransaction, ClientSettings, CutOver, Mirror, MirrorOptions, MirrorRecord, MirrorState,
    MirroredTopic, NameFilter, TopicState,
};
pub use topics::SourceTopic;

#[cfg(test)]
mod tests;
