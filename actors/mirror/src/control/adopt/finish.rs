//! Takes the adoptions of a mirror through their steps. Each can be repeated, by any controller.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ottla_client::{ClientError, IsolationLevel, Route};
use ottla_metadata::mirror::{
    Adoption, AdoptionStep, MirrorChange, MirrorRequest, MirroredTopic, QueueSettings,
    TruncatedReplica,
};
use ottla_metadata::{ApiError, SCHEMAS, TopicImage};
use ottla_runtime::sleep;
use ottla_wire::base::TopicPartition;
use tokio::sync::OnceCell;

use super::{CONCURRENT_TOPICS, epochs_of, live_replicas};
use crate::control::local::{Local, partitions_of};
use crate::groups;
use crate::machine::offsets::{Group, Position};
use crate::refusal;

/// The pause between two looks for work, and after a step has failed.
const PAUSE: Duration = Duration::from_millis(250);
const BACKOFF: Duration = Duration::from_secs(1);

/// This cluster's groups, which are read once for all topics of a round.
type Groups = OnceCell<Vec<Group>>;

impl Local {
    /// Runs for as long as this broker controls the mirror.
    pub(in crate::control) async fn finish_adoptions(self: Rc<Self>, mirror: String) {
        loop {
            let image = self.host.image();
            let groups = Groups::new();
            let topics = image.topics_of_mirror(&mirror).filter(|it| it.adoption.is_some());
            let steps = topics.map(|entry| Box::pin(self.try_to_finish(entry, &groups)));
            let results: Vec<_> =
                stream::iter(steps).buffer_unordered(CONCURRENT_TOPICS).collect().await;
            sleep(if results.contains(&false) { BACKOFF } else { PAUSE }).await;
        }
    }

    /// A topic that has gone offline is truncated at once, however long others take to be saved.
    async fn try_to_finish(&self, entry: &Arc<MirroredTopic>, groups: &Groups) -> bool {
        if !Box::pin(self.advance_adoption(entry, groups)).await {
            return false;
        }
        let image = self.host.image();
        match image.mirrored_topic(entry.id).filter(|it| it.adoption.is_some()) {
            Some(next) => Box::pin(self.advance_adoption(next, groups)).await,
            None => true,
        }
    }

    /// Does the work of one step, and records the result. Returns whether it has succeeded.
    async fn advance_adoption(&self, entry: &Arc<MirroredTopic>, groups: &Groups) -> bool {
        let image = self.host.image();
        let current = image.topic_by_id(entry.id).filter(|_| self.is_current(entry));
        let Some((topic, adoption)) = current.zip(entry.adoption.as_ref()) else { return false };
        let record =
            |step| self.host.change(MirrorChange::Adopt { topic: Arc::clone(entry), step });
        let done = async {
            let step = match adoption.is_truncating {
                true => self.truncate_replicas(topic).await?,
                false => self.prepare(entry, topic, adoption, groups).await?,
            };
            if matches!(step, AdoptionStep::Replace) {
                tracing::info!(topic = %topic.name, "an adopted topic is copied in full");
            }
            record(step).await
        };
        let Err(error) = done.await else { return true };
        let why = error.to_string();
        if !entry.reason.as_ref().is_some_and(|it| it.ends_with(&why)) {
            tracing::info!(topic = %topic.name, reason = why, "the adoption of a topic waits");
            // The next round records it if this fails.
            _ = record(AdoptionStep::Wait(why)).await;
        }
        false
    }

    /// Whether no failover and no other controller has moved the adoption on.
    fn is_current(&self, entry: &MirroredTopic) -> bool {
        let image = self.host.image();
        self.host.has_lease()
            && image.mirrored_topic(entry.id).is_some_and(|it| it.adoption == entry.adoption)
    }

    /// Saves the records that only this cluster has, and moves the groups back to the forks.
    async fn prepare(
        &self,
        entry: &Arc<MirroredTopic>,
        topic: &TopicImage,
        adoption: &Adoption,
        groups: &Groups,
    ) -> Result<AdoptionStep, ApiError> {
        // A leader that responds in the new epoch has committed its last record.
        let partitions = partitions_of(&self.host.image(), [entry]);
        let ends = self.ends(&partitions, IsolationLevel::ReadUncommitted).await;
        if let Some(silent) = partitions.iter().find(|at| !ends.contains_key(*at)) {
            return Err(refusal(format!("{silent} is unavailable")));
        }
        let mut must_truncate = false;
        for (log, fork) in self.open_logs(topic).await?.iter().zip(&adoption.forks) {
            self.save_tail(topic, log, fork, &adoption.saved_as).await?;
            must_truncate |= log.bounds.end > fork.common_end || fork.restart_at.is_some();
        }
        let groups = groups.get_or_try_init(|| self.read_groups()).await;
        for group in groups.map_err(|error| refusal(format!("groups cannot be read: {error}")))? {
            // A member would go on after the old tail, and so skip the source's records there.
            if !self.rewind_group(entry, adoption, group).await? && must_truncate {
                return Err(refusal(format!("group {} has members here: stop them", group.id)));
            }
        }
        // The registry reads its topic again only if that has a new id.
        if adoption.is_replaced || must_truncate && *topic.name == *SCHEMAS {
            Ok(AdoptionStep::Replace)
        } else if must_truncate {
            live_replicas(&self.host.image(), topic).map(|_| AdoptionStep::Truncate)
        } else {
            Ok(AdoptionStep::Finish(epochs_of(topic)))
        }
    }

    pub(super) async fn read_groups(&self) -> Result<Vec<Group>, ClientError> {
        let (listed, error) = groups::list(&self.admin, &self.brokers()).await;
        error.map_or(Ok(()), Err)?;
        let mut all = Vec::from_iter(listed.into_values());
        // An adoption that waits for members may be given up, so it must move no idle group first.
        all.sort_by_key(|it| !it.is_active());
        let mut fetched = groups::read_local(&self.admin, &all).await;
        for group in &mut all {
            group.positions = fetched.remove(&group.id).ok_or(ClientError::NotKnown)??.positions;
        }
        Ok(all)
    }

    /// Limits the positions of `group` to the common records. If the source has the group, they
    /// are marked as copies, for its own to replace. Returns false if the group has members.
    async fn rewind_group(
        &self,
        entry: &MirroredTopic,
        adoption: &Adoption,
        group: &Group,
    ) -> Result<bool, ApiError> {
        if group.positions.keys().all(|at| at.topic != entry.name) {
            return Ok(true);
        }
        let failed = |error| refusal(format!("group {} cannot be moved back: {error}", group.id));
        let mut fetched = groups::read_local(&self.admin, std::slice::from_ref(group)).await;
        let fetched = fetched.remove(&group.id).unwrap_or(Err(ClientError::NotKnown));
        let mut positions = fetched.map_err(failed)?.positions;
        positions.retain(|at, _| at.topic == entry.name);
        for (fork, index) in adoption.forks.iter().zip(0..) {
            let at = TopicPartition::new(entry.name.clone(), index);
            let Some(position) = positions.get_mut(&at) else { continue };
            match fork.restart_at {
                Some(start) => *position = Position { offset: start.0, ..Position::default() },
                None => position.truncate(fork.common_end.0),
            }
        }
        if !self.is_current(entry) {
            return Err(failed(ClientError::NotKnown));
        }
        let is_copy = !adoption.local_groups.contains(&group.id);
        if group.is_share && is_copy {
            // A setting that the source has dropped since the fork is then dropped here too.
            let settings = QueueSettings {
                mirror: entry.mirror.clone(),
                group: group.id.clone(),
                settings: Arc::unwrap_or_clone(self.host.image().group_config(&group.id)),
            };
            self.host.change(MirrorChange::SyncQueue(Arc::new(settings))).await?;
        }
        groups::write_as(&self.admin, group, &positions, is_copy).await.map_err(failed)
    }

    async fn truncate_replicas(&self, topic: &TopicImage) -> Result<AdoptionStep, ApiError> {
        let request = MirrorRequest::Truncate { topic: topic.name.to_string() };
        for broker in live_replicas(&self.host.image(), topic)? {
            let call = self.admin.operation(Route::Broker(broker), MirrorRequest::TAG, &request);
            let done: Vec<TruncatedReplica> =
                call.await.ok().and_then(Result::ok).unwrap_or_default();
            if done.iter().any(|it| it.is_compacted) {
                return Ok(AdoptionStep::Replace);
            }
            for (state, index) in topic.partitions.iter().zip(0..) {
                let epoch = done.iter().find(|it| it.partition == index).map(|it| it.leader_epoch);
                if state.replicas.contains(&broker) && epoch != Some(state.leader_epoch.0) {
                    return Err(refusal(format!("broker {broker} has yet to truncate its logs")));
                }
            }
        }
        Ok(AdoptionStep::Finish(epochs_of(topic)))
    }
}
