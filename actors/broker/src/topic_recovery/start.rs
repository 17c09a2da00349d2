//! Chooses the restore point of a recovery, and has its topic created.

use std::collections::BTreeMap;
use std::fmt::Display;

use kafka_protocol::error::ResponseError;
use ottla_bucket::recovery::readable_log;
use ottla_bucket::{Catalog, LogKey, Point};
use ottla_config::spelling::size_text;
use ottla_config::{Settings, differing_topic_defaults, topic_config};
use ottla_metadata::mirror::{
    BackupSource, MirrorChange, PlannedTopic, SavedPartition, SavedTopic,
};
use ottla_metadata::reports::{RecoveryOptions, RecoveryReport, RecoveryState, ReportedPoint};
use ottla_metadata::{ApiError, validate_topic_name};
use ottla_remote::{Bucket, BucketError, SavedImage, TopicSearch, rfc3339};
use ottla_runtime::now;
use ottla_wire::base::BrokerId;

use super::RecoveryHost;
use super::progress::planned;

/// The most restore points that are read to find a deletion. Each short-lived topic since then
/// takes up to 16 of a week's points.
const MAX_PROBES: usize = 1_000;
/// The same for the deletion before that one, which is only mentioned.
const MAX_HINT_PROBES: usize = 32;

/// An error that a client shows instead of retrying.
fn refusal(text: impl Display) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, text.to_string())
}

impl RecoveryHost {
    /// Begins a recovery. If the same one has begun before, only reports on it. `least_room` is
    /// the broker with the least room for copies, and that room.
    pub(crate) async fn start(
        &self,
        options: &RecoveryOptions,
        least_room: Option<(BrokerId, u64)>,
    ) -> Result<RecoveryReport, ApiError> {
        let RecoveryOptions { topic, name, time_ms, dry_run } = options;
        validate_topic_name(topic)?;
        validate_topic_name(name)?;
        let image = self.image.load_full();
        let running = image.recovered_topic(name).filter(|it| image.is_being_recovered(it.id));
        let running = running.and_then(|it| it.backup.as_ref());
        if time_ms.is_none() && running.is_some_and(|it| it.topic == *topic) {
            return self.describe(name).await;
        }
        let bucket = self.bucket().map_err(refusal)?;
        if let Some(fence) = image.bucket_writer().fence {
            return Err(refusal(fence.message()));
        }
        let head = bucket.head_for(*time_ms).await.map_err(refusal)?;
        if *head.cluster_id != *self.cluster_id {
            return Err(refusal(BucketError::OtherCluster { cluster_id: head.cluster_id }));
        }
        let saved = self.choose_point(bucket, &head, options).await?;
        let catalog = bucket.catalog_at(saved.point.sequence).await.map_err(refusal)?;
        let plan = saved_topic(&self.settings.load(), &catalog, &saved, options)?;
        let mut warnings = Vec::new();
        warnings.extend(expiry(&self.settings.load(), &catalog, &plan));
        warnings.extend(other_timeline(&head, &plan));
        if time_ms.is_none() {
            if image.topic(topic).is_some_and(|it| it.id != plan.id) {
                warnings.push(format!("this is the deleted {topic}: --time can select today's"));
            }
            warnings.extend(earlier_topic(bucket, &head, saved, &plan).await);
        }
        let begin =
            MirrorChange::BeginRecovery { topic: Box::new(plan.clone()), dry_run: *dry_run };
        let outcome =
            self.controller.change_mirror(begin).await.map_err(|error| match error.code {
                ResponseError::TopicAlreadyExists => {
                    ApiError::new(error.code, self.name_conflict(&plan))
                }
                _ => error,
            })?;
        let Some(created) = outcome.topics.first() else { return self.describe(name).await };
        warnings.extend(differences(&plan, created));
        let brokers = image.brokers().filter(|it| it.is_active()).count() as u64;
        let copies = u64::from(created.replication_factor.unsigned_abs());
        let share = plan.source.bytes.saturating_mul(copies) / brokers.max(1);
        warnings.extend(least_room.and_then(|(broker, room)| lack_of_room(broker, room, share)));
        Ok(RecoveryReport {
            state: if *dry_run { RecoveryState::Planned } else { RecoveryState::Running },
            warnings,
            ..planned(name, &plan.source, plan.partitions.iter().map(|it| it.end.0).collect())
        })
    }

    async fn choose_point(
        &self,
        bucket: &Bucket,
        head: &Catalog,
        options: &RecoveryOptions,
    ) -> Result<SavedImage, ApiError> {
        let topic = &options.topic;
        let point = bucket.find_point(head, options.time_ms).await.map_err(refusal)?;
        let newest = bucket.saved_image(point).await.map_err(refusal)?;
        if options.time_ms.is_some() {
            return Ok(newest);
        }
        // A producer may have created the topic again since its deletion.
        let living = self.image.load().topic(topic).map(|it| it.id);
        let search = bucket.find_topic(head, newest.clone(), topic, living, MAX_PROBES);
        let failed = |error| refusal(format!("{error}; with --time, only one point is needed"));
        match search.await.map_err(failed)? {
            TopicSearch::Found(saved) => Ok(*saved),
            TopicSearch::Absent if newest.topic_id(topic).is_some() => Ok(newest),
            TopicSearch::Absent => {
                let oldest = rfc3339(bucket.oldest_point(head).await.map_err(refusal)?.time_ms);
                Err(refusal(format!("no restore point has topic {topic}; the oldest is {oldest}")))
            }
            TopicSearch::Abandoned => Err(refusal(format!(
                "too many topics have been deleted to search for {topic}: give --time, from \
                 before the line `topic deleted` in the broker's log"
            ))),
        }
    }

    fn name_conflict(&self, plan: &SavedTopic) -> String {
        let name = &plan.name;
        let image = self.image.load();
        let existing = image.topic(name).map(|it| it.id);
        if existing.is_some_and(|id| image.is_being_recovered(id)) {
            return format!("another recovery is creating topic {name}: end it with --cancel");
        }
        let mut text = format!("topic {name} already exists: choose another name with --as");
        if **name == *plan.source.topic && existing != Some(plan.id) {
            let time = rfc3339(plan.source.point.time_ms);
            text += &format!(", or stop its producers, delete it and recover with --time {time}");
        }
        text
    }
}

fn saved_topic(
    settings: &Settings,
    catalog: &Catalog,
    saved: &SavedImage,
    options: &RecoveryOptions,
) -> Result<SavedTopic, ApiError> {
    let name = &options.topic;
    let image = &saved.image;
    let Point { sequence, time_ms, timeline, .. } = saved.point;
    let Some(topic) = saved.topic_id(name).and_then(|id| image.topic_by_id(id)) else {
        let time = rfc3339(time_ms);
        return Err(refusal(format!(
            "the restore point {time} has no topic {name}: leave out --time to search for it"
        )));
    };
    if image.is_excluded_from_backup(name) {
        return Err(refusal(format!("topic {name} was not saved: it had ottla.backup.exclude")));
    }
    let mut bytes = 0;
    let mut partitions = Vec::new();
    for (state, partition) in topic.partitions.iter().zip(0..) {
        let log = readable_log(catalog, image, LogKey { topic_id: topic.id, partition });
        bytes += log.bytes();
        let replicas = state.target_replicas();
        partitions.push(SavedPartition {
            replicas,
            leader_epoch: state.leader_epoch,
            end: log.end,
        });
    }
    let mut settings = differing_topic_defaults(settings, &image.saved_topic_defaults());
    settings.extend(BTreeMap::clone(&image.topic_config(name)));
    // Throttles belong to a reassignment, which has ended with the topic.
    settings.retain(|key, _| !key.ends_with(".replication.throttled.replicas"));
    let point = ReportedPoint { sequence, time_ms, timeline };
    let source = BackupSource { topic: name.clone(), point, bytes };
    Ok(SavedTopic {
        name: options.name.as_str().into(),
        id: topic.id,
        source,
        settings,
        partitions,
    })
}

/// Points out records that have expired, and so stay for only one more retention period.
fn expiry(settings: &Settings, catalog: &Catalog, plan: &SavedTopic) -> Option<String> {
    let config = topic_config(settings, &plan.settings);
    let retention_ms = config.retention_ms;
    let expired = 0..now().wall_ms.saturating_sub(retention_ms);
    let logs = catalog.logs.iter().filter(|(key, _)| key.topic_id == plan.id);
    let mut oldest = logs.filter_map(|(_, log)| log.extents.first());
    let has_expired = oldest.any(|extent| expired.contains(&extent.max_timestamp));
    (config.cleanup_policy.delete && retention_ms >= 0 && has_expired).then(|| {
        format!(
            "some records are older than retention.ms={retention_ms}, and are deleted that long \
             after the recovery: to keep them, raise that setting before then"
        )
    })
}

/// Points out a broker that has less `room` than its `share` of the new replicas.
fn lack_of_room(broker: BrokerId, room: u64, share: u64) -> Option<String> {
    (share > room).then(|| {
        format!(
            "each broker needs about {}, and broker {broker} has room for {}: the recovery \
             will pause before it takes the producers' space, until you free some or cancel it",
            size_text(share),
            size_text(room)
        )
    })
}

/// Points out a restore point that another owner of the bucket may have written.
fn other_timeline(head: &Catalog, plan: &SavedTopic) -> Option<String> {
    let timeline = plan.source.point.timeline;
    (timeline as usize != head.timelines.len()).then(|| {
        format!(
            "the point is on timeline {timeline}, from before the last restore or takeover, so \
             it may have records that this cluster never had"
        )
    })
}

/// Points out an earlier topic of the same name. The last one may be what a producer has created
/// after the deletion that the operator means.
async fn earlier_topic(
    bucket: &Bucket,
    head: &Catalog,
    saved: SavedImage,
    plan: &SavedTopic,
) -> Option<String> {
    let name = &plan.source.topic;
    let search = bucket.find_topic(head, saved, name, Some(plan.id), MAX_HINT_PROBES).await;
    let Ok(TopicSearch::Found(earlier)) = search else { return None };
    let time = rfc3339(earlier.point.time_ms);
    Some(format!("an earlier topic {name} was deleted too: --time {time} selects that one"))
}

/// Says where the new topic is not like the saved one.
fn differences(saved: &SavedTopic, created: &PlannedTopic) -> Vec<String> {
    let mut warnings = Vec::new();
    let former = saved.partitions.iter().map(|it| it.replicas.len()).max().unwrap_or(0);
    let factor = created.replication_factor;
    if usize::from(factor.unsigned_abs()) < former {
        warnings.push(format!("the topic had {former} replicas, but brokers remain for {factor}"));
    }
    if !created.skipped_settings.is_empty() {
        let settings = created.skipped_settings.join(", ");
        warnings.push(format!("this cluster does not accept the topic's values of {settings}"));
    }
    warnings
}
