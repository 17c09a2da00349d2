//! Group administration: list, describe and delete.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use ottla_client::machine::assignor::protocol::{PROTOCOL_TYPE, decode_assignment};
use ottla_coordinator::group::{Request, Response};
use ottla_metadata::acl::{Operation, Resource};
use tokio::sync::oneshot;

use super::group::{COORDINATOR_TIMEOUT, caller};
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
            None => self.local_groups().await?,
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
            let attempt = async { tokio::try_join!(self.local_groups(), router.list_groups()) };
            let error = match tokio::time::timeout_at(retry.deadline(), attempt).await {
                Ok(Ok((local, remote))) => return Ok([local, remote].concat()),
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

    async fn local_groups(&self) -> Result<Vec<ListedGroup>, EngineError> {
        let caller = caller(self.shared());
        let (sender, receiver) = oneshot::channel();
        // The send result is ignored because the caller may have stopped waiting.
        let done = move |listed| drop(sender.send(listed));
        self.shared().node()?.groups.list(caller, Vec::new(), Vec::new(), done);
        let listed = receiver.await.map_err(|_| EngineError::Stopped)?;
        listed.map_err(|code| EngineError::Refused { code, message: None })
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
        let response = self.call(&Request::Describe(self.id().into())).await?;
        let Response::Describe(group) = response else { return Err(EngineError::unexpected()) };
        EngineError::check(group.error_code, group.error_message.as_deref())?;
        Ok(GroupDescription::of(group))
    }

    /// Deletes the group and its committed offsets.
    ///
    /// # Errors
    /// Fails if the group does not exist or has members, or its coordinator is unavailable.
    pub async fn delete(&self) -> Result<(), EngineError> {
        let response = self.call(&Request::Delete(self.id().into())).await?;
        let Response::Delete(result) = response else { return Err(EngineError::unexpected()) };
        result.map_err(|code| EngineError::Refused { code, message: None })?;
        self.shared().requester().deleted_group(self.id());
        Ok(())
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
