//! Why a redrive stops. The command and the HTTP API each add the remedy in their own terms.

use ottla_client::ClientError;
use ottla_wire::base::{Offset, TopicPartition};

use crate::Error;

/// Why a redrive did not start or did not finish.
#[derive(Debug, thiserror::Error)]
pub enum RedriveError {
    /// Neither the request nor the settings of this group name a topic.
    #[error("{0} has no dead-letter topic")]
    NoDeadLetterTopic(String),
    /// The records would be written to the topic that they are read from.
    #[error("the target is the dead-letter topic itself")]
    SameTopic,
    /// A letter cannot be redriven, and the request does not allow passing over it.
    #[error("stopped at offset {offset} of {at}: {obstacle}")]
    Blocked {
        /// The letter's partition.
        at: TopicPartition,
        /// The letter's offset.
        offset: Offset,
        /// What is wrong with its source.
        obstacle: Obstacle,
    },
    /// A request failed.
    #[error(transparent)]
    Failed(#[from] Error),
}

/// What is wrong with a dead letter, or with the source that it names.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    /// The record or its topic is deleted.
    #[error("offset {1} of {0} no longer exists")]
    Deleted(TopicPartition, Offset),
    /// The topic is not among the allowed sources.
    #[error("it names {0}")]
    NotAllowed(TopicPartition),
    /// The record would overwrite a newer value, or bring a deleted key back.
    #[error("its key was changed or deleted after offset {1} of the compacted partition {0}")]
    Superseded(TopicPartition, Offset),
    /// The record does not fit the schema of the topic that the request names.
    #[error("{0}")]
    Misfit(String),
}

impl From<ClientError> for RedriveError {
    fn from(error: ClientError) -> Self {
        Self::Failed(error.into())
    }
}
