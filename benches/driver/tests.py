"""Tests of the driver's statistics. In benches/, run `python3 -m unittest driver.tests`."""

import json
from argparse import Namespace
from io import StringIO
from pathlib import Path
from unittest import TestCase, mock

from . import tools, usage
from .cluster import FLOOR
from .footprint import kind_of, low_percentile
from .run import Attempt, Run, counted


class Turns(TestCase):
    def test_the_same_runs_count_as_in_the_matrix(self) -> None:
        text = (tools.BENCHES / "src/compare/steal_cases.json").read_text("utf-8")
        for case in json.loads(text.replace('"bare"', f'"{FLOOR}"')):
            attempts = {
                name: [Attempt(has_steal, {"index": at}) for at, has_steal in enumerate(own)]
                for name, own in case["has_steal"].items()
            }
            found = {name: [it["index"] for it in counted(attempts, name)] for name in attempts}
            self.assertEqual(found, case["counted"], case["rule"])

    def test_sides_rotate_and_a_run_with_steal_is_repeated(self) -> None:
        given = Namespace(ottla=[Path()], seconds=1, only="", rounds=3, attempts=2, max_steal=10)
        run = Run(given, StringIO(), Path())
        order: list[str] = []

        def measure(side: str) -> dict[str, float]:
            order.append(side)
            return {"rate": 1}

        with mock.patch.object(usage, "stolen_seconds", lambda: 1000 * order.count("c")):
            run.turns("row", "abc", measure)
        self.assertEqual("".join(order), "abcc" + "bcca" + "ccab")
        self.assertEqual(run.disturbed, ["c row"])


class Soak(TestCase):
    def test_a_leak_raises_the_level_and_peaks_do_not(self) -> None:
        def level(base: float, peak_seconds: int) -> float:
            readings = [{"mb": base + 25 * (it % 10 < peak_seconds)} for it in range(900)]
            return low_percentile(readings)["mb"]

        self.assertEqual([level(65, 2), level(65, 7), level(75, 2)], [65, 65, 75])

    def test_files_are_grouped_by_topic_and_kind(self) -> None:
        for topic in ("events", "__consumer_offsets", "word-count-counts-changelog"):
            self.assertEqual(kind_of(f"{topic}-3/{42:020}.index"), f"{topic}-*/*.index")
