//! Changes `_schemas` without a leader: catch up, decide, and append only if the topic still ends
//! where the decision was made. A writer that loses a race decides again.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError::{NotEnoughReplicas, TopicAuthorizationFailed};
use ottla_client::producer::Rejections;
use ottla_client::{AppendAtError, Client, Error, NewRecord, Offset, ProduceError, Producer};
use tokio::sync::{Mutex, watch};

use super::replica::Replica;
use super::topic;
use crate::error::{FORBIDDEN, NOT_PERMITTED, Result, STORE_FAILED, fail};
use crate::record::Record;
use crate::state::State;

/// Long enough for a promotion that has begun to finish.
const COPY_CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Writer {
    /// Its lock lets one change of this process run at a time, so that only processes race.
    producer: Mutex<Option<Producer>>,
    /// Those of the last append's producer.
    rejections: watch::Sender<Rejections>,
}

impl Writer {
    /// Why the broker has made the last append wait, for example because the topic is mirrored.
    pub(super) fn last_rejection(&self) -> Option<String> {
        self.rejections.borrow().last_with(topic::NAME, NotEnoughReplicas)
    }

    /// Returns once the topic turns out to be a mirror's copy, which a producer would wait for.
    async fn rejected_as_copy(&self) -> String {
        loop {
            tokio::time::sleep(COPY_CHECK_INTERVAL).await;
            if let Some(why) = self.last_rejection().filter(|it| it.contains("read-only mirror")) {
                return why;
            }
        }
    }

    /// Runs without a time limit. Dropping it is safe: a late append still has its condition.
    pub(super) async fn change<T, F: Future<Output = Result<(T, Vec<Record>)>>>(
        &self,
        client: &Client,
        replica: &Replica,
        decide: impl Fn(Arc<State>) -> F,
    ) -> Result<T> {
        let mut slot = self.producer.lock().await;
        loop {
            replica.catch_up(client).await?;
            let state = replica.snapshot();
            let position = state.position;
            let (response, records) = decide(state).await?;
            if records.is_empty() {
                return Ok(response);
            }
            let Some(position) = position else {
                topic::create(client).await?;
                continue;
            };
            topic::protect(client).await?;
            // After a failure or a timeout the slot stays empty, so the next change starts afresh.
            let producer = slot.take().map_or_else(|| start_producer(client), Ok)?;
            self.rejections.send_replace(producer.rejections().clone());
            let count = records.len() as i64;
            let records = records.into_iter().map(to_new_record).collect();
            let partition = topic::partition();
            let appended = tokio::select! {
                biased;
                appended = producer.append_at(&partition, Offset(position), records) => appended,
                why = self.rejected_as_copy() => {
                    self.rejections.send_replace(Rejections::default());
                    return fail(STORE_FAILED, format!("cannot write _schemas: {why}"));
                }
            };
            let (end, response) = match appended {
                Ok(_) => (position + count, Some(response)),
                Err(AppendAtError::Mismatch { end, .. }) => (end.0, None),
                Err(AppendAtError::Unsupported) => {
                    let text = "the leader of _schemas has no conditional append: upgrade it, or \
                                use the URL of its registry";
                    return fail(NOT_PERMITTED, text);
                }
                Err(AppendAtError::Failed(ProduceError::Refused(TopicAuthorizationFailed))) => {
                    let text = "writing the topic _schemas needs an ACL with its exact name: add \
                                one, or use --schema-registry or schema.registry.url";
                    return fail(FORBIDDEN, text);
                }
                Err(error) => return fail(STORE_FAILED, format!("cannot write _schemas: {error}")),
            };
            // A producer never forgets a rejection, which would be blamed for a later timeout.
            *slot = self.last_rejection().is_none().then_some(producer);
            self.rejections.send_replace(Rejections::default());
            replica.reach(end).await;
            if let Some(response) = response {
                return Ok(response);
            }
        }
    }
}

fn start_producer(client: &Client) -> Result<Producer, Error> {
    let mut config = client.producer_config();
    config.batching.linger_ms = 0;
    config.batching.max_request_size = topic::MAX_BATCH_BYTES;
    Ok(Producer::start(config)?)
}

fn to_new_record(Record { key, value }: Record) -> NewRecord {
    NewRecord { key: Some(key.into()), value: value.map(Into::into), ..NewRecord::default() }
}
