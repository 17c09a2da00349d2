//! Finds the queues of a log, and what they have not finished.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use ottla_config::{accepts_dead_letters, dead_letter_topic, is_queue, redrive_group};
use ottla_coordinator::share_state::ShareKey;
use ottla_log::compaction::Unfinished;
use ottla_metadata::ResourceType;
use ottla_runtime::ReplyPort;
use ottla_wire::base::{Bug, Offset, TopicId, TopicPartition};
use ottla_wire::codec::reason;
use parking_lot::Mutex;

use super::coordinators::Coordinators;
use crate::group::GroupsHandle;
use crate::share_state::{Persister, PersisterHost};

/// The groups that are asked for their topics at a time.
const CONCURRENCY: usize = 16;

/// The groups for which retention waits, at one moment.
#[derive(Default)]
pub(crate) struct Readers {
    /// The groups that take their jobs from each topic.
    workers: BTreeMap<TopicId, Vec<String>>,
    /// The groups that write their dead letters to each topic.
    letters: BTreeMap<TopicId, Vec<String>>,
}

/// Finds what queues wait for. An error is a sentence that names the group.
pub(crate) struct QueueFinder {
    pub(super) coordinators: Coordinators,
    /// The topics of each group when it last answered. While its coordinator is away, only their
    /// retention has to wait.
    known_topics: Mutex<BTreeMap<String, BTreeSet<TopicId>>>,
}

impl QueueFinder {
    pub(crate) fn new(groups: GroupsHandle, persister: Persister) -> Self {
        Self { coordinators: Coordinators { groups, persister }, known_topics: Mutex::default() }
    }

    pub(super) fn host(&self) -> &PersisterHost {
        self.coordinators.host()
    }

    /// Finds the queues of all topics. For topics with `has_delays`, every share group is one.
    pub(crate) async fn readers(&self, has_delays: bool) -> Result<Readers, String> {
        let image = self.host().image.load_full();
        let (mut readers, mut groups) = (Readers::default(), BTreeSet::new());
        for (resource, settings) in image.configs() {
            if resource.kind != ResourceType::Group || !is_queue(settings) {
                continue;
            }
            groups.insert(resource.name.clone());
            if let Some(topic) = dead_letter_topic(settings).and_then(|name| image.topic(name))
                && accepts_dead_letters(&image.topic_config(&topic.name))
                && !Bug::DeadLetterExpires.is_planted()
            {
                readers.letters.entry(topic.id).or_default().push(resource.name.clone());
            }
        }
        if has_delays {
            let listed = self.coordinators.share_groups().await;
            groups.extend(listed.map_err(|error| format!("cannot list the groups: {error}"))?);
        }
        if Bug::WaitingJobExpires.is_planted() {
            return Ok(readers);
        }
        let lookups = stream::iter(groups).map(|group| self.topics_of(group));
        for found in lookups.buffered(CONCURRENCY).collect::<Vec<_>>().await {
            let (group, topics) = found?;
            for topic in topics {
                readers.workers.entry(topic).or_default().push(group.clone());
            }
        }
        Ok(readers)
    }

    async fn topics_of(&self, group: String) -> Result<(String, BTreeSet<TopicId>), String> {
        let found = self.coordinators.topics_of(&group).await;
        let mut known = self.known_topics.lock();
        let topics = match found {
            Ok(topics) => {
                // Only the names in the metadata are bounded.
                if is_queue(&self.host().image.load().group_config(&group)) {
                    known.insert(group.clone(), topics.clone());
                }
                topics
            }
            Err(error) => known.get(&group).cloned().ok_or_else(|| failed(&group, error))?,
        };
        Ok((group, topics))
    }

    /// The offsets of a partition that `readers` wait for; `None` if none of them concerns it.
    pub(crate) async fn unfinished(
        &self,
        readers: &Readers,
        topic_id: TopicId,
        partition: &TopicPartition,
    ) -> Result<Option<Unfinished>, String> {
        let mut all = Vec::new();
        for group in readers.workers.get(&topic_id).into_iter().flatten() {
            let key =
                ShareKey { group: group.as_str().into(), topic_id, partition: partition.partition };
            all.push(self.unfinished_jobs(&key).await?);
        }
        for group in readers.letters.get(&topic_id).into_iter().flatten() {
            let position = redrive_group(group);
            let redriven = self.coordinators.committed_offset(&position, partition).await;
            all.push(Unfinished::starting_at(redriven.map_err(|error| failed(&position, error))?));
        }
        Ok(all.into_iter().reduce(Unfinished::union))
    }

    async fn unfinished_jobs(&self, key: &ShareKey) -> Result<Unfinished, String> {
        let persister = &self.coordinators.persister;
        let (reply, summary) = ReplyPort::oneshot();
        persister.summary(key, |summary| reply.send(summary));
        let summary = summary.await.map_err(|error| failed(&key.group, reason(error)))?;
        // A group that has not started in a partition may start at its first record.
        if summary.start_offset == Offset::NONE || summary.finished == 0 {
            return Ok(Unfinished::starting_at(summary.start_offset.max(Offset::ZERO)));
        }
        let progress = persister.progress(key).await;
        let progress = progress.map_err(|error| failed(&key.group, reason(error)))?;
        Ok(Unfinished::except(progress.start_offset().max(Offset::ZERO), progress.finished()))
    }
}

fn failed(group: &str, cause: impl std::fmt::Display) -> String {
    format!("cannot read the progress of the group {group}: {cause}")
}
