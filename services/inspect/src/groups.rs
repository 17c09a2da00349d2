//! Describes groups of all four types in one form.

use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    FindCoordinatorRequest, FindCoordinatorResponse, ShareGroupDescribeRequest,
    ShareGroupDescribeResponse, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
    streams_group_describe_response as streams,
};
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::{GroupDescription, GroupMember, Node, Refusal};
use ottla_client::{Admin, ClientError, Route};
pub use ottla_coordinator::group::GroupType;
use ottla_wire::base::TopicPartition;
use ottla_wire::codec::text;

use crate::hidden::is_denial;

/// A coordinator's answer about a group. The outer error means that there was none.
pub type Answer<T> = Result<Result<T, Refusal>, ClientError>;

/// The groups that are asked about at a time, so that other clients wait behind few requests.
pub(crate) const GROUPS_PER_PAGE: usize = 200;

/// The error for a response that lacks the requested group.
pub(crate) const MISSING: ClientError = ClientError::Refused(ResponseError::UnknownServerError);

/// The type of a described group.
pub fn type_of(group: &GroupDescription) -> GroupType {
    group.epoch.map_or(GroupType::Classic, |_| type_named(&group.protocol_type))
}

/// Whether Ottla's connector workers use the group to share tasks. It reads no records, so it has
/// no lag. The brokers' group is also known by its id, because a rebalance hides the assignor.
pub fn is_of_connect_workers(group: &GroupDescription) -> bool {
    group.id == "__connect" || group.assignor == "ottla-connect"
}

/// Parses the type in a listing. Old brokers report none, and have only classic groups.
pub fn type_named(name: &str) -> GroupType {
    GroupType::ALL.into_iter().find(|it| it.name().eq_ignore_ascii_case(name)).unwrap_or_default()
}

/// Whether a description says that there is no such group.
pub(crate) fn is_absent(found: &Result<GroupDescription, Refusal>) -> bool {
    match found {
        Ok(group) => group.state == "Dead",
        Err(refusal) => refusal.error == ResponseError::GroupIdNotFound,
    }
}

/// Describes groups of any type, each with its own result.
pub async fn describe(
    admin: &Admin,
    ids: &[String],
) -> Result<Vec<(String, Result<GroupDescription, Refusal>)>, ClientError> {
    let mut all = admin.describe_consumer_groups(ids).await?;
    for kind in [GroupType::Share, GroupType::Streams] {
        for (id, found) in all.iter_mut().filter(|(_, found)| is_absent(found)) {
            match describe_as(admin, id, kind).await {
                Err(ClientError::Unsupported { .. }) => {}
                Ok(Err(refusal)) if refusal.error == ResponseError::UnsupportedVersion => {}
                Ok(other) if is_absent(&other) => {}
                other => *found = other?,
            }
        }
    }
    Ok(all)
}

/// The result of [`describe_listed`].
#[derive(Debug, Default)]
pub struct Described {
    /// The groups that were described.
    pub groups: Vec<GroupDescription>,
    /// The ids of those that the caller may list, but not describe. Describe on the cluster lists
    /// all groups.
    pub hidden: Vec<String>,
}

/// Describes listed groups, omitting those that were deleted since.
pub async fn describe_listed(
    admin: &Admin,
    listed: &[ListedGroup],
) -> Result<Described, ClientError> {
    let mut all = Described::default();
    for page in listed.chunks(GROUPS_PER_PAGE) {
        let each =
            page.iter().map(|it| describe_as(admin, &it.group_id, type_named(&it.group_type)));
        for (listed, found) in page.iter().zip(join_all(each).await) {
            // Either the lookup of the coordinator or the coordinator itself denies the request.
            let is_hidden = match &found {
                Ok(Ok(_)) => false,
                Ok(Err(refusal)) => is_denial(&ClientError::Refused(refusal.error)),
                Err(error) => is_denial(error),
            };
            match is_hidden {
                true => all.hidden.push(listed.group_id.to_string()),
                false => all.groups.extend(found?.ok()),
            }
        }
    }
    Ok(all)
}

/// Describes a group whose type is known.
pub async fn describe_as(admin: &Admin, id: &str, kind: GroupType) -> Answer<GroupDescription> {
    match kind {
        GroupType::Classic | GroupType::Consumer => {
            Ok(admin.describe_consumer_groups(&[id.to_owned()]).await?.pop().ok_or(MISSING)?.1)
        }
        GroupType::Share => describe_share(admin, id).await,
        GroupType::Streams => Ok(match describe_streams(admin, id).await? {
            Ok(group) => Ok(of_streams(&group, coordinator(admin, id).await?)),
            Err(refusal) => Err(refusal),
        }),
    }
}

/// Finds the coordinator of a group.
pub async fn coordinator(admin: &Admin, id: &str) -> Result<Node, ClientError> {
    /// The last version that asks for a single key.
    const UNBATCHED: i16 = 3;
    let request = FindCoordinatorRequest::default().with_key(text(id));
    let code = |response: &FindCoordinatorResponse| response.error_code;
    let found = admin.request_with(Route::Any, UNBATCHED, move |_| request.clone(), code).await?;
    check(found.error_code, None).map_err(|refusal| ClientError::Refused(refusal.error))?;
    let port = u16::try_from(found.port).unwrap_or_default();
    Ok(Node { id: found.node_id.0, host: found.host.to_string(), port })
}

async fn describe_share(admin: &Admin, id: &str) -> Answer<GroupDescription> {
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![text(id).into()]);
    let code = |it: &ShareGroupDescribeResponse| it.groups.first().map_or(0, |it| it.error_code);
    let mut response =
        admin.request_with(route(id), i16::MAX, move |_| request.clone(), code).await?;
    let group = response.groups.pop().ok_or(MISSING)?;
    if let Err(refusal) = check(group.error_code, group.error_message.as_ref()) {
        return Ok(Err(refusal));
    }
    let coordinator = coordinator(admin, id).await?;
    let members = group.members.iter().map(|member| {
        let topics = member.assignment.topic_partitions.iter();
        GroupMember {
            id: member.member_id.to_string(),
            instance_id: None,
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            epoch: Some(member.member_epoch),
            assignment: topics.flat_map(|it| partitions(&it.topic_name, &it.partitions)).collect(),
            target: None,
            upgraded: None,
        }
    });
    Ok(Ok(GroupDescription {
        id: id.to_owned(),
        is_consumer: false,
        state: group.group_state.to_string(),
        protocol_type: GroupType::Share.name().to_owned(),
        assignor: group.assignor_name.to_string(),
        epoch: Some(group.group_epoch),
        target_epoch: Some(group.assignment_epoch),
        coordinator,
        members: members.collect(),
    }))
}

/// Describes a streams group with its topology and tasks.
pub async fn describe_streams(admin: &Admin, id: &str) -> Answer<streams::DescribedGroup> {
    let request = StreamsGroupDescribeRequest::default().with_group_ids(vec![text(id).into()]);
    let code = |it: &StreamsGroupDescribeResponse| it.groups.first().map_or(0, |it| it.error_code);
    let mut response =
        admin.request_with(route(id), i16::MAX, move |_| request.clone(), code).await?;
    let group = response.groups.pop().ok_or(MISSING)?;
    Ok(check(group.error_code, group.error_message.as_ref()).map(|()| group))
}

/// A member's assignment is the input partitions of its active tasks.
fn of_streams(group: &streams::DescribedGroup, coordinator: Node) -> GroupDescription {
    let inputs = |assignment: &streams::Assignment| {
        let mut all = Vec::new();
        for part in group.topology.iter().flat_map(|it| it.subtopologies.iter().flatten()) {
            let repartitioned = part.repartition_source_topics.iter().map(|it| it.name.as_str());
            for topic in part.source_topics.iter().map(|it| it.as_str()).chain(repartitioned) {
                let tasks = assignment.active_tasks.iter();
                let tasks = tasks.filter(|it| it.subtopology_id == part.subtopology_id);
                all.extend(tasks.flat_map(|it| partitions(topic, &it.partitions)));
            }
        }
        all
    };
    let members = group.members.iter().map(|member| GroupMember {
        id: member.member_id.to_string(),
        instance_id: member.instance_id.as_ref().map(|id| id.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        epoch: Some(member.member_epoch),
        assignment: inputs(&member.assignment),
        target: Some(inputs(&member.target_assignment)),
        upgraded: None,
    });
    GroupDescription {
        id: group.group_id.to_string(),
        is_consumer: false,
        state: group.group_state.to_string(),
        protocol_type: GroupType::Streams.name().to_owned(),
        assignor: String::new(),
        epoch: Some(group.group_epoch),
        target_epoch: Some(group.assignment_epoch),
        coordinator,
        members: members.collect(),
    }
}

fn partitions(topic: &str, indexes: &[i32]) -> Vec<TopicPartition> {
    indexes.iter().map(|index| TopicPartition::new(topic, *index)).collect()
}

pub(crate) fn route(group: &str) -> Route {
    Route::Coordinator(group.to_owned())
}

pub(crate) fn check(code: i16, message: Option<&StrBytes>) -> Result<(), Refusal> {
    let message = message.map(|it| it.to_string()).filter(|it| !it.is_empty());
    ResponseError::try_from_code(code).map_or(Ok(()), |error| Err(Refusal { error, message }))
}
