//! Starts moves of replicas between the log directories of this broker (KIP-113): on request, or
//! to resume those of an earlier process. The actor in `mover.rs` carries each one out.

use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use kafka_protocol::error::ResponseError;
use ottla_config::Settings;
use ottla_log::storage::read_partition_metadata;
use ottla_log::storage::relocation::{DirMoveDecision, DirMoveRequest, Directory, decide};
use ottla_metadata::MetadataImage;
use ottla_runtime::{Supervisor, new_id, now};
use ottla_wire::base::{BrokerId, Offset, TopicId, TopicPartition};

use super::mover;
use crate::controller::{ControllerHandle, settings_under};
use crate::partition::Partitions;
use crate::storage::{Storage, StorageDir};

/// The parts of a broker that a move between its log directories uses.
#[derive(Clone)]
pub(crate) struct RelocationHandles {
    pub(crate) broker_id: BrokerId,
    pub(crate) settings: Arc<Settings>,
    pub(crate) dynamic: Arc<ArcSwap<Settings>>,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) controller: ControllerHandle,
    pub(crate) supervisor: Supervisor,
}

/// Moves a replica to the log directory with this path (AlterReplicaLogDirs).
///
/// # Errors
/// The directory is unknown, offline or cordoned, or this broker does not host the replica yet.
pub(crate) fn request_move(
    handles: &RelocationHandles,
    partition: &TopicPartition,
    path: &str,
) -> Result<(), ResponseError> {
    let state = |dir: Arc<StorageDir>| match dir.is_online() {
        true => Directory::Online(Dir(dir)),
        false => Directory::Offline,
    };
    let mut named = handles.settings.log_dirs.iter();
    let named = named.find(|dir| std::path::absolute(dir).is_ok_and(|it| has_path(&it, path)));
    let directory = named.map(|named| {
        let mut dirs = handles.storage.dirs().iter();
        let dir = dirs.find(|dir| dir.log_dir().path() == named);
        dir.map_or(Directory::Offline, |dir| state(Arc::clone(dir)))
    });
    let image = handles.image.load();
    let is_known = image.partition(&partition.topic, partition.partition).is_some();
    let here = match handles.partitions.dir(partition) {
        Some(_) if handles.partitions.is_offline(&partition.topic, partition.partition) => {
            Some(Directory::Offline)
        }
        here => here.map(state),
    };
    let settings = settings_under(&handles.settings, &image, handles.broker_id);
    if let Some(named) = named.filter(|dir| settings.cordoned_log_dirs.contains(dir))
        && handles.partitions.dir(partition).is_none_or(|dir| dir.log_dir().path() != named)
    {
        return Err(ResponseError::InvalidReplicaAssignment);
    }
    let relocations = handles.partitions.relocations();
    match decide(DirMoveRequest { partition, directory, is_known, here }) {
        DirMoveDecision::Move(Dir(target)) => {
            if let Some(relocation) = handles.partitions.set_move_target(partition, &target) {
                let end = handles.partitions.high_watermark(partition).unwrap_or_default();
                relocation.set_progress(0, Offset::ZERO, end);
                mover::start(handles, relocation);
            }
            Ok(())
        }
        DirMoveDecision::Stay(Dir(here)) => {
            relocations.cancel(partition, &here);
            Ok(())
        }
        DirMoveDecision::Remember(Dir(dir), error) => {
            relocations.set_preferred_dir(partition, &dir);
            Err(error)
        }
        DirMoveDecision::Reject(error) => Err(error),
    }
}

/// Compares the paths byte by byte, as Kafka does: `a/` does not name the directory `a`.
fn has_path(dir: &Path, path: &str) -> bool {
    dir.as_os_str().as_encoded_bytes() == path.as_bytes()
}

/// A log directory that is compared by its id.
struct Dir(Arc<StorageDir>);

impl PartialEq for Dir {
    fn eq(&self, other: &Self) -> bool {
        self.0.id() == other.0.id()
    }
}

/// Resumes the moves of an earlier process once their partitions run, and removes the future
/// replicas of deleted topics, and of partitions that this broker no longer hosts.
pub(super) fn resume(handles: &RelocationHandles, image: &MetadataImage) {
    for dir in handles.storage.dirs() {
        for (partition, path) in dir.log_dir().take_futures() {
            let here = handles.partitions.dir(&partition);
            if here.is_none() && image.topic_count() == 0 {
                // The metadata has not been loaded yet.
                dir.log_dir().keep_future(partition, path);
                continue;
            }
            let partitions = &handles.partitions;
            let resumes = here.is_some_and(|here| here.id() != dir.id())
                && !partitions.relocations().is_in_progress(&partition)
                && may_belong(dir, &path, partitions.topic_id(&partition));
            match if resumes { partitions.set_move_target(&partition, dir) } else { None } {
                Some(relocation) => {
                    relocation.adopt_future(dir, path);
                    mover::start(handles, relocation);
                }
                // If the rename fails, the next start finds the directory again.
                None => drop(dir.log_dir().discard_future(&partition, &path, new_id(), now())),
            }
        }
    }
}

/// Whether the future replica at `path` may be one of the topic that has its name now. A crash can
/// leave it without a topic id.
fn may_belong(dir: &StorageDir, path: &Path, topic_id: Option<TopicId>) -> bool {
    match read_partition_metadata(&*dir.log_dir().env().disk, path) {
        Ok(Some(found)) => Some(found) == topic_id,
        Ok(None) | Err(_) => true,
    }
}
