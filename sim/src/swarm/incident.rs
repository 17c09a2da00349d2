//! The incident with which some runs end: a fault that lasts, or long work, while the clients run
//! and service is demanded. `operator::incidents` has the steps.

use fastrand::Rng;

use super::variation::Variation;
use crate::Options;
use crate::links::{DEFAULT_WINDOW, LinkQuality};
use crate::plan::Event;
use crate::topology::Topology;
use crate::workload::Workload;

/// The session in which a stall of several seconds must go unpunished.
const LONG_SESSION_MS: u64 = 9_000;

/// What happens after the random faults of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Incident {
    /// A voter stays down, and its replacement is started with the id of another.
    WrongReplacement,
    /// A duplicate of a broker is in a restart loop while controllers are elected.
    DuplicateLoop,
    /// One broker's list of voters has an outdated address.
    OutdatedAddress,
    /// A voter is silent while waiting producers use up the memory budget of another.
    Crowd,
    /// A voter becomes a plain broker, and stalls for less than a session.
    FormerVoter,
    /// A new disk is dead, and stays so while a topic is created.
    DeadDisk,
    /// Records are trimmed while a replica stays down, which then returns first.
    Trim,
    /// A replica of a compacted partition is elected although it lacks records.
    UncleanElection,
    /// A reader and a follower need a large backlog that has left the page cache.
    ColdBacklog,
    /// A busy partition moves to a disk that syncs slowly.
    BusyMove,
    /// Segment files of a single broker are removed.
    RemovedSegments,
    /// Bits flip in the transaction indexes of a running broker.
    RottenIndex,
}

impl Incident {
    /// Draws the incident of a run, if it has one. A fault that lingers would void its deadlines.
    pub(crate) fn draw(seed: u64, options: &Options, plan: &[Event]) -> Option<Self> {
        let runs = |workload| options.workloads.contains(&workload);
        // the checks of these features rely on topics that only they create and move
        let has_feature = options.zookeeper || options.backup || runs(Workload::Balancer);
        // without a planned fault, the clients report every error as a violation
        let is_settled = !plan.is_empty() && !plan.iter().any(|event| event.fault.lingers());
        if !options.is_swarm || has_feature || !is_settled {
            return None;
        }
        let topology = Topology::new(seed, options, plan);
        let is_cluster = topology.brokers >= 3 && topology.voters.len() >= 3;
        let has_observer = is_cluster && !topology.is_controller(topology.brokers);
        // otherwise an election may outlast a session, and a silent broker rightly loses its id
        let is_near = topology.links == LinkQuality::default() && !topology.has_late_names;
        // each with its share, in percent, of the runs that can have it
        let shares = [
            (Self::WrongReplacement, 6, is_cluster),
            (Self::DuplicateLoop, 16, has_observer && is_near),
            (Self::OutdatedAddress, 16, has_observer && !topology.discovers_voters),
            (Self::Crowd, 8, is_cluster && topology.voters == [1, 2, 3]),
            (Self::FormerVoter, 7, is_cluster && topology.is_controller(1)),
            (Self::DeadDisk, 6, is_cluster),
            (Self::Trim, 6, is_cluster),
            // the files of the previous release's level have no cleaned end
            (Self::UncleanElection, 8, is_cluster && !topology.holds_level),
            (Self::ColdBacklog, 5, is_cluster),
            // tenants throttle the moves of each broker
            (Self::BusyMove, 8, is_cluster && !runs(Workload::Administration)),
            (Self::RemovedSegments, 15, !topology.is_cluster()),
            (Self::RottenIndex, 12, runs(Workload::Transactions)),
        ];
        let possible = shares.into_iter().filter(|(.., is_possible)| *is_possible);
        let mut lots = possible.flat_map(|(incident, share, _)| vec![incident; share]);
        lots.nth(Rng::with_seed(seed ^ 0x696e_6369_6465).usize(..100))
    }

    /// Changes the settings that would keep the incident from happening.
    pub(crate) fn adapt(self, variation: &mut Variation) {
        match self {
            Self::FormerVoter => variation.session_ms = LONG_SESSION_MS,
            Self::UncleanElection => {
                variation.settings.retain(|(key, _)| *key != "log.cleaner.backoff.ms");
                variation.settings.push(("log.cleaner.backoff.ms", "700".to_owned()));
            }
            // a small window would carry less than these write
            Self::Crowd | Self::ColdBacklog | Self::BusyMove => variation.window = DEFAULT_WINDOW,
            _ => {}
        }
    }

    /// Whether a disk or its files fail.
    pub(crate) fn hits_disk(self) -> bool {
        matches!(self, Self::DeadDisk | Self::RemovedSegments | Self::RottenIndex)
    }
}
