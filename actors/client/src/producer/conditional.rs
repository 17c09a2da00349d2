//! Conditional append: a batch that is written only if its partition ends at an expected offset.

use actix::{Context, Handler, Message};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::record::{EXPECTED_OFFSET_HEADER, Header};
use tokio::sync::oneshot;

use super::handle::{ResultSink, Waiter, memory_footprint};
use super::{Producer, ProducerActor};
use crate::LOG_END_TAG;
use crate::machine::accumulator::{NewRecord, Outputs, ProduceError, RecordMetadata};

/// Why [`Producer::append_at`] failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AppendAtError {
    /// The partition does not end at the expected offset. Nothing was written.
    #[non_exhaustive]
    #[error("the partition ends at offset {end}, not at {expected}")]
    Mismatch {
        /// The offset that the caller expected.
        expected: Offset,
        /// The partition's log end offset, which includes records that are not committed yet.
        end: Offset,
    },
    /// The partition's leader has no conditional append. Nothing was sent to it.
    #[error("the broker does not support conditional append")]
    Unsupported,
    /// The producer is not idempotent, so a retry could conflict with its own first attempt.
    #[error("conditional append needs acks=all and enable.idempotence")]
    NotIdempotent,
    /// There are no records to append.
    #[error("there are no records to append")]
    Empty,
    /// The batch failed for another reason. After a timeout it may have been written.
    #[error("{0}")]
    Failed(ProduceError),
}

impl From<ProduceError> for AppendAtError {
    fn from(error: ProduceError) -> Self {
        match error {
            ProduceError::Refused(ResponseError::UnsupportedVersion) => Self::Unsupported,
            error => Self::Failed(error),
        }
    }
}

/// The log end offset at which a conditional append was rejected, if it was.
pub(super) fn log_end_in(response: &PartitionProduceResponse) -> Option<Offset> {
    let end = match response.unknown_tagged_fields.get(&LOG_END_TAG) {
        Some(field) => i64::from_be_bytes(*field.first_chunk()?),
        // A leader of 0.4.0, in a cluster that is being upgraded, has only this sentence.
        None => {
            let message = response.error_message.as_deref()?;
            message.rsplit_once("but it ends at offset ")?.1.parse().ok()?
        }
    };
    Some(Offset(end))
}

/// Sent by a `Producer` handle: send these records as one batch. The reply goes to the waiter.
#[derive(Message)]
#[rtype(result = "()")]
struct AppendAt {
    first: NewRecord,
    rest: Vec<NewRecord>,
    waiter: Waiter,
}

impl Producer {
    /// Appends records to a partition only if it ends at `expected`, so that the first one gets
    /// that offset. They form one batch, which is written whole or not at all. Their own topic and
    /// partition are ignored. Returns the location of the first.
    ///
    /// This is an Ottla extension. Of several writers that expect the same offset, one succeeds.
    ///
    /// # Errors
    /// The partition ends elsewhere, its leader is not an Ottla broker with this feature, or the
    /// batch fails as in [`send`](Self::send).
    pub async fn append_at(
        &self,
        partition: &TopicPartition,
        expected: Offset,
        mut records: Vec<NewRecord>,
    ) -> Result<RecordMetadata, AppendAtError> {
        if !self.is_idempotent {
            return Err(AppendAtError::NotIdempotent);
        }
        let first = records.first_mut().ok_or(AppendAtError::Empty)?;
        first.topic = partition.topic.to_string();
        first.partition = Some(partition.partition);
        let value = Some(expected.0.to_string().into());
        first.headers.push(Header { key: EXPECTED_OFFSET_HEADER.into(), value });
        let weight = records.iter().map(NewRecord::weight).sum();
        let permit = self.reserve(weight, records.iter().map(memory_footprint).sum()).await?;
        let (reply, result) = oneshot::channel();
        let waiter = Waiter::new(ResultSink::Conditional(reply), permit);
        self.tell(AppendAt { first: records.remove(0), rest: records, waiter });
        match result.await.unwrap_or(Err(Rejected::Failed(ProduceError::Closed))) {
            Ok(written) => Ok(written),
            Err(Rejected::EndsAt(end)) => Err(AppendAtError::Mismatch { expected, end }),
            Err(Rejected::Failed(error)) => Err(error.into()),
        }
    }
}

/// The actor's reply to a conditional batch that failed.
pub(super) enum Rejected {
    EndsAt(Offset),
    Failed(ProduceError),
}

impl Handler<AppendAt> for ProducerActor {
    type Result = ();

    fn handle(&mut self, AppendAt { first, rest, waiter }: AppendAt, ctx: &mut Context<Self>) {
        let mut outputs = Outputs::new();
        self.take_inbox(&mut outputs);
        let now = ottla_runtime::now();
        self.machine.on_conditional(
            now,
            &self.cluster.metadata(),
            first,
            rest,
            waiter,
            &mut outputs,
        );
        self.drive(outputs, ctx);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_end_comes_from_its_field_unless_the_leader_sends_none() {
        let sentence = "conditional append expected the log to end at offset 2, but it ends at \
                        offset 3";
        let mut response = PartitionProduceResponse::default();
        assert_eq!(log_end_in(&response), None);
        response.error_message = Some(sentence.into());
        assert_eq!(log_end_in(&response), Some(Offset(3)));
        response.error_message = Some("other words".into());
        response.unknown_tagged_fields.insert(LOG_END_TAG, 4_i64.to_be_bytes().to_vec().into());
        assert_eq!(log_end_in(&response), Some(Offset(4)));
    }
}
