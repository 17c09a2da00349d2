//! Finds the jobs and dead letters that a deletion of records would take from their queues.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use ottla_client::admin::{OffsetSpec, ResourceKind};
use ottla_client::{Admin, ClientError};
use ottla_config::{
    accepts_dead_letters, copies_to_dead_letters, dead_letter_topic, delays_delivery, is_queue,
    redrive_group, redriven_group,
};
use ottla_wire::base::{Offset, TopicPartition};
use tokio::time::timeout;

use crate::groups::{GROUPS_PER_PAGE, GroupType, type_named};
use crate::hidden::is_denial;
use crate::queues::{dead_letters, own_settings};
use crate::{Error, counted, lag, share_offsets};

/// The name of the obstacle to deleting unfinished jobs, or dead letters that nobody has redriven.
pub const WAITING_JOBS: &str = "waiting-jobs";

/// How long to wait for the list of groups, which takes every broker.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

type Offsets = BTreeMap<TopicPartition, Offset>;

/// Checks that no queue which the caller may see waits for a record below `before`. As in
/// DeleteRecords, -1 stands for the high watermark.
///
/// # Errors
/// The obstacle [`WAITING_JOBS`], also if the queues do not answer.
pub async fn check(admin: &Admin, before: &Offsets, ignored: &[&str]) -> Result<(), Error> {
    if before.is_empty() || ignored.contains(&WAITING_JOBS) {
        return Ok(());
    }
    let why = match find(admin, before).await {
        Ok(waiting) if waiting.is_empty() => return Ok(()),
        Ok(waiting) => format!("these records include {}", waiting.join(", and ")),
        Err(error) => format!("it is unknown whether a queue waits for these records: {error}"),
    };
    Error::obstacle(WAITING_JOBS, format!("nothing was deleted, because {why}"), ignored)
}

async fn find(admin: &Admin, before: &Offsets) -> Result<Vec<String>, Error> {
    let listed = timeout(LIST_TIMEOUT, admin.list_groups()).await;
    let mut groups =
        listed.map_err(|_| Error::Unavailable("a broker does not respond".into()))??;
    let names = groups.iter().map(|it| it.group_id.to_string());
    let redrives = Vec::from_iter(names.filter(|it| redriven_group(it).is_some()));
    groups.retain(|it| type_named(&it.group_type) == GroupType::Share);
    let mut with_delays = BTreeSet::new();
    // The dead-letter topics that no share group has named so far.
    let mut unclaimed = BTreeSet::new();
    let topics = BTreeSet::from_iter(before.keys().map(|at| at.topic.to_string()));
    for topic in topics {
        let settings = visible(own_settings(admin, ResourceKind::Topic, &topic).await)?;
        let settings = settings.unwrap_or_default();
        if delays_delivery(&settings) {
            with_delays.insert(topic.clone());
        }
        if accepts_dead_letters(&settings) {
            unclaimed.insert(topic);
        }
    }
    if groups.is_empty() && unclaimed.is_empty() {
        return Ok(Vec::new());
    }
    let starts = lag::offsets(admin, before.keys(), OffsetSpec::Earliest).await?;
    let mut ends = lag::offsets(admin, before.keys(), OffsetSpec::Latest).await?;
    for (at, end) in &mut ends {
        *end = before.get(at).filter(|it| it.0 >= 0).map_or(*end, |it| *it.min(end));
    }
    // The deleted records of a partition from `position` on.
    let deleted = |at: &TopicPartition, position: Option<Offset>| {
        let first = position.max(starts.get(at).copied()).unwrap_or(Offset::ZERO);
        ends.get(at).map_or(0, |end| (end.0 - first.0).max(0))
    };
    let mut waiting = Vec::new();
    for page in groups.chunks(GROUPS_PER_PAGE) {
        let each =
            page.iter().map(|it| of_group(admin, &it.group_id, before, &with_delays, &deleted));
        for found in join_all(each).await {
            let (lost, letter_topic) = match found {
                Err(Error::Client(error)) if is_denial(&error) => continue,
                found => found?,
            };
            waiting.extend(lost);
            unclaimed.retain(|it| Some(it) != letter_topic.as_ref());
        }
    }
    for topic in unclaimed {
        let positions = redrive_positions(admin, &topic, &redrives).await?;
        let lowest = |at: &TopicPartition| positions.iter().map(|it| it.get(at).copied()).min();
        let partitions = before.keys().filter(|at| *at.topic == *topic);
        let letters: i64 = partitions.map(|at| deleted(at, lowest(at).flatten())).sum();
        if let Ok(count @ 1..) = usize::try_from(letters) {
            waiting.push(format!("up to {} in {topic}", counted(count, "dead letter")));
        }
    }
    Ok(waiting)
}

/// The positions in a dead-letter topic that no share group names: those of the deleted groups
/// whose settings still do, and, since a client writes letters without any setting, those of all
/// `redrives` that have read it.
async fn redrive_positions(
    admin: &Admin,
    topic: &str,
    redrives: &[String],
) -> Result<Vec<Offsets>, Error> {
    let mut positions = Vec::new();
    for redrive in redrives {
        positions.extend(visible(admin.group_offsets(redrive).await)?);
    }
    positions.retain(|it| it.keys().any(|at| &*at.topic == topic));
    let groups = visible(admin.list_config_resources(ResourceKind::Group).await)?;
    for group in groups.unwrap_or_default() {
        let settings = visible(own_settings(admin, ResourceKind::Group, &group).await)?;
        if settings.as_ref().and_then(dead_letter_topic) == Some(topic) {
            positions.push(admin.group_offsets(&redrive_group(&group)).await.unwrap_or_default());
        }
    }
    Ok(positions)
}

/// Describes what one share group would lose, and returns its dead-letter topic.
async fn of_group(
    admin: &Admin,
    group: &str,
    before: &Offsets,
    with_delays: &BTreeSet<String>,
    deleted: &impl Fn(&TopicPartition, Option<Offset>) -> i64,
) -> Result<(Vec<String>, Option<String>), Error> {
    // A group whose settings are hidden counts as a queue.
    let settings = visible(own_settings(admin, ResourceKind::Group, group).await)?;
    let (mut jobs, mut records) = (0, 0);
    for (at, offset) in share_offsets::list(admin, group).await? {
        if settings.as_ref().is_none_or(is_queue) || with_delays.contains(&*at.topic) {
            jobs += deleted(&at, offset.start).min(offset.lag.unwrap_or(i64::MAX));
            records += deleted(&at, None);
        }
    }
    let mut letters = 0;
    let topic = settings.as_ref().and_then(dead_letter_topic);
    let partitions = Vec::from_iter(before.keys().filter(|at| Some(&*at.topic) == topic));
    if !partitions.is_empty() {
        let redriven = admin.group_offsets(&redrive_group(group)).await.unwrap_or_default();
        letters = partitions.into_iter().map(|at| deleted(at, redriven.get(at).copied())).sum();
    }
    // A redrive reads the record of a letter without a copy from its own topic.
    let mut originals = 0;
    if let Some(topic) = topic
        && records > 0
        && !settings.as_ref().is_some_and(copies_to_dead_letters)
    {
        let topics = admin.list_topics().await?;
        if topics.iter().any(|it| it.name.as_ref().is_some_and(|name| name.as_str() == topic)) {
            let waiting = dead_letters(admin, &redrive_group(group), topic, &topics).await;
            originals = records.min(waiting.unwrap_or(i64::MAX));
        }
    }
    let counts = [(jobs, "waiting job"), (originals, "failed job"), (letters, "dead letter")];
    let describe = |(count, what)| {
        let count = usize::try_from(count).ok().filter(|count| *count > 0)?;
        Some(format!("up to {} of the queue {group}", counted(count, what)))
    };
    Ok((counts.into_iter().filter_map(describe).collect(), topic.map(str::to_owned)))
}

/// `None` for what does not exist, or is not shown to the caller. Any other failure leaves it
/// unknown whether something waits.
pub(crate) fn visible<T>(result: Result<T, impl Into<Error>>) -> Result<Option<T>, Error> {
    use ResponseError::{ClusterAuthorizationFailed, UnknownTopicOrPartition};
    match result.map_err(Into::into) {
        Err(Error::Client(error)) if is_denial(&error) => Ok(None),
        Err(Error::Client(
            ClientError::Refused(ClusterAuthorizationFailed | UnknownTopicOrPartition)
            | ClientError::Unsupported { .. },
        )) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_lookup_is_no_proof_that_nothing_waits() {
        let denied = ClientError::Refused(ResponseError::TopicAuthorizationFailed);
        assert!(matches!(visible(Err::<(), _>(denied)), Ok(None)));
        assert!(visible(Err::<(), _>(ClientError::TimedOut)).is_err());
    }
}
