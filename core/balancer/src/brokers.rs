//! Tracks for how long each broker has been up or down.
//!
//! Every broker does this, on its own monotonic clock, so a change of the quorum leader does not
//! delay the replacement of a dead broker.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::MetadataImage;
use ottla_wire::base::BrokerId;

use crate::Config;

/// The broker that runs the rounds: the quorum leader. If that is only a controller, it may have no
/// access to the inter-broker listeners, and the unfenced broker with the lowest id stands in.
#[must_use]
pub fn active_balancer(image: &MetadataImage, quorum_leader: BrokerId) -> Option<BrokerId> {
    let mut candidates = image.broker(quorum_leader).into_iter().chain(image.brokers());
    candidates.find(|it| !it.fenced).map(|it| it.id)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// It has been up for `ottla.balancer.settle.ms`.
    Settled,
    /// It has started more recently.
    Starting,
    /// It is down, and may come back.
    Down { dead_in_ms: u64 },
    /// It has been down for `ottla.balancer.dead.broker.ms`.
    Dead,
}

impl Condition {
    pub(crate) fn is_up(self) -> bool {
        matches!(self, Self::Settled | Self::Starting)
    }
}

#[derive(Debug)]
struct Sighting {
    /// A new epoch shows a restart that was too quick to be seen.
    epoch: i64,
    is_up: bool,
    since_ms: u64,
}

impl Sighting {
    /// When the broker becomes settled or dead.
    fn deadline_ms(&self, config: &Config) -> u64 {
        self.since_ms.saturating_add(if self.is_up {
            config.settle_ms
        } else {
            config.dead_broker_ms
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Brokers(BTreeMap<i32, Sighting>);

impl Brokers {
    /// Returns whether any broker has started or stopped since the last call.
    pub(crate) fn observe(&mut self, now_ms: u64, image: &MetadataImage) -> bool {
        let mut has_changed = false;
        for broker in image.brokers().filter(|it| it.has_broker_role()) {
            let new = Sighting { epoch: broker.epoch, is_up: broker.is_active(), since_ms: now_ms };
            let old = self.0.get(&broker.id.0);
            if old.is_none_or(|old| old.epoch != new.epoch || old.is_up != new.is_up) {
                self.0.insert(broker.id.0, new);
                has_changed = true;
            }
        }
        self.0.retain(|id, it| !it.is_up || is_registered(image, *id));
        has_changed
    }

    /// The conditions of the registered brokers, and of unregistered ones that are still `assigned`
    /// replicas.
    pub(crate) fn conditions(
        &mut self,
        now_ms: u64,
        image: &MetadataImage,
        assigned: &BTreeSet<i32>,
        config: &Config,
    ) -> BTreeMap<i32, Condition> {
        self.0.retain(|id, _| assigned.contains(id) || is_registered(image, *id));
        for id in assigned {
            self.0.entry(*id).or_insert(Sighting { epoch: -1, is_up: false, since_ms: now_ms });
        }
        let condition = |it: &Sighting| match it.deadline_ms(config).saturating_sub(now_ms) {
            0 if it.is_up => Condition::Settled,
            _ if it.is_up => Condition::Starting,
            0 => Condition::Dead,
            dead_in_ms => Condition::Down { dead_in_ms },
        };
        self.0.iter().map(|(id, it)| (*id, condition(it))).collect()
    }

    /// The times at which brokers become settled or dead.
    pub(crate) fn deadlines(&self, config: &Config) -> impl Iterator<Item = u64> {
        self.0.values().map(|it| it.deadline_ms(config))
    }
}

fn is_registered(image: &MetadataImage, id: i32) -> bool {
    image.broker(BrokerId(id)).is_some_and(|it| it.has_broker_role())
}
