//! Finds the jobs and dead letters that a deletion of records would take from their queues.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::Admin;
use ottla_client::admin::{OffsetSpec, ResourceKind};
use ottla_config::{dead_letter_topic, delays_delivery, is_queue, redrive_group};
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
    groups.retain(|it| type_named(&it.group_type) == GroupType::Share);
    if groups.is_empty() {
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
                found => waiting.extend(found?),
            }
        }
    }
    Ok(waiting)
}

/// Describes what one share group would lose.
async fn of_group(
    admin: &Admin,
    group: &str,
    before: &Offsets,
    deleted: &impl Fn(&TopicPartition, Option<Offset>) -> i64,
) -> Result<Vec<String>, Error> {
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
    Ok(counts.filter_map(describe).collect())
}

async fn has_delays(admin: &Admin, at: &TopicPartition) -> bool {
    own_settings(admin, ResourceKind::Topic, &at.topic).await.is_ok_and(|it| delays_delivery(&it))
}
