//! The requests between brokers, and their responses.

use std::fmt;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use ottla_bucket::Changes;
use ottla_bucket::round::Leaderships;
use ottla_metadata::reports::{BackupProgress, BackupTicket};
use ottla_remote::{BucketError, StoreError};
use ottla_wire::base::BrokerId;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::upkeep::Renewal;

/// After this time a request is answered as pending, so that long work needs no long timeout.
pub(super) const POLL_TIME: Duration = Duration::from_secs(2);

/// A request of one broker to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PeerRequest {
    /// A step of the round with this random id.
    Round { id: u64, step: Step },
    /// A client's request for a restore point, forwarded to the coordinator.
    Now { ticket: Option<BackupTicket>, is_full: bool },
    /// Asks whether the cluster has owned the bucket while the receiving process ran.
    HasOwnedBucket,
}

impl PeerRequest {
    /// The tagged field of DescribeCluster that carries the request and its response, as JSON.
    pub(crate) const TAG: i32 = 1_051;
}

/// The steps of a round, in their order. Each may be repeated.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Step {
    /// Abandon any other round, and load the catalog with this last commit.
    Prepare { sequence: u64, nonce: u64, is_backup_enabled: bool },
    /// Pause writes until the cut, but no longer than this.
    Pause { limit_ms: u64 },
    /// Record the offsets of the led logs, and resume writes.
    Cut,
    /// Upload the logs up to those offsets, and again what is in packs before this sequence number.
    Upload {
        rewrite_before: u64,
        #[serde(default)]
        renewal: Renewal,
    },
    /// Take note of the result.
    Finish(Summary),
}

/// How a round has ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// The newest commit.
    pub(super) sequence: Option<u64>,
    /// The time since the cut, if all before it is restorable.
    pub(super) cut_age_ms: Option<u64>,
    pub(super) failure: Option<Failure>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PeerResponse {
    Done,
    /// The request must be repeated.
    Pending,
    /// The broker has found another catalog in the bucket than the coordinator's.
    OtherCatalog,
    /// The cut was made, but writes were not paused until then.
    CutWithoutPause,
    Uploaded(Uploaded),
    Now(BackupProgress),
    HasOwnedBucket(bool),
}

pub(crate) type PeerResult = Result<PeerResponse, Failure>;

/// What one broker has uploaded.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Uploaded {
    /// What the broker led at the cut.
    pub(super) led: Leaderships,
    #[serde(serialize_with = "write_changes", deserialize_with = "read_changes")]
    pub(super) changes: Changes,
    /// Whether it has left records for the next round.
    pub(super) has_backlog: bool,
    /// Why a log could not be read.
    pub(super) failure: Option<Failure>,
}

fn write_changes<S: Serializer>(changes: &Changes, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_str(&BASE64_STANDARD.encode(changes.encode()))
}

fn read_changes<'de, D: Deserializer<'de>>(input: D) -> Result<Changes, D::Error> {
    use serde::de::Error;
    let bytes = BASE64_STANDARD.decode(String::deserialize(input)?).map_err(D::Error::custom)?;
    Changes::decode(&bytes).map_err(D::Error::custom)
}

/// Why a round is incomplete.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub(super) reason: String,
    /// Whether waiting does not help.
    pub(super) needs_operator: bool,
}

impl Failure {
    pub(super) fn transient(reason: impl fmt::Display) -> Self {
        Self { reason: reason.to_string(), needs_operator: false }
    }

    pub(super) fn permanent(reason: impl fmt::Display) -> Self {
        Self { reason: reason.to_string(), needs_operator: true }
    }

    pub(super) fn on(self, broker: BrokerId) -> Self {
        Self { reason: format!("broker {broker}: {}", self.reason), ..self }
    }
}

impl From<BucketError> for Failure {
    fn from(error: BucketError) -> Self {
        let needs_operator = matches!(
            error,
            BucketError::Store { source: StoreError::Refused(_), .. }
                | BucketError::Config(_)
                | BucketError::Damaged { .. }
                | BucketError::OtherCluster { .. }
                | BucketError::Fenced(_)
                | BucketError::ReadOnly
        );
        Self { reason: error.to_string(), needs_operator }
    }
}
