"""The page of the matrix: its tables, and how to read them."""

import time
from argparse import Namespace
from collections.abc import Callable
from dataclasses import dataclass

from . import usage
from .cluster import FLOOR
from .matrix_rows import Row, Scale
from .run import Figures, median

READING = """
## How to read it

- `100Bx150`: batches of 150 records of 100 bytes, one batch a request; `p16`: over 16 partitions;
  `acks…`: as producers write it. Four connections with five requests under way, unless the row
  says otherwise. `single`: one record a request, from so many connections with one (`sync`) or
  ten (`pipelined`) requests under way. `rate`: sent at fixed times, latency counted from when a
  request was due. `tail`: from when a record was due to when a consumer has it. `consume`:
  fetches of up to 1 MB a partition, or as much as the row says.
- In bold what the broker spends: processor time a request or a megabyte, or memory.
- Resident memory is `VmRSS`. Anonymous memory (`RssAnon`) is the part of it that is not a mapped
  file, such as the program's code.
- A star: meanwhile others used more than 25 % of a core, or the host of this machine took more
  than 5 % of one (`steal_pct`). The figures move with the machine's noise, also without a star.
- The ratios are the first broker to another, **more is better**, 1 is even: *speed* is the rate;
  at a fixed rate, the 99th percentile; else the time or the memory. *CPU* is what the broker
  spends on a request, a megabyte or a connection.
- The floor is what the kernel and the checksum alone must cost: what the bare server (`ottla bench
  bare`: one thread that receives, checks, appends and answers) spent in the same row. Where it has
  none, as measured at the start: of a request its bytes received, appended and summed, or a bare
  round trip; of a megabyte read `sendfile`. Behind it, how many times that the first broker spends.
"""
NONE = "\N{EN DASH}"
TIMES = "\N{MULTIPLICATION SIGN}"


def digits(value: float) -> str:
    """About three significant digits."""
    if abs(value) >= 99.95:
        return f"{value:.0f}"
    return f"{value:.{1 if abs(value) >= 9.995 else 2}f}".rstrip("0").rstrip(".")


def count(value: float) -> str:
    """A number with an SI prefix."""
    for least, unit, prefix in ((1e9, 1e9, "G"), (1e6, 1e6, "M"), (1e4, 1e3, "k")):
        if abs(value) >= least:
            return f"{digits(value / unit)} {prefix}"
    return digits(value)


def microseconds(value: float) -> str:
    """A time, in a suitable unit."""
    for unit, name in ((1e6, "s"), (1e3, "ms")):
        if abs(value) >= unit:
            return f"{digits(value / unit)} {name}"
    return f"{digits(value)} µs"


def seconds(value: float) -> str:
    """A time, in a suitable unit."""
    return microseconds(value * 1e6)


# The figures of a cell, in order, each with its words and its notation.
CELL: dict[str, tuple[str, Callable[[float], str]]] = {
    "msgs_per_s": ("{} msg/s", count),
    "mb_per_s": ("{} MB/s", count),
    "lat_us.p50": ("p50 {}", microseconds),
    "lat_us.p99": ("p99 {}", microseconds),
    "e2e_us.p50": ("p50 {}", microseconds),
    "e2e_us.p99": ("p99 {}", microseconds),
    "api_versions_s": ("first reply after {}", seconds),
    "metadata_s": ("metadata after {}", seconds),
    # The kernel counts CPU time in ticks.
    "cpu_s": ("{} of CPU", lambda it: seconds(it) if it >= 0.01 else "under 10 ms"),
    "create_to_leaders_s": ("created in {}", seconds),
    "first_batch_to_each_s": ("first batch to each in {}", seconds),
    "broker_cpu_s": ("{} of broker CPU", seconds),
    "connects_per_s": ("{} a second", count),
    "broker_cpu_us_per_conn": ("{} of broker CPU each", microseconds),
    "rss_per_conn_kb": ("{} kB a connection", digits),
    "rss_per_partition_kb": ("{} kB a partition", digits),
    "rss_growth_mb": ("{} MB more", digits),
    "rss_anon_growth_mb": ("{} MB more anonymous", digits),
    "idle_cpu_pct": ("{} % of a core", digits),
    "brokers_cpu_us": ("brokers {} µs", digits),
    "producer_cpu_us": ("producer {} µs", digits),
    "consumer_cpu_us": ("consumer {} µs", digits),
    "ratio": ("{} times", count),
    "ratio_without_network": ("{} without a network", count),
    "broker.cpu_us_per_mb": ("**{} µs/MB**", count),
    "broker.cpu_us_per_req": ("**{} µs/request**", digits),
    "broker.rss_mb": ("**{} MB resident**", digits),
    "broker.rss_anon_mb": ("{} MB anonymous", digits),
}
# The same for what `ottla bench floors` measures.
FLOORS: dict[str, tuple[str, Callable[[float], str]]] = {
    "round_trip_us.p50": ("a bare round trip on a socket p50 {}", microseconds),
    "round_trip_cpu_us": ("its CPU time {} µs", digits),
    "receive_us_per_mb": ("a megabyte received {} µs", count),
    "append_16kb_us_per_mb": ("appended in 16 KB {} µs", count),
    "append_us_per_mb": ("in 1 MB {} µs", count),
    "crc_16kb_us_per_mb": ("its checksum in 16 KB {} µs", count),
    "crc_us_per_mb": ("in 1 MB {} µs", count),
    "sendfile_us_per_mb": ("sent with sendfile {} µs", count),
}
# The use of a core, in percent, from which a cell gets a star.
DISTURBING = {"other_cpu_pct": 25, "steal_pct": 5}
# Only a load at a fixed rate reports this.
BEHIND = "behind_reqs"
FIGURES = [*CELL, *FLOORS, *DISTURBING, BEHIND, "req_bytes", "broker.cpu_us_per_msg"]


def relevant(row: Row, figures: Figures) -> Figures:
    """The figures without those that say nothing about this row."""
    left_out = ["broker.cpu_us_per_" + ("req" if row.label.startswith("consume") else "mb")]
    left_out += ["msgs_per_s"] * (BEHIND in figures)
    if not row.label.startswith(("rss", "startup")):
        left_out += ["broker.rss_mb", "broker.rss_anon_mb"]
    return {name: value for name, value in figures.items() if name not in left_out}


def cell(figures: Figures) -> str:
    """The result of one broker."""
    shown = (text.format(show(figures[it])) for it, (text, show) in CELL.items() if it in figures)
    star = "*" * any(figures.get(name, 0) > most for name, most in DISTURBING.items())
    behind = f"; BEHIND by {figures[BEHIND]:.0f} requests" if figures.get(BEHIND) else ""
    return ", ".join(shown) + star + behind


def first(figures: Figures, *names: str) -> float:
    """The first of these figures that is there, or 0."""
    return next((figures[name] for name in names if name in figures), 0)


def speed(figures: Figures) -> float:
    """The rate, or else the inverse of the latency, the time or the memory."""
    lower_is_better = "lat_us.p99 e2e_us.p99 first_batch_to_each_s metadata_s broker.rss_mb"
    rate = first(figures, "msgs_per_s", "connects_per_s")
    return rate or ratio(1, first(figures, *lower_is_better.split()))


def cost(figures: Figures) -> float:
    """The broker's CPU time per megabyte read, per request, per connection, or in all."""
    per_unit = "broker.cpu_us_per_mb", "broker.cpu_us_per_req", "broker_cpu_us_per_conn"
    return first(figures, *per_unit, "broker_cpu_s", "cpu_s")


def ratio(above: float, below: float) -> float:
    """The quotient, or 0 if a figure is missing."""
    return above / below if below else 0


def times(above: float, below: float) -> str:
    """A ratio, for a table."""
    return f"{digits(above / below)} {TIMES}" if above and below else NONE


def markdown(head: list[str], lines: list[list[str]]) -> str:
    """A table."""
    first_line, *others = (f"| {' | '.join(it)} |" for it in [head, *lines])
    return "\n".join([first_line, "|---" * len(head) + "|", *others])


@dataclass
class Page:
    """The results of one run of the matrix."""

    # The product and version of each broker, by name. The first is compared with the others.
    titles: dict[str, str]
    scale: Scale
    floors: Figures
    # The runs that count, of each broker and of the bare server.
    runs: dict[Row, dict[str, list[Figures]]]

    def medians(self, row: Row) -> dict[str, Figures]:
        """The figures of each side of a row."""
        return {name: relevant(row, median(runs)) for name, runs in self.runs[row].items()}

    def floor(self, row: Row, ours: Figures, bare: Figures) -> str:
        """The least CPU time that a row must cost, and how many times that Ottla spends."""
        if least := cost(bare):
            unit = f"{'connection' if 'connects_per_s' in bare else 'request'} (bare server)"
        elif row.floor == "append":
            size = "16kb_" * (ours["req_bytes"] < 100_000)
            steps = "receive_", f"append_{size}", f"crc_{size}"
            per_megabyte = sum(self.floors[f"{step}us_per_mb"] for step in steps)
            least, unit = per_megabyte * ours["req_bytes"] / 1e6, "request"
        elif row.floor == "round trip":
            least, unit = self.floors["round_trip_cpu_us"], "request"
        elif row.floor == "sendfile":
            least, unit = self.floors["sendfile_us_per_mb"], "MB"
        else:
            return NONE
        return f"{digits(least)} µs/{unit}, {times(cost(ours), least)} that"

    def table(self) -> str:
        """Each broker's results, and the first one's ratios to the others and to the floor."""
        own, *others = self.titles
        lines = []
        for row in self.runs:
            of = self.medians(row)
            line = [row.label, *(cell(of[name]) for name in self.titles)]
            for name in others:
                line += [times(speed(of[own]), speed(of[name]))]
                line += [times(cost(of[name]), cost(of[own]))]
            lines.append([*line, self.floor(row, of[own], of.get(FLOOR, {}))])
        ratios = [f"{what} to {name}" for name in others for what in ("speed", "CPU")]
        return markdown(["row", *self.titles, *ratios, "floor"], lines)

    def beside_bare(self) -> str:
        """The first broker beside the bare server."""
        own, lines = next(iter(self.titles)), []
        for row in self.runs:
            if FLOOR in (of := self.medians(row)):
                bare, ours = of[FLOOR], of[own]
                lines.append([row.label, cell(bare), cell(ours), times(cost(ours), cost(bare))])
        return markdown(["row", "bare server", own, f"CPU of {own}"], lines)

    def text(self, given: Namespace, charts: dict[str, str]) -> str:
        """The whole page. `charts` has the file of each title."""
        floors = (text.format(show(self.floors[name])) for name, (text, show) in FLOORS.items())
        images = "\n\n".join(f"![{title}]({file})" for title, file in charts.items())
        commands = "".join(
            f"{label:29} ottla bench {command}\n"
            for row in self.runs
            for label, command in ((row.label, row.command), ("  and beside it", row.background))
            if command
        )
        return f"""# {" beside ".join(self.titles.values())}

- Measured on {time.strftime("%F")}: {usage.machine()}; brokers and bench actors share it.
- Each row: {self.scale.seconds:g} s of load after {self.scale.warmup:g} s of warm-up, by turns.
  Rounds: {given.rounds}. Each figure is their median.
- Floors of the same run: {", ".join(floors)}.
- Repeat it with `{given.command}`; the raw lines are in [{given.name}.jsonl]({given.name}.jsonl).

## The table

{self.table()}

## What the kernel alone costs

The bare server in the rows that it can bear, by turns with the brokers, and how many times its
processor time the first broker spends.

{self.beside_bare()}
{READING}
## The plots

{images}

## What each row runs

Each is a command that can be typed, with `--pid PID` of the broker for its CPU and memory.

```text
{commands}```
"""
