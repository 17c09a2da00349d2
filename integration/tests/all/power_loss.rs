//! Power losses of real file systems under librdkafka's load. The scenario is in
//! `integration/scripts/power-loss`, and needs root for its loop devices.

use ottla_integration::binary::{hide_test_variables, ottla};
use ottla_integration::tools::Python;

#[test]
#[ignore = "full: alone"]
fn a_power_loss_of_all_replicas_takes_nothing_that_was_acknowledged_or_read() {
    let mut script = Python::fetch().script("power-loss");
    hide_test_variables(&mut script);
    assert!(script.arg(ottla()).status().expect("Python").success());
}
