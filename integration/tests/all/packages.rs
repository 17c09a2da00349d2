//! The image, the Debian package and the Arm binary. The scenarios are in `scripts/try-package`.

use std::process::Command;

use ottla_integration::binary::{ottla, workspace_dir};
use ottla_integration::installed::{require, require_namespaces};

fn run_scenario(name: &str, programs: &[&str]) {
    require_namespaces();
    for program in programs {
        require(program);
    }
    let mut script = Command::new(workspace_dir().join("integration/scripts/try-package"));
    let done = script.arg(name).arg(ottla()).output().expect("the script runs");
    let output = [done.stdout, done.stderr].concat();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&output));
}

#[test]
#[ignore = "full"]
fn the_image_backs_up_over_https_and_restores() {
    run_scenario("image", &["kcat", "weed"]);
}

#[test]
#[ignore = "full: previous release"]
fn the_debian_package_finds_its_data_after_upgrades_and_restores() {
    run_scenario("debian", &["dpkg", "kcat", "weed"]);
}

#[test]
#[ignore = "full"]
fn the_arm_binary_keeps_acknowledged_records_through_kills() {
    run_scenario("arm", &["kcat", "qemu-aarch64"]);
}
