"""The areas, the checks that are not Rust tests, and the sizes of the full tier."""

from .execution import Test

HOUR = 3600

# Each area is a regular expression for the names of its tests.
AREAS = {
    "backup": "backup|bucket|restore|tier|actors/remote|object_store|disaster_recovery|runbook",
    "clients": "client|native_|kcat|journey|application|::old::|newest_versions|core/wire",
    "commands": "^tools|::cli::|_tools::|inspect|::operations::|::start|^config|settings",
    "connectors": "services/connect|connectors|postgres",
    "groups": "group|queue|share|dead_letters|offsets_topic|coordinator",
    "http": "http|console::|schema|registry",
    "manual": "guide|documents|own_words|doctests",
    "mirrors": "mirror|runbook",
    "monitoring": "alerts|monitoring|metrics|doctor|::logs::",
    "packages": "packages|helm_chart|container_images|workflow|single_features",
    "performance": "bench|::costs::|performance_limits|allocation",
    "platforms": "platform|::os::",
    "replication": "^sim|cluster|replica|repair|quorum|metadata|membership|rolling|faults|runbook",
    "security": "acl|sasl|tls|quota|fail_closed|security|fuzz",
    "storage": "core/log|storage|compaction|corruption|crash|data_dirs|relocation|resource_limits",
    "streams": "streams",
    "transactions": "transaction|exactly_once|conditional",
    "upgrade": "upgrade|release|::features::",
    "zookeeper": "zookeeper|bridge|takeover",
}

# In the full tier, the tests with these prefixes do more of the same.
FULL_SIZES = {
    "core/streams::tests::determinism": {"OTTLA_TEST_SEEDS": "2000"},
    "integration::disaster_recovery": {"OTTLA_TEST_KILLS": "10"},
    "integration::group_protocol": {"OTTLA_TEST_KILLS": "30"},
    "integration::postgres::copy": {"OTTLA_TEST_WHOLE_MATRIX": "1"},
    "integration::postgres::kills": {"OTTLA_TEST_KILLS": "20"},
    "integration::streams::kills": {"OTTLA_TEST_KILLS": "30"},
    "integration::transactions_exactly_once": {"OTTLA_TEST_KILLS": "30"},
    "integration::zookeeper_tutorial": {"OTTLA_TEST_WHOLE_MATRIX": "1"},
    "sim::application_tests": {"OTTLA_TEST_SEEDS": "100"},
    "sim::mirror_tests": {"OTTLA_TEST_SEEDS": "100"},
}


def check(name: str, tier: str, command: str) -> Test:
    return Test(f"checks::{name}", ["sh", "-c", command], tier, timeout_seconds=HOUR)


CHECKS = [
    # The compiler gives way to the tests that run beside it, since those have deadlines.
    check("clippy_and_rustdoc", "gate", "nice -n 5 .ci/lint-rust"),
    check("doctests", "default", "cargo test --locked --doc"),
    check("single_features", "full", "nice .ci/single-features"),
    check("platform_macos", "full", "nice .ci/platforms macos"),
    check("platform_windows", "full", "nice .ci/platforms windows"),
    check("platform_kills", "full", ".ci/platforms kills"),
    Test("checks::platform_posix", [".ci/platforms", "posix"], "full", "alone", timeout_seconds=HOUR),
    check(
        "fuzz_targets_compile",
        "full",
        'nice cargo check --manifest-path core/fuzz/Cargo.toml --target-dir "$TMPDIR"',
    ),
    check("github_workflow", "full", ".tools/bin/actionlint"),
    check("benchmark_driver", "gate", "cd benches && python3 -B -m unittest -b driver.tests"),
    # A lost record or a failed row fails the comparison. A time never does.
    check("benchmark_comparison", "full", 'benches/compare --short --out "$TMPDIR" --name ci'),
]
