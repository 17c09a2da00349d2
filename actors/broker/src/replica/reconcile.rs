//! Deletes or quarantines the logs that no replica of this broker uses, as `Reconciler` decides.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_config::topic_config;
use ottla_log::storage::StorageError;
use ottla_log::storage::start::{
    Disposition, Reconciler, UnknownLogsPolicy, deleted_topics, unused_logs,
};
use ottla_metadata::MetadataImage;
use ottla_runtime::{blocking, new_id, now};
use ottla_wire::base::TopicId;

use super::ReplicaHandles;
use crate::capped_list::CappedList;
use crate::storage::StorageDir;

/// The partitions whose logs were removed, for the log lines.
#[derive(Default)]
struct Removed {
    deleted: CappedList,
    quarantined: CappedList,
}

/// Compares every online log directory with `image`, which must hold this process's registration.
/// No partition may start or stop meanwhile.
pub(super) async fn reconcile_logs(handles: &ReplicaHandles, image: &Arc<MetadataImage>) {
    let (handles, image) = (handles.clone(), Arc::clone(image));
    let in_flight = handles.partitions.begin_removal();
    let removed = blocking(move || {
        let _in_flight = in_flight;
        let mut removed = Removed::default();
        // Most runs find nothing, and need not read the metadata log.
        let deleted = LazyCell::new(|| deleted_topics(&*handles.disk, &handles.metadata_dir));
        for dir in handles.storage.dirs().iter().filter(|dir| dir.is_online()) {
            if let Err(error) = reconcile_dir(&handles, &image, dir, &deleted, &mut removed) {
                tracing::warn!(%error, "cannot remove obsolete logs; the next start tries again");
            }
        }
        removed
    });
    let Removed { deleted, quarantined } = removed.await.unwrap_or_default();
    if let Some(partitions) = deleted.text() {
        tracing::info!(partitions, "deleted the logs of deleted topics and reassigned replicas");
    }
    if let Some(partitions) = quarantined.text() {
        tracing::warn!(
            partitions,
            "logs belong to no replica of this broker and were renamed to -stray; remove them by \
             hand if their topics were deleted or their replicas reassigned"
        );
    }
}

fn reconcile_dir(
    handles: &ReplicaHandles,
    image: &MetadataImage,
    dir: &StorageDir,
    deleted: &LazyCell<BTreeSet<TopicId>, impl FnOnce() -> BTreeSet<TopicId>>,
    removed: &mut Removed,
) -> Result<(), StorageError> {
    let log_dir = dir.log_dir();
    let unused = unused_logs(log_dir, |partition| handles.partitions.spec(partition).is_some())?;
    let displaced = dir.take_displaced();
    if unused.is_empty() && displaced.is_empty() {
        return Ok(());
    }
    let unknown = match UnknownLogsPolicy::from_name(&handles.settings.ottla_unknown_logs) {
        UnknownLogsPolicy::TakeIn => UnknownLogsPolicy::TakeIn,
        _ => UnknownLogsPolicy::SetAside,
    };
    let reconciler = Reconciler { broker: handles.broker_id, image, deleted, unknown };
    let delay_ms = topic_config(&handles.dynamic.load(), &Default::default()).file_delete_delay_ms;
    let delay_ms = u64::try_from(delay_ms).unwrap_or(0);
    for log in displaced.iter().filter(|log| reconciler.is_deleted(log.topic_id)) {
        let due_ms = now().monotonic_ms.saturating_add(delay_ms);
        log_dir.delete_stray(&log.partition, &log.path, due_ms, new_id())?;
        removed.deleted.add(|| log.partition.to_string());
    }
    // The renames are not synced: if a power loss undoes one, the next start repeats it.
    for log in &unused {
        match reconciler.judge(log, log.traces(&*handles.disk).epoch) {
            Disposition::Keep => {}
            // Kafka's leftovers are not known to be obsolete.
            Disposition::Delete if !log_dir.is_from_kafka(&log.partition) => {
                log_dir.delete_unopened(&log.partition, delay_ms, new_id(), now())?;
                removed.deleted.add(|| log.partition.to_string());
            }
            Disposition::Delete | Disposition::Quarantine => {
                log_dir.mark_stray(&log.partition, new_id())?;
                removed.quarantined.add(|| log.partition.to_string());
            }
        }
    }
    Ok(())
}
