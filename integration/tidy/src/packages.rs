//! Every crate outside `integration` can be packaged for other programs to depend on.

use std::collections::BTreeSet;

use crate::cargo;
use crate::layers::crates;

const TEST_CRATES: [&str; 3] = ["ottla-features", "ottla-integration", "ottla-tidy"];

#[test]
#[ignore = "gate"]
fn every_crate_can_be_packaged() {
    let target = tempfile::tempdir().expect("a temporary directory");
    let mut cargo = cargo();
    cargo.args(["package", "--workspace", "--no-verify"]);
    for name in TEST_CRATES {
        cargo.args(["--exclude", name]);
    }
    // Include uncommitted files.
    cargo.args(["--allow-dirty", "--locked", "--target-dir"]).arg(target.path());
    let packaged = cargo.output().expect("cargo runs");
    assert!(packaged.status.success(), "{}", String::from_utf8_lossy(&packaged.stderr));
    let made = std::fs::read_dir(target.path().join("package")).expect("a directory").flatten();
    let names = made.map(|file| file.file_name().to_string_lossy().into_owned());
    let packages: BTreeSet<String> = names.filter(|name| name.ends_with(".crate")).collect();
    let version = env!("CARGO_PKG_VERSION");
    let published = crates().into_keys().filter(|name| !TEST_CRATES.contains(&name.as_str()));
    assert_eq!(packages, published.map(|name| format!("{name}-{version}.crate")).collect());
}

#[test]
fn the_library_omits_cli_dependencies() {
    let mut cargo = cargo();
    cargo.args(["tree", "--locked", "--package", "ottla", "--no-default-features"]);
    let tree = cargo.args(["--edges", "normal", "--prefix", "none"]).output().expect("cargo runs");
    let tree = String::from_utf8_lossy(&tree.stdout);
    let has = |name: &&str| tree.lines().any(|line| line.starts_with(name));
    assert!(has(&"ottla-broker"), "{tree}");
    let unwanted = [
        "clap",
        "indicatif",
        "mimalloc",
        "ottla-benches",
        "ottla-cli ",
        "ottla-sim",
        "ottla-tools",
        "ottla-features",
        "ratatui",
    ];
    assert_eq!(unwanted.into_iter().find(has), None);
    let library = features(&["--package", "ottla", "--no-default-features", "--edges", "normal"]);
    assert_eq!(library.iter().find(|line| line.contains("test-util")), None);
}

#[test]
fn the_client_and_streams_build_without_the_broker() {
    let crates = |package| -> BTreeSet<String> {
        let lines = features(&["-p", package, "--no-default-features", "--edges", "normal,build"]);
        let name_and_version = |line: &String| Vec::from_iter(line.split(' ').take(2)).join(" ");
        lines.iter().map(name_and_version).collect()
    };
    let client = crates("ottla-client");
    let with_the_program = client.len() + 1;
    assert!(with_the_program < 180, "{with_the_program} crates: {client:#?}");
    for crates in [client, crates("ottla-streams")] {
        let has = |name: &&str| crates.iter().any(|it| it.starts_with(name));
        assert!(["rustls", "ottla-sasl"].iter().all(has), "{crates:#?}");
        assert_eq!(["ottla-broker", "ottla-log", "p521", "pkcs12"].into_iter().find(has), None);
    }
}

/// Each package that cargo builds for `selection`, with its features.
fn features(selection: &[&str]) -> BTreeSet<String> {
    let mut cargo = cargo();
    cargo.args(["tree", "--locked", "--prefix", "none", "--format", "{p} {f}"]).args(selection);
    let tree = cargo.output().expect("cargo runs");
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    let lines = String::from_utf8_lossy(&tree.stdout);
    lines.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn every_selection_of_packages_has_the_same_features() {
    let all = features(&["--workspace"]);
    let own = all.iter().filter(|line| line.starts_with("ottla"));
    let own = own.filter_map(|line| line.split(' ').next());
    // Check each crate on its own, and first `--edges no-dev`, which matches what a plain `cargo
    // build` selects.
    let selections = std::iter::once(["--edges", "no-dev"]).chain(own.map(|name| ["-p", name]));
    for selection in selections {
        let different: Vec<_> = features(&selection).difference(&all).cloned().collect();
        assert!(different.is_empty(), "{selection:?}: add to ottla-features: {different:#?}");
    }
}

#[test]
fn plain_cargo_test_selects_every_crate() {
    assert_eq!(features(&["--depth", "0"]), features(&["--depth", "0", "--workspace"]));
}
