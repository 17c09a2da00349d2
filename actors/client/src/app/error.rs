//! The error of the application API.

use std::ops::Range;
use std::sync::Arc;
use std::{fmt, io};

use kafka_protocol::error::ResponseError;

use crate::admin::Refusal;
use crate::{
    BoxError, ClientError, CodecError, ConsumerError, ConsumerRecord, FetchError, Offset,
    ProduceError, PropertyError, TopicPartition, TransactionCause, TransactionError,
};

/// Why a call of a [`Client`](crate::Client) or of one of its handles failed. The message includes
/// the cause.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Error {
    /// A setting is invalid, or a property file cannot be read.
    Config(String),
    /// The topic does not exist.
    UnknownTopic(String),
    /// The broker refused to describe or create a topic.
    #[non_exhaustive]
    Topic {
        /// The topic name.
        topic: String,
        /// The broker's response.
        cause: Refusal,
    },
    /// A key or value cannot be encoded.
    Encode(CodecError),
    /// A record was not acknowledged. After a timeout it may still have been written.
    #[non_exhaustive]
    Send {
        /// The topic name.
        topic: String,
        /// The producer's error.
        cause: ProduceError,
        /// Why the broker last found a record for this topic invalid, if that is the cause.
        reason: Option<String>,
    },
    /// A record does not decode, or its handler has failed.
    #[non_exhaustive]
    Record {
        /// The record's topic and partition.
        partition: TopicPartition,
        /// The record's offset.
        offset: Offset,
        /// A [`CodecError`], the handler's error, or [`Error::Panic`].
        cause: Arc<dyn std::error::Error + Send + Sync>,
    },
    /// Retention or a deletion has removed records that a group had not processed.
    #[non_exhaustive]
    RecordsDeleted {
        /// The group, or the id of the stream application.
        group: String,
        /// The offsets from the group's position up to where each partition is complete again.
        gaps: Vec<(TopicPartition, Range<Offset>)>,
    },
    /// A request failed.
    Request(ClientError),
    /// Fetching, committing or joining the group failed.
    Consume(ConsumerError),
    /// A transaction failed.
    Transaction(TransactionError),
    /// A handler or a task panicked with this message.
    Panic(String),
    /// A table did not reach an offset within `default.api.timeout.ms`.
    #[non_exhaustive]
    TableBehind {
        /// The partition that lags.
        partition: TopicPartition,
        /// The position that was not reached.
        offset: Offset,
    },
    /// A thread cannot be started.
    Thread(io::ErrorKind),
    /// The client is closed, or the consumer has stopped.
    Closed,
}

impl Error {
    #[doc(hidden)]
    #[must_use]
    pub fn send(topic: String, cause: ProduceError) -> Self {
        Self::Send { topic, cause, reason: None }
    }

    pub(crate) fn of_record(record: &ConsumerRecord, cause: BoxError) -> Self {
        let partition = record.topic_partition();
        Self::Record { partition, offset: record.offset, cause: cause.into() }
    }

    /// Whether starting over may succeed without a change of settings, rights or data.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Config(_)
            | Self::UnknownTopic(_)
            | Self::Encode(_)
            | Self::Record { .. }
            | Self::RecordsDeleted { .. }
            | Self::Consume(ConsumerError::Group(ResponseError::GroupIdNotFound))
            | Self::Closed => false,
            Self::Panic(_) | Self::TableBehind { .. } | Self::Thread(_) => true,
            Self::Topic { cause, .. } => cause.error.is_retriable(),
            Self::Send { cause, .. } => is_transient_send(*cause),
            Self::Request(error) | Self::Consume(ConsumerError::Client(error)) => {
                is_transient_request(error)
            }
            Self::Consume(
                ConsumerError::Group(error)
                | ConsumerError::Topic { error, .. }
                | ConsumerError::Fetch(FetchError::Refused { error, .. }),
            ) => is_transient(*error),
            Self::Consume(_) => false,
            Self::Transaction(error) => match error.cause() {
                Some(TransactionCause::Record(error)) => is_transient_send(*error),
                Some(TransactionCause::Request(error)) => is_transient_request(error),
                Some(TransactionCause::Fenced) | None => true,
            },
        }
    }
}

fn is_transient_send(error: ProduceError) -> bool {
    match error {
        ProduceError::Refused(error) => is_transient(error),
        error => error == ProduceError::Closed || error.is_retriable(),
    }
}

fn is_transient_request(error: &ClientError) -> bool {
    match error {
        ClientError::Refused(error) => is_transient(*error),
        error => *error == ClientError::Closed || error.is_retriable(),
    }
}

/// Whether a retry, a new group membership or a new producer epoch cures the error.
fn is_transient(error: ResponseError) -> bool {
    use ResponseError as E;
    error.is_retriable()
        || matches!(
            error,
            E::UnknownServerError
                | E::UnknownMemberId
                | E::IllegalGeneration
                | E::StaleMemberEpoch
                | E::FencedMemberEpoch
                | E::UnreleasedInstanceId
                | E::RebalanceInProgress
                | E::GroupIdNotFound
                | E::ProducerFenced
                | E::InvalidProducerEpoch
                | E::InvalidProducerIdMapping
                | E::UnknownProducerId
                | E::OutOfOrderSequenceNumber
                | E::InvalidTxnState
                | E::ConcurrentTransactions
                | E::TransactionAbortable
        )
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(reason) => f.write_str(reason),
            Self::UnknownTopic(topic) => write!(f, "topic {topic} does not exist"),
            Self::Topic { topic, cause } => write!(f, "topic {topic}: {cause}"),
            Self::Encode(cause) => write!(f, "cannot encode the record: {cause}"),
            Self::Send { topic, reason: Some(reason), .. } => {
                write!(f, "cannot write to topic {topic}: {reason}")
            }
            Self::Send { topic, cause, .. } => write!(f, "cannot write to topic {topic}: {cause}"),
            Self::Record { partition: TopicPartition { topic, partition }, offset, cause } => {
                write!(f, "topic {topic}, partition {partition}, offset {offset}: {cause}")
            }
            Self::RecordsDeleted { group, gaps } => describe_gaps(f, group, gaps),
            Self::Request(error) => error.fmt(f),
            Self::Consume(error) => error.fmt(f),
            Self::Transaction(error) => error.fmt(f),
            Self::Panic(text) => write!(f, "panicked: {text}"),
            Self::TableBehind { partition, offset } => write!(
                f,
                "the table has not reached offset {offset} of {partition} within \
                 default.api.timeout.ms: check for an open transaction or an offline leader"
            ),
            Self::Thread(kind) => write!(f, "cannot start a thread: {kind}"),
            Self::Closed => f.write_str("the client is closed, or the consumer has stopped"),
        }
    }
}

fn describe_gaps(
    f: &mut fmt::Formatter<'_>,
    group: &str,
    gaps: &[(TopicPartition, Range<Offset>)],
) -> fmt::Result {
    let ranges = gaps.iter().map(|(at, it)| format!("{} to {} of {at}", it.start, it.end.plus(-1)));
    write!(
        f,
        "the offsets {} were deleted before {group} processed them; to continue without them, stop \
         all its instances and run: ottla consumer-groups --reset-offsets --group {group}",
        Vec::from_iter(ranges).join(", ")
    )?;
    for of_topic in gaps.chunk_by(|a, b| a.0.topic == b.0.topic) {
        let indexes = Vec::from_iter(of_topic.iter().map(|it| it.0.partition.to_string()));
        write!(f, " --topic {}:{}", of_topic[0].0.topic, indexes.join(","))?;
    }
    // This moves up to the log start, but never back to jobs that the group has processed.
    f.write_str(" --shift-by 0 --execute")
}

impl std::error::Error for Error {}

impl From<PropertyError> for Error {
    fn from(error: PropertyError) -> Self {
        Self::Config(error.to_string())
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        Self::Request(error)
    }
}

impl From<ConsumerError> for Error {
    fn from(error: ConsumerError) -> Self {
        Self::Consume(error)
    }
}

impl From<TransactionError> for Error {
    fn from(error: TransactionError) -> Self {
        Self::Transaction(error)
    }
}

/// Lets `?` work in a `main` or an actix-web handler that returns `io::Result`.
impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}
