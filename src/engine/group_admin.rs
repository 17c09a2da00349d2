//! Group administration: list, describe and delete.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{DeleteGroupsRequest, DescribeGroupsRequest, ListGroupsRequest};
use kafka_protocol::protocol::Request;
use ottla_client::machine::assignor::protocol::{PROTOCOL_TYPE, decode_assignment};
use ottla_client::{ClientError, Route};
use ottla_metadata::acl::{Operation, Resource};
use ottla_wire::base::BrokerId;

use super::group::{COORDINATOR_TIMEOUT, is_coordinator_error};
use super::routing::{Retry, Router};
use super::{Admin, EngineError, Group};

/// One entry in the list of groups.
///
/// ```
/// # use ottla::{Batch, Engine, GroupListing, Offset};
/// # use std::collections::BTreeMap;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// engine.topic("orders").append(Batch::value("one espresso")).await?;
/// engine.group("billing").commit("orders", &BTreeMap::from([(0, Offset(1))])).await?;
/// let groups: Vec<GroupListing> = engine.admin().groups().await?;
/// assert_eq!((&*groups[0].id, &*groups[0].state), ("billing", "Empty"));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupListing {
    /// The group id.
    pub id: String,
    /// The group state, as Kafka names it: `Empty`, `PreparingRebalance`, `CompletingRebalance`,
    /// `Assigning`, `Reconciling`, `NotReady`, `Stable`.
    pub state: String,
    /// The protocol type, such as `consumer`; empty for a group that has only committed offsets.
    pub protocol_type: String,
}

/// A group with its members.
///
/// ```
/// # use ottla::{Batch, Engine, ErrorCode, GroupDescription, Offset};
/// # use std::collections::BTreeMap;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// engine.topic("orders").append(Batch::value("one espresso")).await?;
/// let billing = engine.group("billing");
/// assert_eq!(billing.describe().await.unwrap_err().code(), ErrorCode::GroupIdNotFound);
/// billing.commit("orders", &BTreeMap::from([(0, Offset(1))])).await?;
/// let described: GroupDescription = billing.describe().await?;
/// assert_eq!((&*described.state, described.members.len()), ("Empty", 0));
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    /// The group state, as Kafka names it: `Empty`, `PreparingRebalance`, `CompletingRebalance`,
    /// `Assigning`, `Reconciling`, `NotReady`, `Stable`.
    pub state: String,
    /// The protocol type, such as `consumer`, `share` or `streams`.
    pub protocol_type: String,
    /// The assignor that the members chose; empty for a classic group that is not stable.
    pub protocol: String,
    /// The group's members.
    pub members: Vec<GroupMemberDescription>,
}

/// A member of a group.
///
/// ```no_run
/// # use ottla::{Engine, GroupMemberDescription};
/// # async fn of(engine: Engine) -> Result<(), Box<dyn std::error::Error>> {
/// let members: Vec<GroupMemberDescription> = engine.group("billing").describe().await?.members;
/// for member in members {
///     println!("{} reads {:?}", member.client_id, member.assignment);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMemberDescription {
    /// The member id, assigned by the coordinator.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The member's host; `in-process` for a member in the coordinator's own process.
    pub host: String,
    /// The assigned partitions by topic; empty while a classic group rebalances.
    pub assignment: BTreeMap<String, Vec<i32>>,
}

impl Admin {
    /// Lists all groups, sorted by id. In a cluster, these are the groups of all brokers.
    ///
    /// # Errors
    /// Fails if a coordinator is unavailable or still loading, or the engine has been stopped.
    pub async fn groups(&self) -> Result<Vec<GroupListing>, EngineError> {
        let listed = match self.shared().router() {
            Some(router) => self.cluster_groups(router).await?,
            None => self.groups_of(self.shared().node()?.broker_id).await?,
        };
        let mut groups: Vec<GroupListing> = listed
            .into_iter()
            .map(|group| GroupListing {
                id: group.group_id.to_string(),
                state: group.group_state.to_string(),
                protocol_type: group.protocol_type.to_string(),
            })
            .collect();
        let may_describe = |it: Resource<'_>| self.shared().may(Operation::Describe, it);
        if !may_describe(Resource::CLUSTER) {
            groups.retain(|group| may_describe(Resource::group(&group.id)));
        }
        groups.sort_unstable();
        // While a coordinator moves, both brokers may list its groups.
        groups.dedup_by(|one, other| one.id == other.id);
        Ok(groups)
    }

    async fn cluster_groups(&self, router: &Router) -> Result<Vec<ListedGroup>, EngineError> {
        let mut retry = Retry::new(COORDINATOR_TIMEOUT);
        loop {
            let attempt = router.at_coordinators(|brokers: BTreeSet<BrokerId>| {
                try_join_all(brokers.into_iter().map(|broker| self.groups_of(broker)))
            });
            let error = match tokio::time::timeout_at(retry.deadline(), attempt).await {
                Ok(Ok(listed)) => return Ok(listed.concat()),
                Ok(Err(error)) => error,
                Err(_) => {
                    EngineError::Refused { code: ResponseError::RequestTimedOut, message: None }
                }
            };
            self.shared().node()?;
            if !error.is_retriable() || !retry.back_off().await {
                return Err(error);
            }
        }
    }

    async fn groups_of(&self, broker: BrokerId) -> Result<Vec<ListedGroup>, EngineError> {
        let response =
            self.shared().ask(Route::Broker(broker), ListGroupsRequest::default()).await?;
        EngineError::check(response.error_code, None)?;
        Ok(response.groups)
    }
}

impl Group {
    /// Returns the state and members of a group of any type, both in-process and remote.
    ///
    /// # Errors
    /// Fails if the group does not exist or its coordinator is unavailable.
    pub async fn describe(&self) -> Result<GroupDescription, EngineError> {
        match self.describe_classic().await {
            Err(error) if error.code() == ResponseError::GroupIdNotFound => {
                self.describe_other_types().await?.ok_or(error)
            }
            result => result,
        }
    }

    pub(super) async fn describe_classic(&self) -> Result<GroupDescription, EngineError> {
        let request = DescribeGroupsRequest::default().with_groups(vec![self.wire_id()]);
        let response =
            self.ask(Operation::Describe, request, |it| Some(it.groups.first()?.error_code));
        let group = response.await?.groups.pop().ok_or_else(EngineError::unexpected)?;
        EngineError::check(group.error_code, group.error_message.as_deref())?;
        Ok(GroupDescription::of(group))
    }

    /// Deletes the group and its committed offsets.
    ///
    /// # Errors
    /// Fails if the group does not exist or has members, or its coordinator is unavailable.
    pub async fn delete(&self) -> Result<(), EngineError> {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![self.wire_id()]);
        let response =
            self.ask(Operation::Delete, request, |it| Some(it.results.first()?.error_code));
        let result = response.await?.results.pop().ok_or_else(EngineError::unexpected)?;
        EngineError::check(result.error_code, None)?;
        // Another broker logs the deletion too, but does not know the engine's principal.
        if self.shared().router().is_some_and(|it| it.remote_coordinator(self.id()).is_some()) {
            self.shared().requester().deleted_group(self.id());
        }
        Ok(())
    }

    /// Sends an administrative request that needs `operation` on the group. `code` finds the error
    /// code in a response, so that the request is retried while the coordinator loads or moves.
    pub(super) async fn ask<R>(
        &self,
        operation: Operation,
        request: R,
        code: fn(&R::Response) -> Option<i16>,
    ) -> Result<R::Response, EngineError>
    where
        R: Request<Response: Send + 'static> + Clone + Send + 'static,
    {
        self.shared().check(operation, Resource::group(self.id()))?;
        self.ensure_coordinator().await?;
        let admin = self.shared().admin_client().await?;
        let route = Route::Coordinator(self.id().to_owned());
        let retried =
            move |it: &R::Response| code(it).filter(|it| is_coordinator_error(*it)).unwrap_or(0);
        let response = admin.request_with(route, i16::MAX, move |_| request.clone(), retried).await;
        response.map_err(|error| match error {
            ClientError::TimedOut | ClientError::Connect { .. } => EngineError::no_coordinator(),
            error => self.shared().request_error(&error),
        })
    }
}

impl GroupDescription {
    fn of(group: DescribedGroup) -> Self {
        let consumers = &*group.protocol_type == PROTOCOL_TYPE;
        let members = group.members.into_iter();
        Self {
            state: group.group_state.to_string(),
            protocol_type: group.protocol_type.to_string(),
            protocol: group.protocol_data.to_string(),
            members: members.map(|m| GroupMemberDescription::of(m, consumers)).collect(),
        }
    }
}

impl GroupMemberDescription {
    fn of(member: DescribedGroupMember, consumer: bool) -> Self {
        let mut assignment: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        // Assignments of other protocol types are opaque.
        let bytes = member.member_assignment;
        let readable = consumer && !bytes.is_empty();
        let assigned = if readable { decode_assignment(&bytes).ok() } else { None };
        for partition in assigned.into_iter().flatten() {
            assignment.entry(partition.topic.to_string()).or_default().push(partition.partition);
        }
        Self {
            id: member.member_id.to_string(),
            instance_id: member.group_instance_id.map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            assignment,
        }
    }
}
