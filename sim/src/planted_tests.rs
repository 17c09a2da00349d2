//! Checks that the simulator finds bugs deliberately injected into the broker.
//!
//! A bug that random faults rarely expose has a scenario. Each of the others is searched for with
//! the faults and workloads that trigger it. `OTTLA_SIM_PLANTED=all` instead searches for every bug
//! with all faults and workloads, as a user would. `OTTLA_SIM_BUG=NAME` selects one bug.

use ottla_wire::base::{Bug, plant};
use parking_lot::Mutex;

use super::*;
use crate::check::losses::Loss;
use crate::fault::Scope;
use crate::machine::Shutdown;
use crate::run_config::RunConfig;
use crate::scenarios::losses::{
    Damage, cut_after_crash, election_by_log_ends, last_leader_loses, lost_pages,
    power_loss_after_reassignment,
};
use crate::scenarios::{
    Scenario, compaction, damage, failover, first_seed, queues, single, startup, transactions,
};

/// The number of seeds within which random faults must expose a bug.
const SEEDS: u64 = 2_000;
/// The longest run with only the faults and workloads that trigger a bug.
const SHORT_RUN: Duration = Duration::from_secs(20);

/// The scenario that exposes `bug`, and a part of the violation that it must cause there.
fn scenario(bug: Bug) -> Option<(Scenario, &'static str)> {
    const LOST: &str = "is lost";
    const INCOMPLETE: &str = "is in the ISR or ELR, but";
    const DUPLICATED: &str = "is duplicated";
    const REGRESSED: &str = "committed offset regressed";
    Some(match bug {
        Bug::ReadTruncatesLog => (single::read_of_corrupt_segment(), LOST),
        Bug::GapEndsLog => (single::recovery_with_missing_segment(), LOST),
        Bug::AckBeforeFsync | Bug::StaleSync => (single::writes_during_fsync(), LOST),
        Bug::PartialOffsetCommit => (single::commit_of_several_partitions(), REGRESSED),
        Bug::RetainTooLittle => (single::log_slightly_over_retention(), "retention kept at most"),
        Bug::ProducerStateLost => (failover::lost_acknowledgement(1, Shutdown::Clean), DUPLICATED),
        Bug::FollowerSkipsProducerState => {
            (failover::lost_acknowledgement(3, Shutdown::Kill), DUPLICATED)
        }
        Bug::AckBeforeCommit => (failover::unreplicated_record(), INCOMPLETE),
        Bug::KeepsDivergentRecords => (failover::unreplicated_record(), "differs from the leader"),
        Bug::StaleLatestOffset => (failover::lagging_high_watermark(), "the latest offset fell"),
        Bug::TruncateToHighWatermark => (failover::lagging_high_watermark(), INCOMPLETE),
        Bug::ZombieCoordinator => (failover::isolated_coordinator(), REGRESSED),
        Bug::PowerLossIgnored => (last_leader_loses(Damage::Unsynced(Loss::Power)), INCOMPLETE),
        Bug::BootIdTrusted => (last_leader_loses(Damage::Unsynced(Loss::Tail)), INCOMPLETE),
        Bug::EmptyDiskLeader | Bug::RecreatedLogLeads => {
            (last_leader_loses(Damage::PartitionDir), INCOMPLETE)
        }
        Bug::CutLogTrusted => (cut_after_crash(), INCOMPLETE),
        Bug::RecoveryPointInherited => (single::kill_during_recreation(), "is missing 1 partition"),
        Bug::AbandonedBatchAcknowledged => (damage::unreplicated_batch(), LOST),
        Bug::DamagedBatchWrittenTwice => (damage::retry_before_repair(), DUPLICATED),
        Bug::CompactionForgotten => {
            (compaction::unclean_election_after_compaction(), "have the first value")
        }
        Bug::OldMetadataApplied => (startup::lost_history_of_a_recreated_topic(), LOST),
        Bug::LaggardLeads => (election_by_log_ends(), INCOMPLETE),
        // a cluster would repair the hole
        Bug::HoleStaysInLog => (lost_pages(1), "cannot read the logs"),
        Bug::DroppedBeforeSuccessorSynced => (power_loss_after_reassignment(), LOST),
        Bug::LogsNotMerged => (lost_pages(3), LOST),
        Bug::ResumesBelowExpired => (compaction::missed_tombstone(), "which was deleted by"),
        Bug::MarkerBeforeCommit => (transactions::stalled_decision(), "before its decision"),
        Bug::MarkerCountedAtAppend => (transactions::stalled_marker(), "before its marker"),
        Bug::AddedPartitionsNotSynced => {
            (transactions::power_loss_after_decision(), "is visible, but")
        }
        Bug::CommitMarkerNotSynced => (transactions::power_loss_after_marker(), "misses x-0"),
        Bug::ShareAckNotStored => (queues::power_loss_after_acknowledgement(), "job 0 returned"),
        _ => return None,
    })
}

/// The runs in which a bug is searched for.
fn options(bug: Bug) -> Options {
    let (machines, faults): (u8, &[Fault]) = match bug {
        Bug::ReadTruncatesLog => (1, &[Fault::Rot]),
        Bug::GapEndsLog => (1, &[Fault::Gap]),
        Bug::RecoveryTruncatesTooMuch | Bug::RecoveryPointInherited => (1, &[Fault::Kill]),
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
        Bug::OldMetadataApplied => (3, &[Fault::LoseMetadata]),
        Bug::StaleElr => (3, &[Fault::MinIsr]),
        Bug::ReplacedReassignmentDropsReplicas => (3, &[Fault::Reassign]),
        Bug::DroppedBeforeSuccessorSynced => (3, &[Fault::Reassign, Fault::PowerAll]),
        Bug::RecreatedLogLeads => (3, &[Fault::WipePartition]),
        Bug::ResumesBelowExpired => (3, &[Fault::RestoreNode]),
        Bug::HoleStaysInLog | Bug::LogsNotMerged => (3, &[Fault::PowerAll]),
        Bug::AbandonedBatchAcknowledged | Bug::DamagedBatchWrittenTwice => {
            (3, &[Fault::FlipHeaders, Fault::Kill])
        }
        Bug::CompactionForgotten => (3, &[Fault::FullDisk, Fault::Kill]),
        Bug::MissingSegmentIgnored | Bug::CutLogTrusted => (3, &[Fault::LoseSegments]),
        Bug::PowerLossTakenForRestore => (3, &[Fault::TwoElections]),
        Bug::KillRetiresProducerIds => (3, &[Fault::KillAll]),
        Bug::WaitsForStaleReplica => (3, &[]),
        Bug::BootIdTrusted => (3, &[Fault::LoseTail]),
        Bug::AbortedRecordWinsKeyMap | Bug::TombstoneDroppedEarly => (1, &[]),
        Bug::MarkerBeforeCommit | Bug::MarkerCountedAtAppend => (3, &[Fault::Cut]),
        Bug::AssignedBeforeRevoked | Bug::DelayIgnored | Bug::DeadLetterNotWritten => (1, &[]),
        Bug::ShareAckNotStored => (1, &[Fault::BrokenDisk, Fault::SlowDisk, Fault::Power]),
        Bug::CommitMarkerNotSynced | Bug::AddedPartitionsNotSynced => (1, &[Fault::Power]),
        Bug::LivePackCollected | Bug::SegmentDeletedBeforeUpload => (1, &[]),
        Bug::PointWithoutPause => (3, &[]),
        Bug::BridgeRepeatsCommand => (1, &[Fault::ZkLose]),
        _ => (3, &[Fault::Kill, Fault::Cut, Fault::Pause]),
    };
    let seconds = match bug {
        Bug::AssignedBeforeRevoked | Bug::DelayIgnored | Bug::DeadLetterNotWritten => 5,
        Bug::KillRetiresProducerIds | Bug::WaitsForStaleReplica => 6,
        Bug::PointWithoutPause => 1,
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
        Bug::TombstoneDroppedEarly | Bug::ResumesBelowExpired | Bug::CompactionForgotten => {
            vec![Workload::Compaction]
        }
        Bug::AssignedBeforeRevoked => vec![Workload::Groups],
        Bug::ShareAckNotStored | Bug::DelayIgnored | Bug::DeadLetterNotWritten => {
            vec![Workload::Queues]
        }
        _ => vec![Workload::Records],
    };
    let (length, zookeeper) = (Duration::from_secs(seconds), bug == Bug::BridgeRepeatsCommand);
    let backup = matches!(
        bug,
        Bug::LivePackCollected | Bug::SegmentDeletedBeforeUpload | Bug::PointWithoutPause
    );
    let faults = faults.to_vec();
    Options { length, faults, machines, workloads, zookeeper, backup, is_swarm: false }
}

/// Runs `scenario` until `bug` causes the `expected` violation, and asserts that the same seed
/// violates nothing without the bug.
fn expose(bug: Bug, scenario: &Scenario, expected: &str) -> Option<(u64, String)> {
    scenario.seeds().find_map(|seed| {
        let Outcome { violations, actions, .. } =
            scenario.run_after(move || plant(Some(bug)), seed)?;
        let Some(violation) = violations.iter().find(|it| it.contains(expected)) else {
            println!("{bug:?}: not exposed by seed {seed}: {violations:?} after {actions:?}");
            return None;
        };
        let control = scenario.run_after(|| {}, seed)?;
        assert!(control.violations.is_empty(), "without {bug:?}: {control:#?}");
        Some((seed, violation.clone()))
    })
}

fn search(bug: Bug) -> Option<(u64, String)> {
    let uses_all = std::env::var("OTTLA_SIM_PLANTED").is_ok_and(|value| value == "all");
    if let Some((scenario, expected)) = scenario(bug).filter(|_| !uses_all) {
        return expose(bug, &scenario, expected);
    }
    let mut options = options(bug);
    // `CancelledTimer` shows as evicted group members, which faults could also cause legitimately
    if uses_all && bug != Bug::CancelledTimer {
        options.faults = FAULTS.map(|(_, fault)| fault).to_vec();
        options.workloads = WORKLOADS.map(|(_, workload)| workload).to_vec();
    } else if bug == Bug::LivePackCollected {
        options.length = 2 * SHORT_RUN;
    } else if bug != Bug::CancelledTimer {
        options.length = options.length.min(SHORT_RUN);
    }
    let can_show = |seed: &u64| {
        let config = RunConfig::draw(*seed, &[], &options);
        match bug {
            Bug::StaleLatestOffset => config.polls_offsets,
            Bug::LivePackCollected => {
                Duration::from_millis(config.backup_retention_ms) < options.length
            }
            Bug::MarkerBeforeCommit | Bug::MarkerCountedAtAppend => config.inspects_commits,
            _ => true,
        }
    };
    (first_seed()..first_seed() + SEEDS).filter(can_show).find_map(|seed| {
        let outcome = run_after(move || plant(Some(bug)), seed, &options);
        Some((seed, outcome.violations.into_iter().next()?))
    })
}

/// Whether `OTTLA_SIM_BUG` names `bug`, or is not set.
pub(crate) fn is_named(bug: Bug) -> bool {
    std::env::var("OTTLA_SIM_BUG").ok().is_none_or(|name| name == format!("{bug:?}"))
}

/// Searches for each bug whose runs `is_selected`, on two threads.
fn assert_found(is_selected: fn(&Options) -> bool) {
    let bugs = Bug::ALL.into_iter().filter(|bug| is_named(*bug) && is_selected(&options(*bug)));
    // `check/admin.rs` finds this one with a plan of its own.
    let bugs = bugs.filter(|bug| *bug != Bug::UnansweredProposalRepeated);
    // `mirror_tests.rs` finds this one with a second cluster.
    let bugs = bugs.filter(|bug| *bug != Bug::EarlyPromotion);
    // `swarm_tests.rs` finds these without chosen faults.
    let bugs = bugs.filter(|bug| !crate::swarm_tests::BUGS.contains(bug));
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
    assert!(missed.is_empty(), "not found: {missed:?}");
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
#[ignore = "full"]
fn bugs_of_groups_and_queues_are_found() {
    assert_found(has_group_protocols);
}

#[test]
#[ignore = "full"]
fn bugs_of_compaction_and_transactions_are_found() {
    assert_found(|options| !is_plain(options) && !has_group_protocols(options));
}

#[test]
#[ignore = "full"]
fn bugs_of_a_single_broker_are_found() {
    assert_found(|options| {
        options.machines == 1 && is_plain(options) && !options.zookeeper && !options.backup
    });
}

#[test]
#[ignore = "full"]
fn the_bug_of_the_bridge_is_found() {
    assert_found(|options| options.zookeeper);
}

#[test]
#[ignore = "full"]
fn bugs_of_a_cluster_are_found_by_machine_faults() {
    assert_found(|options| {
        options.machines > 1 && !has_operator(options) && is_plain(options) && !options.backup
    });
}

#[test]
#[ignore = "full"]
fn bugs_of_a_cluster_are_found_by_the_operator() {
    assert_found(|options| has_operator(options) && is_plain(options));
}

#[test]
#[ignore = "full"]
fn bugs_of_the_bucket_are_found() {
    assert_found(|options| options.backup);
}

/// The scenarios are also regression tests, which is cheaper to check than that they find a bug.
#[test]
#[ignore = "gate"]
fn the_scenario_of_each_bug_holds_without_it() {
    for (scenario, _) in Bug::ALL.into_iter().filter_map(scenario) {
        scenario.assert_holds();
    }
}
