"""The bar charts of the matrix. They follow the viewer's light or dark theme."""

import statistics
import time
from collections.abc import Callable, Iterable
from html import escape
from typing import NamedTuple

from .matrix_page import TIMES, Page, count, digits, microseconds

# The colours of the background, text, notes, lines and series.
STYLE = """\
.bg{fill:#fff;stroke:#d1d9e0}.t{fill:#1f2328}.n{fill:#59636e}.g{stroke:#d1d9e0}\
.c0{color:#0969da}.c1{color:#bc6a00}.c2{color:#1a7f37}.c3{color:#8250df}.c4{color:#cf222e}\
.c5{color:#59636e}
@media(prefers-color-scheme:dark){\
.bg{fill:#0d1117;stroke:#3d444d}.t{fill:#f0f6fc}.n{fill:#9198a1}.g{stroke:#3d444d}\
.c0{color:#4493f8}.c1{color:#db8d1f}.c2{color:#3fb950}.c3{color:#ab7df8}.c4{color:#f85149}\
.c5{color:#9198a1}}"""
COLOURS = 6
# In pixels.
WIDTH, LEFT, TOP, LONGEST_BAR, BAR_HEIGHT = 760, 230, 84, 320, 14

MESSAGES, PRODUCE_P99, DELIVERY_P99 = "msgs_per_s", "lat_us.p99", "e2e_us.p99"
MESSAGE_COST, MEGABYTE_COST = "broker.cpu_us_per_msg", "broker.cpu_us_per_mb"
NOTATION: dict[str, Callable[[float], str]] = {
    MESSAGES: lambda it: f"{count(it)}/s",
    MESSAGE_COST: lambda it: f"{digits(it)} µs",
    MEGABYTE_COST: lambda it: f"{count(it)} µs",
    PRODUCE_P99: microseconds,
    DELIVERY_P99: microseconds,
}


class Group(NamedTuple):
    """A bar for each broker: one figure of the row `label`."""

    caption: str
    label: str
    figure: str


class Chart(NamedTuple):
    """A drawn chart."""

    file: str
    title: str
    svg: str


def of_page(page: Page, name: str) -> list[Chart]:
    """The charts with all rows that were run."""

    def chart(kind: str, title: str, figure: str, *prefixes: str) -> list[Chart]:
        labels = (row.label for row in page.runs if row.label.startswith(prefixes))
        return draw(page, f"{name}-{kind}.svg", title, (Group(it, it, figure) for it in labels))

    writes, shorter = ("produce", "single", "rate"), "(shorter is better)"
    unlimited = "produce", "single", "consume"
    return [
        *chart("throughput", "Messages a second (longer is better)", MESSAGES, *unlimited),
        *chart("cpu", f"Broker CPU a message produced {shorter}", MESSAGE_COST, *writes),
        *chart("p99", f"p99 latency of a produce request {shorter}", PRODUCE_P99, *writes),
        *chart("read", f"Broker CPU a megabyte read {shorter}", MEGABYTE_COST, "consume"),
    ]


def of_manual(page: Page) -> list[Chart]:
    """The three charts of the manual."""
    loads = {
        "100 B, 150 a request": "produce-100Bx150-p16-acks1",
        "1 KB, 16 a request": "produce-1KBx16-p16-acks1",
        f"one a request, 64 clients {TIMES} 10": "single-100B-64conn-pipelined",
        f"one a request, 64 clients {TIMES} 1": "single-100B-64conn-sync",
        "1 KB read, 1 client": "consume-1KBx16-p1-1conn",
    }
    rates, costs = ([Group(*it, of) for it in loads.items()] for of in (MESSAGES, MESSAGE_COST))
    latencies = [
        Group("produce to delivery, 1,000/s", "tail-1000-per-s", DELIVERY_P99),
        Group("produce at 20 MB/s, 1 KB", "rate-20MBs-1KBx16-p16", PRODUCE_P99),
        Group(f"produce, 64 clients {TIMES} 1", "single-100B-64conn-sync", PRODUCE_P99),
    ]
    return [
        *draw(page, "throughput.svg", "Messages a second (longer is better)", rates),
        *draw(page, "cpu.svg", "Broker CPU a message (shorter is better)", costs),
        *draw(page, "latency.svg", "p99 latency (shorter is better)", latencies),
    ]


def text(x: float, y: float, words: str, anchor: str = "start", kind: str = "t") -> str:
    """An SVG text."""
    place = f'x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}"'
    return f'<text {place} class="{kind}">{escape(words)}</text>'


def bar(x: float, y: float, width: float, series: int) -> str:
    """An SVG rectangle in the colour of a series."""
    place = f'x="{x:.1f}" y="{y:.1f}" width="{width:.1f}" height="12.0"'
    return f'<rect {place} class="c{series % COLOURS}" fill="currentColor"/>'


def draw(page: Page, file: str, title: str, groups: Iterable[Group]) -> list[Chart]:
    """A chart of medians and ranges, unless none of its rows was run. Each has its own scale."""
    runs = {row.label: sides for row, sides in page.runs.items()}
    shown = [it for it in groups if it.label in runs]
    pitch = BAR_HEIGHT * len(page.titles) + 12
    height = TOP + pitch * len(shown) + 8
    note = f"{', '.join(page.titles.values())}; {time.strftime('%F')}; each row has its own scale"
    root = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}"'
        f' viewBox="0 0 {WIDTH} {height}" role="img" font-family="sans-serif" font-size="12">'
    )
    parts = [
        root,
        f"<title>{escape(title)}</title>",
        f"<style>{STYLE}</style>",
        f'<rect x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="6" class="bg"/>',
        f'<text x="16" y="24" font-size="15" font-weight="bold" class="t">{escape(title)}</text>',
        text(16, 43, note, kind="n"),
    ]
    for series, name in enumerate(page.titles):
        x = LEFT + 150 * series
        parts += [bar(x, 56, 12, series), text(x + 18, 66, name)]
    ends = f'x1="{LEFT:.1f}" y1="{TOP - 4:.1f}" x2="{LEFT:.1f}" y2="{height - 12:.1f}"'
    parts.append(f'<line {ends} class="g"/>')
    for index, (caption, label, figure) in enumerate(shown):
        top, show = TOP + pitch * index, NOTATION[figure]
        parts.append(text(LEFT - 10, top + BAR_HEIGHT * len(page.titles) / 2 + 3, caption, "end"))
        values = [[it.get(figure, 0) for it in runs[label][name]] for name in page.titles]
        longest = max(map(statistics.median, values)) or 1
        for series, own in enumerate(values):
            middle, y = statistics.median(own), top + BAR_HEIGHT * series
            width = max(LONGEST_BAR * middle / longest, 1)
            spread = f" ({show(min(own))} to {show(max(own))})" * (min(own) < max(own))
            parts.append(bar(LEFT, y, width, series))
            parts.append(text(LEFT + width + 5, y + 10.5, show(middle) + spread))
    return [Chart(file, title, "\n".join([*parts, "</svg>\n"]))] if shown else []
