//! Finds the programs that `.ci/setup` installs. A test that lacks one fails; it is never skipped.

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use crate::binary::workspace_dir;

/// The directory that `.ci/setup` fills.
pub fn setup_dir() -> PathBuf {
    let link = workspace_dir().join(".tools");
    link.canonicalize().unwrap_or(link)
}

/// `PATH`, with the programs of `.ci/setup` and the servers that an ordinary user's path lacks.
pub(crate) fn search_path() -> OsString {
    let mut path = setup_dir().join("bin").into_os_string();
    path.push(":");
    path.push(env::var_os("PATH").unwrap_or_default());
    path.push(":/usr/sbin");
    path
}

/// Returns the path of a program, which is given by name or by its absolute path.
///
/// # Panics
/// If it is not installed, or if the test belongs to plain `cargo test`, which must pass on a
/// machine without such programs.
#[track_caller]
pub fn require(name: &str) -> PathBuf {
    assert!(
        !is_plain_cargo_test(),
        "plain `cargo test` must not need {name}: mark this test #[ignore = \"gate\"]"
    );
    match env::split_paths(&search_path()).map(|dir| dir.join(name)).find(|it| it.is_file()) {
        Some(path) => path,
        None => panic!("{name} is not installed: run .ci/setup, with --full for the full tier"),
    }
}

/// A command that runs a program which [`require`] finds.
#[track_caller]
pub fn program(name: &str) -> Command {
    Command::new(require(name))
}

/// Checks that this user may create namespaces, for a network or a small disk of the test's own.
#[track_caller]
pub fn require_namespaces() {
    require("ip");
    let namespaces = ["--map-root-user", "--net", "--pid", "--fork", "--mount-proc", "true"];
    assert!(
        program("unshare").args(namespaces).status().is_ok_and(|status| status.success()),
        "this user may not create user namespaces: allow them with sysctl, or test as root"
    );
}

fn is_plain_cargo_test() -> bool {
    let is_test_program = crate::binary::profile_dir_of_test().is_some();
    let runs_ignored = env::args().any(|word| word == "--ignored" || word == "--include-ignored");
    is_test_program && !runs_ignored && env::var_os(crate::broker::VARIABLE).is_none()
}
