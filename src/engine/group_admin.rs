//! Lists, describes and deletes groups with the admin client.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use ottla_client::admin::{self, GroupMember};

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
    /// Fails if a broker does not respond, or the engine has been stopped.
    pub async fn groups(&self) -> Result<Vec<GroupListing>, EngineError> {
        let listed =
            self.shared().at_coordinator(|it| async move { it.list_groups().await }).await?;
        let mut groups = Vec::from_iter(listed.into_iter().map(|group| GroupListing {
            id: group.group_id.to_string(),
            state: group.group_state.to_string(),
            protocol_type: group.protocol_type.to_string(),
        }));
        groups.sort_unstable();
        // While a coordinator moves, both brokers may list its groups.
        groups.dedup_by(|one, other| one.id == other.id);
        Ok(groups)
    }
}

impl Group {
    /// Returns the state and members of a group of any type, both in-process and remote.
    ///
    /// # Errors
    /// Fails if the group does not exist or its coordinator is unavailable.
    pub async fn describe(&self) -> Result<GroupDescription, EngineError> {
        let ids = [self.id().to_owned()];
        let describe = |it: admin::Admin| async move { it.describe_consumer_groups(&ids).await };
        let described = self.shared().at_coordinator(describe).await?.pop();
        match described.ok_or_else(EngineError::unexpected)?.1.map_err(EngineError::refused) {
            Ok(group) => Ok(GroupDescription {
                state: group.state,
                protocol_type: group.protocol_type,
                protocol: group.assignor,
                members: group.members.into_iter().map(GroupMemberDescription::of).collect(),
            }),
            Err(error) if error.code() == ResponseError::GroupIdNotFound => {
                self.describe_other_types().await?.ok_or(error)
            }
            Err(error) => Err(error),
        }
    }

    /// Deletes the group and its committed offsets.
    ///
    /// # Errors
    /// Fails if the group does not exist or has members, or its coordinator is unavailable.
    pub async fn delete(&self) -> Result<(), EngineError> {
        self.shared().at_coordinator(|it| async move { it.delete_group(self.id()).await }).await
    }
}

impl GroupMemberDescription {
    fn of(member: GroupMember) -> Self {
        let GroupMember { id, instance_id, client_id, host, .. } = member;
        let mut assignment: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for partition in member.assignment {
            assignment.entry(partition.topic.to_string()).or_default().push(partition.partition);
        }
        Self { id, instance_id, client_id, host, assignment }
    }
}
