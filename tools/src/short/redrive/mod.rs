//! `ottla redrive GROUP`: produces a group's dead letters to their source topics again.
//!
//! The dead-letter topic is only read. The position in it is kept for each group, and moves in the
//! transaction that writes the records.
//!
//! Any writer of that topic can forge a letter, and the operator may have wide rights. So headers
//! lead a read or a write only to the group's one topic, or to those that the operator names.

mod letter;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use futures_util::FutureExt;
use kafka_protocol::error::ResponseError as E;
use letter::{Origin, Originals, restored};
use ottla_client::admin::{OffsetSpec, TopicDescription};
use ottla_client::{Admin, ClientError, ConsumerRecord, IsolationLevel, NewRecord, ProducerConfig};
use ottla_inspect::queues::{dead_letter_topic, redrive_group};
use ottla_inspect::share_offsets;
use ottla_wire::base::{Offset, TopicName, TopicPartition};
use serde_json::json;
use writer::Writer;

use crate::clients::producing;
use crate::kit::{self, Kind, Out, ParsedArgs, Spec, Stop, Tool, block_on, counted, signalled};

/// The definition of `ottla redrive`.
pub const TOOL: Tool =
    Tool { name: "redrive", about: "Queue the dead letters of a group again", spec, run };

/// The size of a read, and about that of a transaction.
const CHUNK_BYTES: i32 = 1 << 20;

fn spec() -> Spec {
    Spec::joptsimple()
        .example("workers --dry-run")
        .examples(&["workers", "billing --from orders.dlq --to orders.retry"])
        .positional("group", "GROUP")
        .value("group", Kind::Text, "id", "The group, if it is not given as the first argument.")
        .value("from", Kind::Text, "topic", "The dead-letter topic. Default: the group's setting.")
        .value(
            "to",
            Kind::Text,
            "topic",
            "The target. Default: each record's source topic, where all groups see it again.",
        )
        .value(
            "source",
            Kind::Text,
            "topic",
            "A topic that letters may name; repeatable. Default: the group's only topic.",
        )
        .value("max-messages", Kind::Long, "count", "Stop after this many records.")
        .flag("skip-missing", "Pass over dead letters whose source is deleted or not allowed.")
        .flag("dry-run", "Only count what would be redriven.")
        .bootstrap()
        .command_config()
        .command_property("Set a producer property.")
        .output()
        .yes()
}

fn producer_config(given: &ParsedArgs) -> Result<ProducerConfig, Stop> {
    let mut properties = given.properties()?;
    // A record may be large, and may have fitted its topic only when compressed.
    for (key, value) in [("max.request.size", "33554432"), ("compression.type", "lz4")] {
        if properties.get(key).is_none() {
            properties.set(key, value);
        }
    }
    producing::configure(given.client_with(&properties)?, &properties)
}

fn run(given: &ParsedArgs, out: &mut Out) -> Result<(), Stop> {
    let group = given.value("group")?.ok_or_else(|| given.usage("the group is missing"))?;
    let left = given.number("max-messages")?.unwrap_or(usize::MAX);
    let (config, to) = (producer_config(given)?, given.value("to")?);
    block_on(async {
        let admin = &Admin::start(config.client.clone())?;
        let from = match given.value("from")? {
            Some(from) => from.to_owned(),
            None => dead_letter_topic(admin, group).await?.ok_or_else(|| {
                Stop::error(format!("{group} has no dead-letter topic: name one with --from"))
            })?,
        };
        let partitions = kit::partitions(admin, &from, None).await?;
        if let Some(to) = to {
            if to == from {
                return Err(given.usage("--to names the dead-letter topic itself"));
            }
            kit::partitions(admin, to, None).await?;
        }
        let mut allowed: BTreeSet<_> = given.values("source").into_iter().map(Into::into).collect();
        if allowed.is_empty() {
            // A worker can add any topic that it may read to the group, and so gain a write there.
            allowed = Some(consumed_topics(admin, group).await?)
                .filter(|it| it.len() == 1)
                .unwrap_or_default();
        }
        let mut writer = None;
        if !given.has("dry-run") {
            given.confirm_change(admin, &format!("Redrive the dead letters of {group}")).await?;
            writer = Some(Writer::start(config, redrive_group(group)).await?);
        }
        let (sources, originals, tally) = Default::default();
        let mut redrive =
            Redrive { given, admin, group, writer, left, allowed, sources, originals, tally };
        let done = redrive.run(&partitions).await;
        if let Some(writer) = redrive.writer {
            writer.close().await;
        }
        redrive.tally.report(given, &from, out)?;
        done
    })
}

/// The topics in which a group of any type has a position.
async fn consumed_topics(admin: &Admin, group: &str) -> Result<BTreeSet<TopicName>, ClientError> {
    let shared = match share_offsets::list(admin, group).await {
        Err(
            ClientError::Unsupported { .. }
            | ClientError::Refused(E::UnsupportedVersion | E::GroupIdNotFound),
        ) => BTreeMap::new(),
        listed => listed?,
    };
    if shared.is_empty() {
        return Ok(admin.group_offsets(group).await?.into_keys().map(|at| at.topic).collect());
    }
    if let Some(refusal) = shared.values().find_map(|it| it.error.as_ref()) {
        return Err(ClientError::Refused(refusal.error));
    }
    // A subscription needs only Describe, but a start offset takes a fetch.
    Ok(shared.into_iter().filter(|(_, it)| it.start.is_some()).map(|(at, _)| at.topic).collect())
}

/// What has happened to the records of the dead-letter topic.
#[derive(Clone, Default)]
struct Tally {
    /// By target topic.
    redriven: BTreeMap<String, usize>,
    missing: usize,
    /// Dead letters of other groups, and records that are no dead letters.
    foreign: usize,
}

impl Tally {
    fn report(&self, given: &ParsedArgs, from: &str, out: &mut Out) -> Result<(), Stop> {
        let verb = if given.has("dry-run") { "Would redrive" } else { "Redrove" };
        let total = self.redriven.values().sum();
        let mut text =
            format!("{verb} {} from {from}{}.", counted(total, "record"), given.context_suffix());
        for (topic, count) in &self.redriven {
            text += &format!("\n  {count} to {topic}: every group of that topic receives them");
        }
        for (count, why) in [(self.missing, "no source"), (self.foreign, "not of this group")] {
            if count > 0 {
                text += &format!("\n  {count} skipped: {why}");
            }
        }
        let result = json!({
            "executed": !given.has("dry-run"),
            "from": from,
            "redriven": total,
            "topics": self.redriven,
            "missing": self.missing,
            "foreign": self.foreign,
        });
        given.report(&result, &text, out)
    }
}

struct Redrive<'a> {
    given: &'a ParsedArgs,
    admin: &'a Admin,
    group: &'a str,
    /// `None` in a dry run.
    writer: Option<Writer>,
    /// What remains of `--max-messages`.
    left: usize,
    /// The topics that letters may name.
    allowed: BTreeSet<TopicName>,
    /// The source topics; `None` if one is deleted.
    sources: BTreeMap<TopicName, Option<TopicDescription>>,
    originals: Originals,
    tally: Tally,
}

impl Redrive<'_> {
    async fn run(&mut self, partitions: &[TopicPartition]) -> Result<(), Stop> {
        let positions = self.admin.group_offsets(&redrive_group(self.group)).await?;
        let starts = kit::offsets(self.admin, partitions, OffsetSpec::Earliest).await?;
        // Fixed ends keep a record that fails again from going round for ever.
        let wanted = partitions.iter().map(|at| (at.clone(), OffsetSpec::Latest)).collect();
        let ends = self.admin.offsets_with(&wanted, IsolationLevel::ReadCommitted).await?;
        let mut signal = pin!(signalled());
        for (at, end) in ends {
            let end = end?.map_or(Offset::ZERO, |it| it.offset);
            let start = Offset(starts.get(&at).copied().unwrap_or(0));
            let mut next = positions.get(&at).map_or(start, |position| start.max(*position));
            while next < end && self.left > 0 {
                // A signal does not interrupt a transaction: share groups deliver aborted records
                // by default.
                if let Some(code) = signal.as_mut().now_or_never() {
                    return Err(Stop::Exit(code));
                }
                next = self.chunk(&at, next, end).await?;
            }
        }
        Ok(())
    }

    /// Redrives one transaction's worth, and returns the new position.
    async fn chunk(
        &mut self,
        at: &TopicPartition,
        from: Offset,
        end: Offset,
    ) -> Result<Offset, Stop> {
        let read = letter::read(self.admin, at, from, CHUNK_BYTES, IsolationLevel::ReadCommitted);
        let deleted = || Stop::error(format!("offset {from} of {at} was deleted meanwhile"));
        let letters = read.await?.ok_or_else(deleted)?;
        let (mut records, mut tally) = (Vec::new(), self.tally.clone());
        let (mut room, mut stopped_at, mut failure) = (CHUNK_BYTES as usize, None, None);
        for letter in letters.records {
            stopped_at = Some(letter.offset);
            if letter.offset >= end || room == 0 || records.len() == self.left {
                break;
            }
            match self.restore(letter, &mut tally).await {
                Ok(record) => {
                    room = room.saturating_sub(record.as_ref().map_or(0, NewRecord::weight));
                    records.extend(record);
                    stopped_at = None;
                }
                Err(stop) => {
                    failure = Some(stop);
                    break;
                }
            }
        }
        let next = stopped_at.unwrap_or(letters.next).min(end);
        self.left -= records.len();
        if let Some(writer) = self.writer.as_mut().filter(|_| next > from) {
            let written = writer.write(records, at, next).await;
            written
                .map_err(|why| Stop::error(format!("stopped at offset {from} of {at}: {why}")))?;
            writer.retain(self.admin, at, next).await;
        }
        self.tally = tally;
        failure.map_or(Ok(next), Err)
    }

    /// Returns the record to produce for a dead letter, or `None` to pass over it.
    async fn restore(
        &mut self,
        letter: ConsumerRecord,
        tally: &mut Tally,
    ) -> Result<Option<NewRecord>, Stop> {
        let Some(origin) = Origin::of(&letter).filter(|it| it.group == self.group) else {
            tally.foreign += 1;
            return Ok(None);
        };
        let (source, to) = (&origin.partition, self.given.value("to")?);
        let (at, offset) = (letter.topic_partition(), letter.offset);
        let gone = || format!("offset {} of {source} no longer exists", origin.offset);
        let record = match origin.is_copied {
            true if to.is_some() => Ok(letter),
            _ if !self.exists(&origin).await? => Err(gone()),
            _ if !self.allowed.contains(&source.topic) => Err(format!(
                "it names {source}: add --source {} if {} should consume that topic",
                source.topic, self.group
            )),
            true => Ok(letter),
            false => self.originals.get(self.admin, &origin).await?.ok_or_else(gone),
        };
        let record = match record {
            Ok(record) => record,
            Err(_) if self.given.has("skip-missing") => {
                tally.missing += 1;
                return Ok(None);
            }
            Err(why) => {
                return Err(Stop::error(format!(
                    "stopped at offset {offset} of {at}: {why}; \
                     --skip-missing passes over such dead letters"
                )));
            }
        };
        let topic = to.unwrap_or(&source.topic);
        *tally.redriven.entry(topic.to_owned()).or_default() += 1;
        Ok(Some(restored(record, topic, to.is_none().then_some(source.partition))))
    }

    /// Whether a letter's source exists. A denial is an error, so that it cannot pass for a
    /// deletion.
    async fn exists(&mut self, origin: &Origin) -> Result<bool, Stop> {
        let TopicPartition { topic, partition } = &origin.partition;
        if !self.sources.contains_key(topic) {
            let described = self.admin.describe_topics(&[topic.to_string()], i32::MAX).await?;
            let found = match described.into_iter().next().transpose() {
                Err(it)
                    if matches!(
                        it.error,
                        E::UnknownTopicOrPartition | E::InvalidTopicException
                    ) =>
                {
                    None
                }
                found => found.map_err(|refusal| Stop::error(format!("{topic}: {refusal}")))?,
            };
            self.sources.insert(topic.clone(), found);
        }
        // A topic that was created anew takes copies, but has other records at the old offsets.
        Ok(self.sources[topic].as_ref().is_some_and(|it| {
            usize::try_from(*partition).is_ok_and(|index| index < it.partitions.len())
                && (origin.is_copied || origin.topic_id.is_none_or(|id| id == it.id))
        }))
    }
}
