"""Runs the tests of the gate, or with --full all tests, and prints the twenty most expensive.

Each test has a process and a timeout of its own, and runs once. Run .ci/setup first.
"""

import argparse
import functools
import os
import re
import sys
from concurrent.futures import ProcessPoolExecutor, as_completed
from pathlib import Path

from .catalog import AREAS, CHECKS, FULL_SIZES, HOUR
from .discovery import build, output_of, tests_of
from .execution import ROOT, Outcome, Test, run

# From the most expensive tier to the cheapest, which is the order in which they start.
TIERS = ["full", "gate", "default"]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=".ci/test", description=__doc__)
    parser.add_argument(
        "areas",
        nargs="*",
        metavar="AREA",
        help=f"one of {', '.join(AREAS)}; or a part of a test's name",
    )
    tiers = parser.add_mutually_exclusive_group()
    tiers.add_argument("--full", action="store_true", help="run all tiers, with more kills and seeds")
    tiers.add_argument("--only", choices=TIERS, help="run a tier without the cheaper ones")
    parser.add_argument("--list", action="store_true", help="print the tests with their tiers")
    parser.add_argument(
        "--jobs",
        type=int,
        default=2 * len(os.sched_getaffinity(0)) + 1,
        help="tests to run at once (default: %(default)s)",
    )
    return parser.parse_args()


def select(tests: list[Test], tiers: list[str], areas: list[str]) -> list[Test]:
    tests = [test for test in tests if test.tier in tiers]
    patterns = {area: AREAS.get(area, re.escape(area)) for area in areas}
    for area, pattern in patterns.items():
        if not any(re.search(pattern, test.name) for test in tests):
            sys.exit(f"no test of the selected tiers matches {area}: see .ci/test --help")
    return [test for test in tests if re.search("|".join(patterns.values()), test.name)]


def start_order(test: Test) -> tuple[bool, int]:
    starts_first = test.name.startswith(("checks::", "integration::downloads::"))
    return not starts_first, TIERS.index(test.tier)


@functools.cache
def previous_release() -> str:
    return os.environ.get("OTTLA_PREVIOUS_BIN") or output_of(".ci/build-release").strip()


def prepare(test: Test, at_full_size: bool) -> None:
    if test.condition == "previous release":
        test.environment["OTTLA_PREVIOUS_BIN"] = os.path.abspath(previous_release())
    if test.tier == "full":
        test.timeout_seconds = 2 * HOUR
    for prefix, sizes in FULL_SIZES.items():
        if at_full_size and test.name.startswith(prefix):
            test.environment |= {key: os.environ.get(key, size) for key, size in sizes.items()}
            test.timeout_seconds = 2 * HOUR


def describe(outcome: Outcome) -> str:
    times = f"{outcome.cpu_seconds:7.1f} s CPU {outcome.wall_seconds:7.1f} s"
    return f"{outcome.verdict:7} {times}  {outcome.test.tier:7} {outcome.test.name}"


def run_all(tests: list[Test], jobs: int) -> list[Outcome]:
    outcomes = []
    pool = ProcessPoolExecutor(jobs)
    try:
        for future in as_completed([pool.submit(run, test) for test in tests]):
            outcome = future.result()
            outcomes.append(outcome)
            print(describe(outcome), flush=True)
            if outcome.verdict != "ok":
                print(outcome.output, flush=True)
    finally:
        pool.shutdown(cancel_futures=True)
    return outcomes


def report(outcomes: list[Outcome], costs_file: Path) -> int:
    by_cost = sorted(outcomes, key=lambda outcome: outcome.cpu_seconds, reverse=True)
    costs_file.write_text("".join(describe(outcome) + "\n" for outcome in by_cost))
    total = sum(outcome.cpu_seconds for outcome in outcomes)
    print(f"\nThe most expensive tests, of {total:.0f} s CPU in all ({costs_file} has the rest):")
    print(*map(describe, by_cost[:20]), sep="\n")

    failures = [outcome for outcome in outcomes if outcome.verdict != "ok"]
    # The causes are repeated here, since often only the end of a long log is kept.
    for failure in failures:
        panic = re.search(r"panicked at.*", failure.output, re.DOTALL)
        print(f"\n{describe(failure)}\n{panic[0][:1500] if panic else failure.output[-1500:]}")
    print(f"\n{len(outcomes) - len(failures)} passed, {len(failures)} failed")
    return 1 if failures else 0


def main() -> int:
    arguments = parse_arguments()
    tests = list(CHECKS)
    for artifact in build():
        if artifact["profile"]["test"]:
            tests += tests_of(artifact)
        else:
            binary = Path(artifact["executable"])
    for prefix in FULL_SIZES:
        if not any(test.name.startswith(prefix) for test in tests):
            sys.exit(f"FULL_SIZES names {prefix}, but no test has that prefix")

    tiers = TIERS if arguments.full else ["gate", "default"]
    tests = select(tests, [arguments.only] if arguments.only else tiers, arguments.areas)
    if arguments.list:
        print(*(f"{test.tier:7} {test.name}" for test in tests), sep="\n")
        return 0

    os.environ["OTTLA_BIN"] = os.path.abspath(os.environ.get("OTTLA_BIN", binary))
    os.environ["PATH"] = f"{ROOT / '.tools/bin'}:{os.environ['PATH']}"
    # Cargo would take this from .cargo/config.toml.
    os.environ.setdefault("PROPTEST_RNG_SEED", "1")
    tests.sort(key=start_order)
    for test in tests:
        prepare(test, arguments.full)
    outcomes = run_all([test for test in tests if test.condition != "alone"], arguments.jobs)
    outcomes += run_all([test for test in tests if test.condition == "alone"], 1)
    return report(outcomes, binary.parents[1] / "test-costs.txt")
