//! Checks that state still fits its topics: a checkpoint before it is used, and the inputs before
//! their results are committed.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::admin::OffsetSpec;
use ottla_client::{Offset, TopicPartition};
use ottla_runtime::now;

use super::Worker;
use super::slots::Slot;
use crate::disk::{DiskStore, Mark};
use crate::error::Failure;
use crate::instance::Instance;
use crate::sample;
use crate::setup::{Setup, identify};

/// The offsets before a checkpoint's position that are compared with its contents.
const COMPARED_OFFSETS: i64 = 128;

/// How often they are read. The marker of the last transaction may still be on its way.
const READ_ATTEMPTS: usize = 10;

/// Fails if keys have missed their state. Those in added partitions reach no task at all, so only
/// the metadata can show them. It is not read again for a backlog that is older than its last read.
pub(super) async fn check_inputs(
    instance: &Instance,
    setup: &Setup,
    slots: &mut [&mut Slot],
) -> Result<(), Failure> {
    let Instance { client, plan, .. } = instance;
    let is_old_backlog = slots.iter().all(|slot| {
        let mut inputs = slot.inputs.iter().zip(&slot.progress.inputs);
        inputs.clone().all(|(input, now)| now.position <= input.checked)
            && inputs.any(|(input, now)| now.position < input.checked)
    });
    if !is_old_backlog {
        let found = identify(client, &setup.placement.inputs(plan)).await?;
        if found.iter().any(|(topic, identity)| setup.topics.get(topic) != Some(identity)) {
            return Err(Failure::TopicsChanged);
        }
        slots.iter_mut().flat_map(|slot| &mut slot.inputs).for_each(|it| it.checked = it.end);
    }
    Ok(setup.placement.check(client, plan, &|_| true, &BTreeMap::new()).await?)
}

impl Worker {
    /// Why a checkpoint cannot be brought up to date by reading on from its offsets.
    pub(super) async fn why_stale(
        &self,
        store: usize,
        checkpoint: &DiskStore,
        mark: &Mark,
        partitions: &[TopicPartition],
    ) -> Result<Option<&'static str>, Failure> {
        if self.may_lack_tombstones(store, mark, partitions).await? {
            return Ok(Some("it is older than delete.retention.ms"));
        }
        for (partition, position) in partitions.iter().zip(&mark.offsets) {
            let position = Offset(position.unwrap_or(0));
            if !self.matches_log(store, checkpoint, mark, partition, position).await? {
                return Ok(Some("its topic no longer has the records that it was built from"));
            }
        }
        Ok(None)
    }

    /// Whether compaction may have removed a deletion that came after a checkpoint.
    async fn may_lack_tombstones(
        &self,
        store: usize,
        mark: &Mark,
        partitions: &[TopicPartition],
    ) -> Result<bool, Failure> {
        if now().wall_ms - mark.current_ms < self.setup.tombstone_retention_ms[store] {
            return Ok(false);
        }
        // A changelog's last record is followed by its commit marker.
        let marker = i64::from(!self.instance.plan.stores[store].is_global);
        let ends = self.changelogs.high_watermarks(partitions).await?;
        Ok(ends.values().zip(&mark.offsets).any(|(end, at)| end.0 > at.unwrap_or(0) + marker))
    }

    /// Whether the last records before a checkpoint's position are those that it has. After a
    /// restore from a backup or an unclean election, the same offsets have other records. If
    /// compaction has left none to compare, the checkpoint is not trusted.
    async fn matches_log(
        &self,
        store: usize,
        checkpoint: &DiskStore,
        mark: &Mark,
        partition: &TopicPartition,
        position: Offset,
    ) -> Result<bool, Failure> {
        let Instance { client, plan, .. } = &*self.instance;
        let spec = &plan.stores[store];
        let starts = client.offsets(std::slice::from_ref(partition), OffsetSpec::Earliest).await?;
        let range = starts[partition].max(position.plus(-COMPARED_OFFSETS))..position;
        let max_timestamp = mark.max_timestamp.filter(|_| !spec.is_global).unwrap_or(i64::MAX);
        for _ in 0..READ_ATTEMPTS {
            let mut has_compared = range.is_empty();
            let mut differing = BTreeSet::new();
            let read = sample::read(client, partition, range.clone(), COMPARED_OFFSETS, |record| {
                let Some(key) = record.key.as_deref() else { return };
                has_compared = true;
                if record.timestamp <= max_timestamp
                    && spec.has_record(checkpoint, key, record.value.as_deref())
                {
                    differing.remove(key);
                } else {
                    differing.insert(key.to_vec());
                }
            });
            if read.await? {
                return Ok(has_compared && differing.is_empty());
            }
            tokio::time::sleep(client.config().retry_backoff).await;
        }
        Ok(false)
    }
}
