//! Chooses the restore point, and decides the metadata and the logs of this node.

use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::{Catalog, Extent, LogKey, Point, SavedLog};
use ottla_config::{Settings, restored_topic_defaults, topic_config};
use ottla_metadata::{CONNECT_CONFIGS, MetadataImage, MetadataRecord, MetadataRestore, Timeline};
use ottla_remote::{Bucket, BucketError};
use ottla_wire::base::{BrokerId, Offset, TopicPartition};

use super::access::RestoredAccess;
use super::nodes::Nodes;
use super::{RestoreError, RestoreSource, RestoreSummary};
use crate::controller::{overrides_on, settings_under};
use crate::partition::TopicSpec;
use crate::storage::LogSpec;

/// How many seconds a restore waits for the first point of a timeline.
const FIRST_POINT_WAIT_SECONDS: u32 = 60;
/// How many points a search for readable metadata goes back.
const MAX_DAMAGED_POINTS: usize = 1_000;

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
    pub(super) saved: Arc<SavedLog>,
    pub(super) written: Option<Written>,
    /// Whether the log holds connectors that must not run.
    pub(super) stops_connectors: bool,
}

/// The part of a log that an interrupted restore has written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Written {
    /// The index of its log directory.
    pub(super) dir: usize,
    /// The number of extents.
    pub(super) extents: usize,
}

impl PlannedLog {
    /// The highest offset at which the first segment may begin. The first extent is written whole,
    /// so that a later attempt can compare its checksum.
    pub(super) fn base_offset(&self) -> Offset {
        self.saved.extent_at(self.start).map_or(self.start, |first| first.base.min(self.start))
    }

    /// The extents that are not written yet.
    pub(super) fn extents(&self) -> &[Extent] {
        self.saved.extents_from(self.start).split_at(self.written.map_or(0, |it| it.extents)).1
    }

    /// The size of those extents.
    pub(super) fn bytes(&self) -> u64 {
        size_of_batches(self.extents())
    }

    /// The size of the whole log.
    pub(super) fn total_bytes(&self) -> u64 {
        size_of_batches(self.saved.extents_from(self.start))
    }
}

fn size_of_batches(extents: &[Extent]) -> u64 {
    extents.iter().map(|extent| u64::from(extent.batches.length)).sum()
}

impl Plan {
    pub(super) async fn new(
        bucket: &Bucket,
        settings: &Settings,
        not_after_ms: Option<i64>,
        source: Option<RestoreSource>,
    ) -> Result<Self, RestoreError> {
        check_settings(settings, bucket.url()).map_err(RestoreError::Settings)?;
        let me = BrokerId(settings.node_id);
        let (head, source) = match source {
            Some(source) => (bucket.head_for(not_after_ms).await?, source),
            None => {
                let head = settled_head(bucket, settings, not_after_ms).await?;
                let source = choose_source(bucket, &head, settings, not_after_ms).await?;
                (head, source)
            }
        };
        let timeline = Timeline {
            restored_point: source.point,
            supersedes: source.supersedes,
            began_as_drill: !settings.is_backup_enabled(),
            ..Timeline::default()
        };
        // A late node must not count the timeline that the other nodes have begun.
        let superseded = head.timelines.iter().rposition(|claim| claim.id == source.supersedes);
        let timelines =
            superseded.ok_or_else(|| unusable("its timeline is not in this bucket"))? + 1;
        let catalog = match head.sequence == timeline.restored_point {
            true => head.clone(),
            false => bucket.catalog_at(timeline.restored_point).await?,
        };
        let point = catalog.point.ok_or_else(|| unusable("its commit has none"))?;
        let saved = match read_image(bucket, &point).await {
            Err(RestoreError::Bucket(cause)) if cause.is_damage() => {
                return Err(with_earlier_point(bucket, &head, point, cause).await?.into());
            }
            other => other?,
        };
        let newest = match head.point.filter(|newest| newest.metadata != point.metadata) {
            Some(newest) => intact_image(bucket, &newest).await?,
            None => Some(saved.clone()),
        };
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
        let settings = settings_under(settings, &image, me);
        let mut excluded_topics: Vec<_> = image.topics().map(|it| it.name.to_string()).collect();
        excluded_topics.retain(|name| image.is_excluded_from_backup(name));
        excluded_topics.sort();
        let logs = own_logs(&settings, &catalog, &saved, &image);
        let summary = RestoreSummary {
            point,
            cluster_id: catalog.cluster_id.clone(),
            other_nodes: image.brokers().map(|node| node.id).filter(|id| *id != me).collect(),
            partitions: logs.len(),
            bytes: logs.iter().map(PlannedLog::bytes).sum(),
            is_drill: timeline.is_drill(),
            original_keeps_bucket: newest.as_ref().unwrap_or(&saved).tracks_bucket_owner(),
            kept_defaults: restored_topic_defaults(&settings, &saved.saved_topic_defaults()),
            excluded_topics,
            access: RestoredAccess::of(&saved, newest.as_ref()),
            later_damage: None,
            reused_bytes: 0,
            gaps: Vec::new(),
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
        && let Some(image) = intact_image(bucket, &point).await?
        && Nodes::of(settings, &image)?.single.is_none()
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

/// Chooses between a new restore and one that other nodes have begun.
async fn choose_source(
    bucket: &Bucket,
    head: &Catalog,
    settings: &Settings,
    not_after_ms: Option<i64>,
) -> Result<RestoreSource, RestoreError> {
    let point = bucket.find_point(head, not_after_ms).await?.sequence;
    Ok(match restore_to_join(bucket, head, settings).await? {
        Some(begun) if not_after_ms.is_none() || begun.restored_point == point => {
            RestoreSource { point: begun.restored_point, supersedes: begun.supersedes }
        }
        _ => RestoreSource { point, supersedes: head.timeline() },
    })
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
    let Some(image) = intact_image(bucket, &newest).await? else { return Ok(None) };
    let is_late = image.timeline().id == head.timeline()
        && image.awaits_restore_of(BrokerId(settings.node_id))
        && Nodes::of(settings, &image)?.single.is_none();
    Ok(is_late.then(|| image.timeline()))
}

async fn read_image(bucket: &Bucket, point: &Point) -> Result<MetadataImage, RestoreError> {
    image_of(&bucket.read_metadata(point).await?)
}

/// The metadata of a point that the restore can do without; `None` if it is damaged.
async fn intact_image(
    bucket: &Bucket,
    point: &Point,
) -> Result<Option<MetadataImage>, RestoreError> {
    match read_image(bucket, point).await {
        Err(RestoreError::Bucket(error)) if error.is_damage() => Ok(None),
        other => other.map(Some),
    }
}

/// Adds the last earlier point with intact metadata to `cause`, the damage to that of `point`.
async fn with_earlier_point(
    bucket: &Bucket,
    head: &Catalog,
    mut point: Point,
    cause: BucketError,
) -> Result<BucketError, RestoreError> {
    for _ in 0..MAX_DAMAGED_POINTS {
        let Some(earlier) = bucket.points(head, point, 2).await?.get(1).copied() else { break };
        if earlier.metadata != point.metadata && intact_image(bucket, &earlier).await?.is_some() {
            let intact_ms = earlier.time_ms;
            return Ok(BucketError::BrokenChain { cause: Box::new(cause), intact_ms });
        }
        point = earlier;
    }
    Ok(cause)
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
    let mut logs = Vec::new();
    for topic in image.topics() {
        let overrides = overrides_on(settings, image, me, &topic.name);
        let config = topic_config(settings, &overrides);
        let spec = TopicSpec::new(&topic.name, topic.id, &config, &overrides, settings, true);
        let partitions = topic.partitions.iter().zip(0..);
        for (_, partition) in partitions.filter(|(state, _)| state.replicas.contains(&me)) {
            let log = catalog.logs.get(&LogKey { topic_id: topic.id, partition });
            let log = log.cloned().unwrap_or_default();
            let first_needed = match image.tiered_range(topic.id, partition) {
                Some(left_in_bucket) => left_in_bucket.end,
                None if saved.is_excluded_from_backup(&topic.name) => log.end,
                None => saved.tiered_range(topic.id, partition).unwrap_or_default().start,
            };
            let start = log.start.max(first_needed);
            logs.push(PlannedLog {
                spec: spec.log_spec(TopicPartition::new(Arc::clone(&topic.name), partition)),
                start,
                end: log.end.max(start),
                saved: log,
                written: None,
                stops_connectors: image.is_drill() && *topic.name == *CONNECT_CONFIGS,
            });
        }
    }
    logs.sort_by(|a, b| a.spec.partition.cmp(&b.spec.partition));
    logs
}
