//! The fault schedule, derived from a seed.

use std::fmt;
use std::time::Duration;

use fastrand::Rng;

use crate::Options;
use crate::fault::{Fault, Scope};
use crate::workload::Workload;

/// The value of `Event::machine` for a fault of the whole cluster.
pub(crate) const ALL_MACHINES: u8 = 0;

/// With many faults enabled, each topology is used in one of this many runs.
const TOPOLOGY_ODDS: usize = 5;

/// A scheduled fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    /// The time of the fault, from the start of the run.
    pub at: Duration,
    /// The fault to inject.
    pub fault: Fault,
    /// The affected machine, numbered from 1; 0 if the fault is not about one machine.
    pub machine: u8,
}

impl Event {
    /// Returns the event that gives a run a topology. It impairs the links of one broker or of all.
    pub(crate) fn of_topology(fault: Fault, rng: &mut Rng, options: &Options) -> Self {
        let is_link = matches!(fault, Fault::SlowLink | Fault::DistantLink);
        let machine = if is_link { rng.u8(ALL_MACHINES..=options.machines) } else { ALL_MACHINES };
        Self { at: Duration::ZERO, fault, machine }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3} s {}", self.at.as_secs_f64(), self.fault)?;
        if self.machine == ALL_MACHINES { Ok(()) } else { write!(f, " ({})", self.machine) }
    }
}

/// Generates the fault schedule of a run. Each scope has a random number generator of its own, so
/// that the faults enabled in one do not change the schedule of another.
pub(crate) fn draw(seed: u64, options: &Options) -> Vec<Event> {
    if options.is_swarm {
        return crate::swarm::schedule::draw(seed, options);
    }
    let mut plan = draw_machine_faults(seed, options);
    if options.machines > 1 {
        let mut rng = Rng::with_seed(seed ^ 0x746f_706f);
        let mut topology = draw_topology(&mut rng, options);
        if options.zookeeper {
            // these two are about the quorum settings that ZooKeeper replaces
            topology
                .retain(|it| !matches!(it.fault, Fault::ControllerOnly | Fault::BootstrapServers));
        }
        if topology.iter().any(|event| event.fault == Fault::ControllerOnly) {
            // the first controller-only node gets its share of the machine faults
            for event in plan.iter_mut().filter(|_| rng.u8(..4) == 0) {
                event.machine = options.machines + 1;
            }
        }
        plan.extend(topology);
        if !options.workloads.contains(&Workload::Balancer) {
            plan.extend(draw_procedures(seed, options));
        }
    }
    if options.zookeeper {
        plan.extend(draw_zookeeper_faults(seed, options));
    }
    if options.backup && options.faults.contains(&Fault::StaleCopy) {
        // the copy starts a few restore points later, which should still be under load
        let at = options.length.mul_f64(Rng::with_seed(seed ^ 0x636f_7079).f64() / 2.0);
        plan.push(Event { at, fault: Fault::StaleCopy, machine: ALL_MACHINES });
    }
    plan.sort_by_key(|event| event.at);
    plan
}

fn enabled(options: &Options, scope: Scope) -> Vec<Fault> {
    let faults = options.faults.iter().copied().filter(|fault| fault.scope() == scope);
    faults.filter(|fault| !options.backup || fault.applies_with_backup()).collect()
}

fn draw_topology(rng: &mut Rng, options: &Options) -> Vec<Event> {
    let odds = options.faults.len().min(TOPOLOGY_ODDS);
    let draw = |fault| {
        let event = Event::of_topology(fault, rng, options);
        (rng.usize(..odds) == 0).then_some(event)
    };
    enabled(options, Scope::Topology).into_iter().filter_map(draw).collect()
}

/// Schedules about one procedure of the operator every ten seconds.
fn draw_procedures(seed: u64, options: &Options) -> Vec<Event> {
    let faults = enabled(options, Scope::Operator);
    let mut rng = Rng::with_seed(seed ^ 0x6f70_6572);
    let mut at = Duration::from_millis(rng.u64(1_000..6_000));
    let mut plan = Vec::new();
    while at < options.length
        && let Some(&fault) = rng.choice(&faults)
    {
        plan.push(Event { at, fault, machine: ALL_MACHINES });
        at += Duration::from_millis(rng.u64(2_000..18_000));
    }
    plan
}

/// Schedules about one fault of ZooKeeper every six seconds. In one run of three, the first hits
/// while the cluster forms.
fn draw_zookeeper_faults(seed: u64, options: &Options) -> Vec<Event> {
    let faults = enabled(options, Scope::ZooKeeper);
    let mut rng = Rng::with_seed(seed ^ 0x7a6f_6f6b);
    let first_ms = if rng.u8(..3) == 0 { 30 } else { 6_000 };
    let mut at = Duration::from_millis(rng.u64(..first_ms));
    let mut plan = Vec::new();
    while at < options.length
        && let Some(&fault) = rng.choice(&faults)
    {
        plan.push(Event { at, fault, machine: ALL_MACHINES });
        at += Duration::from_millis(rng.u64(500..12_000));
    }
    plan
}

/// Schedules about one machine fault every eight seconds, sometimes several at once.
fn draw_machine_faults(seed: u64, options: &Options) -> Vec<Event> {
    let Options { length, machines, .. } = *options;
    let mut faults = enabled(options, Scope::Machine);
    faults.retain(|fault| fault.applies_to(machines));
    let mut rng = Rng::with_seed(seed ^ 0x706c_616e);
    let mut plan = Vec::new();
    if faults.is_empty() {
        return plan;
    }
    // Limit the faults that lose data. A run has at most one `NewDisks`, since that may erase what
    // other brokers have not replicated yet. Half of the cluster runs (`one_loss`) have at most one
    // data-losing fault of any kind, since a second power loss may erase what was still unsynced
    // after the first.
    let (one_loss, mut lost, mut emptied) = (machines > 1 && rng.bool(), false, false);
    let mut at = 0;
    let end = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
    loop {
        at += if rng.u8(..) < 64 { rng.u64(1..200) } else { rng.u64(200..20_000) };
        if at >= end {
            return plan;
        }
        let fault = faults[rng.usize(..faults.len())];
        if fault == Fault::NewDisks && std::mem::replace(&mut emptied, true)
            || fault.loses_data() && std::mem::replace(&mut lost, true) && one_loss
        {
            continue;
        }
        let machine = if machines > 1 { rng.u8(1..=machines) } else { 1 };
        plan.push(Event { at: Duration::from_millis(at), fault, machine });
    }
}
