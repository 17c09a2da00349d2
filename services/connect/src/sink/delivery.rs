//! Passes one poll to a sink. No offset moves past a bad record before its dead letter is written.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_client::task::dead_letter;
use ottla_client::{Consumer, ConsumerRecord, Header, NewRecord, Offset, Producer, TopicPartition};
use tokio::time::Instant;

use super::checkpoint::StoredPosition;
use super::{AnySink, Epochs, Offsets, SinkRecord, TopicIds, topics};
use crate::task::{Stages, Task, ensure_topic};
use crate::{Data, Error, ErrorKind, Record, Result, Text, Value};

/// What a delivery that has not succeeded yet passes on to its retries.
#[derive(Default)]
pub(super) struct Retries {
    /// The bad records, which are not reported again.
    skipped: BTreeSet<(TopicPartition, Offset)>,
    /// The consecutive writes that have ended in an outage.
    failures: u32,
}

/// The position after the delivered records of each partition.
pub(super) type Delivered = BTreeMap<TopicPartition, StoredPosition>;

/// An error, and Connect's name for the stage that has raised it.
type Failure = (Error, &'static str);

/// Room for the headers that a dead letter adds to a record of the largest default size.
const DEAD_LETTER_BYTES: usize = 2 << 20;

pub(super) struct Delivery<'a> {
    task: &'a Task,
    pub(super) sink: Box<dyn AnySink>,
    pub(super) ids: TopicIds,
    /// What the status says about the positions.
    pub(super) warning: Option<String>,
    /// What it says about topics that do not exist.
    missing_topics: Option<String>,
    stages: Stages,
    /// Whether neither the sink nor a transform reads keys and headers.
    needs_only_values: bool,
    dead_letters: Option<(String, Producer)>,
    /// The last topic, whose name the next record usually shares.
    topic: Text,
    /// Half of `max.poll.interval.ms`. A task that exceeds that interval loses its membership and
    /// cannot commit, so it would repeat the same poll forever.
    time_limit: Duration,
}

impl<'a> Delivery<'a> {
    pub(super) async fn new(task: &'a Task, sink: Box<dyn AnySink>) -> Result<Self> {
        let mut dead_letters = None;
        if let Some(mut topic) = task.dead_letter_topic() {
            let mut config = task.producer_config()?;
            let limit = config.batching.max_request_size.max(DEAD_LETTER_BYTES);
            config.batching.max_request_size = limit;
            topic.configs.insert("max.message.bytes".to_owned(), limit.to_string());
            ensure_topic(&task.client, topic.clone()).await?;
            dead_letters = Some((topic.name, Producer::start(config).map_err(Error::of_client)?));
        }
        let interval_ms = task.consumer_config()?.group.map(|it| it.max_poll_interval_ms);
        Ok(Self {
            task,
            needs_only_values: !sink.writes_keys() && task.config.get("transforms").is_none(),
            sink,
            ids: TopicIds::default(),
            warning: None,
            missing_topics: None,
            stages: task.stages()?,
            dead_letters,
            topic: Text::default(),
            time_limit: Duration::from_millis(interval_ms.unwrap_or_default() / 2),
        })
    }

    /// Delivers `polled` in order, until the time limit or the task's stop, and returns how many of
    /// them are done with. `done` receives the offsets to commit, also after an error.
    pub(super) async fn deliver(
        &mut self,
        polled: &[ConsumerRecord],
        retries: &mut Retries,
        done: &mut Delivered,
    ) -> Result<usize> {
        let Retries { skipped, failures } = retries;
        let (stop, deadline) = (self.task.stop.clone(), Instant::now() + self.time_limit);
        let must_end = || stop.is_requested() || Instant::now() > deadline;
        let (mut records, mut origins) = (Vec::with_capacity(polled.len()), Vec::new());
        let (mut end, mut outcome) = (polled.len(), Ok(()));
        for (index, raw) in polled.iter().enumerate() {
            match self.convert(raw).await {
                Ok(None) => {}
                Ok(Some(record)) => {
                    records.push(record);
                    origins.push(index);
                }
                Err(failure) => {
                    outcome = self.skip(raw, failure, skipped).await;
                    if outcome.is_err() || must_end() {
                        end = index + usize::from(outcome.is_ok());
                        break;
                    }
                }
            }
        }
        origins.push(end);
        // The ends of the parts that remain, the nearest last.
        let (mut ends, mut start, mut covered) = (vec![records.len()], 0, 0);
        while let Some(&end) = ends.last().filter(|end| origins[**end] > covered) {
            let limit = self.sink.batch_len(&records[start..end]).max(1);
            if limit < end - start {
                ends.push(start + limit);
                continue;
            }
            let (part, offsets) =
                (&records[start..end], offsets_after(&polled[covered..origins[end]]));
            match self.put(part, &offsets).await {
                Ok(()) => {
                    self.task.monitor.update(|it| it.records += part.len() as u64);
                    offsets.keys().for_each(|it| self.task.monitor.uses(&it.topic));
                    self.show_warnings();
                    done.extend(offsets);
                    (start, covered) = (end, origins[end]);
                    ends.pop();
                    *failures = 0;
                    if !ends.is_empty() && must_end() {
                        return Ok(covered);
                    }
                }
                Err(error) if error.kind() == ErrorKind::Retriable => {
                    *failures = failures.saturating_add(1);
                    if part.is_empty() || error.max_retries.is_none_or(|max| *failures <= max) {
                        return Err(error);
                    }
                    let error = error.exhausted();
                    for origin in &origins[start..end] {
                        self.skip(&polled[*origin], (error.clone(), "TASK_PUT"), skipped).await?;
                    }
                    start = end;
                }
                Err(error) if error.kind() != ErrorKind::BadRecord || part.is_empty() => {
                    return Err(error);
                }
                Err(_) if part.len() > 1 => ends.push(start.midpoint(end)),
                Err(error) => {
                    self.skip(&polled[origins[start]], (error, "TASK_PUT"), skipped).await?;
                    start = end;
                }
            }
        }
        outcome?;
        skipped.clear();
        Ok(covered)
    }

    async fn put(&mut self, records: &[SinkRecord], positions: &Delivered) -> Result<()> {
        let mut offsets = Offsets::new();
        let mut epochs = Epochs::new();
        for (partition, position) in positions {
            let key = self.ids.key(&partition.topic, partition.partition);
            epochs.extend(position.epoch.map(|epoch| (key.clone(), epoch)));
            offsets.insert(key, position.offset);
        }
        self.sink.set_epochs(epochs);
        self.sink.put(records, &offsets).await
    }

    pub(super) fn show_warnings(&self) {
        let all =
            [self.warning.as_deref(), self.missing_topics.as_deref(), self.sink.status_warning()];
        let text = Vec::from_iter(all.into_iter().flatten()).join("\n");
        self.task.warn(Some(text.as_str()).filter(|it| !it.is_empty()));
    }

    /// Updates the warning about missing topics.
    pub(super) async fn look_for_topics(&mut self, consumer: &Consumer) {
        let missing = topics::missing(self.task, consumer).await;
        if missing != self.missing_topics {
            self.missing_topics = missing;
            self.show_warnings();
        }
    }

    pub(super) fn lacks_topics(&self) -> bool {
        self.missing_topics.is_some()
    }

    async fn convert(&mut self, raw: &ConsumerRecord) -> Result<Option<SinkRecord>, Failure> {
        if *self.topic != *raw.topic {
            self.topic = Text::from(&*raw.topic);
        }
        let key = if self.needs_only_values { None } else { raw.key.as_ref() };
        let headers = if self.needs_only_values { &[][..] } else { &raw.headers };
        let of_key = |error: Error| (error.within("key.converter"), "KEY_CONVERTER");
        let mut refusal = None;
        let key = match self.stages.key.decode(key, &raw.headers).await {
            Err(error) if error.kind() == ErrorKind::BadRecord => {
                refusal = Some(of_key(error));
                Text::lossy(raw.key.clone().unwrap_or_default()).into()
            }
            key => key.map_err(of_key)?,
        };
        let is_replaced = raw.value.is_some() && self.stages.transforms.replaces_keys;
        if let Some(refusal) =
            refusal.take_if(|_| !is_replaced && self.sink.needs_key(raw.value.is_none()))
        {
            return Err(refusal);
        }
        let value = self.stages.value.decode(raw.value.as_ref(), &raw.headers).await;
        let record = Record {
            topic: self.topic.clone(),
            partition: Some(raw.partition),
            timestamp: Some(raw.timestamp).filter(|it| *it >= 0),
            key,
            value: value.map_err(|error| (error.within("value.converter"), "VALUE_CONVERTER"))?,
            headers: headers.iter().map(header).collect(),
        };
        let mut converted = SinkRecord::new(record, raw.partition, raw.offset.0);
        let is_kept = self.stages.transforms.apply(&mut converted.record, Some(raw.offset.0));
        let is_kept = is_kept.map_err(|error| (error, "TRANSFORMATION"))?;
        // The converter or a transform may have made a tombstone, whose key nothing replaces.
        let is_tombstone = converted.record.value.value.is_null();
        match refusal.filter(|_| is_kept && is_tombstone && self.sink.needs_key(true)) {
            Some(refusal) => Err(refusal),
            None => Ok(is_kept.then_some(converted)),
        }
    }

    async fn skip(
        &self,
        raw: &ConsumerRecord,
        failure: Failure,
        skipped: &mut BTreeSet<(TopicPartition, Offset)>,
    ) -> Result<()> {
        let ConsumerRecord { topic, partition, offset, .. } = raw;
        if skipped.contains(&(raw.topic_partition(), *offset)) {
            return Ok(());
        }
        let place = format!("topic {topic}, partition {partition}, offset {offset}");
        self.task.tolerate(failure.0.clone().within(place))?;
        if let Some((topic, producer)) = &self.dead_letters {
            let sent = async { producer.send(self.letter(topic, raw, &failure)).await?.await };
            sent.await.map_err(|cause| ottla_client::Error::send(topic.clone(), cause))?;
        }
        skipped.insert((raw.topic_partition(), *offset));
        Ok(())
    }

    fn letter(&self, topic: &str, raw: &ConsumerRecord, (error, stage): &Failure) -> NewRecord {
        let Task { config, monitor, .. } = self.task;
        let mut message = config.scrub(error);
        message.truncate(message.floor_char_boundary(2048));
        let mut letter = dead_letter(topic, &self.task.group(), raw, &message, 1);
        if self.task.errors.adds_context_headers {
            let context = [
                ("topic", raw.topic.to_string()),
                ("partition", raw.partition.to_string()),
                ("offset", raw.offset.to_string()),
                ("connector.name", config.name().to_owned()),
                ("task.id", monitor.update(|it| it.id).to_string()),
                ("stage", (*stage).to_owned()),
                ("exception.message", message),
            ];
            letter.headers.extend(context.map(|(name, value)| Header {
                key: format!("__connect.errors.{name}").into(),
                value: Some(value.into()),
            }));
        }
        letter
    }
}

pub(crate) fn header(header: &Header) -> (Text, Data) {
    let value =
        header.value.clone().map(|it| Text::from_utf8(it.clone()).map_or(it.into(), Value::String));
    (Text::lossy(header.key.clone()), Value::from(value).into())
}

fn offsets_after(records: &[ConsumerRecord]) -> Delivered {
    let runs = records.chunk_by(|a, b| a.partition == b.partition && a.topic == b.topic);
    let mut offsets = Delivered::new();
    for last in runs.filter_map(<[_]>::last) {
        let epoch = Some(last.leader_epoch.0).filter(|epoch| *epoch >= 0);
        offsets.insert(last.topic_partition(), StoredPosition { offset: last.offset.0 + 1, epoch });
    }
    offsets
}
