//! Decides how to handle a request to move a replica to a log directory.

use kafka_protocol::error::ResponseError;
use ottla_wire::base::TopicPartition;

use crate::storage::names;

/// A request to place a replica in a log directory, with what this broker knows about both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirMoveRequest<'a, D> {
    /// The replica's partition.
    pub partition: &'a TopicPartition,
    /// The target directory, if `log.dirs` lists exactly the requested path.
    pub directory: Option<Directory<D>>,
    /// Whether the partition exists in the metadata.
    pub is_known: bool,
    /// The replica's current directory, if this broker hosts it.
    pub here: Option<Directory<D>>,
}

/// A log directory of this broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Directory<D> {
    /// The directory is in service.
    Online(D),
    /// The directory has failed.
    Offline,
}

/// The decision on a request to move a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirMoveDecision<D> {
    /// Move the replica to this directory, superseding any earlier request.
    Move(D),
    /// The replica is already in this directory; cancel any move to another one.
    Stay(D),
    /// The replica is not on this broker. Remember the directory in case it is assigned later, and
    /// respond with this error.
    Remember(D, ResponseError),
    /// Reject the request with this error.
    Reject(ResponseError),
}

/// Decides how to handle a request to move a replica to a directory
/// (`ReplicaManager.alterReplicaLogDirs`).
#[must_use]
pub fn decide<D: PartialEq>(wanted: DirMoveRequest<'_, D>) -> DirMoveDecision<D> {
    let DirMoveRequest { partition, directory, is_known, here } = wanted;
    if !names::has_future_dir(partition) {
        return DirMoveDecision::Reject(ResponseError::InvalidTopicException);
    }
    let directory = match directory {
        None => return DirMoveDecision::Reject(ResponseError::LogDirNotFound),
        Some(Directory::Offline) => {
            return DirMoveDecision::Reject(ResponseError::KafkaStorageError);
        }
        Some(Directory::Online(directory)) => directory,
    };
    match here {
        Some(Directory::Offline) => DirMoveDecision::Reject(ResponseError::KafkaStorageError),
        Some(Directory::Online(here)) if here == directory => DirMoveDecision::Stay(here),
        Some(Directory::Online(_)) => DirMoveDecision::Move(directory),
        None if is_known => {
            DirMoveDecision::Remember(directory, ResponseError::ReplicaNotAvailable)
        }
        None => DirMoveDecision::Remember(directory, ResponseError::UnknownTopicOrPartition),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(
        directory: Option<Directory<u8>>,
        is_known: bool,
        here: Option<Directory<u8>>,
    ) -> DirMoveDecision<u8> {
        let partition = TopicPartition::new("orders", 0);
        decide(DirMoveRequest { partition: &partition, directory, is_known, here })
    }

    #[test]
    fn a_replica_moves_unless_it_is_in_the_target_directory() {
        use Directory::{Offline, Online};
        assert_eq!(ask(Some(Online(2)), true, Some(Online(1))), DirMoveDecision::Move(2));
        assert_eq!(ask(Some(Online(1)), true, Some(Online(1))), DirMoveDecision::Stay(1));
        let refused = |error| DirMoveDecision::Reject(error);
        assert_eq!(ask(None, true, Some(Online(1))), refused(ResponseError::LogDirNotFound));
        let offline = refused(ResponseError::KafkaStorageError);
        assert_eq!(ask(Some(Offline), true, Some(Online(1))), offline);
        assert_eq!(ask(Some(Online(2)), true, Some(Offline)), offline);
    }

    #[test]
    fn the_preferred_directory_of_a_future_replica_is_remembered() {
        let there = || Some(Directory::Online(2));
        let elsewhere = DirMoveDecision::Remember(2, ResponseError::ReplicaNotAvailable);
        assert_eq!(ask(there(), true, None), elsewhere);
        let unknown = DirMoveDecision::Remember(2, ResponseError::UnknownTopicOrPartition);
        assert_eq!(ask(there(), false, None), unknown);
        // An unknown directory is reported first, as in Kafka.
        assert_eq!(ask(None, false, None), DirMoveDecision::Reject(ResponseError::LogDirNotFound));
    }

    #[test]
    fn a_name_too_long_for_the_future_directory_is_rejected() {
        let verdict = |length| {
            let partition = TopicPartition::new("x".repeat(length), 0);
            let directory = Some(Directory::Online(2));
            decide(DirMoveRequest { partition: &partition, directory, is_known: false, here: None })
        };
        let unknown = DirMoveDecision::Remember(2, ResponseError::UnknownTopicOrPartition);
        assert_eq!(verdict(213), unknown);
        assert_eq!(verdict(214), DirMoveDecision::Reject(ResponseError::InvalidTopicException));
    }
}
