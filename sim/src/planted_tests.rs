//! Checks that the simulator finds bugs deliberately injected into the broker.
//!
//! `OTTLA_SIM_PLANTED=all` searches with all faults and workloads, as a user would. Otherwise each
//! bug is searched for only with those that trigger it, which is faster. `OTTLA_SIM_BUG=NAME`
//! searches for that bug alone.

use ottla_wire::base::{Bug, plant};
use parking_lot::Mutex;

use super::*;
use crate::fault::Scope;
use crate::run_config::RunConfig;

/// The number of seeds within which each bug must be found.
const SEEDS: u64 = 2_000;

/// The seed at which the search for `bug` starts: one that is known to expose it. A stale entry
/// only costs time, because the search goes on through all seeds; the test prints the current ones.
fn first_seed(bug: Bug) -> u64 {
    match bug {
        Bug::PowerLossIgnored => 11,
        Bug::FollowerSkipsProducerState => 31,
        Bug::RecreatedLogLeads => 5,
        Bug::BootIdTrusted => 1,
        Bug::EmptyDiskLeader => 13,
        Bug::StaleLatestOffset => 96,
        Bug::TruncateToHighWatermark => 16,
        Bug::GapEndsLog => 6,
        Bug::ProducerStateLost => 10,
        Bug::ReadTruncatesLog => 29,
        Bug::CancelledTimer => 1,
        Bug::PartialOffsetCommit => 11,
        Bug::RetainTooLittle => 44,
        Bug::KeepsDivergentRecords => 23,
        Bug::StaleSync => 64,
        Bug::AckBeforeFsync => 2,
        Bug::MarkerCountedAtAppend => 1_175,
        Bug::AddedPartitionsNotSynced => 245,
        Bug::CommitMarkerNotSynced => 1,
        Bug::MarkerBeforeCommit => 182,
        Bug::ZombieCoordinator => 33,
        Bug::MissingSegmentIgnored => 2,
        Bug::PowerLossTakenForRestore => 1,
        Bug::ShareAckNotStored => 2,
        Bug::HoleStaysInLog => 3,
        Bug::LogsNotMerged => 6,
        Bug::ResumesBelowExpired => 5,
        _ => 0,
    }
}

/// The runs in which a bug is searched for.
fn options(bug: Bug) -> Options {
    let (machines, faults): (u8, &[Fault]) = match bug {
        Bug::ReadTruncatesLog => (1, &[Fault::Rot]),
        Bug::GapEndsLog => (1, &[Fault::Gap]),
        Bug::RecoveryTruncatesTooMuch => (1, &[Fault::Kill]),
        Bug::ProducerStateLost => (1, &[Fault::Silence, Fault::Restart]),
        Bug::AckBeforeFsync | Bug::StaleSync => (1, &[Fault::Power, Fault::SlowDisk]),
        Bug::CancelledTimer
        | Bug::IndexOffByOne
        | Bug::PartialOffsetCommit
        | Bug::DeleteTooMuch
        | Bug::RetainTooLittle => (1, &[]),
        Bug::PowerLossIgnored => (3, &[Fault::PowerAll]),
        Bug::EmptyDiskLeader | Bug::LaggardLeads => (3, &[Fault::WipeDisk]),
        Bug::TwoLeaders | Bug::ZombieCoordinator => (3, &[Fault::Cut]),
        Bug::StaleElr => (3, &[Fault::MinIsr]),
        Bug::ReplacedReassignmentDropsReplicas => (3, &[Fault::Reassign]),
        Bug::RecreatedLogLeads => (3, &[Fault::WipePartition]),
        Bug::ResumesBelowExpired => (3, &[Fault::RestoreNode]),
        Bug::HoleStaysInLog | Bug::LogsNotMerged => (3, &[Fault::PowerAll]),
        Bug::MissingSegmentIgnored => (3, &[Fault::LoseSegments]),
        Bug::PowerLossTakenForRestore => (3, &[Fault::TwoElections]),
        Bug::KillRetiresProducerIds => (3, &[Fault::KillAll]),
        Bug::WaitsForStaleReplica => (3, &[]),
        Bug::BootIdTrusted => (3, &[Fault::LoseTail]),
        Bug::AbortedRecordWinsKeyMap | Bug::TombstoneDroppedEarly => (1, &[]),
        Bug::MarkerBeforeCommit | Bug::MarkerCountedAtAppend => (3, &[Fault::Cut]),
        Bug::AssignedBeforeRevoked | Bug::DelayIgnored | Bug::DeadLetterNotWritten => (1, &[]),
        Bug::ShareAckNotStored => (1, &[Fault::BrokenDisk, Fault::SlowDisk, Fault::Power]),
        Bug::CommitMarkerNotSynced | Bug::AddedPartitionsNotSynced => (1, &[Fault::Power]),
        Bug::BridgeRepeatsCommand => (1, &[Fault::ZkLose]),
        _ => (3, &[Fault::Kill, Fault::Cut, Fault::Pause]),
    };
    let seconds = match bug {
        Bug::AssignedBeforeRevoked | Bug::DelayIgnored | Bug::DeadLetterNotWritten => 5,
        Bug::KillRetiresProducerIds | Bug::WaitsForStaleReplica => 6,
        Bug::ShareAckNotStored => 20,
        _ if faults.iter().any(|it| it.scope() == Scope::Operator) => 20,
        _ => 60,
    };
    let workloads = match bug {
        Bug::MarkerBeforeCommit
        | Bug::MarkerCountedAtAppend
        | Bug::KillRetiresProducerIds
        | Bug::CommitMarkerNotSynced
        | Bug::AddedPartitionsNotSynced => {
            vec![Workload::Transactions]
        }
        Bug::AbortedRecordWinsKeyMap => vec![Workload::Compaction, Workload::Transactions],
        Bug::TombstoneDroppedEarly | Bug::ResumesBelowExpired => vec![Workload::Compaction],
        Bug::AssignedBeforeRevoked => vec![Workload::Groups],
        Bug::ShareAckNotStored | Bug::DelayIgnored | Bug::DeadLetterNotWritten => {
            vec![Workload::Queues]
        }
        _ => vec![Workload::Records],
    };
    let (length, zookeeper) = (Duration::from_secs(seconds), bug == Bug::BridgeRepeatsCommand);
    Options { length, faults: faults.to_vec(), machines, workloads, zookeeper }
}

fn search(bug: Bug) -> Option<(u64, String)> {
    let mut options = options(bug);
    // `CancelledTimer` shows as evicted group members, which faults could also cause legitimately
    if std::env::var("OTTLA_SIM_PLANTED").is_ok_and(|value| value == "all")
        && bug != Bug::CancelledTimer
    {
        options.faults = FAULTS.map(|(_, fault)| fault).to_vec();
        options.workloads = WORKLOADS.map(|(_, workload)| workload).to_vec();
    }
    let can_show = |seed: &u64| {
        let config = RunConfig::draw(*seed, &[], &options);
        match bug {
            Bug::StaleLatestOffset => config.polls_offsets,
            Bug::MarkerBeforeCommit | Bug::MarkerCountedAtAppend => config.inspects_commits,
            _ => true,
        }
    };
    (first_seed(bug)..SEEDS).chain(0..first_seed(bug)).filter(can_show).find_map(|seed| {
        let outcome = run_after(move || plant(Some(bug)), seed, &options);
        Some((seed, outcome.violations.into_iter().next()?))
    })
}

/// Searches for each bug whose runs `is_selected`, on two threads.
fn assert_found(is_selected: fn(&Options) -> bool) {
    let only = std::env::var("OTTLA_SIM_BUG").ok();
    let is_named = |bug: &Bug| only.as_ref().is_none_or(|name| *name == format!("{bug:?}"));
    let bugs = Bug::ALL.into_iter().filter(is_named).filter(|bug| is_selected(&options(*bug)));
    // `check/admin.rs` finds this one with a plan of its own.
    let bugs = bugs.filter(|bug| *bug != Bug::UnansweredProposalRepeated);
    let (left, missed) = (Mutex::new(bugs), Mutex::new(Vec::new()));
    let work = || {
        while let Some(bug) = { left.lock().next() } {
            match search(bug) {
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

fn has_operator(options: &Options) -> bool {
    options.faults.iter().any(|fault| fault.scope() == Scope::Operator)
}

fn is_plain(options: &Options) -> bool {
    options.workloads == [Workload::Records]
}

fn has_group_protocols(options: &Options) -> bool {
    matches!(options.workloads[..], [Workload::Groups | Workload::Queues])
}

#[test]
fn bugs_of_groups_and_queues_are_found() {
    assert_found(has_group_protocols);
}

#[test]
fn bugs_of_compaction_and_transactions_are_found() {
    assert_found(|options| !is_plain(options) && !has_group_protocols(options));
}

#[test]
fn bugs_of_a_single_broker_are_found() {
    assert_found(|options| options.machines == 1 && is_plain(options) && !options.zookeeper);
}

#[test]
fn the_bug_of_the_bridge_is_found() {
    assert_found(|options| options.zookeeper);
}

#[test]
fn bugs_of_a_cluster_are_found_by_machine_faults() {
    assert_found(|options| options.machines > 1 && !has_operator(options) && is_plain(options));
}

#[test]
fn bugs_of_a_cluster_are_found_by_the_operator() {
    assert_found(|options| has_operator(options) && is_plain(options));
}
