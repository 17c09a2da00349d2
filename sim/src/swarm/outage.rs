//! The outage of one broker with which some runs end, and which `check::failover` times.

use fastrand::Rng;

use super::variation::{SHORT_SESSION_MS, Variation};
use crate::Options;
use crate::plan::Event;
use crate::topology::Topology;
use crate::workload::Workload;

/// A way in which a broker stops serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outage {
    Kill,
    Pause,
    /// Its disk hangs.
    Hang,
    /// It is killed unnoticed, and its successor is slow to load the logs.
    SlowStart,
    /// The disk of its separate metadata directory fills up.
    FullMetadata,
    /// A combined node is killed unnoticed, and returns without the broker role.
    ControllerOnly,
    /// A combined node returns without the controller role, and stays a voter.
    BrokerOnly,
}

impl Outage {
    /// Draws the outage of a run, if it has one. A fault that lingers would void its deadline.
    pub(crate) fn draw(
        seed: u64,
        options: &Options,
        plan: &[Event],
        variation: &Variation,
    ) -> Option<Self> {
        if !options.is_swarm || plan.iter().any(|event| event.fault.lingers()) {
            return None;
        }
        let topology = Topology::new(seed, options, plan);
        let runs = |workload| options.workloads.contains(&workload);
        let is_cluster = topology.is_cluster() && !runs(Workload::Balancer);
        let is_plain = is_cluster && !options.zookeeper && !options.backup;
        // a hung call seldom outlasts two longer sessions
        let may_hang = is_plain && variation.session_ms == SHORT_SESSION_MS;
        let has_observer = !topology.is_controller(topology.brokers);
        // tenants place replicas on every broker
        let may_change_roles =
            is_plain && topology.is_controller(1) && !runs(Workload::Administration);
        // each with its share, in percent, of the runs that can have it
        let shares = [
            (Self::Kill, 10, is_cluster),
            (Self::Pause, 10, is_cluster),
            (Self::Hang, if has_observer { 25 } else { 4 }, may_hang),
            (Self::SlowStart, 8, may_hang),
            (Self::FullMetadata, 20, is_plain && topology.has_metadata_dir),
            (Self::ControllerOnly, 4, may_change_roles),
            // a listed voter does not start without its role
            (Self::BrokerOnly, 19, may_change_roles && topology.discovers_voters),
        ];
        let possible = shares.into_iter().filter(|(.., is_possible)| *is_possible);
        let lots: Vec<_> = possible.flat_map(|(outage, share, _)| vec![outage; share]).collect();
        // large clusters are too rare to go without one
        let count = if topology.is_large() { lots.len().max(1) } else { 100 };
        lots.get(Rng::with_seed(seed ^ 0x6f75_7461_6765).usize(..count)).copied()
    }

    /// Whether a disk stops working for a while.
    pub(crate) fn hits_disk(self) -> bool {
        matches!(self, Self::Hang | Self::SlowStart | Self::FullMetadata)
    }
}
