//! Questions to group coordinators. One on this broker is called directly.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{ListGroupsRequest, OffsetFetchRequest};
use ottla_client::ClientError;
use ottla_coordinator::group::{
    Call, OFFSETS_TOPIC, Request, Response, ShareRequest, ShareResponse,
};
use ottla_runtime::{ReplyPort, timeout};
use ottla_wire::base::{BrokerId, Offset, TopicId, TopicPartition};
use ottla_wire::codec::text;
use ottla_wire::messages::share_offset_tags::{Flag, flagged_request};

use crate::coordinator::coordinator_of;
use crate::group::{GroupsHandle, merge_listings};
use crate::share_state::{Persister, PersisterHost};

pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
const UNAVAILABLE: ClientError = ClientError::Refused(ResponseError::CoordinatorNotAvailable);

/// The way to all coordinators of the cluster.
pub(super) struct Coordinators {
    pub(super) groups: GroupsHandle,
    pub(super) persister: Persister,
}

impl Coordinators {
    pub(super) fn host(&self) -> &PersisterHost {
        self.persister.host()
    }

    /// The names of all share groups.
    pub(super) async fn share_groups(&self) -> Result<Vec<String>, ClientError> {
        let image = self.host().image.load_full();
        let partitions = image.topic(OFFSETS_TOPIC).into_iter().flat_map(|it| &it.partitions);
        let mut names = Vec::new();
        for broker in BTreeSet::from_iter(partitions.map(|it| it.leader)) {
            let listed = self.share_groups_of(broker).await?;
            names.extend(listed.into_iter().map(|it| it.group_id.to_string()));
        }
        Ok(names)
    }

    async fn share_groups_of(&self, broker: BrokerId) -> Result<Vec<ListedGroup>, ClientError> {
        let types = vec![text("share")];
        if broker != self.host().broker_id {
            let request = ListGroupsRequest::default().with_types_filter(types);
            let response = self.host().brokers.call(broker, 5..=5, request, TIMEOUT).await?;
            return ClientError::check(response.error_code).map(|()| response.groups);
        }
        let indexes = GroupsHandle::indexes_to_list(&self.host().image.load(), broker);
        let mut responses = Vec::new();
        for index in indexes {
            let Call { caller, request } = Call::internal(Request::list(&[], &types));
            let (reply, response) = ReplyPort::oneshot();
            self.groups.call_index(index, caller, request, |it| reply.send(Some(it)));
            responses.push(timeout(TIMEOUT, response).await.flatten());
        }
        merge_listings(responses).map_err(ClientError::Refused)
    }

    /// The topics that a share group reads; none if there is no such group.
    pub(super) async fn topics_of(&self, group: &str) -> Result<BTreeSet<TopicId>, ClientError> {
        let Some(broker) = self.coordinator_of(group)? else { return Ok(BTreeSet::new()) };
        if broker != self.host().broker_id {
            let request = flagged_request(group, None, &[Flag::Forwarded, Flag::OnlyTopics]);
            let mut response = self.host().brokers.call(broker, 1..=1, request, TIMEOUT).await?;
            let described = response.groups.pop().ok_or(UNAVAILABLE)?;
            ClientError::check(described.error_code)?;
            return Ok(described.topics.iter().map(|topic| topic.topic_id).collect());
        }
        match self.call(group, Request::Share(group.into(), ShareRequest::ListTopics)).await {
            Some(Response::Share(ShareResponse::Topics(topics))) => match topics {
                Err(ResponseError::GroupIdNotFound) => Ok(BTreeSet::new()),
                topics => topics.map_err(ClientError::Refused),
            },
            _ => Err(UNAVAILABLE),
        }
    }

    /// The offset that a consumer group has committed; 0 if it has none.
    pub(super) async fn committed_offset(
        &self,
        group: &str,
        partition: &TopicPartition,
    ) -> Result<Offset, ClientError> {
        let Some(broker) = self.coordinator_of(group)? else { return Ok(Offset::ZERO) };
        let topic = OffsetFetchRequestTopics::default()
            .with_name(text(&partition.topic).into())
            .with_partition_indexes(vec![partition.partition]);
        let query = OffsetFetchRequestGroup::default()
            .with_group_id(text(group).into())
            .with_topics(Some(vec![topic]));
        let fetched = if broker == self.host().broker_id {
            match self.call(group, Request::Fetch { group: query, stable: false }).await {
                Some(Response::Fetch(fetched)) => fetched,
                _ => return Err(UNAVAILABLE),
            }
        } else {
            let request = OffsetFetchRequest::default().with_groups(vec![query]);
            let mut response = self.host().brokers.call(broker, 8..=9, request, TIMEOUT).await?;
            response.groups.pop().ok_or(UNAVAILABLE)?
        };
        ClientError::check(fetched.error_code)?;
        let found = fetched.topics.iter().flat_map(|topic| &topic.partitions).next();
        Ok(Offset(found.map_or(0, |it| it.committed_offset.max(0))))
    }

    /// `None` if the cluster has never had a group.
    fn coordinator_of(&self, group: &str) -> Result<Option<BrokerId>, ClientError> {
        let image = self.host().image.load();
        let topic = image.topic(OFFSETS_TOPIC);
        topic.map(|_| coordinator_of(&image, OFFSETS_TOPIC, group).ok_or(UNAVAILABLE)).transpose()
    }

    async fn call(&self, group: &str, request: Request) -> Option<Response> {
        let Call { caller, request } = Call::internal(request);
        let (reply, response) = ReplyPort::oneshot();
        let image = self.host().image.load_full();
        self.groups.call(&image, group, caller, request, |it| reply.send(Some(it)));
        timeout(TIMEOUT, response).await.flatten()
    }
}
