//! The Helm chart, with its pods run as processes. The scenarios are in `helm_*.py`.

use ottla_integration::binary::ottla;
use ottla_integration::installed::require;
use ottla_integration::tools::{Python, require_helm};

fn run_scenario(name: &str) {
    run("helm_chart.py", &[name]);
}

fn run(script: &str, arguments: &[&str]) {
    require_helm();
    let done =
        Python::fetch().program(script).arg(ottla()).args(arguments).output().expect("Python");
    let output = [done.stdout, done.stderr].concat();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&output));
}

#[test]
#[ignore = "full"]
fn three_nodes_keep_every_record_through_an_update_and_failures() {
    run_scenario("three_nodes");
}

#[test]
#[ignore = "gate"]
fn one_node_serves_and_grows_to_three() {
    run_scenario("one_node");
}

#[test]
#[ignore = "gate"]
fn bad_values_are_refused() {
    run_scenario("bad_values");
}

#[test]
#[ignore = "gate"]
fn pod_settings_are_added_to_those_of_the_chart() {
    run_scenario("pod_settings");
}

#[test]
#[ignore = "full"]
fn five_nodes_in_three_zones_serve_outside_clients_and_shrink() {
    run_scenario("five_nodes");
}

#[test]
#[ignore = "full"]
fn lost_volumes_are_restored_once_from_s3_over_https() {
    require("curl");
    require("weed");
    run("helm_restore.py", &[]);
}

#[test]
#[ignore = "full"]
fn kubernetes_installs_and_upgrades_the_chart() {
    run_with_control_plane("updates");
}

#[test]
#[ignore = "full"]
fn kubernetes_removes_only_drained_brokers() {
    run_with_control_plane("scaling");
}

#[test]
#[ignore = "full"]
fn kubernetes_mends_a_failed_install_that_is_corrected() {
    run_with_control_plane("corrections");
}

#[test]
#[ignore = "full"]
fn kubernetes_runs_one_node_where_three_did_not_fit() {
    run_with_control_plane("laptop");
}

fn run_with_control_plane(scenario: &str) {
    for name in ["etcd", "kube-apiserver", "kube-controller-manager", "kubectl"] {
        require(name);
    }
    run("helm_control_plane.py", &[scenario]);
}
