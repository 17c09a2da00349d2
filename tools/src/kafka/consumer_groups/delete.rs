//! `--delete` and `--delete-offsets`.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use ottla_client::{Admin, ClientError};
use ottla_inspect::groups::{GroupType, describe_as};
use ottla_inspect::redrive::check_position_deletion;
use ottla_wire::base::TopicPartition;
use ottla_wire::codec::reason;
use serde_json::json;

use super::topics::{self, Scope};
use super::{ActionError, error, leaving, print, selected_groups};
use crate::kit::java::{hash_order, string_hash};
use crate::kit::{Out, ParsedArgs, Stop, exception};

/// Deletes groups and reports those that could not be deleted.
pub(crate) async fn groups(
    given: &ParsedArgs,
    admin: &Admin,
    out: &mut Out,
) -> Result<(), ActionError> {
    let requested = selected_groups(given, admin).await?;
    for group in &requested {
        check_deletion(group, given, admin).await?;
    }
    groups_of(GroupType::Consumer, requested, given, admin, out).await.map(drop)
}

/// Under Kafka's names, the tools delete whatever Kafka's would.
async fn check_deletion(group: &str, given: &ParsedArgs, admin: &Admin) -> Result<(), Stop> {
    if given.is_native() {
        check_position_deletion(admin, group, &given.values("ignore")).await?;
    }
    Ok(())
}

/// Like [`groups`], for the tool of one group type. Returns the deleted groups.
pub(crate) async fn groups_of(
    kind: GroupType,
    requested: Vec<String>,
    given: &ParsedArgs,
    admin: &Admin,
    out: &mut Out,
) -> Result<Vec<String>, ActionError> {
    let (mut deleted, mut kept) = (Vec::new(), Vec::new());
    given.confirm(&format!("Delete groups {} with their offsets", requested.join(", ")))?;
    let remaining = leaving::wait(given, admin, &requested).await?;
    for group in hash_order(16, requested, |group| string_hash(group)) {
        // DeleteGroups itself deletes a group of any type.
        if kind != GroupType::Consumer
            && let Err(refusal) = describe_as(admin, &group, kind).await?
        {
            kept.push((group, exception::refused(&refusal)));
            continue;
        }
        match admin.delete_group(&group).await {
            Ok(()) => deleted.push(group),
            Err(error) => match ActionError::of(&error) {
                ActionError::Failed(why) => {
                    let who = remaining.get(&group).map_or(String::new(), |who| format!("; {who}"));
                    kept.push((group, format!("{why}{who}")));
                }
                failure => return Err(failure),
            },
        }
    }
    let kind = kind.name();
    let failed = kept.iter().map(|(group, why)| json!({"group": group, "error": why}));
    let result = json!({"deleted": deleted, "failed": failed.collect::<Vec<_>>()});
    let names = deleted.iter().map(|group| format!("'{group}'")).collect::<Vec<_>>().join(", ");
    if kept.is_empty() {
        let on = given.context_suffix();
        let done = format!("Deletion of requested {kind} groups ({names}) was successful{on}.");
        given.report(&result, &done, out)?;
        return Ok(deleted);
    }
    given.output()?.print(&result, out)?;
    error(out, &format!("Deletion of some {kind} groups failed:"))?;
    for (group, why) in kept {
        out.line(format!("* Group '{group}' could not be deleted due to: {why}"))?;
    }
    if !deleted.is_empty() {
        out.line(format!("\nThese {kind} groups were deleted successfully: {names}"))?;
    }
    Ok(deleted)
}

/// Deletes a group's committed offsets for `partitions` and for those that `--topic` names.
pub(crate) async fn offsets(
    mut partitions: BTreeSet<TopicPartition>,
    given: &ParsedArgs,
    admin: &Admin,
    out: &mut Out,
) -> Result<(), ActionError> {
    let group = given.value("group")?.unwrap_or_default();
    check_deletion(group, given, admin).await?;
    let mut names = Vec::new();
    for text in given.values("topic") {
        match topics::scope(text)? {
            Scope::Topic(name) => names.push(name),
            Scope::Partitions(named) => partitions.extend(named),
        }
    }
    // Each row holds the topic, the partition (-1 if there is none) and the error, if any.
    let mut rows: Vec<(String, i32, Option<String>)> = Vec::new();
    let mut first = None;
    let described = topics::describe(admin, names.iter().map(String::as_str)).await;
    for (name, found) in described.map_err(|error| ActionError::of(&error))? {
        match found {
            Ok(found) => {
                let each =
                    found.iter().map(|(index, _)| TopicPartition::new(name.as_str(), *index));
                partitions.extend(each);
            }
            Err(error) => {
                // A topic that cannot be described fails the whole request only for `ottla`
                // commands. Kafka's tool lists the error in the table but reports success.
                first = first.or(given.is_native().then_some(error));
                rows.push((name, -1, Some(exception::explained(error))));
            }
        }
    }
    let partitions: Vec<TopicPartition> = partitions.into_iter().collect();
    match admin.delete_group_offsets(group, &partitions).await {
        Ok(results) => {
            for (partition, result) in results {
                let failed = result.err();
                first = first.or(failed.as_ref().map(|refusal| refusal.error));
                let thrown = failed.map(|refusal| exception::refused(&refusal));
                rows.push((partition.topic.to_string(), partition.partition, thrown));
            }
        }
        Err(ClientError::Refused(error)) => {
            first = Some(error);
            let thrown = exception::explained(error);
            let each = partitions.iter().map(|partition| {
                (partition.topic.to_string(), partition.partition, Some(thrown.clone()))
            });
            rows.extend(each);
        }
        Err(other) => return Err(ActionError::of(&other)),
    }
    headline(&format!("{group}{}", given.context_suffix()), first, out)?;
    let result = rows.iter().map(|(topic, index, error)| {
        json!({"topic": topic, "partition": (*index >= 0).then_some(index), "error": error})
    });
    if !given.output()?.print(&result.collect(), out)? {
        print::deleted(&lines(rows), out)?;
    }
    Ok(())
}

/// Prints the overall result of `--delete-offsets`: success, or a message for `first`, the first
/// error.
fn headline(group: &str, first: Option<ResponseError>, out: &mut Out) -> Result<(), ActionError> {
    use ResponseError as E;
    match first {
        None => {
            out.line(format!("Request succeeded for deleting offsets from group {group}."))?;
        }
        Some(
            known @ (E::InvalidGroupId
            | E::GroupIdNotFound
            | E::GroupAuthorizationFailed
            | E::NonEmptyGroup),
        ) => error(out, &reason(known))?,
        Some(
            E::GroupSubscribedToTopic | E::TopicAuthorizationFailed | E::UnknownTopicOrPartition,
        ) => error(out, "some offsets were not deleted:")?,
        Some(other) => error(out, &reason(other))?,
    }
    Ok(())
}

/// Formats the rows, sorted by topic and partition concatenated as text, as Kafka's tool does.
fn lines(mut rows: Vec<(String, i32, Option<String>)>) -> Vec<(String, String, String)> {
    rows.sort_by_key(|(topic, index, _)| format!("{topic}{index}"));
    let each = rows.into_iter().map(|(topic, index, thrown)| {
        let index = if index < 0 { print::NOTHING.to_owned() } else { index.to_string() };
        let status = thrown.map_or("Successful".to_owned(), |thrown| format!("Error: {thrown}"));
        (topic, index, status)
    });
    each.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_sorted_as_text() {
        let row = |topic: &str, index| (topic.to_owned(), index, None);
        let sorted = lines(vec![row("t", 10), row("t", 2), row("nobody", -1)]);
        let places: Vec<_> = sorted.iter().map(|(t, p, _)| (t.as_str(), p.as_str())).collect();
        assert_eq!(places, [("nobody", "-"), ("t", "10"), ("t", "2")]);
    }
}
