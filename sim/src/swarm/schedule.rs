//! The swarm's fault schedule: bursts, in which one fault hits the recovery from another.

use std::time::Duration;

use fastrand::Rng;

use super::chance;
use crate::Options;
use crate::fault::{Fault, Scope};
use crate::plan::{ALL_MACHINES, Event};
use crate::topology::Topology;

/// Schedules each of the faults in `options` at least once.
pub(crate) fn draw(seed: u64, options: &Options) -> Vec<Event> {
    let mut rng = Rng::with_seed(seed ^ 0x0062_7572_7374);
    let (topologies, faults): (Vec<Fault>, Vec<Fault>) =
        options.faults.iter().partition(|fault| fault.scope() == Scope::Topology);
    let topologies = topologies.into_iter();
    let mut plan: Vec<_> = topologies.map(|it| Event::of_topology(it, &mut rng, options)).collect();
    let nodes = Topology::new(seed, options, &plan).size();
    let bursts: Vec<_> =
        (0..rng.u8(1..=3)).map(|_| options.length.mul_f64(0.15 + 0.75 * rng.f64())).collect();
    for fault in faults {
        for _ in 0..rng.u8(1..=max_count(fault)) {
            let spread_ms = [20, 300, 2_000][rng.usize(..3)];
            let at =
                bursts[rng.usize(..bursts.len())] + Duration::from_millis(rng.u64(..spread_ms));
            let machines = if fault.scope() != Scope::Machine {
                ALL_MACHINES..=ALL_MACHINES
            } else if may_hit_all_machines(fault) && chance(&mut rng, 20) {
                1..=nodes
            } else {
                let machine = rng.u8(1..=nodes);
                machine..=machine
            };
            plan.extend(machines.map(|machine| Event { at, fault, machine }));
        }
    }
    plan.sort_by_key(|event| event.at);
    plan
}

/// How often a fault may occur in one run.
fn max_count(fault: Fault) -> u8 {
    match fault.scope() {
        // a second loss of disks could erase what the first has left on only one broker
        _ if fault == Fault::NewDisks => 1,
        Scope::Bucket => 1,
        Scope::Operator => 2,
        // an actor that fails more often stays down by design
        _ => 4,
    }
}

/// Whether a cluster loses nothing if the fault hits all its machines at once.
fn may_hit_all_machines(fault: Fault) -> bool {
    fault.spares_disks() || fault == Fault::FullDisk
}
