//! Tests of the swarm: that its seeds hold, and that it finds planted bugs without any help.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::base::Bug;

use super::*;
use crate::run_config::RunConfig;
use crate::scenarios::first_seed;
use crate::swarm::incident::Incident;
use crate::swarm::outage::Outage;
#[cfg(debug_assertions)]
use crate::swarm::variation::Variation;

/// The bugs that only the swarm looks for.
pub(crate) const BUGS: [Bug; 33] = [
    Bug::UnusedEpochKept,
    Bug::LateResponseAppended,
    Bug::LogStartInherited,
    Bug::CaughtUpFollowerIgnored,
    Bug::ExpiredProducerRevived,
    Bug::MoveOutlivesTopic,
    Bug::TimeIndexTrusted,
    Bug::UnverifiedHeaderReplayed,
    Bug::BusyMemberNeverRejoins,
    Bug::AsyncCommitRunsAhead,
    Bug::EvictedMemberCommits,
    Bug::SlowWriteReloadsCoordinator,
    Bug::SelfFencedObserverPolls,
    Bug::SuccessorRenewsSession,
    Bug::SettingParsedTwice,
    Bug::QuotaGoesToFastest,
    Bug::RowLacksRight,
    Bug::CommitBeforeFlush,
    Bug::ReplayAfterTruncation,
    Bug::JournalReusedEarly,
    Bug::WaitingJobExpires,
    Bug::DeadLetterExpires,
    Bug::OffsetExpiresWithinLog,
    Bug::ColdReadCutShort,
    Bug::MoveWaitsForIdleLog,
    Bug::CompactionRecordedLate,
    Bug::TrimIgnoresEligibleReplica,
    Bug::LeaderWithoutLog,
    Bug::InquiryCountsAsRestore,
    Bug::DuplicateReplacesBroker,
    Bug::CommandsUseListedAddress,
    Bug::QuorumSharesClientBudget,
    Bug::OldAddressFencesBroker,
];

#[test]
fn a_thousand_seeds_draw_every_fault_and_workload() {
    let (mut faults, mut workloads) = (BTreeSet::new(), BTreeSet::new());
    for seed in 0..1_000 {
        let options = Options::swarm(seed);
        let planned: BTreeSet<_> = plan::draw(seed, &options).iter().map(|it| it.fault).collect();
        assert_eq!(planned, options.faults.iter().copied().collect(), "seed {seed}");
        let kinds = planned.iter().filter(|fault| fault.scope() != fault::Scope::Topology);
        assert!((2..=4).contains(&kinds.count()), "seed {seed}: {planned:?}");
        faults.extend(planned);
        workloads.extend(options.workloads.iter().map(Workload::to_string));
    }
    let never: Vec<_> = fault::named().filter(|(_, fault)| !faults.contains(fault)).collect();
    assert_eq!(never, []);
    assert_eq!(workloads.len(), 7, "{workloads:?}");
}

fn outage(seed: u64) -> Option<Outage> {
    let options = Options::swarm(seed);
    RunConfig::draw(seed, &plan::draw(seed, &options), &options).outage
}

#[test]
fn a_few_thousand_seeds_draw_every_outage_and_the_largest_cluster() {
    let outages: BTreeSet<_> = (0..1_000).filter_map(outage).collect();
    assert_eq!(outages.len(), 7, "{outages:?}");
    let large = (0..5_000).filter(|seed| Options::swarm(*seed).machines == MAX_BROKERS).count();
    assert!((3..=20).contains(&large), "{large}");
}

fn incident(seed: u64) -> Option<Incident> {
    let options = Options::swarm(seed);
    RunConfig::draw(seed, &plan::draw(seed, &options), &options).incident
}

#[test]
fn a_thousand_seeds_draw_every_incident_several_times() {
    let mut seeds = BTreeMap::<_, Vec<_>>::new();
    for (seed, incident) in (0..1_000).filter_map(|seed| Some((seed, incident(seed)?))) {
        seeds.entry(incident).or_default().push(seed);
    }
    assert!(seeds.len() == 12 && seeds.values().all(|it| it.len() >= 4), "{seeds:?}");
}

fn assert_holds(seed: u64) -> Outcome {
    let outcome = run(seed, &Options::swarm(seed));
    assert!(outcome.violations.is_empty(), "{outcome:#?}");
    outcome
}

#[test]
#[ignore = "gate"]
fn a_run_with_tenants_holds_and_is_reproducible() {
    let has_tenants = |seed: &u64| {
        let options = Options::swarm(*seed);
        options.machines == 3 && options.workloads == [Workload::Administration]
    };
    let seed = (0..).find(has_tenants).expect("some seed has tenants");
    let [first, second] = [(); 2].map(|()| assert_holds(seed));
    assert!(first.actions.iter().any(|it| it.contains("is created as")), "{first:#?}");
    assert!(!first.coverage.unsent_requests().contains(&"DeleteTopics"), "{first:#?}");
    assert_eq!((first.trace, first.actions), (second.trace, second.actions));
}

/// Only without faults must each member know what it owns, and find new partitions in time.
#[test]
#[ignore = "gate"]
fn consumers_keep_to_their_own_records_and_find_new_partitions() {
    for seed in 0..5 {
        let options = Options {
            length: Duration::from_secs(40),
            faults: Vec::new(),
            machines: 1,
            workloads: vec![if seed < 4 { Workload::Groups } else { Workload::Administration }],
            zookeeper: false,
            backup: false,
            is_swarm: true,
        };
        let outcome = run(seed, &options);
        assert!(outcome.violations.is_empty(), "{outcome:#?}");
    }
}

#[cfg(debug_assertions)]
#[test]
#[ignore = "gate"]
fn a_team_finds_a_starved_reader_and_a_missing_right() {
    let options = Options {
        length: Duration::from_secs(15),
        faults: Vec::new(),
        machines: 1,
        workloads: vec![Workload::Records, Workload::Groups],
        zookeeper: false,
        backup: false,
        is_swarm: true,
    };
    assert_team_finds_bugs(|_| options.clone(), 5);
}

#[cfg(debug_assertions)]
#[test]
#[ignore = "full"]
fn the_first_drawn_teams_find_a_starved_reader_and_a_missing_right() {
    assert_team_finds_bugs(Options::swarm, 20);
}

/// Asserts that one of the first `runs` seeds with a team finds each bug, and holds without it.
#[cfg(debug_assertions)]
fn assert_team_finds_bugs(options_of: impl Fn(u64) -> Options, runs: usize) {
    let has_team = |seed: &u64| Variation::draw(*seed, &options_of(*seed)).has_team;
    for (bug, symptom) in
        [(Bug::QuotaGoesToFastest, "starves a reader"), (Bug::RowLacksRight, "the table lists")]
    {
        let finds = |seed: &u64| {
            let outcome =
                run_after(move || ottla_wire::base::plant(Some(bug)), *seed, &options_of(*seed));
            outcome.violations.iter().any(|it| it.contains(symptom))
        };
        let seed = (0..).filter(has_team).take(runs).find(finds);
        let seed = seed.unwrap_or_else(|| panic!("{bug:?} is not found"));
        println!("{bug:?}: seed {seed}");
        let outcome = run(seed, &options_of(seed));
        assert!(outcome.violations.is_empty(), "{outcome:#?}");
    }
}

#[cfg(debug_assertions)]
#[test]
#[ignore = "gate"]
fn an_idle_week_finds_a_clock_that_deletes_what_waits() {
    assert_idle_week_finds_bugs(|_| Options {
        length: Duration::from_secs(1),
        faults: Vec::new(),
        machines: 1,
        workloads: vec![Workload::Queues],
        zookeeper: false,
        backup: false,
        is_swarm: true,
    });
}

#[cfg(debug_assertions)]
#[test]
#[ignore = "full"]
fn the_first_drawn_idle_week_finds_a_clock_that_deletes_what_waits() {
    assert_idle_week_finds_bugs(Options::swarm);
}

/// Asserts that the first seed with an idle week finds each bug, and holds without them.
#[cfg(debug_assertions)]
fn assert_idle_week_finds_bugs(options_of: impl Fn(u64) -> Options) {
    let seed = (0..).find(|seed| Variation::draw(*seed, &options_of(*seed)).has_idle_week);
    let seed = seed.expect("some seed has an idle week");
    for (bug, symptom) in [
        (Bug::WaitingJobExpires, "although it never ran"),
        (Bug::DeadLetterExpires, "although nobody has redriven it"),
        (Bug::OffsetExpiresWithinLog, "although it lies within the log"),
    ] {
        let outcome =
            run_after(move || ottla_wire::base::plant(Some(bug)), seed, &options_of(seed));
        assert!(outcome.violations.iter().any(|it| it.contains(symptom)), "{bug:?}: {outcome:#?}");
        println!("{bug:?}: seed {seed}");
    }
    let outcome = run(seed, &options_of(seed));
    assert!(outcome.violations.is_empty(), "{outcome:#?}");
}

#[test]
#[ignore = "full"]
fn the_first_seeds_hold() {
    for seed in (first_seed()..).take(30) {
        assert_holds(seed);
    }
}

/// What a run is likely to need in order to show a bug.
#[cfg(debug_assertions)]
#[derive(Clone, Copy)]
enum Lead {
    Fault(Fault),
    Outage(Outage),
    Incident(Incident),
}

/// What narrows the search for `bug`, and the seed that last found it. The bugs of the team and of
/// the idle week have tests of their own, and the swarm has yet to find the others.
#[cfg(debug_assertions)]
fn lead(bug: Bug) -> Option<(Lead, u64)> {
    Some(match bug {
        Bug::UnusedEpochKept => (Lead::Fault(Fault::Elect), 14),
        Bug::LogStartInherited => (Lead::Fault(Fault::Kill), 76),
        Bug::CaughtUpFollowerIgnored => (Lead::Fault(Fault::DistantLink), 61),
        Bug::ExpiredProducerRevived => (Lead::Fault(Fault::Kill), 186),
        Bug::MoveOutlivesTopic => (Lead::Fault(Fault::Restart), 154),
        Bug::TimeIndexTrusted => (Lead::Fault(Fault::DamageIndexes), 640),
        Bug::BusyMemberNeverRejoins => (Lead::Fault(Fault::Power), 17),
        Bug::AsyncCommitRunsAhead => (Lead::Fault(Fault::Kill), 39),
        Bug::EvictedMemberCommits => (Lead::Fault(Fault::Restart), 65),
        Bug::SlowWriteReloadsCoordinator => (Lead::Fault(Fault::Cut), 418),
        Bug::SelfFencedObserverPolls => (Lead::Fault(Fault::ControllerOnly), 74),
        Bug::SuccessorRenewsSession => (Lead::Outage(Outage::SlowStart), 160),
        Bug::SettingParsedTwice => (Lead::Fault(Fault::Restart), 173),
        Bug::CommitBeforeFlush => (Lead::Fault(Fault::SlowDisk), 47),
        Bug::ReplayAfterTruncation => (Lead::Fault(Fault::Cut), 516),
        Bug::JournalReusedEarly => (Lead::Fault(Fault::Restart), 15),
        Bug::ColdReadCutShort => (Lead::Incident(Incident::ColdBacklog), 85),
        Bug::MoveWaitsForIdleLog => (Lead::Incident(Incident::BusyMove), 253),
        Bug::CompactionRecordedLate => (Lead::Incident(Incident::UncleanElection), 32),
        Bug::TrimIgnoresEligibleReplica => (Lead::Incident(Incident::Trim), 49),
        Bug::LeaderWithoutLog => (Lead::Incident(Incident::DeadDisk), 90),
        Bug::InquiryCountsAsRestore => (Lead::Incident(Incident::WrongReplacement), 26),
        Bug::DuplicateReplacesBroker => (Lead::Incident(Incident::DuplicateLoop), 127),
        Bug::CommandsUseListedAddress => (Lead::Incident(Incident::OutdatedAddress), 152),
        Bug::QuorumSharesClientBudget => (Lead::Incident(Incident::Crowd), 9),
        Bug::OldAddressFencesBroker => (Lead::Incident(Incident::FormerVoter), 8),
        _ => return None,
    })
}

/// The leads only save time: each run is what the swarm draws for its seed.
#[cfg(debug_assertions)]
#[test]
#[ignore = "full"]
fn planted_bugs_are_found_within_a_thousand_seeds() {
    let bugs = BUGS.into_iter().filter(|bug| crate::planted_tests::is_named(*bug));
    for (bug, (lead, last_seed)) in bugs.filter_map(|bug| Some((bug, lead(bug)?))) {
        let is_likely = |seed: &u64| match lead {
            Lead::Outage(it) => outage(*seed) == Some(it),
            Lead::Incident(it) => incident(*seed) == Some(it),
            Lead::Fault(fault) => Options::swarm(*seed).faults.contains(&fault),
        };
        let likely = (0..1_000).filter(is_likely);
        let found = [last_seed].into_iter().chain(likely).find_map(|seed| {
            let plant = move || ottla_wire::base::plant(Some(bug));
            Some((seed, run_after(plant, seed, &Options::swarm(seed)).violations.pop()?))
        });
        let (seed, violation) = found.unwrap_or_else(|| panic!("{bug:?} is not found"));
        println!("{bug:?}: seed {seed}, {violation:.100}");
        assert_holds(seed);
    }
}
