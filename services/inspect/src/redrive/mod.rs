//! Produces a group's dead letters to their source topics again.
//!
//! The dead-letter topic is only read. The position in it is kept for each group, and moves in the
//! transaction that writes the records.
//!
//! Any writer of that topic can forge a letter, and the operator may have wide rights. So headers
//! lead a read or a write only to the group's one topic, or to those that the operator names.

mod compacted;
mod error;
mod letter;
mod position;
mod range;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

pub use compacted::{LatestRecords, is_compacted};
pub use error::{Obstacle, RedriveError};
use kafka_protocol::error::ResponseError as E;
use letter::{Origin, Originals, restored};
use ottla_client::admin::{Refusal, TopicDescription};
use ottla_client::{Admin, ClientError, ConsumerRecord, IsolationLevel, NewRecord, ProducerConfig};
use ottla_schema::budget::metered;
use ottla_wire::base::{Offset, TopicName, TopicPartition};
pub use position::{REDRIVE_POSITION, check_position_deletion};
pub use range::LetterRange;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use writer::Writer;

use crate::queues::{dead_letter_topic, redrive_group};
use crate::records::{Encoder, KeyCache, Placer};
use crate::topics::{describe, existing};
use crate::{Error, Reader, share_offsets};

/// The size of a read, and about that of a transaction.
const CHUNK_BYTES: i32 = 1 << 20;

/// The producer properties of a redrive. A record may be large, and may have fitted its topic only
/// when compressed.
pub const PRODUCER_DEFAULTS: [(&str, &str); 2] =
    [("max.request.size", "33554432"), ("compression.type", "lz4")];

/// Which dead letters to redrive, and where.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RedriveRequest {
    /// The dead-letter topic; by default, that of the group's settings.
    pub from: Option<String>,
    /// The target; by default, each record's source partition.
    pub to: Option<String>,
    /// The topics that letters may name; by default, the group's only topic.
    pub sources: Vec<String>,
    /// Stops after this many records.
    pub max_records: Option<usize>,
    /// Passes over letters whose source is deleted or not allowed, instead of stopping there.
    pub skip_missing: bool,
    /// Also redrives records whose key has since changed in their compacted topic.
    pub overwrite: bool,
    /// The `ranges` of a dry run, to redrive no other letters. Refused if one has a new start.
    pub ranges: Option<Vec<LetterRange>>,
    /// Only counts.
    pub dry_run: bool,
}

/// What has happened to the records of the dead-letter topic.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct Redriven {
    /// The dead-letter topic.
    pub from: String,
    /// The offsets of that topic which were covered.
    pub ranges: Vec<LetterRange>,
    /// The number of redriven records, by target topic.
    pub topics: BTreeMap<String, usize>,
    /// The letters that were passed over because their source is deleted or not allowed.
    pub missing: usize,
    /// Dead letters of other groups, and records that are no dead letters.
    pub foreign: usize,
    /// The letters that were passed over because their transaction was aborted.
    pub aborted: usize,
    /// Whether the redrive was cut short. The next one continues after what this one has written.
    pub interrupted: bool,
    /// Problems that did not stop the redrive.
    pub warnings: BTreeSet<String>,
}

impl Redriven {
    /// The number of redriven records.
    pub fn total(&self) -> usize {
        self.topics.values().sum()
    }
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

async fn partitions_of(admin: &Admin, topic: &str) -> Result<Vec<TopicPartition>, Error> {
    let found = existing(admin, topic).await?;
    Ok((0..).take(found.partitions.len()).map(|index| TopicPartition::new(topic, index)).collect())
}

/// One redrive of a group.
pub struct Redrive<'a> {
    request: &'a RedriveRequest,
    admin: &'a Admin,
    group: &'a str,
    /// The partitions of the dead-letter topic.
    partitions: Vec<TopicPartition>,
    /// `None` in a dry run.
    writer: Option<Writer>,
    /// What remains of `max_records`.
    left: usize,
    /// The topics that letters may name.
    allowed: BTreeSet<TopicName>,
    /// The source topics; `None` if one is deleted.
    sources: BTreeMap<TopicName, Option<TopicDescription>>,
    originals: Originals,
    /// Whether each source topic is compacted; `None` if the rights do not allow the check.
    compacted: BTreeMap<TopicName, Option<bool>>,
    latest: LatestRecords,
    /// Reads the records. A server gives it its limits.
    pub reader: Reader,
    /// Where the keys of the topic `to` lie. A server shares it between requests.
    pub cache: KeyCache,
    /// Holds the records to the schemas of the topic `to`.
    pub encoder: Option<Encoder>,
    tally: Redriven,
}

impl<'a> Redrive<'a> {
    /// Checks the request and finds its topics. Changes nothing.
    pub async fn prepare(
        admin: &'a Admin,
        group: &'a str,
        request: &'a RedriveRequest,
    ) -> Result<Self, RedriveError> {
        let from = match &request.from {
            Some(from) => Some(from.clone()),
            None => dead_letter_topic(admin, group).await?,
        };
        let from = from.ok_or_else(|| RedriveError::NoDeadLetterTopic(group.to_owned()))?;
        let partitions = partitions_of(admin, &from).await?;
        if let Some(to) = &request.to {
            if *to == from {
                return Err(RedriveError::SameTopic);
            }
            partitions_of(admin, to).await?;
        }
        let mut allowed: BTreeSet<_> =
            request.sources.iter().map(|it| it.as_str().into()).collect();
        if allowed.is_empty() {
            // A worker can add any topic that it may read to the group, and so gain a write there.
            allowed = Some(consumed_topics(admin, group).await?)
                .filter(|it| it.len() == 1)
                .unwrap_or_default();
        }
        Ok(Self {
            request,
            admin,
            group,
            partitions,
            writer: None,
            left: request.max_records.unwrap_or(usize::MAX),
            allowed,
            sources: BTreeMap::new(),
            originals: Originals::default(),
            compacted: BTreeMap::new(),
            latest: LatestRecords::default(),
            reader: Reader::new(admin.clone()),
            cache: KeyCache::default(),
            encoder: None,
            tally: Redriven { from, ..Redriven::default() },
        })
    }

    /// Starts the producer, unless another redrive of the group is at work. Without this call,
    /// [`Self::run`] only counts.
    pub async fn start_producer(&mut self, config: ProducerConfig) -> Result<(), Error> {
        // The producer fences other redrives, which an outdated confirmation must not do.
        if self.request.ranges.is_some() {
            self.ranges().await?;
        }
        writer::check_idle(self.admin, self.group).await?;
        self.writer = Some(Writer::start(config, redrive_group(self.group)).await?);
        Ok(())
    }

    async fn ranges(&self) -> Result<Vec<LetterRange>, Error> {
        let waiting = range::waiting(self.admin, self.group, &self.partitions).await?;
        match &self.request.ranges {
            Some(previewed) => range::as_previewed(waiting, previewed),
            None => Ok(waiting),
        }
    }

    /// Redrives the letters. To end early, use `should_stop`, which is asked between transactions,
    /// and do not drop the future: share groups deliver aborted records by default.
    pub async fn run(&mut self, should_stop: &mut dyn FnMut() -> bool) -> Result<(), RedriveError> {
        let result = self.run_partitions(should_stop).await;
        if let Some(writer) = self.writer.take() {
            writer.close().await;
        }
        result
    }

    /// What was done, also by a run that has failed.
    pub fn into_outcome(self) -> Redriven {
        self.tally
    }

    async fn run_partitions(
        &mut self,
        should_stop: &mut dyn FnMut() -> bool,
    ) -> Result<(), RedriveError> {
        for range in self.ranges().await? {
            let at = TopicPartition::new(&*range.topic, range.partition);
            let (mut next, end) = (Offset(range.start.0), Offset(range.end.0));
            while next < end && self.left > 0 {
                if should_stop() {
                    self.tally.interrupted = true;
                    return Ok(());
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
    ) -> Result<Offset, RedriveError> {
        let read = self.reader.read(at, from, CHUNK_BYTES, IsolationLevel::ReadCommitted);
        let deleted = || Error::Unavailable(format!("offset {from} of {at} was deleted meanwhile"));
        let letters = read.await?.ok_or_else(deleted)?;
        // Producers may have changed keys during the last transaction.
        self.latest = LatestRecords::default();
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
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            }
        }
        let next = stopped_at.unwrap_or(letters.next).min(end);
        self.left -= records.len();
        if let Some(writer) = self.writer.as_mut().filter(|_| next > from) {
            let mut placer = Placer::new(self.reader.clone(), self.cache.clone());
            let records = placer.place(records).await?.records;
            let written = writer.write(records, at, next).await;
            written.map_err(|why| {
                writer::failed(&format!("stopped at offset {from} of {at}"), &why)
            })?;
            if !writer.retain(self.admin, at, next).await {
                let warning =
                    format!("the position in {at} will expire after offsets.retention.minutes");
                tally.warnings.insert(warning);
            }
        }
        range::extend(&mut tally.ranges, at, from, next);
        self.tally = tally;
        failure.map_or(Ok(next), Err)
    }

    /// Returns the record to produce for a dead letter, or `None` to pass over it.
    async fn restore(
        &mut self,
        letter: ConsumerRecord,
        tally: &mut Redriven,
    ) -> Result<Option<NewRecord>, RedriveError> {
        let Some(origin) = Origin::of(&letter).filter(|it| it.group == self.group) else {
            tally.foreign += 1;
            return Ok(None);
        };
        // A copy would be committed, and so reach the target's `read_committed` consumers.
        if origin.is_aborted {
            tally.aborted += 1;
            tally.warnings.insert("records of aborted transactions are not redriven".to_owned());
            return Ok(None);
        }
        let source = &origin.partition;
        let to = self.request.to.as_deref();
        let (at, offset) = (letter.topic_partition(), letter.offset);
        let gone = || Obstacle::Deleted(source.clone(), origin.offset);
        let record = match origin.is_copied {
            true if to.is_some() => Ok(letter),
            _ if !self.exists(&origin).await? => Err(gone()),
            _ if !self.allowed.contains(&source.topic) => Err(Obstacle::NotAllowed(source.clone())),
            true => Ok(letter),
            false => self.originals.get(&self.reader, &origin).await?.ok_or_else(gone),
        };
        let topic = to.unwrap_or(&source.topic);
        let record = match record {
            Ok(record) if self.would_overwrite(&origin, &record).await? => {
                Err(Obstacle::Superseded(source.clone(), origin.offset))
            }
            Ok(record) => {
                let copy = restored(record, topic, to.is_none().then_some(source.partition));
                // A record that returns to its own topic is no worse than it was.
                if *topic == *source.topic { Ok(copy) } else { self.conform(copy).await? }
            }
            Err(obstacle) => Err(obstacle),
        };
        let record = match record {
            Ok(record) => record,
            Err(_) if self.request.skip_missing => {
                tally.missing += 1;
                return Ok(None);
            }
            Err(obstacle) => return Err(RedriveError::Blocked { at, offset, obstacle }),
        };
        *tally.topics.entry(topic.to_owned()).or_default() += 1;
        Ok(Some(record))
    }

    /// Puts `record` right for the schemas of its new topic.
    async fn conform(
        &mut self,
        mut record: NewRecord,
    ) -> Result<Result<NewRecord, Obstacle>, Error> {
        let Some(mut encoder) = self.encoder.take_if(|it| it.review.has_schema()) else {
            return Ok(Ok(record));
        };
        let failed =
            |why: &dyn Display| Error::Unavailable(format!("cannot check a record: {why}"));
        let conform = move || (encoder.conform(&mut record, None).map(|()| record), encoder);
        let done = ottla_runtime::blocking(move || metered(conform)).await;
        let (result, encoder) = done.map_err(|it| failed(&it))?.map_err(|it| failed(&it.0))?;
        self.encoder = Some(encoder);
        match result {
            Err(error) if error.is_server_error() => Err(failed(&error)),
            result => Ok(result.map_err(|error| Obstacle::Misfit(error.message))),
        }
    }

    /// Whether `record` would replace a later change of its key, without that being requested.
    async fn would_overwrite(
        &mut self,
        origin: &Origin,
        record: &ConsumerRecord,
    ) -> Result<bool, RedriveError> {
        let topic = &origin.partition.topic;
        let Some(key) = &record.key else { return Ok(false) };
        let goes_elsewhere = self.request.to.as_deref().is_some_and(|to| *to != **topic);
        if self.request.overwrite || goes_elsewhere || !self.exists(origin).await? {
            return Ok(false);
        }
        if !self.compacted.contains_key(topic) {
            self.compacted.insert(topic.clone(), is_compacted(self.admin, topic).await?);
        }
        let compacted = self.compacted[topic];
        if compacted == Some(false) {
            return Ok(false);
        }
        let id = self.sources[topic].as_ref().map(|it| it.id);
        let is_same = origin.topic_id.is_none() || origin.topic_id == id;
        let Origin { partition, offset, .. } = origin;
        match self.latest.is_superseded(&self.reader, partition, *offset, key, is_same).await {
            Ok(true) if compacted.is_none() => {}
            Err(Error::Refused(Refusal { error: E::TopicAuthorizationFailed, .. })) => {}
            result => return Ok(result?),
        }
        let message = Some(format!(
            "if {topic} is compacted, this redrive may replace newer values: the check needs Read \
             and DescribeConfigs on it, and the option overwrite skips the check"
        ));
        Err(Error::from(Refusal { error: E::TopicAuthorizationFailed, message }).into())
    }

    /// Whether a letter's source exists.
    async fn exists(&mut self, origin: &Origin) -> Result<bool, RedriveError> {
        let TopicPartition { topic, partition } = &origin.partition;
        if !self.sources.contains_key(topic) {
            let found = describe(self.admin, topic).await?;
            self.sources.insert(topic.clone(), found);
        }
        // A topic that was created anew takes copies, but has other records at the old offsets.
        Ok(self.sources[topic].as_ref().is_some_and(|it| {
            usize::try_from(*partition).is_ok_and(|index| index < it.partitions.len())
                && (origin.is_copied || origin.topic_id.is_none_or(|id| id == it.id))
        }))
    }
}
