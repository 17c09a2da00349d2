//! Makes copies writable. A promotion is a failover that first checks that nothing is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use ottla_client::admin::AbortMarker;
use ottla_client::{ClientError, IsolationLevel};
use ottla_metadata::mirror::{
    AbortedTransaction, Attention, CutOver, Difference, DifferenceKind, Effect, MirrorChange,
    MirrorState, MirroredTopic, PromotedTopic, Promotion, TopicState,
};
use ottla_metadata::{ApiError, SCHEMAS};
use ottla_runtime::{monotonic_ms, sleep, timeout};
use ottla_wire::base::TopicPartition;

use super::local::{Local, partitions_of};
use super::poll::{Discovered, Poller};
use crate::machine::Offsets;
use crate::machine::compare::topics_of;
use crate::machine::filter::compile;
use crate::{abbreviate, groups, refusal};

/// For how long a request waits for the leaders to begin their new epochs.
const LEADER_WAIT_MS: u64 = 3_000;
/// The pause before it asks them again.
const LEADER_BACKOFF: Duration = Duration::from_millis(25);

/// For how long a request waits for the source's topics to be quiet.
const QUIET_WAIT_MS: u64 = 1_000;
/// For how long a failover waits for the groups of this cluster, if no poll has read them.
const RECALL_TIMEOUT: Duration = Duration::from_secs(2);

/// One request to promote topics.
pub(super) struct Attempt<'a> {
    /// Regular expressions for the topics; empty for the whole mirror.
    pub(super) patterns: &'a [String],
    /// The names of the obstacles to override.
    pub(super) ignore: &'a [String],
    pub(super) is_dry_run: bool,
}

type Topics = Vec<Arc<MirroredTopic>>;

fn names_in(topics: &Topics, state: TopicState) -> Vec<String> {
    topics.iter().filter(|it| it.state == state).map(|it| it.name.to_string()).collect()
}

/// The obstacles for `copies` that are not among the sorted `checked` partitions, because their
/// topic was adopted, resumed or extended during the check.
fn unchecked(copies: &[TopicPartition], checked: &[TopicPartition]) -> Vec<Difference> {
    let topics = topics_of(copies.iter().filter(|at| checked.binary_search(at).is_err()));
    let obstacles = topics.iter().map(|topic| {
        Difference::of_topic(DifferenceKind::Lag, topic, "its copying has only just begun")
            .effect(Effect::Waits)
    });
    obstacles.collect()
}

impl Poller {
    /// The mirror's topics that match `patterns`, or all, by name.
    pub(super) fn choose(&self, patterns: &[String]) -> Result<Topics, ApiError> {
        let image = self.local.host.image();
        let all = image.topics_of_mirror(&self.name);
        let mut topics: Topics =
            all.filter(|it| image.topic_by_id(it.id).is_some()).cloned().collect();
        let compiled = compile(patterns)?;
        for (pattern, regex) in patterns.iter().zip(&compiled) {
            if !topics.iter().any(|topic| regex.is_match(&topic.name)) {
                return Err(refusal(format!("mirror {} has no topic '{pattern}'", self.name)));
            }
        }
        topics
            .retain(|it| patterns.is_empty() || compiled.iter().any(|one| one.is_match(&it.name)));
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    pub(super) async fn promote(&self, attempt: &Attempt<'_>) -> Result<Promotion, ApiError> {
        let patterns = attempt.patterns;
        match self.mirror()?.state {
            MirrorState::Running => {}
            MirrorState::Paused => {
                return Err(refusal(format!("mirror {} is paused: resume it first", self.name)));
            }
            MirrorState::Promoted if attempt.is_dry_run => return Ok(Promotion::default()),
            MirrorState::Promoted => {
                return self.end_copies(&self.choose(patterns)?, patterns).await;
            }
        }
        if attempt.is_dry_run {
            // A poll finds the groups whose offsets cannot be copied.
            self.refresh_briefly().await;
        }
        let compiled = compile(patterns)?;
        let is_chosen =
            |name: &str| compiled.is_empty() || compiled.iter().any(|it| it.is_match(name));
        let stopped = BTreeSet::from_iter(names_in(&self.choose(&[])?, TopicState::Stopped));
        let discovered = self.discover(&is_chosen).await.map_err(|error| {
            ApiError::new(error.code, format!("{error}; only a failover needs no source"))
        })?;
        let topics = self.choose(patterns)?;
        // A topic that was stopped during the discovery may lack partitions and settings.
        let mut synced = topics.clone();
        synced.retain(|it| !stopped.contains(&*it.name));
        let differences = Box::pin(self.check(&discovered, &synced, attempt, &is_chosen)).await?;
        let sentences = |is_obstacle: bool| -> Vec<String> {
            let found = differences.iter().filter(|it| it.is_obstacle() == is_obstacle);
            found.map(ToString::to_string).collect()
        };
        let mut promotion = Promotion { waiting_for: sentences(true), ..Promotion::default() };
        if promotion.waiting_for.is_empty() && !attempt.is_dry_run {
            let is_forced =
                |it: &Difference| it.topics == [SCHEMAS] && it.is_named_in(attempt.ignore);
            self.state.borrow_mut().must_skip_schema_ids |= differences.iter().any(is_forced);
            promotion = self.end_copies(&topics, patterns).await?;
        }
        Ok(Promotion { warnings: sentences(false), differences, ..promotion })
    }

    /// Compares `topics` with their source. If only their last offsets are missing, applies those.
    async fn check(
        &self,
        found: &Discovered,
        topics: &Topics,
        attempt: &Attempt<'_>,
        is_chosen: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<Difference>, ApiError> {
        let copies = topics.iter().filter(|it| it.state == TopicState::Mirroring);
        let partitions = partitions_of(&self.local.host.image(), copies);
        self.recall_groups().await;
        let is_promotion = !attempt.is_dry_run;
        let responding =
            Vec::from_iter(self.read_ends(found, &partitions, is_promotion).await.into_keys());
        self.await_quiet(&partitions).await;
        let mut source = self.read_source(found, partitions.clone()).await?;
        Box::pin(self.sync_queue_settings(&found.source, &source, true)).await;
        groups::add_states(&found.source, &mut source.groups).await;
        if !attempt.ignore.is_empty() {
            // A topic that is still written can only catch up with an earlier end.
            self.await_quiet(&partitions).await;
        }
        let local = self.local.offsets(&partitions).await;
        let complete = responding.iter().filter(|at| local.ends.get(*at) >= source.ends.get(*at));
        self.sample_timestamps(&Vec::from_iter(complete.cloned())).await;

        let promoted = BTreeSet::from_iter(names_in(topics, TopicState::Promoted));
        let compare = || -> Result<Vec<Difference>, ApiError> {
            let status = self.describe(Vec::new(), Some(&source), &local)?;
            let mut differences = status.all_differences();
            differences.extend(unchecked(&self.copies(), &partitions));
            differences.retain(|it| it.concerns(is_chosen));
            differences.extend(status.early_schemas(is_chosen));
            for it in &mut differences {
                if it.is_named_in(attempt.ignore)
                    || !it.concerns(|name| is_chosen(name) && !promoted.contains(name))
                {
                    it.effect = Effect::Warns;
                }
            }
            Ok(differences)
        };
        self.read_ends(found, &responding, is_promotion).await;
        let mut differences = compare()?;
        let is_ready =
            differences.iter().all(|it| !it.is_obstacle() || it.kind == DifferenceKind::Offsets);
        if attempt.is_dry_run || !is_ready {
            // Offsets that are merely behind are copied as the last step.
            differences.retain(|it| {
                it.kind != DifferenceKind::Offsets
                    || !it.is_obstacle()
                    || it.attention > Attention::None
            });
            return Ok(differences);
        }
        for group in &source.groups {
            self.state.borrow_mut().groups.entry(group.id.clone()).or_insert_with(|| group.clone());
        }
        self.apply(&source, &local).await;
        // A producer may have written while the offsets were applied.
        self.read_ends(found, &responding, true).await;
        compare()
    }

    /// Waits until `partitions` can count as idle, but only briefly.
    async fn await_quiet(&self, partitions: &[TopicPartition]) {
        let topics = partitions.chunk_by(|a, b| a.topic == b.topic);
        let remaining_ms =
            topics.map(|it| self.state.borrow().writes.activity(it).remaining_ms).max();
        sleep(Duration::from_millis(remaining_ms.unwrap_or(0).unsigned_abs().min(QUIET_WAIT_MS)))
            .await;
    }

    pub(super) async fn fail_over(&self, patterns: &[String]) -> Result<Promotion, ApiError> {
        let topics = self.choose(patterns)?;
        // A repeated failover skips ids again, because a crash may have ended the first too early.
        let has_schemas = topics.iter().any(|it| *it.name == *SCHEMAS);
        self.state.borrow_mut().must_skip_schema_ids |= has_schemas;
        let recall = timeout(RECALL_TIMEOUT, self.recall_groups());
        let (promotion, _) = join(self.end_copies(&topics, patterns), recall).await;
        let positions = self.positions(&partitions_of(&self.local.host.image(), &topics));
        Ok(Promotion { positions, ..promotion? })
    }

    /// Promotes `topics`, which `patterns` have chosen, as they are.
    async fn end_copies(
        &self,
        topics: &Topics,
        patterns: &[String],
    ) -> Result<Promotion, ApiError> {
        let begin = MirrorChange::BeginPromotion {
            name: self.name.clone(),
            topics: topics.iter().map(|it| it.id).collect(),
            is_whole: patterns.is_empty(),
        };
        let mut promotion = Promotion::default();
        if let Err(error) = self.local.host.change(begin).await {
            promotion.waiting_for.push(error.to_string());
            return Ok(promotion);
        }
        let deadline_ms = monotonic_ms() + LEADER_WAIT_MS;
        while let Err(error) = self.finish_promotions().await {
            if names_in(&self.choose(patterns)?, TopicState::Promoting).is_empty() {
                break;
            }
            if monotonic_ms() >= deadline_ms {
                promotion.waiting_for.push(error.to_string());
                break;
            }
            sleep(LEADER_BACKOFF).await;
        }
        // A leader that has responded knows of the promotion, and so accepts writes.
        self.local.progress(&self.name, &partitions_of(&self.local.host.image(), topics)).await;
        for topic in self.choose(patterns)?.iter().filter(|it| it.state == TopicState::Promoted) {
            let cut_over = topic.cut_over.clone().unwrap_or_default();
            promotion.topics.push(PromotedTopic { name: topic.name.to_string(), cut_over });
        }
        Ok(promotion)
    }

    /// Takes the topics whose promotion has begun through its remaining steps. Fails if some
    /// remain.
    pub(super) async fn finish_promotions(&self) -> Result<(), ApiError> {
        // A request and a poll would otherwise both write the markers.
        let _alone = self.finishing.lock().await;
        let image = self.local.host.image();
        let all = image.topics_of_mirror(&self.name);
        let mut topics: Topics =
            all.filter(|it| it.state == TopicState::Promoting).cloned().collect();
        let partitions = partitions_of(&image, &topics);
        let ends = self.local.ends(&partitions, IsolationLevel::ReadUncommitted).await;
        topics.retain(|it| partitions_of(&image, [it]).iter().all(|at| ends.contains_key(at)));
        if !topics.is_empty() {
            self.finish(&topics, &ends).await?;
        }
        self.skip_schema_ids().await?;
        let silent = partitions.iter().filter(|at| !ends.contains_key(*at));
        let silent: Vec<_> = silent.map(ToString::to_string).collect();
        if silent.is_empty() {
            return Ok(());
        }
        Err(refusal(format!("partitions are unavailable in this cluster: {}", abbreviate(&silent))))
    }

    /// Records the `ends` and the open transactions of `topics`, aborts those, and allows writes.
    async fn finish(&self, topics: &Topics, ends: &Offsets) -> Result<(), ApiError> {
        let Local { admin, host, .. } = &*self.local;
        let failed = |error: ClientError| refusal(format!("cannot abort transactions: {error}"));
        let image = host.image();
        let described = admin.describe_producers(&partitions_of(&image, topics)).await;
        let mut described = described.map_err(failed)?;
        let mut cut_overs = BTreeMap::new();
        let mut markers = Vec::new();
        for topic in topics {
            let mut cut_over = CutOver::default();
            for at in partitions_of(&image, [topic]) {
                cut_over.end_offsets.extend(ends.get(&at));
                let producers = described.remove(&at).unwrap_or(Err(ClientError::NotKnown));
                for producer in producers.map_err(failed)? {
                    let Some(start) = producer.transaction_start else { continue };
                    cut_over.aborted.push(AbortedTransaction {
                        partition: at.partition,
                        producer_id: producer.producer_id,
                        first_offset: start.0,
                    });
                    markers.push((at.clone(), AbortMarker::of(&producer)));
                }
            }
            cut_overs.insert(topic.id, cut_over);
        }
        host.change(MirrorChange::RecordCutOvers(cut_overs)).await?;
        // If another broker has finished a topic by now, its transactions may be local ones.
        let image = host.image();
        markers.retain(|(at, _)| {
            image.topic(&at.topic).is_some_and(|topic| image.mirrored_topic(topic.id).is_some())
        });
        let aborts = markers.iter().map(|(at, marker)| admin.write_abort_marker(at, *marker));
        join_all(aborts).await.into_iter().collect::<Result<(), _>>().map_err(failed)?;
        host.change(MirrorChange::EndPromotion(topics.iter().map(|it| it.id).collect())).await?;
        tracing::info!(
            mirror = self.name,
            topics = abbreviate(&names_in(topics, TopicState::Promoting)),
            abort_markers = markers.len(),
            "mirrored topics are now writable"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_begins_during_the_check_is_an_obstacle() {
        let copies = [TopicPartition::new("adopted", 0), TopicPartition::new("checked", 0)];
        let found = unchecked(&copies, &copies[1..]);
        assert!(found.iter().map(Difference::name).eq(["lag:adopted"]));
        assert!(found[0].is_obstacle());
    }
}
