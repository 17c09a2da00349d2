//! Every crate except this test crate can be packaged for other programs to depend on.

use std::collections::BTreeSet;
use std::process::Command;

use crate::tidy::root;

pub(crate) fn cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(root());
    cargo
}

#[test]
fn every_crate_can_be_packaged() {
    let target = tempfile::tempdir().expect("a temporary directory");
    let mut cargo = cargo();
    cargo.args(["package", "--workspace", "--no-verify"]);
    cargo.args(["--exclude", "ottla-integration", "--exclude", "ottla-features"]);
    // Include uncommitted files.
    cargo.args(["--allow-dirty", "--locked", "--target-dir"]).arg(target.path());
    let packaged = cargo.output().expect("cargo runs");
    assert!(packaged.status.success(), "{}", String::from_utf8_lossy(&packaged.stderr));
    let made = std::fs::read_dir(target.path().join("package")).expect("a directory").flatten();
    let names = made.map(|file| file.file_name().to_string_lossy().into_owned());
    let mut crates: Vec<String> = names.filter(|name| name.ends_with(".crate")).collect();
    crates.sort();
    let version = env!("CARGO_PKG_VERSION");
    let wanted = [
        "",
        "-benches",
        "-bridge",
        "-broker",
        "-bucket",
        "-cli",
        "-client",
        "-cluster",
        "-codec",
        "-config",
        "-connect",
        "-coordinator",
        "-http",
        "-inspect",
        "-log",
        "-metadata",
        "-mirror",
        "-postgres",
        "-quorum",
        "-registry",
        "-remote",
        "-runtime",
        "-sasl",
        "-schema",
        "-sim",
        "-streams",
        "-streams-core",
        "-tls",
        "-tools",
        "-wire",
        "-zookeeper",
    ];
    assert_eq!(crates, wanted.map(|part| format!("ottla{part}-{version}.crate")));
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
    assert!(with_the_program < 160, "{with_the_program} crates: {client:#?}");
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
