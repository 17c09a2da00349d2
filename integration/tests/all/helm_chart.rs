//! The Helm chart, with its pods run as processes. The scenarios are in `helm_chart.py`.

use ottla_integration::binary::ottla;
use ottla_integration::tools::{Python, or_skip, require_helm};

fn run_scenario(name: &str) {
    let Some(python) = or_skip(require_helm().and_then(|()| Python::fetch())) else { return };
    let done = python.program("helm_chart.py").arg(ottla()).arg(name).output().expect("Python");
    let output = [done.stdout, done.stderr].concat();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&output));
}

#[test]
fn three_nodes_keep_every_record_through_an_update_and_failures() {
    run_scenario("three_nodes");
}

#[test]
fn one_node_serves_and_grows_to_three() {
    run_scenario("one_node");
}

#[test]
fn bad_values_are_refused() {
    run_scenario("bad_values");
}
