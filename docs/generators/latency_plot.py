"""Draws the latency curves as SVG. Unlike a plotting library, it gives the same bytes on every machine."""

import math
from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from operator import attrgetter

from docs.generators.figures import Point

_COLORS = ("#2f81f7", "#d9730d", "#a371f7", "#cf4a6a", "#2da44e", "#1b9aaa", "#8b6f47")
_INK = "#7d8590"
"""Readable on both white and black."""
_WIDTH, _HEIGHT, _PANEL_WIDTH = 880, 400, 330
_LEFTS = {"p50": 85, "p99": 525}
_TOP, _BOTTOM = 70, 345


def draw_latency(points: Sequence[Point]) -> str:
    """Return a panel for each percentile, with logarithmic axes."""
    targets = dict.fromkeys(point.target for point in points)
    colors = {target: _COLORS[number % len(_COLORS)] for number, target in enumerate(targets)}
    elements = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{_WIDTH}" height="{_HEIGHT}" viewBox="0 0 {_WIDTH} {_HEIGHT}"'
        f' font-family="sans-serif" font-size="13" fill="{_INK}">',
        f'<text x="{_WIDTH // 2}" y="20" text-anchor="middle">',
        *(f'<tspan dx="14" fill="{color}">● {target}</tspan>' for target, color in colors.items()),
        '<tspan dx="14">○ overloaded</tspan></text>',
        *(element for percentile in _LEFTS for element in _draw_panel(points, percentile, colors)),
        "</svg>",
    ]
    return "\n".join(elements) + "\n"


def _draw_panel(points: Sequence[Point], percentile: str, colors: dict[str, str]) -> Iterator[str]:
    left, read = _LEFTS[percentile], attrgetter(percentile)
    rates = sorted({point.rate for point in points})
    lowest = math.floor(math.log10(min(point.p50 for point in points)))
    highest = math.floor(math.log10(max(point.p99 for point in points))) + 1
    x = _scale(rates[0] / 1.2, rates[-1] * 1.2, left, left + _PANEL_WIDTH)
    y = _scale(10.0**lowest, 10.0**highest, _BOTTOM, _TOP)
    middle = left + _PANEL_WIDTH // 2
    yield f'<text x="{middle}" y="{_TOP - 16}" text-anchor="middle">Order to first report, {percentile}</text>'
    yield f'<text x="{middle}" y="{_BOTTOM + 42}" text-anchor="middle">thousand orders per second</text>'
    for ms in (10.0**power for power in range(lowest, highest + 1)):
        yield f'<path d="M{left} {y(ms)}h{_PANEL_WIDTH}" stroke="{_INK}" opacity="0.3"/>'
        yield f'<text x="{left - 6}" y="{y(ms) + 4}" text-anchor="end">{ms:,g} ms</text>'
    for rate in rates:
        yield f'<path d="M{x(rate)} {_TOP}V{_BOTTOM}" stroke="{_INK}" opacity="0.3"/>'
        yield f'<text x="{x(rate)}" y="{_BOTTOM + 20}" text-anchor="middle">{rate / 1000:g}</text>'
    for target, color in colors.items():
        curve = sorted((point for point in points if point.target == target), key=attrgetter("rate"))
        for start, end in pairwise(curve):
            line = f"M{x(start.rate)} {y(read(start))}L{x(end.rate)} {y(read(end))}"
            dashes = ' stroke-dasharray="3"' if end.overloaded else ""
            yield f'<path d="{line}" stroke="{color}" stroke-width="1.5"{dashes}/>'
        for point in curve:
            fill = "none" if point.overloaded else color
            yield f'<circle cx="{x(point.rate)}" cy="{y(read(point))}" r="4" stroke="{color}" fill="{fill}"/>'


def _scale(low: float, high: float, first_pixel: int, last_pixel: int) -> Callable[[float], int]:
    return lambda value: round(first_pixel + (last_pixel - first_pixel) * math.log(value / low, high / low))
