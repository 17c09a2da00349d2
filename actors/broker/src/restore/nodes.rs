//! Fits the nodes of a saved cluster to those that the settings name.

use ottla_config::Settings;
use ottla_metadata::MetadataImage;
use ottla_wire::base::BrokerId;

use super::RestoreError;
use crate::broker::startup_settings;

/// The nodes of a restored cluster.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Nodes {
    /// This node, if it gets all partitions.
    pub(super) single: Option<BrokerId>,
    /// The voters of the first election.
    pub(super) voters: Vec<BrokerId>,
}

impl Nodes {
    /// Gives the same result on all nodes of a cluster.
    pub(super) fn of(settings: &Settings, saved: &MetadataImage) -> Result<Self, RestoreError> {
        let me = BrokerId(settings.node_id);
        let alone = Self { single: Some(me), voters: vec![me] };
        let Some(quorum) = &settings.quorum else { return Ok(alone) };
        let controllers = saved.brokers().filter(|node| node.endpoint(&quorum.name).is_some());
        let controllers: Vec<_> = controllers.map(|node| node.id).collect();
        // The settings of a cluster's only controller name no other node.
        let has_peers =
            startup_settings(settings).has_peers || quorum.uses_zookeeper() || controllers == [me];
        if !has_peers {
            return Ok(alone);
        }
        let known: Vec<_> = saved.brokers().map(|node| node.id).collect();
        let mut voters: Vec<_> = quorum.voters.iter().map(|voter| BrokerId(voter.id)).collect();
        let is_new_voter = voters.contains(&me) && voters.iter().any(|id| known.contains(id));
        if !known.contains(&me) && !is_new_voter {
            let known: Vec<_> = known.iter().map(ToString::to_string).collect();
            return Err(RestoreError::Settings(format!(
                "node.id is {me}, but the backup has the nodes {}: use one of these ids, or \
                 settings without other nodes to get all partitions on one node",
                known.join(", ")
            )));
        }
        if voters.is_empty() {
            // No address is known by node id, so the others join as they do in a new cluster.
            voters.extend(controllers.first().or(known.first()));
        }
        Ok(Self { single: None, voters })
    }
}
