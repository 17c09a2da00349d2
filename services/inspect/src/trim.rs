//! Deletes the oldest records of a topic in two steps, so that only the previewed ones go, and
//! finds out what a timeout has left of them.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use ottla_client::admin::{OffsetSpec, ResourceKind, TopicDescription};
use ottla_client::{Admin, ClientError};
use ottla_wire::base::{Offset, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::lag::offsets;
use crate::resets::{look_up, pass_markers};
use crate::space::{TrimSpace, check_trim};
use crate::uncommitted::UncommittedTails;
use crate::views::Int64;
use crate::{Error, counted, topics, waiting_jobs};

/// Which records to delete; by default, all.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TrimRequest {
    /// By default, all partitions.
    pub partition: Option<i32>,
    /// The records before this offset.
    pub offset: Option<Int64>,
    /// The records before the first one of this time, in milliseconds.
    #[serde(deserialize_with = "crate::spelled::time")]
    pub before: Option<i64>,
}

/// The preview of a trim.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TrimPlan {
    /// The plan does not apply to a later topic of the same name.
    topic_id: String,
    /// The number of offsets to delete; ignored in a request.
    #[serde(default)]
    pub records: i64,
    /// The selected partitions.
    pub partitions: Vec<TrimmedPartition>,
    /// What does not stop the trim; ignored in a request.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The trim of one partition.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TrimmedPartition {
    /// The partition.
    pub partition: i32,
    /// Its log start offset in the preview.
    pub start: Int64,
    /// The first offset that stays.
    pub new_start: Int64,
    /// The bytes that this frees in all replicas, if any has told; ignored in a request.
    pub freed_bytes: Option<u64>,
}

impl TrimPlan {
    /// Finds the offsets, and checks for obstacles other than the `ignored`. Changes nothing.
    pub async fn new(
        admin: &Admin,
        topic: &str,
        request: &TrimRequest,
        ignored: &[&str],
    ) -> Result<Self, Error> {
        let described = topics::existing(admin, topic).await?;
        let tails = UncommittedTails::find(admin, topic).await;
        let partitions = find_starts(admin, &described, &tails, request).await?;
        let records = partitions.iter().map(|it| it.new_start.0 - it.start.0).sum();
        let topic_id = described.id.to_string();
        let mut plan = Self { topic_id, records, partitions, warnings: Vec::new() };
        if records > 0 && forbids_deletion(admin, topic).await {
            return Err(policy_refusal(topic));
        }
        waiting_jobs::check(admin, &plan.deletions(topic), ignored).await?;
        let starts = plan.partitions.iter().map(|it| (it.partition, Offset(it.new_start.0)));
        if let Some(space) = TrimSpace::measure(admin, topic, &starts.collect()).await {
            match space.check(topic, &tails, ignored) {
                // A trim that deletes nothing does no harm.
                Err(Error::Obstacle { why, .. }) if records == 0 => plan.warnings.push(why),
                checked => checked?,
            }
            let freed = space.freed_bytes();
            for it in &mut plan.partitions {
                it.freed_bytes = freed.get(&it.partition).copied();
            }
        }
        plan.warnings.extend(plan.doubt(&described));
        Ok(plan)
    }

    /// Repeats the checks, for a confirmation that comes later than the plan.
    pub async fn check_again(
        &self,
        admin: &Admin,
        topic: &str,
        ignored: &[&str],
    ) -> Result<(), Error> {
        let described = topics::existing(admin, topic).await?;
        if described.id.to_string() != self.topic_id {
            return Err(Error::outdated(format!("{topic} was created again")));
        }
        for it in &self.partitions {
            check_partition(&described, it.partition)?;
            check_offset(it.new_start)?;
        }
        check_trim(admin, &self.deletions(topic), ignored).await
    }

    /// Deletes the records.
    ///
    /// # Errors
    /// A partition was not trimmed, or a replica that may be elected has not confirmed its trim.
    pub async fn apply(&self, admin: &Admin, topic: &str) -> Result<(), Error> {
        let before = self.new_starts(topic, TrimmedPartition::is_sent);
        let mut late = Vec::new();
        for (at, result) in admin.delete_records_of(&before).await? {
            match result {
                Ok(_) => {}
                Err(
                    ClientError::TimedOut | ClientError::Refused(ResponseError::RequestTimedOut),
                ) => {
                    late.push(at);
                }
                Err(ClientError::Refused(ResponseError::PolicyViolation)) => {
                    return Err(policy_refusal(topic));
                }
                Err(error) => return Err(Error::reworded(&error, format!("{at}: {error}"))),
            }
        }
        if late.is_empty() {
            return Ok(());
        }
        // A timeout does not tell whether the leader has acted.
        let starts = offsets(admin, late.iter(), OffsetSpec::Earliest).await?;
        if let Some(at) = late.iter().find(|at| starts.get(at) < before.get(at)) {
            return Err(Error::Unavailable(format!("{at} was not trimmed: the request timed out")));
        }
        Err(Error::Unavailable(format!(
            "{topic} was trimmed on its leaders, which frees their space, but the trim is \
             unconfirmed in up to {}. A replica that may be elected is down or does not fetch; \
             `ottla doctor` names it. {CONSEQUENCE}",
            counted(late.len(), "partition")
        )))
    }

    /// The new starts of the partitions that lose records.
    fn deletions(&self, topic: &str) -> BTreeMap<TopicPartition, Offset> {
        self.new_starts(topic, |it| it.start.0 < it.new_start.0)
    }

    fn new_starts(
        &self,
        topic: &str,
        is_wanted: fn(&TrimmedPartition) -> bool,
    ) -> BTreeMap<TopicPartition, Offset> {
        let wanted = self.partitions.iter().filter(|it| is_wanted(it));
        wanted
            .map(|it| (TopicPartition::new(topic, it.partition), Offset(it.new_start.0)))
            .collect()
    }

    /// Warns of eligible leader replicas, which have left the ISR but must confirm a trim too.
    fn doubt(&self, topic: &TopicDescription) -> Option<String> {
        let sent = self.partitions.iter().filter(|it| it.is_sent()).map(|it| it.partition);
        let sent = BTreeSet::from_iter(sent);
        let partitions = topic.partitions.iter().filter(|it| sent.contains(&it.partition));
        let absent =
            BTreeSet::from_iter(partitions.flat_map(|it| it.eligible_leaders.iter().flatten()));
        let brokers = Vec::from_iter(absent.iter().map(|id| format!("broker {id}"))).join(" and ");
        (!absent.is_empty()).then(|| {
            format!(
                "the trim cannot be confirmed while a replica that may be elected is down or does \
                 not fetch, as on {brokers}. {CONSEQUENCE}"
            )
        })
    }
}

impl TrimmedPartition {
    /// An earlier trim may be unconfirmed, so a start that stays is sent too.
    fn is_sent(&self) -> bool {
        self.new_start.0 > 0
    }
}

const CONSEQUENCE: &str =
    "It applies the trim when it follows again. If it becomes the leader first, the records return";

fn check_partition(topic: &TopicDescription, index: i32) -> Result<(), Error> {
    match usize::try_from(index).is_ok_and(|it| it < topic.partitions.len()) {
        true => Ok(()),
        false => Err(Error::NotFound(format!("{} has no partition {index}", topic.name))),
    }
}

fn check_offset(offset: Int64) -> Result<(), Error> {
    match offset.0 {
        0.. => Ok(()),
        _ => Err(Error::Invalid("an offset cannot be negative".to_owned())),
    }
}

async fn find_starts(
    admin: &Admin,
    topic: &TopicDescription,
    tails: &UncommittedTails,
    request: &TrimRequest,
) -> Result<Vec<TrimmedPartition>, Error> {
    let TrimRequest { partition: only, offset, before: time } = *request;
    if offset.is_some() && time.is_some() {
        return Err(Error::Invalid("give an offset or a time, not both".to_owned()));
    }
    only.map_or(Ok(()), |index| check_partition(topic, index))?;
    offset.map_or(Ok(()), check_offset)?;
    let all = topic.partitions.iter().filter(|it| only.is_none_or(|only| only == it.partition));
    let all = Vec::from_iter(all.map(|it| TopicPartition::new(&*topic.name, it.partition)));
    let starts = look_up(admin, all.iter().map(|at| (at, OffsetSpec::Earliest))).await?;
    let (with_tail, others): (Vec<_>, Vec<_>) =
        all.iter().partition(|at| tails.high_watermark(at.partition).is_some());
    let mut ends = look_up(admin, others.iter().map(|at| (*at, OffsetSpec::Latest))).await?;
    for at in &with_tail {
        ends.extend(tails.high_watermark(at.partition).map(|end| ((*at).clone(), end.0)));
    }
    let (offset, last) = (offset.map(|it| it.0), ends.values().copied().max().unwrap_or(0));
    if let Some(offset) = offset.filter(|offset| *offset > last) {
        let why = format!("there is no offset {offset}: the highest log end offset is {last}");
        return Err(Error::Invalid(why));
    }
    let mut since = BTreeMap::new();
    // Negative timestamps have other meanings in ListOffsets.
    if let Some(time) = time.map(|ms| ms.max(0)) {
        since = look_up(admin, others.iter().map(|at| (*at, OffsetSpec::At(time)))).await?;
        for at in with_tail {
            let found = tails.first_since(admin, at, time).await;
            let found = found.map_err(|error| Error::reworded(&error, format!("{at}: {error}")))?;
            since.extend(found.map(|offset| (at.clone(), offset.0)));
        }
        since = pass_markers(admin, since, &ends, time).await?;
    }
    let partitions = all.iter().map(|at| {
        let of = |found: &BTreeMap<_, i64>| found.get(at).copied();
        let (start, end) = (of(&starts).unwrap_or(0), of(&ends).unwrap_or(0));
        // A partition that has no record at or after the time is trimmed to its end.
        let wanted = offset.or(of(&since)).unwrap_or(end);
        TrimmedPartition {
            partition: at.partition,
            start: Int64(start),
            new_start: Int64(wanted.clamp(start, end.max(start))),
            freed_bytes: None,
        }
    });
    Ok(partitions.collect())
}

/// Whether the topic's `cleanup.policy` is known to make the brokers refuse a trim.
async fn forbids_deletion(admin: &Admin, topic: &str) -> bool {
    const KEY: &str = "cleanup.policy";
    let names = [topic.to_owned()];
    let found = admin.describe_config_keys(ResourceKind::Topic, &names, &[KEY], false).await;
    let entries = found.ok().and_then(|mut all| all.pop()?.ok()).unwrap_or_default();
    let policy = entries.into_iter().find(|it| it.name == KEY).and_then(|it| it.value);
    policy.is_some_and(|it| !it.contains("delete"))
}

/// Why a topic whose records are only compacted cannot be trimmed.
fn policy_refusal(topic: &str) -> Error {
    Error::Invalid(format!(
        "{topic} was not trimmed: its cleanup.policy does not include delete. A compacted topic \
         keeps the last record of each key, until a null value deletes it"
    ))
}
