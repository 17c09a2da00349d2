//! Checks that the simulator finds bugs deliberately injected into the broker.
//!
//! `OTTLA_SIM_PLANTED=all` searches with all faults enabled, as a user would. Otherwise each bug is
//! searched for only with the faults that trigger it, which is faster.

use ottla_wire::base::{Bug, plant};
use parking_lot::Mutex;

use super::*;

/// The number of seeds within which each bug must be found.
const SEEDS: u64 = 2_000;

fn search(bug: Bug, (machines, faults): (u8, &[Fault])) -> Option<(u64, String)> {
    // the `StaleLatestOffset` bug shows only if a leader was elected just before the run ends,
    // which is more likely with short runs
    let length = Duration::from_secs(if bug == Bug::StaleLatestOffset { 10 } else { 60 });
    let options = Options { length, faults: faults.to_vec(), machines };
    (0..SEEDS).find_map(|seed| {
        let outcome = run_after(move || plant(Some(bug)), seed, &options);
        Some((seed, outcome.violations.into_iter().next()?))
    })
}

#[test]
fn planted_bugs_are_found() {
    let every = FAULTS.map(|(_, fault)| fault);
    let under_all = std::env::var("OTTLA_SIM_PLANTED").is_ok_and(|value| value == "all");
    let faults = |bug| -> (u8, &[Fault]) {
        let (machines, faults): (u8, &[Fault]) = match bug {
            Bug::ReadTruncatesLog => (1, &[Fault::Rot]),
            Bug::GapEndsLog => (1, &[Fault::Gap]),
            Bug::RecoveryTruncatesTooMuch => (1, &[Fault::Kill]),
            Bug::ProducerStateLost => (1, &[Fault::Silence, Fault::Restart]),
            Bug::AckBeforeFsync | Bug::StaleSync => (1, &[Fault::Power, Fault::SlowDisk]),
            // always search without faults: this bug shows as evicted group members, which faults
            // could also cause legitimately
            Bug::CancelledTimer => return (1, &[]),
            Bug::IndexOffByOne
            | Bug::PartialOffsetCommit
            | Bug::DeleteTooMuch
            | Bug::RetainTooLittle => (1, &[]),
            Bug::PowerLossIgnored => (3, &[Fault::Power]),
            Bug::EmptyDiskLeader => (3, &[Fault::NewDisks]),
            Bug::TwoLeaders | Bug::ZombieCoordinator => (3, &[Fault::Cut]),
            _ => (3, &[Fault::Kill, Fault::Cut, Fault::Pause]),
        };
        (machines, if under_all { &every } else { faults })
    };
    let (left, missed) = (Mutex::new(Bug::ALL.iter()), Mutex::new(Vec::new()));
    let work = || {
        while let Some(bug) = { left.lock().next() } {
            match search(*bug, faults(*bug)) {
                Some((seed, violation)) => println!("{bug:?}: seed {seed}, {violation:.100}"),
                None => missed.lock().push(bug),
            }
        }
    };
    std::thread::scope(|threads| {
        threads.spawn(work);
        work();
    });
    let missed = missed.into_inner();
    assert!(missed.is_empty(), "not found within {SEEDS} seeds: {missed:?}");
}
