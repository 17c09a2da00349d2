//! The errors of an application, and what a worker does about each failure.

use std::{fmt, io};

use actix::MailboxError;
use ottla_client::{ClientError, ConsumerError, Error, TransactionError};
use ottla_streams_core::fault::Fault;

use crate::{Owner, TaskId};

/// Why an application did not start, has stopped, or cannot answer a query.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum StreamsError {
    /// The topology or a setting is invalid.
    Topology(String),
    /// The topology does not fit the topics or the state in the cluster.
    Conflict(String),
    /// The state directory cannot be used, or the state exceeds the memory budget.
    State(String),
    /// A record has failed under the policy to stop, or state cannot be decoded.
    Processing(String),
    /// A query is invalid, or its answer cannot be decoded.
    Query(String),
    /// Another instance has the key.
    NotLocal(Owner),
    /// The task is being assigned or restored. Try again.
    Unavailable(TaskId),
    /// The application has stopped.
    Stopped,
    /// A request to the cluster has failed.
    Client(Error),
}

impl fmt::Display for StreamsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topology(reason)
            | Self::Conflict(reason)
            | Self::State(reason)
            | Self::Processing(reason)
            | Self::Query(reason) => f.write_str(reason),
            Self::NotLocal(Owner { instance, endpoint, .. }) => {
                write!(f, "the key is on the instance {}", endpoint.as_ref().unwrap_or(instance))
            }
            Self::Unavailable(task) => write!(f, "task {task} is being assigned or restored"),
            Self::Stopped => f.write_str("the application has stopped"),
            Self::Client(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for StreamsError {}

impl From<Error> for StreamsError {
    fn from(error: Error) -> Self {
        Self::Client(error)
    }
}

impl From<StreamsError> for io::Error {
    fn from(error: StreamsError) -> Self {
        Self::other(error)
    }
}

/// Why a worker cannot go on as it was.
#[derive(Debug)]
pub(crate) enum Failure {
    /// Roll all tasks back to their last commit.
    Rollback(Error),
    /// Start again with new connections.
    Restart(Error),
    /// Start again, because a topic has changed.
    TopicsChanged,
    /// Start again, because open stores may have missed tombstones.
    Disconnected,
    /// Delete the local state, and start again.
    Damaged(String),
    /// Stop the instance.
    Fatal(StreamsError),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Consume(
                ConsumerError::Group(_) | ConsumerError::Client(ClientError::Closed),
            ) if error.is_retriable() => Self::Restart(error),
            error if error.is_retriable() => Self::Rollback(error),
            error => Self::Fatal(error.into()),
        }
    }
}

impl From<StreamsError> for Failure {
    fn from(error: StreamsError) -> Self {
        if let StreamsError::Client(error) = error { error.into() } else { Self::Fatal(error) }
    }
}

impl From<ConsumerError> for Failure {
    fn from(error: ConsumerError) -> Self {
        Error::from(error).into()
    }
}

impl From<TransactionError> for Failure {
    fn from(error: TransactionError) -> Self {
        Error::from(error).into()
    }
}

impl From<MailboxError> for Failure {
    fn from(_: MailboxError) -> Self {
        Self::Rollback(Error::Panic("a task actor has failed".to_owned()))
    }
}

impl From<Box<Fault>> for Failure {
    fn from(fault: Box<Fault>) -> Self {
        match *fault {
            Fault::Damaged(reason) => Self::Damaged(reason),
            Fault::Record(it) | Fault::Fatal(it) => Self::Fatal(StreamsError::Processing(it)),
        }
    }
}
