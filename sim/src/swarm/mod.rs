//! The swarm: runs whose nodes, roles, workloads, settings and faults are all drawn from the seed.
//!
//! A run has only a few kinds of fault, so each occurs often enough to meet the others, and to
//! meet itself. With all kinds at once, most would occur once or never.
//!
//! | module | draws |
//! |---|---|
//! | this one | the nodes, the features, the workloads and the kinds of fault |
//! | `schedule` | when and where those faults occur |
//! | `outage` | how a broker stops serving after those faults |
//! | `incident` | a fault that lasts, or long work, in runs without an outage |
//! | `resources` | each node's memory budget and byte thresholds, and evicted pages |
//! | `variation` | the settings, and how they are spelled |

pub(crate) mod incident;
pub(crate) mod outage;
pub(crate) mod resources;
pub(crate) mod schedule;
pub(crate) mod variation;

use std::time::Duration;

use fastrand::Rng;

use crate::Options;
use crate::fault::{self, Fault, Scope};
use crate::topology::MAX_BROKERS;
use crate::workload::Workload;

/// The numbers of brokers, each with its share of the runs in percent.
const SIZES: [(u8, usize); 6] = [(1, 16), (2, 4), (3, 64), (4, 8), (5, 7), (12, 1)];

/// One in this many of the runs with twelve brokers has [`MAX_BROKERS`] instead, and is short.
const LARGE_ODDS: u64 = 5;
const LARGE_LENGTH: Duration = Duration::from_secs(4);

/// The workloads that are drawn one by one, each with its probability in percent.
const WORKLOADS: [(Workload, u8); 6] = [
    (Workload::Records, 60),
    (Workload::Compaction, 30),
    (Workload::Transactions, 30),
    (Workload::Groups, 12),
    (Workload::Queues, 12),
    (Workload::Administration, 30),
];

/// The faults that get an extra chance, in percent. Much that is wrong on disk shows only after a
/// kill, and the other two seldom hit the file or the moment that matters.
const FAVOURED_FAULTS: [(Fault, u8); 3] =
    [(Fault::Kill, 25), (Fault::DamageIndexes, 12), (Fault::Elect, 12)];

fn chance(rng: &mut Rng, percent: u8) -> bool {
    rng.u8(..100) < percent
}

impl Options {
    /// Returns the run that the swarm draws for `seed`.
    #[must_use]
    pub fn swarm(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed ^ 0x0073_7761_726d);
        let sizes: Vec<_> = SIZES.iter().flat_map(|&(size, share)| vec![size; share]).collect();
        let machines = sizes[rng.usize(..sizes.len())];
        let mut options = Self {
            length: Duration::from_secs(rng.u64(5..=10)),
            faults: Vec::new(),
            machines,
            workloads: draw_workloads(&mut rng),
            zookeeper: false,
            backup: false,
            is_swarm: true,
        };
        if machines == 12 && seed.is_multiple_of(LARGE_ODDS) {
            (options.machines, options.length) = (MAX_BROKERS, LARGE_LENGTH);
        }
        // The checks of these features rely on topics that only they create and move.
        if !options.workloads.contains(&Workload::Administration) && machines <= 5 {
            match rng.u8(..16) {
                0 => options.zookeeper = true,
                1 => options.backup = true,
                2 if machines >= 3 => options.workloads.push(Workload::Balancer),
                _ => {}
            }
        }
        options.faults = draw_faults(&mut rng, &options);
        options
    }
}

fn draw_workloads(rng: &mut Rng) -> Vec<Workload> {
    let mut workloads = Vec::new();
    // Some settings suit no other workload, so this one often runs alone.
    if chance(rng, 85) {
        let drawn = WORKLOADS.into_iter().filter(|(_, percent)| chance(rng, *percent));
        workloads.extend(drawn.map(|(workload, _)| workload));
    }
    if workloads.is_empty() {
        workloads.push(Workload::Administration);
    }
    workloads
}

/// Draws two to four kinds of fault, and the topology.
fn draw_faults(rng: &mut Rng, options: &Options) -> Vec<Fault> {
    let (topologies, mut kinds): (Vec<_>, Vec<_>) = fault::named()
        .map(|(_, fault)| fault)
        .filter(|fault| applies(*fault, options))
        .partition(|fault| fault.scope() == Scope::Topology);
    rng.shuffle(&mut kinds);
    for (favoured, percent) in FAVOURED_FAULTS {
        if chance(rng, percent) {
            kinds.sort_by_key(|fault| *fault != favoured);
        }
    }
    // A run with ZooKeeper or a bucket has at least one of their faults.
    if let Some(own) =
        kinds.iter().position(|fault| matches!(fault.scope(), Scope::ZooKeeper | Scope::Bucket))
    {
        kinds.swap(own.min(1), own);
    }
    kinds.truncate(rng.usize(2..=4));
    kinds.extend(topologies.into_iter().filter(|fault| match fault {
        Fault::ControllerOnly => chance(rng, 30),
        _ => chance(rng, 15),
    }));
    kinds.sort_unstable();
    kinds
}

/// Whether a run with these nodes, features and workloads can have `fault`.
fn applies(fault: Fault, options: &Options) -> bool {
    let runs = |workload| options.workloads.contains(&workload);
    if options.backup && !fault.applies_with_backup() {
        return false;
    }
    match fault {
        // new topics would keep the broker from being drained
        Fault::RemoveBroker if runs(Workload::Administration) => false,
        // ZooKeeper replaces these quorum settings
        Fault::ControllerOnly | Fault::BootstrapServers if options.zookeeper => false,
        _ => match fault.scope() {
            Scope::Machine => fault.applies_to(options.machines),
            Scope::Operator => options.machines > 1 && !runs(Workload::Balancer),
            Scope::Topology => options.machines > 1,
            Scope::ZooKeeper => options.zookeeper,
            Scope::Bucket => options.backup,
        },
    }
}
