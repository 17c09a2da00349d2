//! Faults that are put into the broker on purpose are found.
//!
//! `OTTLA_SIM_PLANTED=all` looks for them under all faults of the world, as a user would; without
//! it each is looked for under those that bring it out, which takes less time.

use ottla_wire::base::{Bug, plant};
use parking_lot::Mutex;

use super::*;

/// Seeds within which each must be found.
const SEEDS: u64 = 2_000;

fn search(bug: Bug, (machines, faults): (u8, &[Fault])) -> Option<(u64, String)> {
    // it shows where a leader has just been elected at the end, and more short runs end like that
    let length = Duration::from_secs(if bug == Bug::EarlyEnd { 10 } else { 60 });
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
            Bug::ReadCuts => (1, &[Fault::Rot]),
            Bug::GapEndsLog => (1, &[Fault::Gap]),
            Bug::CutTooMuch => (1, &[Fault::Kill]),
            Bug::ForgottenProducers => (1, &[Fault::Silence, Fault::Restart]),
            Bug::EarlyAnswer | Bug::StaleSync => (1, &[Fault::Power, Fault::SlowDisk]),
            // members are told that they are gone: with a fault that may be so
            Bug::CancelledTimer => return (1, &[]),
            Bug::IndexOffByOne | Bug::HalfCommit | Bug::DeleteTooMuch | Bug::RetainTooLittle => {
                (1, &[])
            }
            Bug::LossIgnored => (3, &[Fault::Power]),
            Bug::LostDiskLeads => (3, &[Fault::NewDisks]),
            Bug::TwoLeaders | Bug::DeadCoordinator => (3, &[Fault::Cut]),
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
