//! Finds the jobs and dead letters that a deletion of records would take from their queues.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::Admin;
use ottla_client::admin::{OffsetSpec, ResourceKind};
use ottla_config::{
    accepts_dead_letters, dead_letter_topic, delays_delivery, is_queue, redrive_group,
};
use ottla_wire::base::{Offset, TopicPartition};
use tokio::time::timeout;

use crate::groups::{GROUPS_PER_PAGE, GroupType, type_named};
use crate::hidden::is_denial;
use crate::queues::own_settings;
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
    let redrives = Vec::from_iter(names.filter(|it| it.ends_with(&redrive_group(""))));
    groups.retain(|it| type_named(&it.group_type) == GroupType::Share);
    // The dead-letter topics that no share group has named so far.
    let mut unclaimed = BTreeSet::new();
    let topics = BTreeSet::from_iter(before.keys().map(|at| at.topic.to_string()));
    for topic in topics {
        let settings = own_settings(admin, ResourceKind::Topic, &topic).await;
        if settings.is_ok_and(|it| accepts_dead_letters(&it)) {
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
        let each = page.iter().map(|it| of_group(admin, &it.group_id, before, &deleted));
        for found in join_all(each).await {
            match found {
                Err(Error::Client(error)) if is_denial(&error) => {}
                found => {
                    let (lost, letter_topic) = found?;
                    waiting.extend(lost);
                    unclaimed.retain(|it| Some(it) != letter_topic.as_ref());
                }
            }
        }
    }
    for topic in unclaimed {
        let positions = redrive_positions(admin, &topic, &redrives).await;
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
async fn redrive_positions(admin: &Admin, topic: &str, redrives: &[String]) -> Vec<Offsets> {
    let mut positions = Vec::new();
    for redrive in redrives {
        positions.push(admin.group_offsets(redrive).await.unwrap_or_default());
    }
    positions.retain(|it| it.keys().any(|at| &*at.topic == topic));
    for group in admin.list_config_resources(ResourceKind::Group).await.unwrap_or_default() {
        let settings = own_settings(admin, ResourceKind::Group, &group).await.unwrap_or_default();
        if dead_letter_topic(&settings) == Some(topic) {
            positions.push(admin.group_offsets(&redrive_group(&group)).await.unwrap_or_default());
        }
    }
    positions
}

/// Describes what one share group would lose, and returns its dead-letter topic.
async fn of_group(
    admin: &Admin,
    group: &str,
    before: &Offsets,
    deleted: &impl Fn(&TopicPartition, Option<Offset>) -> i64,
) -> Result<(Vec<String>, Option<String>), Error> {
    // A group whose settings are hidden counts as a queue.
    let settings = own_settings(admin, ResourceKind::Group, group).await.ok();
    let mut jobs = 0;
    for (at, offset) in share_offsets::list(admin, group).await? {
        let count = deleted(&at, offset.start).min(offset.lag.unwrap_or(i64::MAX));
        if count > 0 && (settings.as_ref().is_none_or(is_queue) || has_delays(admin, &at).await) {
            jobs += count;
        }
    }
    let mut letters = 0;
    let topic = settings.as_ref().and_then(dead_letter_topic);
    let partitions = Vec::from_iter(before.keys().filter(|at| Some(&*at.topic) == topic));
    if !partitions.is_empty() {
        let redriven = admin.group_offsets(&redrive_group(group)).await.unwrap_or_default();
        letters = partitions.into_iter().map(|at| deleted(at, redriven.get(at).copied())).sum();
    }
    let counts = [(jobs, "waiting job"), (letters, "dead letter")].into_iter();
    let describe = |(count, what)| {
        let count = usize::try_from(count).ok().filter(|count| *count > 0)?;
        Some(format!("up to {} of the queue {group}", counted(count, what)))
    };
    Ok((counts.filter_map(describe).collect(), topic.map(str::to_owned)))
}

async fn has_delays(admin: &Admin, at: &TopicPartition) -> bool {
    own_settings(admin, ResourceKind::Topic, &at.topic).await.is_ok_and(|it| delays_delivery(&it))
}
