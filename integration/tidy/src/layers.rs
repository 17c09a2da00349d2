//! Checks the layering of crates and of modules: each may import only from those listed before it.
//! So there is no cycle, and a change rebuilds only what is listed after it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::cargo;
use crate::tidy::{fail_on, rust_sources};

/// The workspace's crates in dependency order: each may depend only on those before it.
const CRATES: &[&str] = &[
    "ottla-config",
    "ottla-wire",
    "ottla-codec",
    "ottla-sasl",
    "ottla-metadata",
    "ottla-cluster",
    "ottla-log",
    "ottla-placement",
    "ottla-balancer",
    "ottla-bucket",
    "ottla-coordinator",
    "ottla-schema",
    "ottla-streams-core",
    "ottla-runtime",
    "ottla-tls",
    "ottla-client",
    "ottla-remote",
    "ottla-registry",
    "ottla-connect",
    "ottla-postgres",
    "ottla-streams",
    "ottla-inspect",
    "ottla-http",
    "ottla-quorum",
    "ottla-mirror",
    "ottla-zookeeper",
    "ottla-bridge",
    "ottla-tools",
    "ottla-benches",
    "ottla-broker",
    "ottla-sim",
    "ottla-cli",
    "ottla",
    "ottla-tidy",
    "ottla-integration",
];

/// The top folders in dependency order: a crate may depend only on crates in its own folder and in
/// those before it.
const FOLDERS: [&str; 9] =
    ["config", "core", "actors", "services", "benches", "sim", "tools", "src", "integration"];

/// The crates of which our others use only the stable API.
const PUBLIC: [&str; 2] = ["ottla", "ottla-config"];

/// The crates without a runtime, a socket or a clock.
const PURE: [&str; 12] = [
    "ottla-config",
    "ottla-wire",
    "ottla-codec",
    "ottla-sasl",
    "ottla-metadata",
    "ottla-cluster",
    "ottla-log",
    "ottla-placement",
    "ottla-balancer",
    "ottla-bucket",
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
        modules: &["base", "record", "dropped_jobs", "codec", "messages", "tasks", "zookeeper"],
    },
    Layers {
        folder: "core/log/src/",
        path: "crate::",
        modules: &["os", "partition", "mirror", "follower", "storage", "compaction"],
    },
    Layers {
        folder: "actors/broker/src/",
        path: "crate::",
        modules: &[
            "os",
            "budgets",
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
            "expiry",
            "transaction",
            "mirror",
            "topic_recovery",
            "replica",
            "cleaner",
            "repair",
            "tier",
            "backup",
            "balancer",
            "node",
            "health",
            "lifecycle",
            "zookeeper",
            "requests",
            "metrics",
            "broker",
            "restore",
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
            "mirror",
        ],
    },
    Layers {
        folder: "tools/cli/src/",
        path: "crate::",
        modules: &[
            "os",
            "build_profile",
            "called",
            "failure",
            "library",
            "output",
            "log_targets",
            "logging",
            "service",
            "settings",
            "config",
            "server",
            "tools",
            "own",
            "actions",
            "grammar",
            "headings",
            "slip",
            "completions",
        ],
    },
];

/// A crate of the workspace.
pub(crate) struct Crate {
    /// The top folder that holds its code.
    folder: String,
    /// Its dependencies, without those that only its tests have.
    dependencies: Vec<Value>,
}

/// The crates of the workspace, by name.
pub(crate) fn crates() -> BTreeMap<String, Crate> {
    let words = ["metadata", "--no-deps", "--format-version", "1"];
    let output = cargo().args(words).output().expect("cargo runs");
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo prints JSON");
    let packages = metadata["packages"].as_array().expect("a list of packages").iter();
    let root = metadata["workspace_root"].as_str().expect("a path");
    let of = |package: &Value| {
        let all = package["dependencies"].as_array().expect("a list of dependencies").iter();
        let dependencies = all.filter(|it| it["kind"] != "dev").cloned().collect();
        let manifest = package["manifest_path"].as_str().and_then(|it| it.strip_prefix(root));
        let manifest = manifest.expect("a path in the workspace").trim_start_matches('/');
        let folder = manifest.split_once('/').map_or("src", |(folder, _)| folder).to_owned();
        (name(package).to_owned(), Crate { folder, dependencies })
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
    for (package, Crate { dependencies, .. }) in crates() {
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

#[test]
fn imports_between_top_folders_run_one_way() {
    let rank = |folder: &str| {
        let rank = FOLDERS.iter().position(|it| *it == folder);
        rank.unwrap_or_else(|| panic!("add {folder} to FOLDERS"))
    };
    let crates = crates();
    let mut problems = Vec::new();
    for (package, Crate { folder, dependencies }) in &crates {
        for used in dependencies.iter().filter_map(|it| crates.get(name(it))) {
            if rank(&used.folder) > rank(folder) {
                problems.push(format!("{package}: {folder} must not import from {}", used.folder));
            }
        }
    }
    fail_on(problems);
}

/// Whether `package` depends on the broker, directly or through other crates.
fn needs_broker(crates: &BTreeMap<String, Crate>, package: &str) -> bool {
    let mut used = crates.get(package).into_iter().flat_map(|it| &it.dependencies).map(name);
    used.any(|used| used == "ottla-broker" || needs_broker(crates, used))
}

/// Services work against any Kafka, and the client tools compile in parallel with the broker.
#[test]
fn services_and_client_tools_do_not_depend_on_the_broker() {
    let crates = crates();
    assert!(needs_broker(&crates, "ottla-cli"));
    let services = crates.iter().filter(|(_, it)| it.folder == "services");
    for package in services.map(|(package, _)| package.as_str()).chain(["ottla-tools"]) {
        assert!(!needs_broker(&crates, package), "{package} must not depend on the broker");
    }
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
