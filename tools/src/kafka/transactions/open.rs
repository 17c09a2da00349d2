//! `ottla transactions open`: explains the transactions that hold a last stable offset back, and
//! aborts them.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use ottla_client::{Admin, ClientError};
use ottla_inspect::groups::{Described, describe_listed};
use ottla_inspect::hidden::NOT_DESCRIBABLE;
use ottla_inspect::transactions::{Aborts, OpenTransaction, Standing, Survey, abort_all};
use ottla_metadata::CONSUMER_OFFSETS;
use ottla_wire::base::{Offset, TopicPartition};
use serde_json::{Value, json};

use super::Call;
use crate::clients::producing::now_ms;
use crate::kit::{Out, Stop, counted};

/// The maximum number of waiting groups that a line names.
const MAX_NAMED_GROUPS: usize = 10;

/// The groups that consume each partition, with their committed offsets.
type Consumers = BTreeMap<TopicPartition, BTreeMap<String, Option<Offset>>>;

impl Call<'_> {
    pub(super) async fn open(&self, out: &mut Out) -> Result<(), Stop> {
        let producer = self.options.number::<i64>("producer-id")?;
        let mut survey = Survey::take(self.admin, &self.scope()?).await?;
        survey.open.retain(|it| producer.is_none_or(|id| id == it.producer.producer_id));
        let name = self.options.value("transactional-id")?;
        survey.open.retain(|it| {
            name.is_none_or(|name| it.standing.description().is_some_and(|it| it.id == name))
        });
        if let Some(first) = survey.unavailable.first() {
            let partitions = counted(survey.unavailable.len(), "unavailable partition");
            eprintln!("WARN {partitions} could not be searched, including {first}");
            out.fail();
        }
        if let Some(omission) = survey.omission() {
            eprintln!("WARN {omission}");
            out.fail();
        }
        if !self.options.has("topic") {
            crate::kit::warn_of_hidden_topics(self.admin).await;
        }
        match self.options.has("abort") {
            true => self.abort_all(survey.open, producer.is_some() || name.is_some(), out).await,
            false => self.show(&survey, out).await,
        }
    }

    async fn show(&self, survey: &Survey, out: &mut Out) -> Result<(), Stop> {
        let consumers = match survey.open.is_empty() {
            true => Consumers::new(),
            false => consumers(self.admin).await.unwrap_or_else(|error| {
                eprintln!("WARN cannot tell which groups wait: {error}");
                Consumers::new()
            }),
        };
        let now_ms = now_ms();
        if survey.open.iter().any(|it| it.is_stuck(now_ms)) {
            out.fail();
        }
        let objects = survey.open.iter().map(|it| object(it, &waiting(it, &consumers), now_ms));
        if self.options.output()?.print(&objects.collect(), out)? {
            return Ok(());
        }
        if survey.open.is_empty() && survey.unreadable.is_empty() {
            return out.line("No open transaction holds a last stable offset back.");
        }
        for open in &survey.open {
            let at = &open.partition;
            out.line(format!("{at}: {}", open.summary(now_ms)))?;
            let held = survey.ends.get(at).map_or(0, |end| end.0 - open.first_offset.0);
            let held = counted(usize::try_from(held).unwrap_or(0), "offset");
            out.line(format!("  holds back {held}; {}", who_waits(open, &consumers)))?;
            out.line(format!("  {}", open.advice()))?;
        }
        Ok(())
    }

    /// Aborts the hanging transactions among `open` and, if their producer was named, the running
    /// ones and those in doubt.
    async fn abort_all(
        &self,
        open: Vec<OpenTransaction>,
        is_named: bool,
        out: &mut Out,
    ) -> Result<(), Stop> {
        let (chosen, kept): (Vec<_>, Vec<_>) = open.into_iter().partition(|it| match it.standing {
            Standing::Hanging(_) => is_named || !it.producer.is_in_doubt,
            Standing::Running(_) => is_named,
            Standing::Completing(_) | Standing::Mirrored(_) | Standing::Unknown(_) => false,
        });
        let is_expected = |it: &OpenTransaction| {
            !is_named && !it.is_stuck(now_ms()) && !matches!(it.standing, Standing::Unknown(_))
        };
        for open in &kept {
            let (at, summary) = (&open.partition, open.summary(now_ms()));
            eprintln!("{at}: not aborted: {summary}\n  {}", open.advice());
            if !is_expected(open) {
                out.fail();
            }
        }
        let Aborts { ended, fenced, failures } = abort_all(self.admin, chosen).await?;
        fenced.iter().for_each(|id| eprintln!("Fenced the producer of {}.", id.escape_debug()));
        for failure in failures {
            eprintln!("{failure}");
            out.fail();
        }
        let objects = ended.iter().map(|it| object(it, &[], now_ms()));
        if self.options.output()?.print(&json!({"aborted": Vec::from_iter(objects)}), out)? {
            return Ok(());
        }
        if ended.is_empty() {
            return out.line("Nothing was aborted.");
        }
        ended.iter().try_for_each(|open| {
            let (id, at) = (open.producer.producer_id, &open.partition);
            let how = match open.standing {
                Standing::Hanging(_) => "with a marker",
                _ => "through its coordinator",
            };
            let on = self.given.context_suffix();
            out.line(format!("Aborted the transaction of producer {id} in {at}{on}, {how}."))
        })
    }
}

/// Finds the groups that have an assignment or a committed offset in each partition.
async fn consumers(admin: &Admin) -> Result<Consumers, ClientError> {
    let mut listed = admin.list_groups().await?;
    // Share groups commit no offsets.
    listed.retain(|it| it.group_type.as_str() != "share");
    let Described { groups, hidden } = describe_listed(admin, &listed).await?;
    if !hidden.is_empty() {
        eprintln!("WARN this leaves out {} {NOT_DESCRIBABLE}", counted(hidden.len(), "group"));
    }
    let ids: Vec<_> = groups.iter().map(|it| it.id.clone()).collect();
    let mut consumers = Consumers::new();
    for group in &groups {
        for at in group.members.iter().flat_map(|it| &it.assignment) {
            consumers.entry(at.clone()).or_default().insert(group.id.clone(), None);
        }
    }
    let committed = join_all(ids.iter().map(|id| admin.group_offsets(id))).await;
    for (id, committed) in ids.iter().zip(committed) {
        for (at, offset) in committed? {
            consumers.entry(at).or_default().insert(id.clone(), Some(offset));
        }
    }
    Ok(consumers)
}

/// Returns the groups that have not passed a transaction. The others read uncommitted records.
fn waiting<'a>(open: &OpenTransaction, consumers: &'a Consumers) -> Vec<&'a str> {
    let groups = consumers.get(&open.partition).into_iter().flatten();
    let behind = groups.filter(|(_, committed)| **committed <= Some(open.first_offset));
    behind.map(|(id, _)| id.as_str()).collect()
}

fn who_waits(open: &OpenTransaction, consumers: &Consumers) -> String {
    if &*open.partition.topic == CONSUMER_OFFSETS {
        return "the consumers whose offsets it commits wait for it when they start".to_owned();
    }
    let groups = waiting(open, consumers);
    let named = groups.iter().take(MAX_NAMED_GROUPS).map(|id| id.escape_debug().to_string());
    let named = named.collect::<Vec<_>>().join(", ");
    match groups.len().saturating_sub(MAX_NAMED_GROUPS) {
        _ if groups.is_empty() => "no group waits for it".to_owned(),
        0 => format!("groups that wait if they read committed: {named}"),
        more => format!("groups that wait if they read committed: {named} and {more} more"),
    }
}

fn object(open: &OpenTransaction, waiting: &[&str], now_ms: i64) -> Value {
    let known = open.standing.description();
    json!({
        "topic": &*open.partition.topic,
        "partition": open.partition.partition,
        "startOffset": open.first_offset.0,
        "producerId": open.producer.producer_id,
        "producerEpoch": open.producer.producer_epoch,
        "lastTimestamp": open.producer.last_timestamp,
        "standing": open.standing.name(),
        "isStuck": open.is_stuck(now_ms),
        "transactionalId": known.map(|it| &it.id),
        "coordinatorId": known.map(|it| it.coordinator.0),
        "transactionState": known.map(|it| &it.state),
        "startTimeMs": open.start_time_ms(),
        "timesOutAtMs": open.deadline_ms(),
        "waitingGroups": waiting,
    })
}
