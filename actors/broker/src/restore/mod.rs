//! Prepares the directories of one node from a restore point, before its broker starts.
//!
//! A restore only reads the bucket, and contacts no other node. It leaves the directories as after
//! a clean shutdown, with a metadata snapshot that is the same on all nodes. What the logs left
//! unfinished, such as a commit whose markers are missing, is completed as after any crash.
//!
//! | file | job |
//! |---|---|
//! | `need` | Before a restore: asks the voters and the bucket whether the node needs one |
//! | `plan` | Chooses the point, and decides the metadata and this node's logs |
//! | `nodes` | Fits the saved cluster to the nodes that the settings name |
//! | `access` | Compares the users and ACLs with those of the newest point |
//! | `resume` | Keeps what an interrupted restore has written |
//! | `download` | Reads ahead from the bucket while worker threads write and sync |
//! | `writer` | Writes one log |
//! | `damage` | Decides the transactions at a gap |
//! | `connectors` | Stops the connectors of a drill |

mod access;
mod connectors;
mod damage;
mod download;
mod need;
mod nodes;
mod plan;
mod resume;
mod writer;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use ottla_bucket::Point;
use ottla_config::Settings;
use ottla_config::spelling::size_text;
use ottla_log::storage::names::METADATA_LOG_DIR;
use ottla_log::storage::{Disk, DiskSpace, Owner, RestoreTarget, StartupConflict, StorageError};
use ottla_quorum::write_first_snapshot;
use ottla_remote::{Bucket, BucketError, RetryPolicy, rfc3339};
use ottla_runtime::{BlockingError, blocking, now};
use ottla_wire::base::{BrokerId, TopicPartition};

pub use self::access::{AccessChange, RestoredAccess};
pub use self::damage::Gap;
pub use self::need::{RestoreNeed, restore_need};
use self::plan::Plan;
use crate::broker::fresh_id;
pub use crate::controller::cluster::RestoreSource;

/// Why a node was not restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The bucket cannot be read, or has no such point.
    #[error(transparent)]
    Bucket(#[from] BucketError),
    /// A directory is in use, or cannot be written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The settings do not fit the backup, for this reason.
    #[error("{0}")]
    Settings(String),
    /// The saved metadata cannot be continued, for this reason.
    #[error("the metadata of the restore point is unusable: {0}")]
    Metadata(String),
    /// A saved log does not have the batches that the catalog lists.
    #[error("the backup of {0} is damaged: its batches do not match the catalog")]
    Batches(TopicPartition),
    /// Records are in a damaged or missing object.
    #[error(
        "cannot restore {partition}: {cause}; `ottla restore --skip-damaged` restores all other \
         records and lists the gaps"
    )]
    Damaged {
        /// Their partition.
        partition: TopicPartition,
        /// What is wrong with the object.
        cause: Box<BucketError>,
    },
    /// A log directory is too small.
    #[error("{} needs {}, but has {space}", dir.display(), size_text(*needed))]
    Space {
        /// The directory.
        dir: PathBuf,
        /// The bytes that it is to hold.
        needed: u64,
        /// The space of its file system.
        space: DiskSpace,
    },
    /// The cluster seems lost, but the operator has not asked for a restore since its last commit.
    #[error(
        "this node has no data and finds no running cluster, but the bucket has a backup up to {}. \
         If other nodes have their data, start them. If the cluster is lost, restore it with \
         `--confirm {commit}`. A new cluster needs another URL.{}",
        rfc3339(*newest_ms),
        voters.iter().flat_map(|reason| ["\n  ", reason.as_str()]).collect::<String>()
    )]
    Unconfirmed {
        /// The sequence number of the bucket's last commit.
        commit: u64,
        /// The time of the newest point, in milliseconds since the Unix epoch.
        newest_ms: i64,
        /// Why each other voter has named no cluster.
        voters: Vec<String>,
    },
    /// The running voters belong to different histories of the cluster.
    #[error("the running voters are not from the same restore: stop and empty those that differ")]
    VotersDiffer,
    /// A task has panicked.
    #[error(transparent)]
    Interrupted(#[from] BlockingError),
}

/// What a restore puts on a node.
#[derive(Clone, Debug)]
pub struct RestoreSummary {
    /// The restore point.
    pub point: Point,
    /// The cluster id, which a restore keeps.
    pub cluster_id: String,
    /// The other nodes of the restored cluster.
    pub other_nodes: Vec<BrokerId>,
    /// The number of this node's partitions.
    pub partitions: usize,
    /// The size of their logs.
    pub bytes: u64,
    /// Whether the restored cluster leaves the bucket to the original one.
    pub is_drill: bool,
    /// Whether the original cluster is recent enough to keep the bucket if it still runs.
    pub original_keeps_bucket: bool,
    /// The values that topics inherited at the point, and keep although this node has others.
    pub kept_defaults: BTreeMap<String, String>,
    /// The topics that were left out of the backup, and are empty.
    pub excluded_topics: Vec<String>,
    /// The users and ACLs.
    pub access: RestoredAccess,
    /// The damage because of which the point is earlier than the wanted one.
    pub later_damage: Option<BucketError>,
    /// The bytes that an interrupted restore had written; known after the run.
    pub reused_bytes: u64,
    /// The skipped records; known after the run.
    pub gaps: Vec<Gap>,
}

/// What the operator asks of a restore.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreOptions {
    /// Selects the newest point that is not after this time, in milliseconds since the Unix epoch.
    pub not_after_ms: Option<i64>,
    /// Whether damaged records are left out, and an earlier point replaces an unreadable one.
    pub skips_damage: bool,
    /// The restore that [`restore_need`] has chosen, which overrides the time.
    pub source: Option<RestoreSource>,
}

/// A restore that is planned, and has changed nothing yet.
#[derive(Debug)]
pub struct Restore {
    bucket: Bucket,
    target: RestoreTarget,
    owner: Owner,
    plan: Plan,
    skips_damage: bool,
}

impl Restore {
    /// Plans a restore.
    ///
    /// # Errors
    /// A directory is in use, there is no such point, or the settings do not fit it.
    pub fn plan(
        bucket: &Bucket,
        settings: Arc<Settings>,
        disk: Arc<dyn Disk>,
        options: RestoreOptions,
    ) -> LocalBoxFuture<'static, Result<Self, RestoreError>> {
        let bucket = bucket.clone();
        Box::pin(async move {
            let target = checked_target(&settings, disk).await?;
            let plan = readable_plan(&bucket, &settings, options).await?;
            let cluster_id = plan.summary.cluster_id.clone();
            let owner = Owner { node_id: settings.node_id, cluster_id };
            Ok(Self { bucket, target, owner, plan, skips_damage: options.skips_damage })
        })
    }

    /// What the restore will do.
    #[must_use]
    pub fn summary(&self) -> &RestoreSummary {
        &self.plan.summary
    }

    /// Fills the directories, and passes the size of each written part to `progress`.
    ///
    /// # Errors
    /// The bucket cannot be read, or a directory cannot be written. No broker starts on the
    /// directories until another restore has finished, which keeps what this one has written.
    pub fn run(
        self,
        progress: &mut dyn FnMut(u64),
    ) -> LocalBoxFuture<'_, Result<RestoreSummary, RestoreError>> {
        let Self { bucket, target, owner, plan, skips_damage } = self;
        let Plan { mut summary, image, voters, logs } = plan;
        Box::pin(async move {
            ottla_runtime::raise_file_limit();
            let opening = target.clone();
            let wanted: Vec<_> = logs.iter().map(|log| log.spec.partition.clone()).collect();
            let dirs = blocking(move || opening.begin(&owner, &wanted, fresh_id, now())).await??;
            let dirs: Vec<_> = dirs.into_iter().map(Arc::new).collect();
            let mut checked = Vec::new();
            for mut log in logs {
                let dirs = dirs.clone();
                let check = move || resume::keep_written(&mut log, &dirs).map(|()| log);
                let log = blocking(check).await??;
                let reused = log.total_bytes() - log.bytes();
                summary.reused_bytes += reused;
                progress(reused);
                checked.push(log);
            }
            let skipped =
                download::download(&bucket, checked, &dirs, skips_damage, progress).await?;
            summary.gaps = skipped.gaps;
            // A drill never writes to the bucket.
            if !summary.is_drill {
                for pack in skipped.damaged_packs {
                    bucket.report_damage(pack).await?;
                }
            }
            let finish = move || {
                let path = target.metadata_dir.join(METADATA_LOG_DIR);
                let records = image.to_records();
                write_first_snapshot(&*target.disk, &path, voters, records, now().wall_ms)?;
                for dir in &dirs {
                    // The snapshot registers this incarnation, so the logs count as complete.
                    dir.record_incarnation(image.timeline().restore_id())?;
                    dir.mark_clean(-1)?;
                }
                target.finish()
            };
            blocking(finish).await??;
            Ok(summary)
        })
    }
}

/// The node's directories, if a restore may fill them.
async fn checked_target(
    settings: &Settings,
    disk: Arc<dyn Disk>,
) -> Result<RestoreTarget, RestoreError> {
    let target = RestoreTarget {
        disk,
        log_dirs: settings.log_dirs.clone(),
        metadata_dir: settings.metadata_log_dir.clone(),
    };
    Ok(blocking(move || target.check().map(|()| target)).await??)
}

/// Plans the wanted point or, if damage is to be skipped, the last readable one before it.
async fn readable_plan(
    bucket: &Bucket,
    settings: &Settings,
    options: RestoreOptions,
) -> Result<Plan, RestoreError> {
    let mut not_after_ms = options.not_after_ms;
    let mut later_damage = None;
    loop {
        match Plan::new(bucket, settings, not_after_ms, options.source).await {
            Err(RestoreError::Bucket(BucketError::BrokenChain { cause, intact_ms }))
                if options.skips_damage && not_after_ms.is_none_or(|it| intact_ms < it) =>
            {
                not_after_ms = Some(intact_ms);
                later_damage.get_or_insert(*cause);
            }
            Err(error) => return Err(error),
            Ok(mut plan) => {
                plan.summary.later_damage = later_damage;
                return Ok(plan);
            }
        }
    }
}

/// Plans a [`Restore`] and runs it.
///
/// # Errors
/// Those of [`Restore::plan`] and [`Restore::run`].
pub fn restore(
    bucket: &Bucket,
    settings: Arc<Settings>,
    disk: Arc<dyn Disk>,
    not_after_ms: Option<i64>,
) -> LocalBoxFuture<'static, Result<RestoreSummary, RestoreError>> {
    let options = RestoreOptions { not_after_ms, ..RestoreOptions::default() };
    let planning = Restore::plan(bucket, settings, disk, options);
    Box::pin(async move {
        let restore = planning.await?;
        let RestoreSummary { point, partitions, bytes, is_drill, .. } = restore.summary();
        tracing::info!(point = point.sequence, partitions, bytes, is_drill, "restoring a backup");
        for change in restore.summary().access.changes.iter().flatten() {
            tracing::warn!(%change, "the restore undoes a later change of access");
        }
        restore.run(&mut |_| {}).await
    })
}

/// Restores from `ottla.remote.url`, unless the node has data. Without `not_after_ms`, an empty
/// bucket means a new node.
///
/// # Errors
/// Those of [`restore`], and a missing URL.
pub async fn restore_if_empty(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
    not_after_ms: Option<i64>,
) -> Result<(), RestoreError> {
    let missing = || RestoreError::Settings("ottla.remote.url is not set".to_owned());
    let bucket = Bucket::open(settings.remote_url().ok_or_else(missing)?, Some(settings))?;
    bucket.set_retry_policy(RetryPolicy::Patient);
    match restore(&bucket, Arc::clone(settings), Arc::clone(disk), not_after_ms).await {
        Err(RestoreError::Bucket(BucketError::Empty)) if not_after_ms.is_none() => Ok(()),
        // Other files are no reason to start without the records.
        Err(RestoreError::Storage(StorageError::Refused(conflict)))
            if matches!(*conflict, StartupConflict::RestoreIntoUsed { has_data: true, .. }) =>
        {
            Ok(())
        }
        result => result.map(drop),
    }
}
