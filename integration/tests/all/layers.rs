//! Checks the layering of crates and of modules: each may import only from those listed before it.
//! So there is no cycle, and a change rebuilds only what is listed after it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::packages::cargo;
use crate::tidy::{fail_on, rust_sources};

/// The workspace's crates in dependency order: each may depend only on those before it.
const CRATES: [&str; 28] = [
    "ottla-config",
    "ottla-wire",
    "ottla-codec",
    "ottla-sasl",
    "ottla-metadata",
    "ottla-cluster",
    "ottla-log",
    "ottla-coordinator",
    "ottla-schema",
    "ottla-streams-core",
    "ottla-runtime",
    "ottla-tls",
    "ottla-client",
    "ottla-registry",
    "ottla-connect",
    "ottla-postgres",
    "ottla-streams",
    "ottla-inspect",
    "ottla-http",
    "ottla-quorum",
    "ottla-zookeeper",
    "ottla-bridge",
    "ottla-tools",
    "ottla-benches",
    "ottla-broker",
    "ottla-sim",
    "ottla",
    "ottla-integration",
];

/// The crates of which our others use only the stable API.
const PUBLIC: [&str; 2] = ["ottla", "ottla-config"];

/// The crates without a runtime, a socket or a clock.
const PURE: [&str; 9] = [
    "ottla-config",
    "ottla-wire",
    "ottla-codec",
    "ottla-sasl",
    "ottla-metadata",
    "ottla-cluster",
    "ottla-log",
    "ottla-coordinator",
    "ottla-streams-core",
];

/// A folder of modules, its path in `use` declarations, and its modules in dependency order: each
/// may import only from those before it.
struct Layers {
    folder: &'static str,
    path: &'static str,
    modules: &'static [&'static str],
}

const MODULES: [Layers; 5] = [
    Layers {
        folder: "core/wire/src/",
        path: "crate::",
        modules: &["base", "record", "codec", "messages", "tasks", "zookeeper"],
    },
    Layers {
        folder: "core/log/src/",
        path: "crate::",
        modules: &["partition", "follower", "storage", "compaction"],
    },
    Layers {
        folder: "actors/broker/src/",
        path: "crate::",
        modules: &[
            "capped_list",
            "changes",
            "throttle",
            "access",
            "client_quotas",
            "request_time",
            "validation",
            "storage",
            "partition",
            "tls",
            "login",
            "protocol",
            "controller",
            "interbroker",
            "dead_letters",
            "coordinator",
            "share_state",
            "share",
            "group",
            "transaction",
            "replica",
            "cleaner",
            "repair",
            "node",
            "lifecycle",
            "zookeeper",
            "requests",
            "metrics",
            "broker",
        ],
    },
    Layers {
        folder: "tools/src/",
        path: "crate::",
        modules: &[
            "kit",
            "clients",
            "reassignment",
            "schemas",
            "kafka",
            "secure",
            "cluster",
            "short",
            "cat",
        ],
    },
    Layers {
        folder: "src/cli/",
        path: "crate::cli::",
        modules: &[
            "called",
            "failure",
            "output",
            "log_targets",
            "logging",
            "settings",
            "config",
            "server",
            "tools",
            "own",
            "demo",
            "headings",
            "slip",
            "completions",
        ],
    },
];

/// The dependencies of each crate of the workspace, without those that only its tests have.
fn dependencies() -> BTreeMap<String, Vec<Value>> {
    let words = ["metadata", "--no-deps", "--format-version", "1"];
    let output = cargo().args(words).output().expect("cargo runs");
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo prints JSON");
    let packages = metadata["packages"].as_array().expect("a list of packages").iter();
    let of = |package: &Value| {
        let all = package["dependencies"].as_array().expect("a list of dependencies").iter();
        (name(package).to_owned(), all.filter(|it| it["kind"] != "dev").cloned().collect())
    };
    packages.filter(|package| package["name"] != "ottla-features").map(of).collect()
}

fn name(package: &Value) -> &str {
    package["name"].as_str().expect("a name")
}

#[test]
fn crates_depend_only_on_those_before_them() {
    let rank = |name: &str| CRATES.iter().position(|it| *it == name);
    let mut problems = Vec::new();
    for (package, dependencies) in dependencies() {
        let own = rank(&package).unwrap_or_else(|| panic!("add {package} to CRATES"));
        for dependency in &dependencies {
            let used = name(dependency);
            let is_internal = rank(used).is_some() && !PUBLIC.contains(&used);
            let is_pinned = dependency["req"].as_str().is_some_and(|it| it.starts_with('='));
            let is_runtime = used.starts_with("actix") || used.starts_with("tokio");
            let is_forbidden = rank(used).is_some_and(|rank| rank >= own)
                || is_runtime && PURE.contains(&package.as_str())
                || used == "openraft" && package != "ottla-quorum";
            if is_forbidden {
                problems.push(format!("{package} must not depend on {used}"));
            }
            if is_internal && !is_pinned {
                problems.push(format!("{package}: pin the internal crate {used} with ="));
            }
        }
    }
    fail_on(problems);
}

/// The code of a file without its comments and its inline test module.
fn product_code(text: &str) -> String {
    let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(text);
    product.lines().map(|line| line.split("//").next().unwrap_or("")).collect()
}

/// The first name of each path in `code` that starts with `prefix`, also inside braces.
fn names_after<'a>(code: &'a str, prefix: &str) -> BTreeSet<&'a str> {
    let first =
        |path: &'a str| path.trim().split(|c: char| !c.is_alphanumeric() && c != '_').next();
    let rests = code.match_indices(prefix).map(|(at, _)| &code[at + prefix.len()..]);
    let paths = rests.flat_map(|rest| match rest.strip_prefix('{') {
        Some(list) => list.split('}').next().unwrap_or(list).split(',').collect(),
        None => vec![rest],
    });
    paths.filter_map(first).collect()
}

#[test]
fn modules_import_only_from_those_before_them() {
    let mut problems = Vec::new();
    for (file, text) in rust_sources().iter().filter(|(file, _)| !file.contains("test")) {
        let Some(layers) = MODULES.iter().find(|it| file.starts_with(it.folder)) else { continue };
        let below = file[layers.folder.len()..].trim_end_matches(".rs").trim_end_matches("/mod");
        let module = below.split('/').next().unwrap_or(below);
        if ["lib", "mod"].contains(&module) {
            continue;
        }
        let rank = |name: &str| layers.modules.iter().position(|it| *it == name);
        let own = rank(module).unwrap_or_else(|| panic!("add the module of {file} to MODULES"));
        let (code, upwards) = (product_code(text), "super::".repeat(below.split('/').count()));
        for used in names_after(&code, layers.path).union(&names_after(&code, &upwards)) {
            if rank(used).is_some_and(|rank| rank > own) {
                problems.push(format!("{file}: {module} must not import from {used}"));
            }
        }
    }
    fail_on(problems);
}
