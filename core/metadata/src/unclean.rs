//! Resolves `unclean.leader.election.enable`, alike for elections and descriptions.
//!
//! A value that is stored for the topic or the cluster wins. Otherwise the static settings of the
//! nodes decide, which each declares among its registered features. Those that set the key must
//! agree on `true`.

use ottla_config::UNCLEAN_ELECTION;
use ottla_wire::base::{BrokerId, Bug};

use super::image::{ConfigResource, MetadataImage};
use super::partition_ref::PartitionRef;
use super::record::RegisterBrokerRecord;

const ALLOWS: &str = "ottla.unclean.elections=true";
const FORBIDS: &str = "ottla.unclean.elections=false";
/// The node allows them, but already did so under a release that ignored it.
const HELD: &str = "ottla.unclean.elections=held";
/// The node last ran a release that did not tell its value.
pub(super) const UNDECLARED: &str = "ottla.unclean.elections=undeclared";

pub(super) fn declared_in(features: &[(String, i16, i16)]) -> Option<&str> {
    let mut names = features.iter().map(|(name, ..)| name.as_str());
    names.find(|name| [ALLOWS, FORBIDS, HELD, UNDECLARED].contains(name))
}

impl RegisterBrokerRecord {
    /// Declares the value in the node's static settings.
    pub fn declare_unclean_elections(&mut self, are_allowed: bool) {
        self.features.push((if are_allowed { ALLOWS } else { FORBIDS }.to_owned(), 1, 1));
    }

    /// Keeps an upgrade from activating a `true` that may have been ignored so far.
    pub(super) fn hold_unclean_elections(&mut self, image: &MetadataImage) {
        let previous = image.broker(self.broker_id).and_then(|it| declared_in(&it.features));
        if matches!(previous, Some(HELD | UNDECLARED))
            && let Some((name, ..)) = self.features.iter_mut().find(|(name, ..)| name == ALLOWS)
        {
            HELD.clone_into(name);
        }
    }
}

impl MetadataImage {
    /// Whether the nodes' static settings allow unclean elections.
    #[must_use]
    pub fn files_allow_unclean_elections(&self) -> bool {
        self.files_allow_unclean
    }

    /// Updates that verdict after a change of the registrations. Returns whether it has changed.
    pub(super) fn compare_unclean_declarations(&mut self) -> bool {
        let declared = || self.brokers().filter_map(|node| declared_in(&node.features));
        let are_allowed = declared().next().is_some() && declared().all(|it| it == ALLOWS);
        std::mem::replace(&mut self.files_allow_unclean, are_allowed) != are_allowed
    }

    fn stored_unclean_election(&self, resource: &ConfigResource) -> Option<bool> {
        if Bug::SettingParsedTwice.is_planted() {
            return self.config(resource)?.get(UNCLEAN_ELECTION)?.trim().parse().ok();
        }
        self.setting(resource, UNCLEAN_ELECTION)
    }

    /// Says which static settings of the key have no effect, if any.
    pub(super) fn ignored_unclean_declarations(&self) -> Option<String> {
        let nodes = |names: &[&str]| {
            let declares = |it: Option<&str>| it.is_some_and(|it| names.contains(&it));
            let found = self.brokers().filter(|node| declares(declared_in(&node.features)));
            list_nodes(found.map(|node| node.id))
        };
        let (allowing, forbidding) = (nodes(&[ALLOWS, HELD]), nodes(&[FORBIDS]));
        if let Some(stored) = self.stored_unclean_election(&ConfigResource::all_brokers()) {
            let (given, nodes) = (!stored, if stored { forbidding } else { allowing }?);
            return Some(format!(
                "{UNCLEAN_ELECTION}={given} on {nodes} has no effect: the cluster-wide value is \
                 {stored}"
            ));
        }
        let allowing = allowing.filter(|_| !self.files_allow_unclean)?;
        let reason = match (forbidding, nodes(&[HELD])) {
            (Some(nodes), _) => format!("it is false on {nodes}"),
            (None, Some(nodes)) => format!("earlier releases ignored it on {nodes}"),
            (None, None) => "other nodes have not started since the upgrade".to_owned(),
        };
        Some(format!("{UNCLEAN_ELECTION}=true on {allowing} is inactive: {reason}"))
    }
}

fn list_nodes(ids: impl Iterator<Item = BrokerId>) -> Option<String> {
    let ids: Vec<_> = ids.map(|id| id.to_string()).collect();
    let noun = if ids.len() == 1 { "node" } else { "nodes" };
    (!ids.is_empty()).then(|| format!("{noun} {}", ids.join(", ")))
}

impl PartitionRef<'_> {
    /// Whether an out-of-sync replica may be elected when no other is alive, at the cost of data
    /// loss. A broker that has yet to start after a takeover has not failed, so it is waited for.
    pub(super) fn unclean_election_enabled(&self) -> bool {
        let of = |resource| self.image.stored_unclean_election(&resource);
        let stored = of(ConfigResource::topic(&self.topic.name))
            .or_else(|| of(ConfigResource::all_brokers()));
        stored.unwrap_or(self.image.files_allow_unclean) && !self.awaits_takeover()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::register_broker;

    fn start(image: &MetadataImage, node: i32, declared: Option<bool>) -> MetadataImage {
        let mut record = RegisterBrokerRecord { broker_id: BrokerId(node), ..Default::default() };
        declared.into_iter().for_each(|it| record.declare_unclean_elections(it));
        image.apply(&register_broker(image, record, false, 1)).unwrap().0
    }

    #[test]
    fn only_files_that_set_the_key_can_disagree() {
        let image = start(&MetadataImage::default(), 1, None);
        assert!(!image.files_allow_unclean_elections());
        let image = start(&image, 2, Some(true));
        assert!(image.files_allow_unclean_elections());
        assert_eq!(image.ignored_unclean_declarations(), None);
        let image = start(&image, 3, Some(false));
        assert!(!image.files_allow_unclean_elections());
        let text = image.ignored_unclean_declarations().unwrap();
        assert!(text.ends_with("=true on node 2 is inactive: it is false on node 3"), "{text}");
    }
}
