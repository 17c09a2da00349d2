//! What clients want of single partitions: another leader, other brokers.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_metadata::{ApiError, MetadataImage, MetadataRecord, elect_leader, reassign};
use ottla_runtime::timeout;
use ottla_wire::base::{BrokerId, TopicName};

use super::{ControllerHandle, Wish};

/// What a client wants of one partition.
#[derive(Clone, Debug)]
pub(crate) struct Move {
    pub(crate) topic: TopicName,
    pub(crate) partition: i32,
    pub(crate) what: MoveKind,
}

/// What that is.
#[derive(Clone, Debug)]
pub(crate) enum MoveKind {
    /// The preferred leader, or with true any that lives.
    Elect(bool),
    /// Other brokers, or the end of a move; and whether there must be as many as before.
    Reassign(Option<Vec<BrokerId>>, bool),
}

impl Move {
    pub(super) fn decide(&self, image: &MetadataImage) -> Result<MetadataRecord, ApiError> {
        match &self.what {
            MoveKind::Elect(unclean) => elect_leader(image, &self.topic, self.partition, *unclean),
            MoveKind::Reassign(target, keeps_count) => {
                reassign(image, &self.topic, self.partition, target.as_deref(), *keeps_count)
            }
        }
    }

    /// Has all of them carried out that can be, and says what became of each.
    ///
    /// # Errors
    /// That took too long.
    pub(crate) async fn all(
        controller: &ControllerHandle,
        image: Arc<MetadataImage>,
        moves: Vec<Self>,
        within: Duration,
    ) -> Result<Vec<Result<(), ApiError>>, ApiError> {
        let decided = moves.iter().map(|it| it.decide(&image).map(drop)).collect::<Vec<_>>();
        drop(image);
        if decided.iter().any(Result::is_ok) {
            let done = timeout(within, controller.insist(Wish::Moves(moves))).await;
            done.ok_or_else(|| ApiError::bare(ResponseError::RequestTimedOut))?;
        }
        Ok(decided)
    }
}
