"""Draws the CPU time of real clusters as SVG: one small chart for each load. Pure.

All charts have the same two logarithmic axes: the nodes, and the cost relative to the smallest
cluster. On the diagonal the cost grows as fast as the cluster.
"""

import math
from collections.abc import Mapping, Sequence
from html import escape
from typing import Final

from cluster.bench.findings import Curve
from cluster.bench.growth.curves import CPU, IDLE, LOADS, OURS, REDIS

COLUMNS: Final = 4
CELL_WIDTH, CELL_HEIGHT = 230, 220
LEFT, TOP, WIDTH, HEIGHT = 44, 40, 160, 140
"""The place of the axes in a cell."""

COLOURS: Final = {OURS: "#0b62c4", REDIS: "#c2410c"}
TEXT, FAINT, GRID = "#1f2328", "#6e7781", "#e4e7eb"
IDLE_TITLE: Final = "an idle node"
DIAGONAL: Final = f'stroke="{FAINT}" stroke-dasharray="4 4"'


def draw(curves: Sequence[Curve]) -> str:
    """Return the picture of curves that have at least two sizes."""
    ratios = {(curve.table, curve.name): curve.ratios for curve in curves if curve.is_relative}
    charts = {
        load.name: {
            OURS: ratios[CPU, load.name],
            REDIS: ratios.get((CPU, load.in_redis_cluster), {}),
        }
        for load in LOADS
    }
    charts[IDLE_TITLE] = {name: ratios.get((IDLE, name), {}) for name in COLOURS}
    sizes = list(curves[0].values)
    all_ratios = [ratio for by_size in ratios.values() for ratio in by_size.values()]
    axes = _Axes(sizes, all_ratios)
    cells = [axes.chart(title, lines) for title, lines in charts.items()]
    cells.append(_legend(axes.sizes[0], has_redis=(IDLE, REDIS) in ratios))
    width, height = COLUMNS * CELL_WIDTH, math.ceil(len(cells) / COLUMNS) * CELL_HEIGHT
    frame = f'viewBox="0 0 {width} {height}" width="{width}" height="{height}"'
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {frame} font-family="sans-serif" font-size="12">',
        "<title>CPU time by the number of nodes</title>",
        f'<rect width="{width}" height="{height}" fill="#fff"/>',
    ]
    for number, cell in enumerate(cells):
        row, column = divmod(number, COLUMNS)
        lines += [
            f'<g transform="translate({column * CELL_WIDTH} {row * CELL_HEIGHT})">',
            *cell,
            "</g>",
        ]
    return "\n".join([*lines, "</svg>\n"])


class _Axes:
    """Axes that have room for these sizes and ratios, and for the diagonal."""

    def __init__(self, sizes: Sequence[int], ratios: Sequence[float]) -> None:
        self.sizes: Final = sizes
        self._growth: Final = sizes[-1] / sizes[0]
        self._lowest_power: Final = min(-1, math.floor(math.log2(min(ratios))))
        self._highest_power: Final = math.ceil(math.log2(max(*ratios, self._growth)))

    def _x(self, size: int) -> float:
        return round(LEFT + WIDTH * math.log(size / self.sizes[0], self._growth), 1)

    def _y(self, ratio: float) -> float:
        powers = self._highest_power - self._lowest_power
        return round(TOP + HEIGHT * (self._highest_power - math.log2(ratio)) / powers, 1)

    def chart(self, title: str, lines: Mapping[str, Mapping[int, float]]) -> list[str]:
        """Return the elements of one chart."""
        right, bottom = LEFT + WIDTH, TOP + HEIGHT
        parts = [svg_text(LEFT, TOP - 16, title, TEXT, 'font-weight="bold"')]
        for ratio in (2.0**power for power in range(self._lowest_power, self._highest_power + 1)):
            y = self._y(ratio)
            parts.append(svg_line([(LEFT, y), (right, y)], f'stroke="{GRID}"'))
            parts.append(svg_text(LEFT - 8, y + 4, f"{ratio:g}\u00d7", FAINT, 'text-anchor="end"'))
        middle = 'text-anchor="middle"'
        parts += [
            svg_text(self._x(size), bottom + 16, str(size), FAINT, middle) for size in self.sizes
        ]
        parts.append(svg_text(LEFT + WIDTH / 2, bottom + 31, "nodes", FAINT, middle))
        if title != IDLE_TITLE:
            parts.append(svg_line([(LEFT, self._y(1)), (right, self._y(self._growth))], DIAGONAL))
        for name, ratios in reversed([*lines.items()]):
            points = [(self._x(size), self._y(ratio)) for size, ratio in ratios.items()]
            if points:
                parts += _curve(points, name)
        return parts


def _legend(base: int, *, has_redis: bool) -> list[str]:
    left = LEFT - 24
    line_end = left + 26
    label_x = left + 36
    parts = [
        svg_text(left, TOP - 16, "Total node CPU per key,", TEXT),
        svg_text(left, TOP, "or CPU of one idle node,", TEXT),
        svg_text(left, TOP + 16, f"relative to {base} nodes", TEXT),
    ]
    y = TOP + 44
    for name in COLOURS if has_redis else [OURS]:
        parts += _curve([(left, y), (line_end, y)], name)
        parts.append(svg_text(label_x, y + 4, name, TEXT))
        y += 24
    return [
        *parts,
        svg_line([(left, y), (line_end, y)], DIAGONAL),
        svg_text(label_x, y + 4, "below this line, more", TEXT),
        svg_text(label_x, y + 20, "nodes serve more keys", TEXT),
    ]


def _curve(points: Sequence[tuple[float, float]], name: str) -> list[str]:
    colour = COLOURS[name]
    dots = [f'<circle cx="{x}" cy="{y}" r="3" fill="{colour}"/>' for x, y in points]
    return [svg_line(points, f'stroke="{colour}" stroke-width="2"'), *dots]


def svg_line(points: Sequence[tuple[float, float]], style: str) -> str:
    """Return a line through some points."""
    return f'<polyline points="{" ".join(f"{x},{y}" for x, y in points)}" fill="none" {style}/>'


def svg_text(x: float, y: float, text: str, colour: str, style: str = "") -> str:
    """Return a text at a point."""
    return f'<text x="{x:g}" y="{y:g}" fill="{colour}" {style}>{escape(text)}</text>'
