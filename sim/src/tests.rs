//! Simulation tests, with a few seeds for each scenario.

use super::*;
use crate::scenarios::{compaction, failover, losses, single, startup, transactions};

const ALL: &[Workload] = &[Workload::Records, Workload::Compaction, Workload::Transactions];
const RECORDS: &[Workload] = &[Workload::Records];

/// One minute of a single broker.
pub(crate) fn options(faults: &[Fault], workloads: &[Workload]) -> Options {
    let (faults, workloads) = (faults.to_vec(), workloads.to_vec());
    Options {
        length: Duration::from_secs(60),
        faults,
        machines: 1,
        workloads,
        zookeeper: false,
        backup: false,
        is_swarm: false,
    }
}

fn assert_no_violations(seed: u64, options: &Options) -> Outcome {
    let outcome = run(seed, options);
    assert!(outcome.violations.is_empty(), "{outcome:#?}");
    assert!(outcome.records > 100, "{} records", outcome.records);
    outcome
}

#[test]
#[ignore = "gate"]
fn a_calm_minute_breaks_nothing() {
    let outcome = assert_no_violations(1, &options(&[], ALL));
    assert!(outcome.transactions > 20 && outcome.compacted > 100, "{outcome:#?}");
}

#[test]
#[ignore = "full"]
fn the_balancer_heals_a_cluster_and_then_rests() {
    let all = options(&FAULTS.map(|(_, fault)| fault), &[Workload::Records, Workload::Balancer]);
    let options = Options { length: Duration::from_secs(12), machines: 3, ..all };
    for seed in (scenarios::first_seed()..).take(8) {
        let outcome = run(seed, &options);
        assert!(outcome.violations.is_empty(), "{outcome:#?}");
    }
}

/// Markers and verifications cross the network only in a cluster.
#[test]
fn transactions_commit_in_a_calm_cluster() {
    let outcome = assert_short_run_holds(1, &[]);
    assert!(outcome.transactions > 5 && outcome.compacted > 20, "{outcome:#?}");
}

/// The hash of a run's events must not depend on earlier runs in the same process.
#[test]
#[ignore = "full"]
fn the_same_seed_gives_the_same_run() {
    let length = Duration::from_secs(30);
    let options = Options { length, ..options(&FAULTS.map(|(_, fault)| fault), ALL) };
    let run = |seed| (seed, assert_no_violations(seed, &options).trace);
    let mut first = [7, 8, 23].map(run);
    first.reverse();
    assert_eq!(first, [23, 8, 7].map(run));
    assert_ne!(first[0].1, first[1].1);
}

#[test]
#[ignore = "gate"]
fn a_cluster_forms_in_the_same_way_each_time() {
    let options = Options { length: Duration::from_secs(1), machines: 3, ..options(&[], RECORDS) };
    let traces = [(); 8].map(|()| run(19_450, &options).trace);
    assert_eq!(traces, [traces[0]; 8]);
}

#[test]
#[ignore = "gate"]
fn three_brokers_hold_whatever_happens_to_them() {
    let all = options(&FAULTS.map(|(_, fault)| fault), ALL);
    for seed in 1..4 {
        let length = Duration::from_secs(30);
        assert_no_violations(seed, &Options { length, machines: 3, ..all.clone() });
    }
}

#[test]
#[ignore = "full"]
fn five_brokers_hold_whatever_happens_to_them() {
    let all = options(&FAULTS.map(|(_, fault)| fault), ALL);
    assert_no_violations(330, &Options { length: Duration::from_secs(21), machines: 5, ..all });
}

#[test]
#[ignore = "gate"]
fn a_replica_that_returns_to_an_unregistered_broker_keeps_its_directory() {
    startup::reassignments_before_registration().assert_holds();
}

#[test]
#[ignore = "gate"]
fn damage_in_records_that_the_other_replicas_have_compacted_is_repaired() {
    compaction::damage_in_records_that_the_others_have_compacted().assert_holds();
}

#[test]
#[ignore = "gate"]
fn an_unclean_election_that_is_committed_during_a_start_is_reported() {
    startup::unclean_election_without_a_majority().assert_holds();
}

#[test]
fn a_busy_partition_does_not_hold_back_the_high_watermark_of_another() {
    failover::idle_partition_beside_a_busy_one().assert_holds();
}

#[test]
fn a_deferred_commit_marker_is_fsynced_before_the_next_transaction() {
    transactions::power_loss_after_deferred_marker().assert_holds();
}

#[test]
#[ignore = "gate"]
fn a_log_that_lost_a_page_before_its_start_offset_is_merged() {
    losses::lost_pages_before_log_start().assert_holds();
}

#[test]
fn a_wrong_leader_epoch_is_repaired_when_the_other_replicas_return() {
    losses::wrong_epoch_without_other_replicas().assert_holds();
}

#[test]
fn a_single_broker_keeps_what_follows_a_lost_page_and_moves_a_log_with_a_lost_tail() {
    losses::lost_pages(1).assert_holds();
    single::move_of_log_with_lost_tail().assert_holds();
}

#[test]
fn a_trim_on_a_full_disk_is_confirmed_only_if_it_survives_a_kill() {
    single::trim_on_full_disk().assert_holds();
}

#[test]
fn consumers_reach_the_end_of_a_single_brokers_log_that_has_lost_its_tail() {
    single::lost_tail().assert_holds();
}

#[test]
#[ignore = "gate"]
fn groups_and_queues_hold_under_all_faults_and_are_reproducible() {
    let all = options(&FAULTS.map(|(_, fault)| fault), &[Workload::Groups, Workload::Queues]);
    let [first, second, _] = [1, 1, 3].map(|machines| {
        let outcome = run(1, &Options { length: Duration::from_secs(15), machines, ..all.clone() });
        let is_exercised = outcome.records > 20 && !outcome.plan.is_empty();
        assert!(outcome.violations.is_empty() && is_exercised, "{outcome:#?}");
        outcome.trace
    });
    assert_eq!(first, second);
}

/// Checks a three-broker cluster under repeated injections of this one fault.
fn assert_cluster_survives(fault: Fault) {
    let outcome = assert_no_violations(1, &Options { machines: 3, ..options(&[fault], ALL) });
    assert!(outcome.plan.len() > 2, "{:?}", outcome.plan);
}

/// Runs one seed of three brokers for 20 seconds with the given faults.
fn assert_short_run_holds(seed: u64, faults: &[Fault]) -> Outcome {
    let length = Duration::from_secs(20);
    let outcome = run(seed, &Options { length, machines: 3, ..options(faults, ALL) });
    assert!(outcome.violations.is_empty() && outcome.records > 0, "{outcome:#?}");
    outcome
}

#[test]
#[ignore = "full"]
fn each_procedure_of_the_operator_and_each_topology_holds() {
    let scopes = [fault::Scope::Operator, fault::Scope::Topology];
    let faults = FAULTS.iter().filter(|(_, fault)| scopes.contains(&fault.scope()));
    for (seed, (name, fault)) in (0..).zip(faults) {
        let outcome = assert_short_run_holds(seed, &[*fault]);
        assert!(outcome.plan.iter().any(|event| event.fault == *fault), "{name} was not planned");
    }
}

#[test]
#[ignore = "full"]
fn the_operator_acts_in_the_same_way_each_time() {
    let faults = [Fault::Reassign, Fault::CreateTopics, Fault::RestoreNode, Fault::SwappedNames];
    let [first, second] = [(); 2].map(|()| assert_short_run_holds(2, &faults));
    assert_eq!((first.trace, first.actions), (second.trace, second.actions));
}

#[test]
#[ignore = "full"]
fn wrong_clocks_lose_nothing() {
    assert_cluster_survives(Fault::Clock);
}

#[test]
#[ignore = "full"]
fn cuts_in_one_direction_or_both_lose_nothing() {
    assert_cluster_survives(Fault::Cut);
}

#[test]
#[ignore = "full"]
fn full_disks_lose_nothing() {
    assert_cluster_survives(Fault::FullDisk);
}

#[test]
#[ignore = "gate"]
fn a_coordinator_with_a_failed_metadata_disk_serves_no_stale_offsets() {
    failover::coordinator_with_failed_metadata_disk().assert_holds();
}

#[test]
fn a_broker_that_is_fenced_while_it_starts_registers_again() {
    startup::fencing_during_start().assert_holds();
}

#[test]
#[ignore = "gate"]
fn a_node_that_kept_only_its_metadata_directory_rejoins() {
    startup::only_metadata_left().assert_holds();
}

#[test]
#[ignore = "gate"]
fn a_voter_that_a_duplicate_has_replaced_rejoins() {
    startup::replaced_voter().assert_holds();
}

#[test]
#[ignore = "gate"]
fn a_duplicate_of_the_active_controller_is_refused() {
    startup::duplicate_of_the_leader().assert_holds();
}

#[test]
#[ignore = "gate"]
fn a_restored_voter_lets_the_others_elect_a_leader() {
    startup::election_with_restored_voter().assert_holds();
}

/// Twelve seconds with ZooKeeper and the given faults.
fn with_zookeeper(machines: u8, faults: &[Fault]) -> Options {
    let length = Duration::from_secs(12);
    Options { length, machines, zookeeper: true, ..options(faults, RECORDS) }
}

#[test]
#[ignore = "full"]
fn the_bridge_executes_each_command_once_under_the_faults_of_zookeeper() {
    let mut faults = FAULTS.map(|(_, fault)| fault).to_vec();
    faults.retain(|fault| fault.scope() == fault::Scope::ZooKeeper);
    for (seed, fault) in (0..).zip(faults) {
        let outcome = run(seed, &with_zookeeper(if seed == 0 { 1 } else { 3 }, &[fault]));
        let is_exercised = outcome.commands > 0 && !outcome.plan.is_empty();
        assert!(outcome.violations.is_empty() && is_exercised, "{outcome:#?}");
    }
}

#[test]
#[ignore = "gate"]
fn a_run_with_zookeeper_and_all_faults_holds_and_is_reproducible() {
    let options = with_zookeeper(3, &FAULTS.map(|(_, fault)| fault));
    let [first, second] = [(); 2].map(|()| run(1, &options));
    assert!(first.violations.is_empty(), "{first:#?}");
    assert_eq!((first.trace, first.actions), (second.trace, second.actions));
}

#[test]
#[ignore = "gate"]
fn a_stale_copy_leaves_the_backup_intact() {
    let base = options(&[Fault::StaleCopy], &[Workload::Records]);
    let outcome = run(0, &Options { length: Duration::from_secs(6), backup: true, ..base });
    assert!(outcome.violations.is_empty(), "{outcome:#?}");
    assert!(outcome.actions.iter().any(|it| it.ends_with("start the copy")), "{outcome:#?}");
}
