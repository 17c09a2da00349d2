//! Locates the broker binary, which cargo builds in the same profile as the test binary.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// The environment variable that points at a prebuilt binary, for running without cargo.
const OVERRIDE: &str = "OTTLA_BIN";

/// The environment variable that points at the binary of the previous release.
pub const PREVIOUS: &str = "OTTLA_PREVIOUS_BIN";

/// The cargo target directory this test was built into.
pub fn target_dir() -> PathBuf {
    profile_dir().parent().map_or_else(|| PathBuf::from("target"), Path::to_path_buf)
}

/// The root of the workspace.
pub fn workspace_dir() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().unwrap_or(here).to_path_buf()
}

/// Path of the `ottla` binary of the profile this test was built with.
///
/// Cargo sets `CARGO_BIN_EXE_…` only inside the package that owns the binary, so the first caller
/// runs cargo to bring the binary up to date. That is a no-op if `cargo test` has just built it.
pub fn ottla() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| match std::env::var_os(OVERRIDE) {
        Some(path) => PathBuf::from(path),
        None => build(),
    })
}

/// Keeps the variables of the tests from configuring the broker that `command` runs.
pub fn hide_test_variables(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if name == "RUST_LOG" || name.to_string_lossy().starts_with("OTTLA_") {
            command.env_remove(name);
        }
    }
}

fn build() -> PathBuf {
    let profile = profile_dir();
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(workspace_dir()).args(["build", "--quiet", "--workspace", "--bin", "ottla"]);
    // Cargo has set these for this test. ring's build script watches them, so passing them on would
    // rebuild it and everything above it.
    for (name, _) in std::env::vars_os() {
        let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_"];
        if prefixes.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }
    cargo.arg("--target-dir").arg(target_dir());
    if profile.ends_with("release") {
        cargo.arg("--release");
    }
    let status = cargo.status().expect("cargo runs");
    assert!(status.success(), "cargo could not build the ottla binary");
    profile.join("ottla")
}

/// `target/debug` or `target/release`.
fn profile_dir() -> PathBuf {
    profile_dir_of_test().unwrap_or_else(|| own_path().with_file_name(""))
}

/// The profile's directory, if this program is a test: `PROFILE/build/PACKAGE/HASH/out/NAME`.
pub(crate) fn profile_dir_of_test() -> Option<PathBuf> {
    let path = own_path();
    let build = path.ancestors().nth(4).filter(|dir| dir.ends_with("build"))?;
    build.parent().map(Path::to_path_buf)
}

fn own_path() -> PathBuf {
    std::env::current_exe().expect("a running program has a path")
}
