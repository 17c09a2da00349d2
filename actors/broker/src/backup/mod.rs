//! Uploads the logs to the bucket in rounds, for restore points and for tiered storage.
//!
//! | file | job |
//! |---|---|
//! | `coordinator` | `BackupCoordinator`: on one broker, decides when a round runs |
//! | `round` | one round: the cut across all brokers, and the commit |
//! | `protocol` | the requests between brokers |
//! | `peers` | sends and answers those |
//! | `uploader` | `UploaderActor`: this broker's part of a round |
//! | `upload` | plans and reads what the led logs add to the bucket |
//! | `packer` | turns those reads into packs, and stores them |
//! | `owner` | answers challenges for the bucket, and takes it over on request |
//! | `last_point` | the restore point before a clean stop |
//! | `upkeep` | what is uploaded again, and the maintenance between rounds |
//! | `problems` | the saved records that logs have lost, and the entries for the list of problems |
//! | `status` | the report for operators, and the requests for a restore point |
//!
//! docs/internals/backup.md explains why a restore point is consistent.

mod coordinator;
mod last_point;
mod owner;
mod packer;
mod peers;
mod problems;
mod protocol;
mod round;
mod status;
mod upkeep;
mod upload;
mod uploader;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::Addr;
use arc_swap::{ArcSwap, ArcSwapOption};
use ottla_bucket::UploadWindow;
use ottla_config::Settings;
use ottla_metadata::{BucketUse, MetadataImage};
use ottla_remote::{Bucket, Identity};
use ottla_runtime::{Supervisor, watch};
use ottla_wire::base::BrokerId;
use parking_lot::Mutex;
pub(crate) use protocol::PeerRequest;
pub(crate) use status::BackupMetrics;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::controller::ControllerHandle;
use crate::interbroker::BrokerClient;
use crate::partition::{ClosedGate, Partitions};

/// What the uploads use.
pub(crate) struct BackupHost {
    pub(crate) broker_id: BrokerId,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) dynamic: Arc<ArcSwap<Settings>>,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) controller: ControllerHandle,
    pub(crate) brokers: BrokerClient,
    pub(crate) bucket: Bucket,
}

impl BackupHost {
    fn identity(&self) -> Identity {
        Identity::new(&self.cluster_id, &self.image.load(), &self.settings)
    }

    fn is_backup_enabled(&self) -> bool {
        self.settings.is_backup_enabled()
    }

    /// Whether this broker runs on a copy that is being tried. A single commit to the bucket would
    /// leave the original behind, which then refuses records.
    fn is_trial(&self) -> bool {
        let image = self.image.load();
        image.broker(self.broker_id).is_some_and(|it| it.bucket_use() == Some(BucketUse::Trial))
    }

    /// The time between two rounds.
    fn interval(&self) -> Duration {
        let settings = self.dynamic.load();
        let millis = match self.is_backup_enabled() {
            true => settings.backup_interval_ms(),
            false => settings.remote_task_interval_ms(),
        };
        Duration::from_millis(millis.unsigned_abs())
    }

    /// The brokers that take part in a round, by ascending id.
    fn live_brokers(&self) -> Vec<BrokerId> {
        self.image.load().brokers().filter(|it| !it.fenced).map(|it| it.id).collect()
    }

    /// The broker that runs the rounds. Two that disagree do no harm: only one commit succeeds.
    fn coordinator(&self) -> Option<BrokerId> {
        self.live_brokers().first().copied()
    }
}

/// What outlives the restarts of the two actors.
struct Shared {
    host: BackupHost,
    uploader: Arc<ArcSwapOption<Addr<uploader::UploaderActor>>>,
    status: watch::Sender<status::Status>,
    /// Tells the coordinator that somebody waits for a restore point.
    point_wanted: Notify,
    /// Tells the coordinator that a challenge or a takeover waits for its next claim.
    claim_wanted: Notify,
    /// Holds the first writes back, until the coordinator actor has had a look at the bucket.
    startup_pause: Mutex<Option<ClosedGate>>,
    /// When the node had registered, and the actors were first started.
    started_at: OnceLock<Instant>,
    /// For how long writes have been paused in total.
    paused_micros: AtomicU64,
    /// Packs with a lower sequence number were not uploaded by this process.
    first_sequence: AtomicU64,
    /// What the last round has learnt about the store.
    upload_window: Mutex<Option<UploadWindow>>,
    losses: problems::Losses,
}

/// A broker's handle to its backup. Without a bucket it is empty, and starts nothing.
#[derive(Clone)]
pub struct BackupHandle(Option<Arc<Shared>>);

impl BackupHandle {
    /// Call it before any partition starts.
    pub(crate) fn new(host: Option<BackupHost>) -> Self {
        let Some(host) = host else { return Self(None) };
        if host.is_backup_enabled() {
            host.partitions.keep_unsaved();
        }
        host.partitions.obey_bucket_fence(Arc::clone(&host.image));
        host.bucket.attach(Box::new(owner::ControllerLog {
            image: Arc::clone(&host.image),
            controller: host.controller.clone(),
        }));
        Self(Some(Arc::new(Shared {
            host,
            uploader: Arc::default(),
            status: watch::Sender::new(status::Status::new()),
            point_wanted: Notify::new(),
            claim_wanted: Notify::new(),
            startup_pause: Mutex::default(),
            started_at: OnceLock::new(),
            paused_micros: AtomicU64::new(0),
            first_sequence: AtomicU64::new(u64::MAX),
            upload_window: Mutex::default(),
            losses: problems::Losses::default(),
        })))
    }

    /// Starts the actors, once the node has registered.
    pub(crate) fn start(&self, supervisor: &Supervisor) {
        if let Some(shared) = &self.0 {
            shared.started_at.get_or_init(Instant::now);
            *shared.startup_pause.lock() = Some(shared.host.partitions.close_gate());
            uploader::start(Arc::clone(shared), supervisor);
            coordinator::start(Arc::clone(shared), supervisor);
        }
    }
}
