//! The methods of the consumer handle that supervised consumers and tables build on.

use std::collections::{BTreeMap, BTreeSet};

use ottla_runtime::tell;
use ottla_wire::base::{Offset, TopicPartition};
use tokio::sync::oneshot;

use super::commit::Committer;
use super::messages::End;
use super::{Consumer, ConsumerError, Offsets, group};
use crate::cluster::Cluster;
use crate::{ConsumerRecord, Identity, Position, SeekTo};

impl Consumer {
    /// Waits for records, and returns them with their [`topic_tag`](Self::topic_tag). With a
    /// `limit` of 0 it takes none, but still lets the group rebalance.
    pub(crate) async fn poll_at_most(
        &self,
        limit: usize,
    ) -> Result<(Vec<ConsumerRecord>, Option<String>), ConsumerError> {
        let (limit, mut tag) = (limit.min(self.max_poll_records), None);
        let records = self.read(limit, None, |state| tag = state.topic_tag()).await?;
        Ok((records, tag))
    }

    /// The metadata that ties a commit to the id of the one topic that this consumer reads now.
    pub(crate) fn topic_tag(&self) -> Option<String> {
        self.shared.lock().topic_tag()
    }

    /// The known positions; none while the assignment changes.
    pub(crate) fn positions(&self) -> BTreeMap<TopicPartition, Position> {
        let state = self.shared.lock();
        if state.changing_assignment { BTreeMap::new() } else { state.fetcher.positions() }
    }

    /// Adds a partition to a manual assignment, at an offset or else at its beginning.
    pub(crate) fn assign_at(&self, partition: &TopicPartition, from: Option<Offset>) {
        self.change(|state| {
            let all: BTreeSet<_> = state.fetcher.assignment().chain([partition]).cloned().collect();
            state.fetcher.assign(&all, false);
            match from {
                Some(offset) => state.fetcher.seek(partition, Position::at(offset)),
                None => state.fetcher.seek_to(partition, SeekTo::Beginning),
            };
        });
    }

    /// Gives later commits a retention of their own, which only the classic protocol allows. Such a
    /// commit has no leader epoch and no topic id, so it also applies to a recreated topic.
    #[doc(hidden)]
    pub fn set_offset_retention(&self, retention_ms: Option<i64>) {
        self.shared.lock().offset_retention_ms = retention_ms.filter(|_| self.is_classic);
    }

    /// Commits offsets in the generation of `member`, even if a later one has begun.
    #[doc(hidden)]
    pub async fn commit_as(&self, member: Identity, offsets: Offsets) -> Result<(), ConsumerError> {
        let group = self.group.clone().ok_or(ConsumerError::NoGroup)?;
        let (shared, topic_ids) = (self.shared.clone(), self.shared.lock().fetcher.topic_ids());
        self.run_lookup(async move |cluster| {
            let (is_former_member, identity) = (member.generation < 0, member);
            let committer =
                Committer { shared, cluster, group, identity, is_former_member, topic_ids };
            Ok(committer.commit(&offsets).await)
        })
        .await?
    }

    /// Like [`close`](Self::close), but also leaves the group if the actor has died, so that the
    /// group need not wait for its session to time out.
    #[doc(hidden)]
    pub async fn shut_down(&self) {
        let (sender, done) = oneshot::channel();
        tell(&*self.actor, End(sender));
        if done.await.is_err()
            && let (Some(id), Some(member)) = (&self.group, self.group_metadata())
            && (member.instance_id.is_none() || !self.is_classic)
        {
            group::leave(&Cluster::new(self.client.clone()), id, &member, self.is_classic).await;
        }
    }
}
