//! Compares the topics that both clusters have, and begins the adoption of confirmed ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::admin::TransactionFilter;
use ottla_client::{ClientError, Route};
use ottla_log::mirror::FIRST_COPY_MS;
use ottla_metadata::mirror::{
    AdoptAction, AdoptRequest, AdoptedTopic, Adoption, AdoptionPlan, AdoptionStep, Mirror,
    MirrorChange, MirrorRequest, MirrorStatus, MirroredTopic, SkippedTopic,
};
use ottla_metadata::{ApiError, TopicImage};
use ottla_runtime::{monotonic_ms, now, sleep};
use ottla_wire::base::{BrokerId, LeaderEpoch};

use super::log::{Settings, Side};
use super::{CONCURRENT_TOPICS, live_replicas, tail};
use crate::control::MirrorResponse;
use crate::control::local::Local;
use crate::machine::discovery::{is_local_setting, is_reserved};
use crate::machine::filter::Filter;
use crate::machine::history::{self, Evidence, History};
use crate::machine::offsets::Group;
use crate::source::Source;
use crate::{groups, refusal};

/// The time after which a request leaves the remaining topics to the next one.
const PAGE_MS: u64 = 5_000;
/// How many partitions of a topic are compared at a time.
const CONCURRENT_PARTITIONS: usize = 16;
/// How much of a topic's name fits into that of its saved records.
const MAX_NAME_PART: usize = 220;
/// How often the transactions of this cluster are listed until they have ended, and the pause.
const TRANSACTION_CHECKS: usize = 50;
const TRANSACTION_BACKOFF: Duration = Duration::from_millis(100);

/// A topic that can be adopted.
struct Compared {
    entry: MirroredTopic,
    report: AdoptedTopic,
}

impl Local {
    pub(in crate::control) async fn adopt(
        &self,
        request: AdoptRequest,
    ) -> Result<MirrorResponse, ApiError> {
        let AdoptRequest { name, options, client_settings, acl_choice, action } = request;
        let plan = match action {
            AdoptAction::Create { dry_run } => {
                let plan =
                    self.create(name, options, client_settings, acl_choice, dry_run, true).await?;
                return Ok(MirrorResponse::Plan(plan));
            }
            AdoptAction::Compare { from } => {
                let mirror =
                    Arc::new(Mirror { name, options, client_settings, ..Mirror::default() });
                self.host.image().check_new_mirror(&mirror)?;
                let (mut plan, topics) = self.compare_page(&mirror, &|name| *name >= *from).await?;
                plan.topics.extend(topics.into_iter().map(|it| it.report));
                plan
            }
            AdoptAction::Begin(confirmed) => self.begin_adoptions(&name, &confirmed).await?,
        };
        Ok(MirrorResponse::Adoption(plan))
    }

    async fn begin_adoptions(
        &self,
        mirror: &str,
        confirmed: &BTreeMap<String, i64>,
    ) -> Result<AdoptionPlan, ApiError> {
        let mirror = Arc::clone(self.host.image().require_mirror(mirror)?);
        let (mut plan, mut topics) =
            self.compare_page(&mirror, &|name| confirmed.contains_key(name)).await?;
        let has_grown =
            |it: &mut Compared| Some(&it.report.only_here()) > confirmed.get(&it.report.name);
        for topic in topics.extract_if(.., has_grown) {
            let reason = "producers still write to it in this cluster: stop them".to_owned();
            plan.refused.push(SkippedTopic { name: topic.report.name, reason, is_error: true });
        }
        let ended = self.end_transactions(&topics.iter().map(|it| &*it.entry.name).collect()).await;
        ended.map_err(|error| refusal(format!("cannot end the open transactions: {error}")))?;
        let local_groups = self.groups_only_here(&mirror).await?;
        for Compared { mut entry, report } in topics {
            if let Some(adoption) = &mut entry.adoption {
                let reads_it = |it: &&Group| it.positions.keys().any(|at| at.topic == entry.name);
                adoption
                    .local_groups
                    .extend(local_groups.iter().filter(reads_it).map(|it| it.id.clone()));
            }
            let step = AdoptionStep::Begin;
            self.host.change(MirrorChange::Adopt { topic: Arc::new(entry), step }).await?;
            tracing::info!(
                mirror = mirror.name,
                topic = report.name,
                records_only_here = report.only_here(),
                saved_as = report.saved_as,
                "adopting a topic"
            );
            plan.topics.push(report);
        }
        Ok(plan)
    }

    /// The mirror must not take these groups for copies of ones that its source has deleted.
    async fn groups_only_here(&self, mirror: &Arc<Mirror>) -> Result<Vec<Group>, ApiError> {
        let source = self.connect(mirror).await?;
        let brokers = source.metadata(Some(Vec::new())).await?.brokers;
        let brokers: Vec<_> = brokers.iter().map(|it| BrokerId(it.node_id.0)).collect();
        let (theirs, error) = groups::list(&source.admin, &brokers).await;
        if let Some(error) = error {
            return Err(source.error("list the groups of", error));
        }
        let ours = self.read_groups().await;
        let ours = ours.map_err(|error| refusal(format!("cannot read the groups: {error}")))?;
        Ok(ours.into_iter().filter(|it| !theirs.contains_key(&it.id)).collect())
    }

    /// Aborts this cluster's transactions in `topics`, which take no markers once they are copies.
    async fn end_transactions(&self, topics: &BTreeSet<&str>) -> Result<(), ClientError> {
        let mut filter = TransactionFilter::default();
        filter.states = ["Ongoing", "PrepareCommit", "PrepareAbort"].map(str::to_owned).into();
        for _ in 0..TRANSACTION_CHECKS {
            let mut is_any_open = false;
            for listed in self.admin.list_transactions(&filter).await? {
                let open = self.admin.describe_transaction(&listed.id).await?;
                if open.partitions.iter().any(|at| topics.contains(&*at.topic)) {
                    is_any_open = true;
                    self.admin.fence_producer(&listed.id).await?;
                }
            }
            if !is_any_open {
                return Ok(());
            }
            sleep(TRANSACTION_BACKOFF).await;
        }
        Err(ClientError::TimedOut)
    }

    /// Compares the first wanted topics that exist here without belonging to `mirror`.
    async fn compare_page(
        &self,
        mirror: &Arc<Mirror>,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Result<(AdoptionPlan, Vec<Compared>), ApiError> {
        let deadline_ms = monotonic_ms() + PAGE_MS;
        let filter = Filter::new(&mirror.options.topics)?;
        let source = &self.connect(mirror).await?;
        let metadata = source.metadata(None).await?;
        let our_copies = &self.copies_in(source).await;
        let image = self.host.image();
        let known: BTreeSet<_> = image.topics_of_mirror(&mirror.name).map(|it| &it.name).collect();
        let listed = metadata.topics.iter().filter(|it| !it.is_internal);
        let mut both: Vec<_> =
            listed.filter_map(|it| Some((image.topic(it.name.as_ref()?)?, it))).collect();
        both.retain(|(it, _)| filter.selects(&it.name) && !is_reserved(&it.name));
        both.retain(|(it, _)| is_wanted(&it.name) && !known.contains(&it.name));
        both.sort_by_key(|(it, _)| it.name.clone());

        let comparisons = both.iter().map(|(local, listed)| async move {
            if our_copies.contains(&*local.name) {
                return Err(refusal("the source still copies it from here: promote it there"));
            }
            self.compare_topic(source, local, listed).await
        });
        // Comparisons that have begun are finished, so a slow source does not make them repeat.
        let is_in_time = |index: usize| index < CONCURRENT_TOPICS || monotonic_ms() < deadline_ms;
        let begun = comparisons.enumerate().take_while(|(index, _)| is_in_time(*index));
        let mut results =
            stream::iter(begun.map(|(_, comparison)| comparison)).buffered(CONCURRENT_TOPICS);
        let mut names = both.iter().map(|(it, _)| it.name.to_string());
        let theirs: BTreeSet<_> =
            metadata.topics.iter().filter_map(|it| Some(it.name.as_ref()?.as_str())).collect();
        let ours = image.topics().filter(|it| filter.selects(&it.name) && !is_reserved(&it.name));
        let only_here = ours.filter(|it| {
            let is_copy = image.mirrored_topic(it.id).is_some_and(|it| it.state.is_copy());
            !is_copy && !theirs.contains(&*it.name) && !it.name.starts_with("diverged.")
        });
        let only_here = only_here.map(|it| it.name.to_string()).collect();
        let mut plan = AdoptionPlan { only_here, ..AdoptionPlan::default() };
        let mut topics = Vec::new();
        while let Some(result) = results.next().await
            && let Some(name) = names.next()
        {
            match result {
                Ok(compared) => topics.push(compared),
                Err(error) => {
                    let reason = error.to_string();
                    plan.refused.push(SkippedTopic { name, reason, is_error: true });
                }
            }
        }
        plan.next = names.next();
        Ok((plan, topics))
    }

    /// The topics that `source` copies from this cluster, if it is an Ottla that tells.
    pub(in crate::control) async fn copies_in(&self, source: &Source) -> BTreeSet<String> {
        let request = MirrorRequest::Describe { name: None };
        let call = source.admin.operation(Route::Controller, MirrorRequest::TAG, &request);
        let mirrors: Vec<MirrorStatus> = call.await.ok().and_then(Result::ok).unwrap_or_default();
        let ours = mirrors.into_iter().filter(|it| it.source_cluster_id == self.host.cluster_id());
        ours.flat_map(|it| it.topics).filter(|it| it.state.is_copy()).map(|it| it.name).collect()
    }

    async fn compare_topic(
        &self,
        source: &Source,
        topic: &TopicImage,
        listed: &MetadataResponseTopic,
    ) -> Result<Compared, ApiError> {
        let image = self.host.image();
        image.check_adoptable(topic.id)?;
        ClientError::check(listed.error_code).map_err(|error| source.error("read it in", error))?;
        let epochs = listed.partitions.iter().map(|it| (it.partition_index, it.leader_epoch));
        let epochs: Vec<_> = BTreeMap::from_iter(epochs).into_values().map(LeaderEpoch).collect();
        let ours = self.open_logs(topic).await?;
        let side = Side { admin: &source.admin, name: "the source" };
        let theirs = &side.open(&topic.name, &epochs).await?;
        let are_related = image.descends_from(topic.id, listed.topic_id);
        let now_ms = now().wall_ms;
        let their_settings = side.settings(&topic.name).await?;
        let retention_ms = tombstone_retention_ms(&their_settings);
        let tombstones_from_ms = retention_ms.map(|it| now_ms.saturating_sub(it));
        let comparisons = ours.iter().enumerate().map(|(index, local)| async move {
            let history = match theirs.get(index) {
                Some(log) => history::compare(local, log, are_related, tombstones_from_ms).await?,
                None => History {
                    replace_because: Some("it has more partitions here than in the source"),
                    ..History::default()
                },
            };
            let mut report = tail::count(local, &history.fork).await?;
            report.source_end = theirs.get(index).map_or(0, |it| it.bounds.end.0);
            Ok::<_, ApiError>((history, report))
        });
        let (histories, partitions): (Vec<_>, Vec<_>) =
            stream::iter(comparisons).buffered(CONCURRENT_PARTITIONS).try_collect().await?;
        let evidence = histories.iter().map(|it| it.evidence).max().unwrap_or_default();
        if !are_related && !matches!(evidence, Evidence::Same | Evidence::Empty) {
            return Err(refusal(
                "it has another history than the source's topic, so its records exist nowhere \
                 else: save them with `ottla cat` and delete it here, or leave it out with \
                 --exclude-topic",
            ));
        }
        let has_tail = partitions.iter().any(|it| it.local_end > it.common_end);
        let replace_because = histories.iter().find_map(|it| it.replace_because);
        if has_tail && replace_because.is_none() {
            live_replicas(&image, topic)?;
        }
        let our_settings = self.side().settings(&topic.name).await?;
        // The records from a fork on are saved, whatever the source's start is.
        let deleted = ours.iter().zip(theirs).zip(&histories).map(|((ours, theirs), history)| {
            (theirs.bounds.start.min(history.fork.common_end).0 - ours.bounds.start.0).max(0)
        });
        let mut notes = check_retention(&our_settings, &their_settings, deleted.sum())?;
        let may_be_compacted = has_tail && retention_ms.is_some();
        let condition = may_be_compacted.then(|| "if compaction has reached its tail".to_owned());
        notes.extend(replace_because.map(|why| format!("because {why}")).or(condition).map(
            |why| format!("it is copied in full, with only the source's group offsets, {why}"),
        ));

        // The fetcher gives a new copy time to find all tombstones, which this one must not get.
        let common_ms = histories.iter().filter_map(|it| it.common_ms).min().unwrap_or(now_ms);
        let first_copy_ms = common_ms.min(now_ms).saturating_sub(FIRST_COPY_MS);
        // A setting that the source has dropped since the fork is then dropped here too.
        let mut source_settings = BTreeMap::clone(&image.topic_config(&topic.name));
        source_settings.retain(|key, _| !is_local_setting(key));
        let saved_as = name_of_saved(topic, now_ms);
        let adoption = Adoption {
            forks: histories.into_iter().map(|it| it.fork).collect(),
            source_partitions: theirs.len(),
            saved_as: saved_as.clone(),
            is_replaced: replace_because.is_some(),
            ..Adoption::default()
        };
        let entry = MirroredTopic {
            id: topic.id,
            name: topic.name.clone(),
            mirror: source.mirror.name.clone(),
            source_id: listed.topic_id,
            since_ms: if retention_ms.is_some() { first_copy_ms } else { now_ms },
            source_settings,
            adoption: Some(adoption),
            ..MirroredTopic::default()
        };
        let name = topic.name.to_string();
        Ok(Compared { entry, report: AdoptedTopic { name, partitions, saved_as, notes } })
    }
}

/// The name starts with a prefix, so that no pattern for the topic subscribes to it.
fn name_of_saved(topic: &TopicImage, now_ms: i64) -> String {
    match topic.name.len() <= MAX_NAME_PART {
        true => format!("diverged.{}.{}", topic.name, now_ms / 1_000),
        false => format!("diverged.{}.{}", topic.id, now_ms / 1_000),
    }
}

/// The `delete.retention.ms` of a topic, if it is compacted.
fn tombstone_retention_ms(settings: &Settings) -> Option<i64> {
    let is_compacted = settings.get("cleanup.policy").is_some_and(|it| it.contains("compact"));
    let retention_ms = settings.get("delete.retention.ms").and_then(|it| it.parse().ok());
    is_compacted.then_some(retention_ms.unwrap_or(0))
}

/// Returns notes on the old records that a copy loses, of which the source has already `deleted`
/// some. Fails if this cluster is meant to keep those: a standby often has a shorter retention.
fn check_retention(
    ours: &Settings,
    theirs: &Settings,
    deleted: i64,
) -> Result<Vec<String>, ApiError> {
    let mut notes = Vec::new();
    for key in ["retention.ms", "retention.bytes"] {
        // A negative value means no limit.
        let limit = |settings: &Settings| {
            settings.get(key).and_then(|it| it.parse::<u64>().ok()).unwrap_or(u64::MAX)
        };
        let their_limit = limit(theirs);
        if their_limit >= limit(ours) {
            continue;
        }
        if deleted > 0 {
            return Err(refusal(format!(
                "only this cluster still has its {deleted} oldest offsets, which a copy would \
                 delete: export them if they are needed, and set the source's \
                 {key}={their_limit} here too"
            )));
        }
        notes.push(format!("it takes the source's lower {key}={their_limit}"));
    }
    if deleted > 0 {
        notes.push(format!(
            "its {deleted} oldest offsets are deleted and not saved, because the source has \
             deleted them"
        ));
    }
    Ok(notes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shorter_retention_in_the_source_deletes_nothing_here() {
        let keeps = |ms: &str| Settings::from([("retention.ms".to_owned(), ms.to_owned())]);
        assert!(check_retention(&keeps("-1"), &keeps("1000"), 5).is_err());
        assert!(check_retention(&keeps("2000"), &keeps("1000"), 5).is_err());
        assert!(check_retention(&keeps("2000"), &keeps("1000"), 0).is_ok());
        assert!(check_retention(&keeps("1000"), &keeps("1000"), 5).is_ok());
        assert!(check_retention(&keeps("1000"), &keeps("-1"), 5).is_ok());
    }
}
