//! Every crate except this test crate can be packaged for other programs to depend on.

use std::process::Command;

use crate::tidy::root;

fn cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(root());
    cargo
}

#[test]
fn every_crate_can_be_packaged() {
    let target = tempfile::tempdir().expect("a temporary directory");
    let mut cargo = cargo();
    cargo.args(["package", "--workspace", "--exclude", "ottla-integration", "--no-verify"]);
    // Include uncommitted files.
    cargo.args(["--allow-dirty", "--locked", "--target-dir"]).arg(target.path());
    let packaged = cargo.output().expect("cargo runs");
    assert!(packaged.status.success(), "{}", String::from_utf8_lossy(&packaged.stderr));
    let made = std::fs::read_dir(target.path().join("package")).expect("a directory").flatten();
    let names = made.map(|file| file.file_name().to_string_lossy().into_owned());
    let mut crates: Vec<String> = names.filter(|name| name.ends_with(".crate")).collect();
    crates.sort();
    let version = env!("CARGO_PKG_VERSION");
    let wanted = ["", "-actors", "-benches", "-config", "-core", "-sim"];
    assert_eq!(crates, wanted.map(|part| format!("ottla{part}-{version}.crate")));
}

#[test]
fn the_engine_comes_without_what_only_the_program_needs() {
    let mut cargo = cargo();
    cargo.args(["tree", "--locked", "--package", "ottla", "--no-default-features"]);
    let tree = cargo.args(["--edges", "normal", "--prefix", "none"]).output().expect("cargo runs");
    let tree = String::from_utf8_lossy(&tree.stdout);
    let has = |name: &&str| tree.lines().any(|line| line.starts_with(name));
    assert!(has(&"ottla-actors"), "{tree}");
    // clap itself is not listed, because openraft depends on it.
    let unwanted = [
        "clap_complete",
        "clap_mangen",
        "indicatif",
        "mimalloc",
        "ottla-benches",
        "ottla-sim",
        "ratatui",
    ];
    assert_eq!(unwanted.into_iter().find(has), None);
}
