//! Errors of a transactional producer.

use std::fmt;

use crate::ClientError;
use crate::machine::accumulator::ProduceError;

/// Why a call of a transactional producer failed. The variant says what became of the transaction
/// and what to do next.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// The transaction will never be committed. Abort it, then begin another.
    #[error("the transaction cannot be committed: {0}")]
    Abortable(TransactionCause),
    /// The transaction will never be committed, and the producer cannot be used again.
    #[error("the transactional producer has failed: {0}")]
    Fatal(TransactionCause),
    /// The commit has not completed in time, and continues. Call `commit` again for its outcome.
    #[error("the commit has not completed yet: {0}")]
    CommitPending(TransactionCause),
    /// The transaction may or may not be committed, and the producer cannot be used again. Once a
    /// new producer with the same id has started, the log and the committed offsets show which.
    #[error("the outcome of the commit is unknown: {0}")]
    CommitUnknown(TransactionCause),
    /// Starting, beginning or aborting has not completed in time. The call may be repeated.
    #[error("no result from the transaction coordinator in max.block.ms: {0}")]
    TimedOut(TransactionCause),
    /// The call is not allowed now, for the given reason. It has changed nothing.
    #[error("{0}")]
    InvalidState(&'static str),
}

/// The failure behind a [`TransactionError`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionCause {
    /// Another producer has started with the same transactional id, or the coordinator has aborted
    /// the transaction after its timeout.
    Fenced,
    /// A record of the transaction failed.
    Record(ProduceError),
    /// A request to a coordinator failed.
    Request(ClientError),
}

impl TransactionError {
    /// Whether the producer can continue after an abort.
    #[must_use]
    pub fn is_abortable(&self) -> bool {
        matches!(self, Self::Abortable(_))
    }

    /// Whether the producer cannot be used again.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        matches!(self, Self::Fatal(_) | Self::CommitUnknown(_))
    }

    /// Whether the transaction may be committed despite the error, so that repeating its work could
    /// write duplicates.
    #[must_use]
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::CommitPending(_) | Self::CommitUnknown(_))
    }

    /// Whether the cause is [`TransactionCause::Fenced`].
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.cause() == Some(&TransactionCause::Fenced)
    }

    /// The underlying failure; `None` for a call that was not allowed.
    #[must_use]
    pub fn cause(&self) -> Option<&TransactionCause> {
        match self {
            Self::Abortable(cause)
            | Self::Fatal(cause)
            | Self::CommitPending(cause)
            | Self::CommitUnknown(cause)
            | Self::TimedOut(cause) => Some(cause),
            Self::InvalidState(_) => None,
        }
    }
}

impl fmt::Display for TransactionCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fenced => f.write_str(
                "fenced by another producer with this transactional.id, or after \
                 transaction.timeout.ms",
            ),
            Self::Record(error) => error.fmt(f),
            Self::Request(error) => error.fmt(f),
        }
    }
}

impl From<ClientError> for TransactionCause {
    fn from(error: ClientError) -> Self {
        use kafka_protocol::error::ResponseError as E;
        match error {
            ClientError::Refused(E::ProducerFenced | E::InvalidProducerEpoch) => Self::Fenced,
            error => Self::Request(error),
        }
    }
}
