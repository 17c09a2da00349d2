//! Finds the queues of a log, and what they have not finished.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use ottla_config::{
    accepts_dead_letters, copies_to_dead_letters, dead_letter_topic, is_queue, redrive_group,
};
use ottla_coordinator::share_state::ShareKey;
use ottla_log::compaction::Unfinished;
use ottla_metadata::ResourceType;
use ottla_runtime::ReplyPort;
use ottla_wire::base::{Bug, Offset, TopicId, TopicPartition};
use ottla_wire::codec::reason;

use super::coordinators::Coordinators;
use super::originals::Originals;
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
    /// The groups whose dead letters have no copy of their records.
    originals: BTreeMap<String, Originals>,
}

/// Finds what queues wait for. An error is a sentence that names the group.
pub(crate) struct QueueFinder {
    pub(super) coordinators: Coordinators,
}

impl QueueFinder {
    pub(crate) fn new(groups: GroupsHandle, persister: Persister) -> Self {
        Self { coordinators: Coordinators { groups, persister } }
    }

    pub(super) fn host(&self) -> &PersisterHost {
        self.coordinators.host()
    }

    /// Finds the queues of all topics. For topics with `has_delays`, every share group is one. It
    /// fails if any queue does not answer, because that one may have taken on any topic.
    pub(crate) async fn readers(&self, has_delays: bool) -> Result<Readers, String> {
        let image = self.host().image.load_full();
        let queues = image.configs().filter_map(|(resource, settings)| {
            (resource.kind == ResourceType::Group && is_queue(settings)).then_some(&resource.name)
        });
        let mut groups = BTreeSet::from_iter(queues.cloned());
        if has_delays {
            let listed = self.coordinators.share_groups().await;
            groups.extend(listed.map_err(|error| format!("cannot list the groups: {error}"))?);
        }
        let lookups = stream::iter(&groups).map(|group| self.coordinators.topics_of(group));
        let found: Vec<_> = lookups.buffered(CONCURRENCY).collect().await;

        let mut readers = Readers::default();
        let mut of_deleted_groups = BTreeMap::<TopicId, Vec<String>>::new();
        for (group, topics) in groups.iter().zip(found) {
            let topics = topics.map_err(|error| failed(group, error))?;
            let settings = image.group_config(group);
            if let Some(topic) = dead_letter_topic(&settings).and_then(|name| image.topic(name))
                && accepts_dead_letters(&image.topic_config(&topic.name))
                && !Bug::DeadLetterExpires.is_planted()
            {
                let letters =
                    if topics.is_empty() { &mut of_deleted_groups } else { &mut readers.letters };
                letters.entry(topic.id).or_default().push(group.clone());
                if !copies_to_dead_letters(&settings) {
                    readers.originals.insert(group.clone(), Originals::new(group, topic));
                }
            }
            for topic in topics.into_iter().filter(|_| !Bug::WaitingJobExpires.is_planted()) {
                readers.workers.entry(topic).or_default().push(group.clone());
            }
        }
        // Settings outlive their group. Its letters still wait, but must not fill a shared topic.
        for (topic, groups) in of_deleted_groups {
            readers.letters.entry(topic).or_insert(groups);
        }
        Ok(readers)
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
            // A job is finished only after its letter is written, so this order misses none.
            if let Some(originals) = readers.originals.get(group) {
                let named = originals.in_partition(&self.coordinators, topic_id, partition).await;
                all.push(named.map_err(|error| failed(group, error))?);
            }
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
