//! Checks that the simulator finds bugs deliberately injected into the broker.
//!
//! `OTTLA_SIM_PLANTED=all` searches with all faults enabled, as a user would. Otherwise each bug is
//! searched for only with the faults that trigger it, which is faster.

use ottla_wire::base::{Bug, plant};
use parking_lot::Mutex;

use super::*;

/// The number of seeds within which each bug must be found.
const SEEDS: u64 = 2_000;

/// The seed at which the search for `bug` starts: one that is known to expose it. A stale entry
/// only costs time, because the search goes on through all seeds; the test prints the current ones.
fn first_seed(bug: Bug) -> u64 {
    match bug {
        Bug::ProducerStateLost => 2,
        Bug::StaleSync => 3,
        Bug::PartialOffsetCommit => 1,
        Bug::ReadTruncatesLog => 6,
        Bug::RetainTooLittle => 11,
        Bug::FollowerSkipsProducerState => 14,
        Bug::PowerLossIgnored => 10,
        Bug::ZombieCoordinator => 2,
        Bug::StaleLatestOffset => 134,
        Bug::TruncateToHighWatermark => 12,
        Bug::KeepsDivergentRecords => 8,
        _ => 0,
    }
}

fn search(bug: Bug, machines: u8, faults: &[Fault]) -> Option<(u64, String)> {
    // the `StaleLatestOffset` bug shows only if a leader was elected just before the run ends,
    // which is more likely with short runs
    let length = Duration::from_secs(if bug == Bug::StaleLatestOffset { 10 } else { 60 });
    let options = Options { length, faults: faults.to_vec(), machines };
    (first_seed(bug)..SEEDS).chain(0..first_seed(bug)).find_map(|seed| {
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
            Bug::StaleElr => (3, &[Fault::MinIsr]),
            Bug::ReplacedReassignmentDropsReplicas => (3, &[Fault::Reassign]),
            Bug::RecreatedLogLeads => (3, &[Fault::WipePartition]),
            Bug::LaggardLeads => (3, &[Fault::WipeDisk]),
            Bug::BootIdTrusted => (3, &[Fault::LoseTail]),
            _ => (3, &[Fault::Kill, Fault::Cut, Fault::Pause]),
        };
        (machines, if under_all { &every } else { faults })
    };
    let (left, missed) = (Mutex::new(Bug::ALL.iter()), Mutex::new(Vec::new()));
    let work = || {
        while let Some(bug) = { left.lock().next() } {
            let (machines, faults) = faults(*bug);
            match search(*bug, machines, faults) {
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
