//! What a broker of a cluster may have lost since the others heard it last. It says so before it
//! registers: nobody may follow a replica that has less than it acknowledged.

use std::collections::BTreeSet;

use ottla_metadata::{MetadataImage, sole_replicas_lost};
use ottla_quorum::Consensus;
use ottla_wire::base::{BrokerId, Bug};
use uuid::Uuid;

use crate::capped_list::CappedList;
use crate::controller::BrokerRequest;
use crate::controller::cluster::{Cluster, is_heard};
use crate::node::Node;

/// How much is lost.
pub(super) enum Loss {
    /// The logs of these directories, or of all.
    Logs(Option<BTreeSet<Uuid>>),
    /// The ends of its logs: with the power, or because its data is an older copy.
    Ends,
    /// Most likely nothing, but nobody has taken its partitions from it as after any other crash.
    /// Those brokers run that could.
    Unknown(Vec<BrokerId>),
}

impl Loss {
    /// Of a node that is in touch with its cluster; `was_clean` if it had stopped cleanly.
    pub(super) async fn of(node: &Node, was_clean: bool, lost_power: bool) -> Option<Self> {
        let cluster = node.controller.cluster()?;
        // A leader that was just elected has yet to say what is committed.
        node.controller.request(BrokerRequest::CatchUp).await;
        let voter = cluster.voter.load_full();
        let image = voter.as_ref().map(|voter| voter.newest()).unwrap_or_default();
        if (node.lost_dirs.all_others || !node.lost_dirs.ids.is_empty())
            && !Bug::EmptyDiskLeader.is_planted()
        {
            let gone = Some(node.lost_dirs.ids.clone()).filter(|_| !node.lost_dirs.all_others);
            warn_of_only_copies(&image, node.broker_id, gone.as_ref());
            return Some(Self::Logs(gone));
        }
        let has_run_since = cluster.has_run_since(&image);
        // After a crash that may be a process that was killed while it registered.
        if has_run_since && was_clean {
            tracing::warn!(
                "the local data is an older copy, such as a restored backup: this broker has \
                 registered since it was made. Missing records are fetched from other replicas; \
                 partitions without another replica stay as in the copy"
            );
            return Some(Self::Ends);
        }
        if lost_power {
            return Some(Self::Ends);
        }
        // The leader of the quorum notices every death but its own.
        if !was_clean && (has_run_since || voter.is_some_and(|voter| voter.has_led())) {
            return Some(Self::Unknown(running(cluster).await));
        }
        None
    }

    /// What the cluster is told first.
    pub(super) fn before_registration(&self) -> BrokerRequest {
        match self {
            Self::Logs(gone) => BrokerRequest::LogsLost(gone.clone()),
            Self::Ends => BrokerRequest::PowerLost,
            Self::Unknown(running) => BrokerRequest::TransferLeadership(running.clone()),
        }
    }

    /// Until the registration, what the process before this one fetched could still get it in sync.
    pub(super) fn after_registration(self) -> BrokerRequest {
        match self {
            Self::Logs(_) | Self::Ends => BrokerRequest::PowerLost,
            Self::Unknown(running) => BrokerRequest::TransferLeadership(running),
        }
    }
}

/// The nodes that the leader of the quorum hears.
async fn running(cluster: &Cluster) -> Vec<BrokerId> {
    let standing = cluster.standing().await.unwrap_or_default();
    let all = standing.voters.into_iter().chain(standing.observers);
    let heard = all.filter(|(.., silent_ms)| is_heard(*silent_ms));
    heard.map(|(id, ..)| BrokerId(id)).collect()
}

/// A slip in `log.dirs` looks like a new disk, and nothing else would tell of it.
fn warn_of_only_copies(image: &MetadataImage, me: BrokerId, gone: Option<&BTreeSet<Uuid>>) {
    let mut named = CappedList::default();
    for partition in sole_replicas_lost(image, me, gone) {
        named.add(|| partition.to_string());
    }
    if let Some(partitions) = named.text() {
        tracing::error!(
            partitions,
            "these partitions had their only replica on this broker and start empty; if its \
             disk is not lost, stop the broker now and correct log.dirs"
        );
    }
}
