//! Makes copies writable. A promotion is a failover that first checks that nothing is lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::admin::AbortMarker;
use ottla_client::{ClientError, IsolationLevel};
use ottla_metadata::ApiError;
use ottla_metadata::mirror::{
    AbortedTransaction, CutOver, MirrorChange, MirrorState, MirroredTopic, PromotedTopic,
    Promotion, TopicState,
};
use ottla_runtime::{monotonic_ms, sleep};
use ottla_wire::base::TopicPartition;

use super::local::{Local, partitions_of};
use super::poll::{Discovered, Poller};
use crate::machine::Offsets;
use crate::machine::ends::Readiness;
use crate::machine::filter::compile;
use crate::machine::offsets::Snapshot;
use crate::{abbreviate, groups, refusal};

/// For how long a request waits for the leaders to begin their new epochs.
const LEADER_WAIT_MS: u64 = 3_000;
/// The pause before it asks them again.
const LEADER_BACKOFF: Duration = Duration::from_millis(25);

type Topics = Vec<Arc<MirroredTopic>>;

fn names_in(topics: &Topics, state: TopicState) -> Vec<String> {
    topics.iter().filter(|it| it.state == state).map(|it| it.name.to_string()).collect()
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

    pub(super) async fn promote(&self, patterns: &[String]) -> Result<Promotion, ApiError> {
        match self.mirror()?.state {
            MirrorState::Running => {}
            MirrorState::Paused => {
                return Err(refusal(format!("mirror {} is paused: resume it first", self.name)));
            }
            MirrorState::Promoted => return self.fail_over(patterns).await,
        }
        let discovered = self.discover().await.map_err(|error| {
            ApiError::new(error.code, format!("{error}; only a failover needs no source"))
        })?;
        let topics = self.choose(patterns)?;
        let stopped = names_in(&topics, TopicState::Stopped);
        if !stopped.is_empty() {
            return Err(refusal(format!(
                "stopped topics cannot catch up: {}; fail them over, or delete them",
                abbreviate(&stopped)
            )));
        }
        let mut checked = self.check(&discovered, &topics).await.unwrap_or_else(|error| {
            Promotion { waiting_for: vec![error.to_string()], ..Promotion::default() }
        });
        let gaps = topics.iter().filter_map(|it| Some((&it.name, it.reason.as_ref()?)));
        checked.warnings.extend(gaps.map(|(name, gap)| format!("topic {name}: {gap}")));
        for skipped in &self.state.borrow().skipped {
            let sentence = format!("topic {} is not copied: {}", skipped.name, skipped.reason);
            // The source may have given a chosen topic more partitions than its copy has.
            if topics.iter().any(|it| *it.name == *skipped.name && it.state.is_copy()) {
                checked.waiting_for.push(sentence);
            } else if patterns.is_empty() {
                checked.warnings.push(sentence);
            }
        }
        if !checked.waiting_for.is_empty() {
            return Ok(checked);
        }
        Ok(Promotion { warnings: checked.warnings, ..self.end_copies(&topics, patterns).await? })
    }

    /// Says what prevents the promotion of `topics`. If nothing does, applies the last offsets.
    async fn check(&self, discovered: &Discovered, topics: &Topics) -> Result<Promotion, ApiError> {
        let Discovered { source, brokers, .. } = discovered;
        let copies = topics.iter().filter(|it| it.state.is_copy());
        let partitions = partitions_of(&self.local.host.image(), copies);
        let source_before = self.read_ends(source, &partitions).await;
        let idle_at_ms = self.state.borrow().ends.idle_at_ms(&partitions);
        sleep(Duration::from_millis(idle_at_ms.saturating_sub(monotonic_ms()))).await;

        let read_at_ms = monotonic_ms();
        let is_wanted = |at: &TopicPartition| partitions.binary_search(at).is_ok();
        let read = groups::read_source(source, brokers, &is_wanted).await?;
        let readiness = Readiness {
            source_before,
            source: self.read_ends(source, &partitions).await,
            high_watermarks: self.local.ends(&partitions, IsolationLevel::ReadUncommitted).await,
            stable: self.local.ends(&partitions, IsolationLevel::ReadCommitted).await,
        };
        let mut waiting_for = readiness.obstacles(&partitions);
        waiting_for.extend(read.error.map(|error| error.to_string()));
        if !waiting_for.is_empty() {
            return Ok(Promotion { waiting_for, ..Promotion::default() });
        }

        self.state.borrow_mut().groups.extend(read.groups.iter().map(|group| group.id.clone()));
        let snapshot = Snapshot { read_at_ms, groups: read.groups, ends: readiness.source };
        let differing = self.apply(&snapshot).await?;
        let active = snapshot.groups.iter().map(|group| async move {
            groups::is_active(source, group).await.then(|| group.id.clone())
        });
        let active: Vec<_> = join_all(active).await.into_iter().flatten().collect();
        let warnings = [
            ("groups still have members at the source", active),
            ("groups keep the offsets that they have in this cluster", differing),
        ];
        let warnings = warnings.into_iter().filter(|(_, ids)| !ids.is_empty());
        let warnings = warnings.map(|(what, ids)| format!("{what}: {}", abbreviate(&ids)));
        Ok(Promotion { warnings: warnings.collect(), ..Promotion::default() })
    }

    pub(super) async fn fail_over(&self, patterns: &[String]) -> Result<Promotion, ApiError> {
        self.end_copies(&self.choose(patterns)?, patterns).await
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
