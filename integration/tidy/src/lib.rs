//! Checks of the source and of the crates' dependencies. They build without the broker, so the gate
//! runs them first.

use std::path::{Path, PathBuf};

#[cfg(test)]
mod layers;
#[cfg(test)]
mod packages;
mod sources;
#[cfg(test)]
mod tidy;

/// The root of the workspace.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("a workspace").to_owned()
}

/// Every file of the source, relative to the workspace root.
pub fn files() -> Vec<String> {
    sources::list(&root())
}

#[cfg(test)]
fn cargo() -> std::process::Command {
    let program = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut cargo = std::process::Command::new(program);
    cargo.current_dir(root());
    cargo
}
