"""Tests of the driver's reports. In benches/, run `python3 -m unittest driver.tests`."""

from argparse import Namespace
from io import StringIO
from pathlib import Path
from unittest import TestCase, mock

from . import charts, usage
from .cluster import FLOOR
from .footprint import kind_of, low_percentile
from .matrix_page import TIMES, Page
from .matrix_rows import Scale, rows
from .run import Attempt, Figures, Run, counted


class Turns(TestCase):
    def assert_counted(self, has_steal: dict[str, list[bool]], **expected: list[int]) -> None:
        attempts = {
            name: [Attempt(stolen, {"index": at}) for at, stolen in enumerate(own)]
            for name, own in has_steal.items()
        }
        found = {name: [it["index"] for it in counted(attempts, name)] for name in attempts}
        self.assertEqual(found, expected)

    def test_a_quiet_run_outweighs_any_number_with_steal(self) -> None:
        self.assert_counted({"a": [True, True, False], "b": [False, True, False]}, a=[2], b=[0, 2])

    def test_all_runs_count_if_a_broker_has_no_quiet_one(self) -> None:
        has_steal = {"a": [False, True], "b": [True, True], FLOOR: [True, False]}
        self.assert_counted(has_steal, a=[0, 1], b=[0, 1], floor=[0, 1])

    def test_the_bare_server_does_not_decide_for_the_brokers(self) -> None:
        self.assert_counted({"a": [False, True], FLOOR: [True, True]}, a=[0], floor=[0, 1])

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


class Matrix(TestCase):
    def page(self, label: str, **runs: list[Figures]) -> Page:
        scale = Scale(1, 1, 1, 1, 1, 1)
        (row,) = (it for it in rows(scale) if it.label == label)
        floors = {"receive_us_per_mb": 3e2, "append_16kb_us_per_mb": 6e2, "crc_16kb_us_per_mb": 1e2}
        return Page({"a": "A 1", "b": "B < 2"}, scale, floors, {row: runs})

    def load(self, rate: float, cost: float) -> Figures:
        return {"msgs_per_s": rate, "broker.cpu_us_per_req": cost, "req_bytes": 10_000}

    def test_a_row_has_medians_ratios_and_its_floor(self) -> None:
        ours, theirs = [self.load(it, 25) for it in (900, 300, 600)], [self.load(200, 100)]
        page = self.page("produce-1KBx16-p16-acks1", a=ours, b=theirs)
        cells = "600 msg/s, **25 µs/request** | 200 msg/s, **100 µs/request**"
        ratios = f"3 {TIMES} | 4 {TIMES} | 10 µs/request, 2.5 {TIMES} that"
        self.assertIn(f"{cells} | {ratios}", page.table())
        throughput = charts.of_manual(page)[0].svg
        for part in ("600/s (300/s to 900/s)", 'width="320.0"', 'width="106.7"', "B &lt; 2"):
            self.assertIn(part, throughput)
        page = self.page("produce-1KBx16-p16-acks1", a=ours, b=theirs, floor=[self.load(1, 12.5)])
        self.assertIn(f"12.5 µs/request (bare server), 2 {TIMES} that", page.table())

    def test_a_fixed_rate_is_judged_by_its_latency(self) -> None:
        a, b = ([{"behind_reqs": 0, "msgs_per_s": 1, "e2e_us.p99": it}] for it in (500.0, 1000.0))
        page = self.page("tail-1000-per-s", a=a, b=b)
        self.assertIn(f"| p99 500 µs | p99 1 ms | 2 {TIMES} |", page.table())
        self.assertEqual([it.file for it in charts.of_manual(page)], ["latency.svg"])


class Soak(TestCase):
    def test_a_leak_raises_the_level_and_peaks_do_not(self) -> None:
        def level(base: float, peak_seconds: int) -> float:
            readings = [{"mb": base + 25 * (it % 10 < peak_seconds)} for it in range(900)]
            return low_percentile(readings)["mb"]

        self.assertEqual([level(65, 2), level(65, 7), level(75, 2)], [65, 65, 75])

    def test_files_are_grouped_by_topic_and_kind(self) -> None:
        for topic in ("events", "__consumer_offsets", "word-count-counts-changelog"):
            self.assertEqual(kind_of(f"{topic}-3/{42:020}.index"), f"{topic}-*/*.index")
