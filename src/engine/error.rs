//! Why a call to the engine failed.

use std::io;

use kafka_protocol::error::ResponseError;
use ottla_broker::controller::ControllerError;
use ottla_broker::storage::replies::AppendRejected;
use ottla_log::partition::PartitionError;
use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::record::RecordError;

/// Why a call to the engine failed; [`EngineError::code`] is what a Kafka client would have seen.
///
/// ```
/// # use ottla::{Batch, Engine, EngineError, ErrorCode};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let missing = engine.topic("orders").partition(7);
/// let error: EngineError = missing.append(Batch::value("one espresso")).await.unwrap_err();
/// assert_eq!(error.code(), ErrorCode::UnknownTopicOrPartition);
/// assert!(error.is_retriable(), "it may be added");
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EngineError {
    /// The engine was stopped, either before the call or before it completed.
    #[error("the engine has been stopped")]
    Stopped,
    /// The memory budget for in-flight requests is exhausted.
    #[error("the engine's memory budget for requests is exhausted")]
    Busy,
    /// The batch exceeds the maximum request size (`socket.request.max.bytes`).
    #[error("a batch of {bytes} bytes exceeds socket.request.max.bytes, {limit}")]
    TooLarge {
        /// The size of the batch in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The partition rejected the call or is unavailable.
    #[error("{0}")]
    Partition(#[from] PartitionError),
    /// The records were rejected.
    #[error("{}", explain(*.code, .message.as_deref(), "the records were rejected: "))]
    Records {
        /// The Kafka error code.
        code: ResponseError,
        /// The error message, for errors that have one in Kafka.
        message: Option<String>,
        /// The invalid records: each one's index in the batch, and the reason.
        records: Vec<(i32, Option<String>)>,
    },
    /// The controller, a group coordinator or another broker rejected the call, or could not be
    /// reached.
    #[error("{}", explain(*.code, .message.as_deref(), ""))]
    Refused {
        /// The Kafka error code.
        code: ResponseError,
        /// The error message, if any.
        message: Option<String>,
    },
    /// The engine uses the system clocks, which cannot be advanced.
    #[error(
        "the engine uses the system clock, which cannot be advanced; build it with a held clock, \
         or use an ephemeral engine"
    )]
    ClockNotHeld,
    /// The data read is not a valid record batch.
    #[error("{0}")]
    Unreadable(#[from] RecordError),
    /// The segment's file could not be read.
    #[error("the log could not be read: {0}")]
    Disk(io::ErrorKind),
    /// A conditional append found that the partition does not end at the expected offset. Nothing
    /// was written.
    #[non_exhaustive]
    #[error("the partition ends at offset {end}, not at {expected}")]
    OffsetMismatch {
        /// The offset that the caller expected.
        expected: Offset,
        /// The partition's log end offset, which includes records that are not committed yet.
        end: Offset,
    },
    /// Retention or a deletion has removed the next records of a subscription, member or stream.
    #[non_exhaustive]
    #[error(
        "the offsets of {partition} from {from} on were deleted before they were read; to continue \
         without them, resume at offset {log_start}, or commit that for the group"
    )]
    RecordsDeleted {
        /// The partition.
        partition: TopicPartition,
        /// The first offset that was not read.
        from: Offset,
        /// The partition's log start offset.
        log_start: Offset,
    },
    /// The cleaner has dropped finished jobs of a queue ahead of a subscription, member or stream.
    /// The jobs that still wait among them remain.
    #[non_exhaustive]
    #[error(
        "finished jobs of {partition} between offsets {from} and {end} were dropped before they \
         were read, but those that still wait remain; to continue with them, resume at offset \
         {from} with `Topic::accept_dropped_jobs`, or pass that offset to `Group::reset`"
    )]
    JobsDropped {
        /// The partition.
        partition: TopicPartition,
        /// The first offset that was not read.
        from: Offset,
        /// The offset after the last dropped job. Resuming there would skip the jobs that wait.
        end: Offset,
    },
    /// A transaction may or may not be committed. Once a new producer with the same id has started,
    /// the log and the committed offsets show which.
    #[non_exhaustive]
    #[error("the transaction may or may not be committed: {code}")]
    CommitUnknown {
        /// The Kafka error code of the last attempt.
        code: ResponseError,
    },
}

impl EngineError {
    /// Returns the Kafka error code.
    #[must_use]
    pub fn code(&self) -> ResponseError {
        match self {
            Self::Stopped => ResponseError::BrokerNotAvailable,
            Self::Busy => ResponseError::RequestTimedOut,
            Self::TooLarge { .. } => ResponseError::MessageTooLarge,
            Self::Partition(refusal) => refusal.code(),
            Self::Records { code, .. }
            | Self::Refused { code, .. }
            | Self::CommitUnknown { code } => *code,
            Self::OffsetMismatch { .. } => ResponseError::InvalidRecord,
            Self::RecordsDeleted { .. } | Self::JobsDropped { .. } => {
                ResponseError::OffsetOutOfRange
            }
            Self::ClockNotHeld => ResponseError::InvalidRequest,
            Self::Unreadable(error) => error.response_error(),
            Self::Disk(_) => ResponseError::KafkaStorageError,
        }
    }

    /// Whether the same call may succeed later, by the rules of Kafka's clients.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        // Corruption is permanent, although its error code is retriable. Kafka's consumer also
        // reports it instead of retrying. Repeating a transaction that may be committed would
        // duplicate it.
        !matches!(
            self,
            Self::Partition(PartitionError::Damaged { .. })
                | Self::CommitUnknown { .. }
                | Self::Refused { code: ResponseError::CorruptMessage, .. }
        ) && self.code().is_retriable()
    }

    /// Converts a response's error code and message to a result.
    pub(super) fn check(code: i16, message: Option<&str>) -> Result<(), Self> {
        match ResponseError::try_from_code(code) {
            None => Ok(()),
            Some(code) => Err(Self::Refused { code, message: message.map(str::to_owned) }),
        }
    }

    /// The error for a group whose coordinator cannot be reached.
    pub(super) fn no_coordinator() -> Self {
        Self::Refused { code: ResponseError::CoordinatorNotAvailable, message: None }
    }

    /// The error for a response that does not match the request.
    pub(super) fn unexpected() -> Self {
        Self::Refused { code: ResponseError::UnknownServerError, message: None }
    }
}

/// Formats an error code with the broker's message, or else after `prefix`.
fn explain(code: ResponseError, message: Option<&str>, prefix: &str) -> String {
    match message {
        Some(text) => format!("{text} ({code})"),
        None => format!("{prefix}{code}"),
    }
}

impl From<AppendRejected> for EngineError {
    fn from(rejected: AppendRejected) -> Self {
        if let Some(mismatch) = rejected.offset_mismatch {
            return Self::OffsetMismatch { expected: mismatch.expected, end: mismatch.log_end };
        }
        let AppendRejected { code, message, record_errors, .. } = rejected;
        Self::Records { code, message, records: record_errors }
    }
}

impl From<ControllerError> for EngineError {
    fn from(error: ControllerError) -> Self {
        Self::Refused { code: error.code(), message: Some(error.to_string()) }
    }
}

impl From<ottla_metadata::ApiError> for EngineError {
    fn from(refusal: ottla_metadata::ApiError) -> Self {
        Self::Refused { code: refusal.code, message: refusal.message }
    }
}

impl From<io::Error> for EngineError {
    fn from(error: io::Error) -> Self {
        Self::Disk(error.kind())
    }
}
