//! Takes one shop through the manual's procedures and an operator's slips. The shop, the procedures
//! and the audit are in `integration/clients/python/runbook`; `docs/internals/runbook.md` explains
//! them.

use ottla_integration::binary;
use ottla_integration::cluster::free_ports;
use ottla_integration::installed::require_namespaces;
use ottla_integration::tools::Python;
use tempfile::TempDir;

use crate::postgres::database::Database;

/// Each node takes three ports, and each procedure at most two new clusters.
const PORTS: usize = 100;

/// Runs the named procedures, or without names those that the seed chooses. `--strict` may precede
/// them.
fn run(seed: u32, procedures: &str) {
    run_in(TempDir::new().unwrap(), seed, procedures);
}

fn run_in(home: TempDir, seed: u32, procedures: &str) {
    let database = Database::start();
    let ports = Vec::from_iter(free_ports(PORTS).iter().map(u16::to_string));
    let mut command = Python::fetch().program("runbook/main.py");
    command.arg("--ottla").arg(binary::ottla()).arg("--home").arg(home.path());
    command.arg("--psql").arg(database.client("psql").get_program());
    command.args(["--database-port", &database.port.to_string(), "--ports", &ports.join(",")]);
    command.args(["--seed", &seed.to_string()]).args(procedures.split_whitespace());
    let output = command.output().unwrap();
    println!("seed {seed}:\n{}", String::from_utf8_lossy(&output.stdout));
    assert!(
        output.status.success(),
        "{}\nthe ledger and the logs of seed {seed} are in {}",
        String::from_utf8_lossy(&output.stderr),
        home.keep().display()
    );
}

#[test]
#[ignore = "gate"]
fn a_short_sequence_loses_only_what_was_announced() {
    let procedures = "rehearsal_with_the_production_file deleted_topic_of_a_queue \
                      old_machines_boot_after_a_restore take_over_is_undone \
                      rewind_of_a_sink";
    run(1, procedures);
}

#[test]
#[ignore = "full"]
fn a_cluster_grows_and_heals_unattended() {
    // The balancer avoids full disks, and this machine's may be one. The run needs about 300 MB.
    run_in(TempDir::new_in("/dev/shm").unwrap(), 2, "unattended_growth");
}

#[test]
#[ignore = "full"]
fn outages_are_reported_on_small_disks_with_dedicated_controllers_and_an_authorizer() {
    require_namespaces();
    let procedures = "--strict another_program_fills_the_disks most_controllers_are_lost \
                      crash_of_a_node take_over_is_undone total_loss";
    run(2, procedures);
}

#[test]
#[ignore = "full"]
fn seeded_sequences_lose_only_what_was_announced() {
    let procedures = std::env::var("OTTLA_TEST_PROCEDURES").unwrap_or_default();
    match std::env::var("OTTLA_TEST_SEED") {
        Ok(seed) => run(seed.parse().unwrap(), &procedures),
        Err(_) => (1..=20).for_each(|seed| run(seed, "")),
    }
}

#[test]
#[ignore = "full"]
fn a_restore_before_every_start_happens_only_once() {
    run(2, "restore_before_every_start");
}

#[test]
#[ignore = "full"]
fn the_advice_of_refusals_and_of_doctor_loses_only_what_was_announced() {
    run(2, "dry_run_before_an_upgrade three_copies full_queue sink_at_a_gap");
}

#[test]
#[ignore = "full"]
fn a_rewind_repeats_exactly_what_it_announces_also_after_a_restore() {
    run(1, "rewind_of_a_group_and_a_queue total_loss rewind_of_a_sink");
}

#[test]
#[ignore = "full"]
fn a_trim_and_a_replacement_beside_a_node_that_is_down_lose_nothing() {
    run(2, "trim_beside_a_stopped_node replacement_gets_a_new_id");
}

#[test]
#[ignore = "full"]
fn the_shop_moves_to_a_standby_and_back() {
    run(1, "planned_move_and_return failover_and_return");
}

#[test]
#[ignore = "full"]
fn a_sink_is_exact_whether_it_or_the_producer_starts_first() {
    run(3, "total_loss total_loss deleted_topic_of_a_sink failover_and_return failover_and_return");
}
