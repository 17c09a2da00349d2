//! `--reset-offsets`, `--delete-offsets` and `--delete` of streams groups.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use ottla_client::Admin;
use ottla_client::messages::streams_group_describe_response::{DescribedGroup, Subtopology};
use ottla_inspect::groups::{GroupType, describe_streams};
use ottla_wire::base::TopicPartition;

use super::super::options::Numbers;
use super::super::reset::{GroupReset, carry_out, read_plan};
use super::super::{ActionError, delete, error, leaving};
use crate::kit::{Out, ParsedArgs};

pub(super) async fn reset(
    given: &ParsedArgs,
    numbers: &Numbers,
    admin: &Admin,
    ids: &[String],
    out: &mut Out,
) -> Result<(), ActionError> {
    if given.has("execute") {
        leaving::wait(given, admin, ids).await?;
    }
    let file = given
        .value("from-file")?
        .map(|path| read_plan(path, &given.values("group")))
        .transpose()?;
    let (mut plans, mut refused, mut doomed) = (Vec::new(), Vec::new(), BTreeSet::new());
    for id in ids {
        let group = describe_streams(admin, id).await??;
        if !group.members.is_empty() {
            let state = group.group_state.as_str();
            error(out, &format!("Group '{id}' is {state}: stop its members before a reset"))?;
            refused.push(id.clone());
            plans.push((id.clone(), Vec::new()));
            continue;
        }
        let reset = GroupReset { given, numbers, admin, group: id, file: file.as_ref() };
        let partitions = match given.has("all-input-topics") {
            true => committed_inputs(admin, &group).await?,
            false => reset.named_partitions().await?,
        };
        let known = &sources(&group) | &internal(&group);
        if let Some(other) = partitions.iter().find(|it| !known.contains(&*it.topic)) {
            return Err(ActionError::Failed(format!("{id} does not read {}", other.topic)));
        }
        doomed.extend(topics_to_delete(given, &group)?);
        plans.push((id.clone(), reset.plan_for(partitions, out).await?));
    }
    carry_out(given, admin, &plans, &refused, out).await?;
    delete_topics(admin, &doomed).await
}

pub(super) async fn delete_offsets(
    given: &ParsedArgs,
    admin: &Admin,
    out: &mut Out,
) -> Result<(), ActionError> {
    let group = describe_streams(admin, given.value("group")?.unwrap_or_default()).await??;
    let mut partitions = BTreeSet::new();
    if given.has("all-input-topics") {
        partitions.extend(committed_inputs(admin, &group).await?);
    }
    delete::offsets(partitions, given, admin, out).await
}

pub(super) async fn delete_groups(
    given: &ParsedArgs,
    admin: &Admin,
    ids: Vec<String>,
    out: &mut Out,
) -> Result<(), ActionError> {
    // The topology is deleted with the group, so it is read first.
    let mut doomed = BTreeMap::new();
    for id in &ids {
        if let Ok(group) = describe_streams(admin, id).await? {
            doomed.insert(id.clone(), topics_to_delete(given, &group)?);
        }
    }
    let names = Vec::from_iter(doomed.values().flatten().map(String::as_str)).join(", ");
    if !names.is_empty() {
        given.confirm(&format!("Delete the topics {names}"))?;
    }
    let deleted = delete::groups_of(GroupType::Streams, ids, given, admin, out).await?;
    doomed.retain(|id, topics| deleted.contains(id) && !topics.is_empty());
    delete_topics(admin, &doomed.values().flatten().cloned().collect()).await?;
    for id in doomed.keys() {
        out.line(format!("Deletion of the internal topics of '{id}' was successful."))?;
    }
    Ok(())
}

fn subtopologies(group: &DescribedGroup) -> impl Iterator<Item = &Subtopology> {
    group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten())
}

fn sources(group: &DescribedGroup) -> BTreeSet<&str> {
    subtopologies(group).flat_map(|sub| &sub.source_topics).map(|name| name.as_str()).collect()
}

/// The repartition and changelog topics. A source topic that serves as a changelog is the user's,
/// and so is any topic that is not named after the application.
fn internal(group: &DescribedGroup) -> BTreeSet<&str> {
    let (prefix, sources) = (format!("{}-", group.group_id.as_str()), sources(group));
    subtopologies(group)
        .flat_map(|sub| sub.repartition_source_topics.iter().chain(&sub.state_changelog_topics))
        .map(|topic| topic.name.as_str())
        .filter(|name| name.starts_with(&prefix) && !sources.contains(name))
        .filter(|name| ["-changelog", "-repartition", "-topic"].iter().any(|it| name.ends_with(it)))
        .collect()
}

async fn committed_inputs(
    admin: &Admin,
    group: &DescribedGroup,
) -> Result<Vec<TopicPartition>, ActionError> {
    let (committed, sources) = (admin.committed_offsets(&group.group_id).await?, sources(group));
    Ok(committed.into_keys().filter(|partition| sources.contains(&*partition.topic)).collect())
}

fn topics_to_delete(
    given: &ParsedArgs,
    group: &DescribedGroup,
) -> Result<Vec<String>, ActionError> {
    let (all, named) =
        (internal(group), BTreeSet::from_iter(given.values("delete-internal-topic")));
    if let Some(topic) = named.difference(&all).next() {
        let id = group.group_id.as_str();
        return Err(ActionError::Failed(format!("{topic} is not an internal topic of {id}")));
    }
    let chosen = if given.has("delete-all-internal-topics") { all } else { named };
    Ok(chosen.into_iter().map(str::to_owned).collect())
}

async fn delete_topics(admin: &Admin, topics: &BTreeSet<String>) -> Result<(), ActionError> {
    let mut kept = Vec::new();
    for topic in topics {
        if let Some((_, Err(refusal))) = admin.delete_topics(&[topic.as_str()]).await?.pop()
            && refusal.error != ResponseError::UnknownTopicOrPartition
        {
            kept.push(format!("cannot delete {topic}: {refusal}"));
        }
    }
    if kept.is_empty() { Ok(()) } else { Err(ActionError::Failed(kept.join("; "))) }
}
