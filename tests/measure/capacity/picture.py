"""Draws latency by rate as SVG: one chart for each load, with the same logarithmic latencies."""

import math
from html import escape

TEXT, FAINT, GRID = "#1f2328", "#6e7781", "#e4e7eb"
COLOURS = "#0b62c4", "#c2410c", "#1a7f37", "#8250df"
CELL_WIDTH, CELL_HEIGHT = 230, 260
LEFT, TOP, WIDTH, HEIGHT = 64, 40, 150, 150
"""The place of the axes in a cell."""
LEGEND_ENTRY_WIDTH = 145
SOLID = 'stroke-width="2"'
DASHED = 'stroke-dasharray="4 3"'
CENTRED = 'text-anchor="middle"'


def svg_line(points, style):
    return f'<polyline points="{" ".join(f"{x},{y}" for x, y in points)}" fill="none" {style}/>'


def svg_text(x, y, text, colour, style=""):
    return f'<text x="{x:g}" y="{y:g}" fill="{colour}" {style}>{escape(text)}</text>'


def draw(charts):
    """Return the picture, given the `Round` by load, by servers, and by the rate of its calls."""
    curves = [curve for chart in charts.values() for curve in chart.values()]
    rounds = [each for curve in curves for each in curve.values()]
    lowest = math.floor(math.log10(min(each.median_ms for each in rounds)))
    highest = math.floor(math.log10(max(each.p99_ms for each in rounds))) + 1
    colours = dict(zip(next(iter(charts.values())), COLOURS, strict=False))
    legend = {name: f'stroke="{colour}" {SOLID}' for name, colour in colours.items()}
    legend["median"] = f'stroke="{FAINT}" {SOLID}'
    legend["99th percentile"] = f'stroke="{FAINT}" {DASHED}'

    width = max(CELL_WIDTH * len(charts), LEFT + LEGEND_ENTRY_WIDTH * len(legend))
    frame = f'viewBox="0 0 {width} {CELL_HEIGHT}" width="{width}" height="{CELL_HEIGHT}"'
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {frame} font-family="sans-serif" font-size="12">',
        "<title>Latency by rate</title>",
        f'<rect width="{width}" height="{CELL_HEIGHT}" fill="#fff"/>',
    ]
    for place, (title, chart) in enumerate(charts.items()):
        parts.append(f'<g transform="translate({place * CELL_WIDTH} 0)">')
        parts += _chart(title, chart, colours, range(lowest, highest + 1))
        parts.append("</g>")
    for place, (name, style) in enumerate(legend.items()):
        x, y = LEFT + place * LEGEND_ENTRY_WIDTH, CELL_HEIGHT - 14
        parts += [svg_line([(x, y), (x + 22, y)], style), svg_text(x + 28, y + 4, name, TEXT)]
    return "\n".join([*parts, "</svg>\n"])


def _chart(title, curves, colours, powers_of_ten):
    rates = sorted({rate for curve in curves.values() for rate in curve})

    def x_of(rate):
        return round(LEFT + WIDTH * rate / rates[-1], 1)

    def y_of(latency_ms):
        below_top = powers_of_ten[-1] - math.log10(latency_ms)
        return round(TOP + HEIGHT * below_top / (len(powers_of_ten) - 1), 1)

    yield svg_text(LEFT, TOP - 16, title, TEXT, 'font-weight="bold"')
    for power in powers_of_ten:
        y = y_of(10**power)
        yield svg_line([(LEFT, y), (LEFT + WIDTH, y)], f'stroke="{GRID}"')
        yield svg_text(LEFT - 6, y + 4, f"{10**power:g} ms", FAINT, 'text-anchor="end"')
    for rate in rates:
        yield svg_text(x_of(rate), TOP + HEIGHT + 16, f"{rate:.0f}", FAINT, CENTRED)
    yield svg_text(LEFT + WIDTH / 2, TOP + HEIGHT + 31, "per second", FAINT, CENTRED)
    for name, curve in curves.items():
        medians = [(x_of(rate), y_of(each.median_ms)) for rate, each in curve.items()]
        slowest = [(x_of(rate), y_of(each.p99_ms)) for rate, each in curve.items()]
        yield svg_line(medians, f'stroke="{colours[name]}" {SOLID}')
        yield svg_line(slowest, f'stroke="{colours[name]}" {DASHED}')
