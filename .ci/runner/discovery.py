"""Builds the test programs, and asks each for its tests and their tiers."""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

from .execution import ROOT, Test

IGNORED_TEST = re.compile(r"^test (\S+)(?: - should panic)? \.\.\. ignored(?:, (.*))?$", re.MULTILINE)
TIER_MARK = re.compile(r"(gate|full)(?:: (alone|previous release))?")


def output_of(*command: str) -> str:
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"failed: {' '.join(command)}")
    return done.stdout


def build() -> list[dict[str, Any]]:
    """Builds the binary and the test programs, and returns cargo's description of each."""
    options = ["--locked", "--bin=ottla", "--tests", "--message-format=json-render-diagnostics"]
    messages = map(json.loads, output_of("cargo", "build", *options).splitlines())
    return [message for message in messages if message.get("executable")]


def list_names(program: str, *options: str) -> list[str]:
    lines = output_of(program, "--list", "--format=terse", *options).splitlines()
    return [line.removesuffix(": test") for line in lines]


def tier_marks(program: str) -> dict[str, str]:
    """The reason of each `#[ignore]`, which a program prints only when it passes over the test."""
    ignored = list_names(program, "--ignored")
    if not ignored:
        return {}
    reasons = dict(IGNORED_TEST.findall(output_of(program, "--color=never", "--exact", *ignored)))
    return {name: reasons[name] for name in ignored}


def tests_of(artifact: dict[str, Any]) -> list[Test]:
    """The tests of one program. Their names begin with the folder of its crate."""
    program = artifact["executable"]
    directory = Path(artifact["manifest_path"]).parent
    folder = "src" if directory == ROOT else directory.relative_to(ROOT)
    marks = tier_marks(program)
    tests = []
    for name in list_names(program):
        test = Test(f"{folder}::{name}", [program, "--exact", name], "default", directory=directory)
        # Captured output would be lost with a test that times out.
        test.command.append("--nocapture")
        if name in marks:
            mark = TIER_MARK.fullmatch(marks[name])
            if not mark:
                sys.exit(f'{test.name} is in no tier: write #[ignore = "gate"] or "full"')
            test.tier = mark[1]
            test.condition = mark[2] or ""
            test.command.append("--ignored")
        tests.append(test)
    return tests
