//! Chooses the restore point, and decides the metadata and the logs of this node.

use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::{Catalog, Extent, LogKey, Point};
use ottla_config::{Settings, topic_config};
use ottla_log::storage::Expired;
use ottla_metadata::{CONNECT_CONFIGS, MetadataImage, MetadataRecord, MetadataRestore, Timeline};
use ottla_remote::Bucket;
use ottla_wire::base::{BrokerId, Offset, TopicPartition};

use super::nodes::Nodes;
use super::{RestoreError, RestoreSummary};
use crate::controller::settings_under;
use crate::partition::TopicSpec;
use crate::storage::LogSpec;

/// How many seconds a restore waits for the first point of a timeline.
const FIRST_POINT_WAIT_SECONDS: u32 = 60;

/// Everything that a restore writes.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) summary: RestoreSummary,
    pub(super) image: MetadataImage,
    pub(super) voters: Vec<BrokerId>,
    pub(super) logs: Vec<PlannedLog>,
}

/// One log of this node.
#[derive(Debug)]
pub(super) struct PlannedLog {
    pub(super) spec: LogSpec,
    /// The local log start offset.
    pub(super) start: Offset,
    /// The log end offset.
    pub(super) end: Offset,
    pub(super) extents: Vec<Extent>,
    /// The tombstones and markers that compaction had removed.
    pub(super) expired: Expired,
    /// Whether the log holds connectors that must not run.
    pub(super) stops_connectors: bool,
}

impl PlannedLog {
    pub(super) fn bytes(&self) -> u64 {
        self.extents.iter().map(|extent| u64::from(extent.batches.length)).sum()
    }
}

impl Plan {
    pub(super) async fn new(
        bucket: &Bucket,
        settings: &Settings,
        not_after_ms: Option<i64>,
    ) -> Result<Self, RestoreError> {
        check_settings(settings, bucket.url()).map_err(RestoreError::Settings)?;
        let me = BrokerId(settings.node_id);
        let head = settled_head(bucket, settings, not_after_ms).await?;
        let mut timeline = Timeline {
            restored_point: bucket.find_point(&head, not_after_ms).await?.sequence,
            supersedes: head.timeline(),
            began_as_drill: !settings.is_backup_enabled(),
            ..Timeline::default()
        };
        let mut timelines = head.timelines.len();
        if let Some(begun) = restore_to_join(bucket, &head, settings).await?
            && (not_after_ms.is_none() || begun.restored_point == timeline.restored_point)
        {
            timeline.restored_point = begun.restored_point;
            timeline.supersedes = begun.supersedes;
            timelines -= 1;
        }
        let catalog = match head.sequence == timeline.restored_point {
            true => head,
            false => bucket.catalog_at(timeline.restored_point).await?,
        };
        let point = catalog.point.ok_or_else(|| unusable("its commit has none"))?;
        let saved = read_image(bucket, &point).await?;
        let Nodes { single, voters } = Nodes::of(settings, &saved)?;
        let abandoned = timelines.saturating_sub(point.timeline as usize) + 1;
        let abandoned_timelines = u16::try_from(abandoned).unwrap_or(u16::MAX);
        let restore = MetadataRestore { timeline, abandoned_timelines, single_node: single };
        let mut records =
            restore.records(&saved).ok_or_else(|| unusable("no leader epochs are left"))?;
        if !settings.is_tiering_enabled() {
            records.retain(|record| !matches!(record, MetadataRecord::TieredRange { .. }));
        }
        let image = image_of(&records)?;
        let logs = own_logs(settings, &catalog, &saved, &image);
        let summary = RestoreSummary {
            point,
            cluster_id: catalog.cluster_id.clone(),
            other_nodes: image.brokers().map(|node| node.id).filter(|id| *id != me).collect(),
            partitions: logs.len(),
            bytes: logs.iter().map(PlannedLog::bytes).sum(),
            is_drill: timeline.is_drill(),
        };
        Ok(Self { summary, image, voters, logs })
    }
}

fn check_settings(settings: &Settings, url: &str) -> Result<(), String> {
    settings.check_standalone().map_err(|error| error.to_string())?;
    let is_other = |own: &&str| own.trim_end_matches('/') != url.trim_end_matches('/');
    if settings.remote_url().filter(is_other).is_some() {
        return Err(format!(
            "ottla.remote.url is not {url}, but a restored cluster continues in the bucket that it \
             came from; to move a backup, copy its objects and restore from the copy"
        ));
    }
    match settings.is_backup_enabled() {
        true => Ok(()),
        false => crate::broker::check_drill(settings).map_err(|error| error.to_string()),
    }
}

/// Reads the newest catalog. A timeline without a point may belong to nodes that have just started
/// without this one, which only its first point shows. If none comes, those nodes count as lost.
async fn settled_head(
    bucket: &Bucket,
    settings: &Settings,
    not_after_ms: Option<i64>,
) -> Result<Catalog, RestoreError> {
    let earlier_point =
        |head: &Catalog| head.point.filter(|it| (it.timeline as usize) < head.timelines.len());
    let mut head = bucket.head_for(not_after_ms).await?;
    if settings.is_backup_enabled()
        && let Some(point) = earlier_point(&head)
        && Nodes::of(settings, &read_image(bucket, &point).await?)?.single.is_none()
    {
        for _ in 0..FIRST_POINT_WAIT_SECONDS {
            tokio::time::sleep(Duration::from_secs(1)).await;
            head = bucket.head_for(not_after_ms).await?;
            if earlier_point(&head).is_none() {
                break;
            }
        }
    }
    Ok(head)
}

/// The timeline of a restored cluster that has started without this node. Its newer points would
/// begin yet another restore, which the running nodes would reject.
async fn restore_to_join(
    bucket: &Bucket,
    head: &Catalog,
    settings: &Settings,
) -> Result<Option<Timeline>, RestoreError> {
    let may_be_late = settings.is_backup_enabled() && head.timelines.len() > 1;
    let Some(newest) = head.point.filter(|_| may_be_late) else { return Ok(None) };
    let image = read_image(bucket, &newest).await?;
    let is_late = image.timeline().id == head.timeline()
        && image.awaits_restore_of(BrokerId(settings.node_id))
        && Nodes::of(settings, &image)?.single.is_none();
    Ok(is_late.then(|| image.timeline()))
}

async fn read_image(bucket: &Bucket, point: &Point) -> Result<MetadataImage, RestoreError> {
    image_of(&bucket.read_metadata(point).await?)
}

fn image_of(records: &[MetadataRecord]) -> Result<MetadataImage, RestoreError> {
    let applied = MetadataImage::default().apply(records);
    applied.map(|(image, _)| image).map_err(|error| unusable(&error.to_string()))
}

fn unusable(reason: &str) -> RestoreError {
    RestoreError::Metadata(reason.to_owned())
}

/// The logs of this node's replicas in `image`, which was restored from `saved`, in order.
fn own_logs(
    settings: &Settings,
    catalog: &Catalog,
    saved: &MetadataImage,
    image: &MetadataImage,
) -> Vec<PlannedLog> {
    let me = BrokerId(settings.node_id);
    let settings = settings_under(settings, image, me);
    let mut logs = Vec::new();
    for topic in image.topics() {
        let overrides = image.topic_config(&topic.name);
        let config = topic_config(&settings, &overrides);
        let spec = TopicSpec::new(&topic.name, topic.id, &config, &overrides, &settings);
        let partitions = topic.partitions.iter().zip(0..);
        for (_, partition) in partitions.filter(|(state, _)| state.replicas.contains(&me)) {
            let log = catalog.log(LogKey { topic_id: topic.id, partition });
            let first_needed = match image.tiered_range(topic.id, partition) {
                Some(left_in_bucket) => left_in_bucket.end,
                None => saved.tiered_range(topic.id, partition).unwrap_or_default().start,
            };
            let start = log.map_or(Offset::ZERO, |log| log.start).max(first_needed);
            logs.push(PlannedLog {
                spec: spec.log_spec(TopicPartition::new(Arc::clone(&topic.name), partition)),
                start,
                end: log.map_or(start, |log| log.end.max(start)),
                extents: log.map_or_else(Vec::new, |log| log.extents_from(start).to_vec()),
                expired: log.map(|log| log.expired).unwrap_or_default(),
                stops_connectors: image.is_drill() && *topic.name == *CONNECT_CONFIGS,
            });
        }
    }
    logs.sort_by(|a, b| a.spec.partition.cmp(&b.spec.partition));
    logs
}
