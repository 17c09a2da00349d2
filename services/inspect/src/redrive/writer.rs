//! Writes redriven records together with the position in the dead-letter topic.

use std::time::Duration;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use ottla_client::consumer::OffsetAndMetadata;
use ottla_client::{
    Admin, ClientError, GroupOffsets, NewRecord, ProduceError, ProducerConfig, Route,
    TransactionCause, TransactionConfig, TransactionError, TransactionalProducer,
};
use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::codec::text;
use tokio::time::{Instant, sleep};

use crate::Error;
use crate::queues::redrive_group;

/// The last version of OffsetCommit in which an offset has a retention of its own.
const WITH_RETENTION: i16 = 4;
const CENTURY_MS: i64 = 100 * 365 * 86_400_000;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// A transaction that stays open for this long is taken for that of a killed redrive.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Fails if another redrive of `group` is at work. Fencing it would abort its transaction, whose
/// records a share group would then get twice.
pub(super) async fn check_idle(admin: &Admin, group: &str) -> Result<(), Error> {
    let (id, started) = (redrive_group(group), Instant::now());
    let mut first_seen = None;
    // The start of the producer reports whatever fails here.
    while let Ok(found) = admin.describe_transaction(&id).await {
        let is_open = found.state == "Ongoing";
        let has_advanced = first_seen.is_some_and(|start| match is_open {
            true => start != found.start_time_ms,
            false => found.state.ends_with("Commit"),
        });
        if has_advanced {
            return Err(Error::Conflict(format!("another redrive of {group} is running")));
        }
        if !is_open || started.elapsed() > STALL_TIMEOUT {
            break;
        }
        first_seen = Some(found.start_time_ms);
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

pub(super) struct Writer {
    producer: TransactionalProducer,
    /// The transactional id, and the group that holds the position.
    id: String,
}

impl Writer {
    /// Fences any other redrive of the group, and waits for the end of its transaction.
    pub(super) async fn start(config: ProducerConfig, id: String) -> Result<Self, Error> {
        let producer = TransactionalProducer::start(config, TransactionConfig::new(&id)).await;
        Ok(Self { producer: producer.map_err(|error| failed(&id, &error))?, id })
    }

    /// Writes the records and moves the position to `next`, or does neither.
    pub(super) async fn write(
        &mut self,
        records: Vec<NewRecord>,
        at: &TopicPartition,
        next: Offset,
    ) -> Result<(), TransactionError> {
        self.producer.begin().await?;
        // The offset goes first, so that a denial of the group leaves no aborted records.
        let offsets = [(at.clone(), OffsetAndMetadata::at(next))].into();
        self.producer.send_offsets(GroupOffsets::new(&self.id, offsets)).await?;
        for record in records {
            // The commit fails if a record did.
            drop(self.producer.send(record).await?);
        }
        self.producer.commit().await
    }

    /// Commits the position again, exempt from `offsets.retention.minutes`. If it expired before
    /// the dead letters did, the next redrive would repeat them. Returns whether it succeeded.
    pub(super) async fn retain(&self, admin: &Admin, at: &TopicPartition, next: Offset) -> bool {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(at.partition)
            .with_committed_offset(next.0);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(text(&at.topic).into())
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(text(&self.id).into())
            .with_retention_time_ms(CENTURY_MS)
            .with_topics(vec![topic]);
        let code = |response: &OffsetCommitResponse| {
            response
                .topics
                .iter()
                .flat_map(|it| &it.partitions)
                .next()
                .map_or(0, |it| it.error_code)
        };
        let route = Route::Coordinator(self.id.clone());
        let done = admin.request_with(route, WITH_RETENTION, move |_| request.clone(), code).await;
        done.is_ok_and(|response| code(&response) == 0)
    }

    /// Aborts an unfinished transaction.
    pub(super) async fn close(self) {
        self.producer.close(CLOSE_TIMEOUT).await;
    }
}

/// Converts the error of a transaction, with `place` in front of its message.
pub(super) fn failed(place: &str, error: &TransactionError) -> Error {
    let message = format!("{place}: {error}");
    let (TransactionError::Abortable(cause) | TransactionError::Fatal(cause)) = error else {
        return Error::Unavailable(message);
    };
    match cause {
        TransactionCause::Request(cause) => Error::reworded(cause, message),
        TransactionCause::Record(ProduceError::Refused(code)) => {
            Error::reworded(&ClientError::Refused(*code), message)
        }
        TransactionCause::Fenced => Error::Conflict(format!(
            "{place}: another redrive of the group has taken over, or the transaction has timed \
             out. The next one goes on from there"
        )),
        _ => Error::Unavailable(message),
    }
}
