"""The text that `hypercache top` shows, made by pure functions from the answers of the nodes.

The answers are those to the control topics `overview`, `queues`, `busiest_clients`, `hot_keys` and
`slow_requests`.
"""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

import attrs

from cluster.cli.commands.survey import progress_of, waiting_line
from cluster.cli.terminal.output import readable
from cluster.cli.terminal.tables import drawn
from cluster.client.control.answers import bytes_of
from cluster.core.reserved_keys import shown_name
from cluster.management.diagnosis.answers import ordered_keys_at
from cluster.parsing.values import size_text

SORTS: Final[Mapping[str, str]] = {
    "node": "id",
    "requests": "requests_per_s",
    "latency": "p99_s",
    "keys": "keys",
    "memory": "memory_bytes",
    "hints": "hints",
    "busy": "busy",
}
"""Ways to sort the nodes, each with its field in a row of the overview. The first letter of each is
the key to press."""
COLUMNS: Final = (
    *("node", "state", "requests/s", "p99", "keys", "memory", "hints", "safe to restart"),
)
LOAD_COLUMNS: Final = ("load", "busy", "CPU cores", "wait p99", "refused/s", "resident memory")
PIPED_COLUMNS: Final = (
    *("node", "state", "requests/s", "p99 s", "keys", "memory", "limit", "hints"),
    "safe to restart",
    *("busy", "CPU cores", "wait p99 s", "refused/s", "resident memory", "container limit"),
)
"""Columns for scripts, with plain numbers: each keeps its name and place in later releases."""
LINES_MAX: Final = 8
"""Most queues, clients, hot keys and slow requests on the page."""
CURVE_MS: Final = 600_000
"""Time span of the curves."""
CURVE_CHARS: Final = 60
"""Widest curve: ten seconds for each character."""
CURVE_ROOM: Final = 30
"""Characters for the text beside a curve."""
BARS: Final = "▁▂▃▄▅▆▇█"


@attrs.frozen
class View:
    """The answers of the nodes."""

    overview: Mapping[str, Any]
    hot_keys: Sequence[Mapping[str, Any]] = ()
    """The keys with the most requests at a single node, the hottest first."""
    slow_requests: Sequence[Mapping[str, Any]] = ()
    """The slowest requests of all nodes, each with its `node`."""
    queues: Sequence[Mapping[str, Any]] = ()
    gaps: Sequence[str] = ()
    """The queues of all ordered databases, the longest first, and why some may be missing."""
    busiest_clients: Sequence[Mapping[str, Any]] = ()
    """See `clients_of_all`."""

    def nodes(self, sort: str) -> list[Mapping[str, Any]]:
        """Return the rows of the nodes: by name, or the greatest first; silent ones last."""
        rows = sorted(self.overview["nodes"], key=lambda row: str(row["id"]))
        field = SORTS[sort]
        if field != "id":
            rows.sort(key=lambda row: -(row.get(field) or 0))
        return sorted(rows, key=lambda row: bool(row["error"]))


def piped_rows(view: View, sort: str) -> list[list[Any]]:
    """Return the cells of `PIPED_COLUMNS`."""
    fields = (
        *("requests_per_s", "p99_s", "keys", "memory_bytes", "memory_max", "hints"),
        "safe_to_restart",
        *("busy", "cpu_cores", "wait_p99_s", "shed_per_s", "resident_bytes", "container_bytes"),
    )
    return [[row["id"], _state(row), *map(row.get, fields)] for row in view.nodes(sort)]


def clients_of_all(bodies: Iterable[Any]) -> list[dict[str, Any]]:
    """Add up the answers to `busiest_clients`, the busiest client first.

    Each row has the `client`, its `requests_per_s` at all nodes, and the `node` that gets most.
    """
    rates: dict[str, dict[str, float]] = {}
    for body in bodies:
        for row in body["clients"]:
            rates.setdefault(row["client"], {})[body["node"]] = row["requests_per_s"]
    rows: list[dict[str, Any]] = [
        {
            "client": client,
            "requests_per_s": round(sum(by_node.values()), 2),
            "node": max(by_node, key=by_node.__getitem__),
        }
        for client, by_node in rates.items()
    ]
    return sorted(rows, key=lambda row: -row["requests_per_s"])


def page(view: View, sort: str, width: int | None = None) -> str:
    """Return the whole page for people."""
    overview = view.overview
    parts = [
        f"HyperCache {readable(overview['cluster'])}   {_clock(overview['at_ms'])}\n"
        + _totals(overview),
        _problems(overview["findings"]),
        _ring_change(overview["ring"]["change"]),
        drawn(COLUMNS, [_node_cells(row, overview) for row in view.nodes(sort)], width=width),
        _loads(view.nodes(sort), width),
        _clients(view, width),
        _queues(view, width),
        _curves(overview["history"], overview["at_ms"], width or CURVE_CHARS + CURVE_ROOM),
    ]
    if view.hot_keys:
        cells = [
            [
                _keys([row["key"]]),
                _rate(row["reads_per_s"]),
                _rate(row["writes_per_s"]),
            ]
            for row in view.hot_keys[:LINES_MAX]
        ]
        columns = ["hot keys", "reads/s", "writes/s"]
        parts.append(drawn(columns, cells, width=width))
    if view.slow_requests:
        cells = [_request_cells(row) for row in view.slow_requests[:LINES_MAX]]
        columns = ["slow requests", "took", "at", "node", "outcome", "keys"]
        parts.append(drawn(columns, cells, width=width))
    return "\n\n".join(filter(None, parts))


def _loads(rows: Sequence[Mapping[str, Any]], width: int | None) -> str:
    """Return the load of the nodes that answer."""
    cells = [
        [
            readable(row["id"]),
            _percent(row["busy"]),
            "-" if row["cpu_cores"] is None else f"{row['cpu_cores']:.2f}",
            _duration(row["wait_p99_s"]),
            _rate(row["shed_per_s"]),
            _memory(row["resident_bytes"], row["container_bytes"]),
        ]
        for row in rows
        if not row["error"]
    ]
    return drawn(LOAD_COLUMNS, cells, width=width) if cells else ""


def _clients(view: View, width: int | None) -> str:
    cells = [
        [readable(row["client"]), _rate(row["requests_per_s"]), readable(row["node"])]
        for row in view.busiest_clients[:LINES_MAX]
    ]
    columns = ["busiest clients", "requests/s, at all nodes", "most at"]
    return drawn(columns, cells, width=width) if cells else ""


def _queues(view: View, width: int | None) -> str:
    cells = [
        [
            _keys([row["key"]]),
            f"{row['length']:,}",
            f"{row['growth_per_s']:+,g}/s" if row["growth_per_s"] else "steady",
            f"{row['waiting']:,}",
            readable(row["leader"] or "none"),
        ]
        for row in view.queues[:LINES_MAX]
    ]
    columns = ["queues", "length", "trend", "waiting workers", "leader"]
    gaps = [f"queues may be missing: {readable(each)}" for each in view.gaps[:1]]
    return "\n".join([drawn(columns, cells, width=width), *gaps] if cells else gaps)


def _totals(overview: Mapping[str, Any]) -> str:
    """Return the figures of the whole cluster in one line.

    Of the newest step, some nodes may not have sent their part yet, so the one before counts.
    """
    latest = overview["history"][-2:]
    if not latest:
        return "no data yet: wait a few seconds"
    now = latest[0]
    ratio = "-" if now["hit_ratio"] is None else f"{100 * now['hit_ratio']:.1f} %"
    return "   ".join(
        (
            f"requests {_rate(now['requests_per_s'])}/s",
            f"failed {_rate(now['failures_per_s'])}/s",
            f"hits {ratio}",
            f"call p50 {_duration(now['call_p50_s'])}",
            f"p99 {_duration(now['call_p99_s'])}",
            f"replica p99 {_duration(now['replica_p99_s'])}",
            f"memory {size_text(now['memory_bytes'])}",
            f"evicted {_rate(now['evicted_per_s'])}/s",
            f"hints {now['hints']}",
        )
    )


def _problems(findings: Sequence[Mapping[str, str]]) -> str:
    """Return the problems that `hypercache doctor` would report."""
    problems = [each for each in findings if each["word"] != "ok"]
    places = {each["check"]: at for at, each in enumerate(problems)}
    groups: dict[int, list[Mapping[str, str]]] = {}
    for at, each in enumerate(problems):
        groups.setdefault(places.get(each["caused_by"], at), []).append(each)
    lines = []
    for group in groups.values():
        root, *consequences = sorted(group, key=lambda each: bool(each["caused_by"]))
        headline = readable(root["headline"])
        lines.append(f"{group[0]['word']}  {headline}: {readable(root['seen'])}")
        lines.append(f"       {root['advice']}")
        lines += [f"       likely consequence: {readable(x['headline'])}" for x in consequences]
    return "\n".join(lines)


def _ring_change(change: Mapping[str, Any] | None) -> str:
    """Return how far the current ring change is."""
    if change is None:
        return ""
    total, to_go = progress_of(change)
    text = readable(change["text"])
    progress = f"ring change: {text}, {total - to_go:,} of {total:,} replicas are complete"
    return "\n".join(filter(None, (progress, readable(waiting_line(change)))))


def _curves(history: Sequence[Mapping[str, Any]], now_ms: int, width: int) -> str:
    """Return the last ten minutes of all nodes together, one line for each figure."""
    chars = max(1, min(CURVE_CHARS, width - CURVE_ROOM))
    lines = []
    for name, field, text in CURVES:
        highest: dict[int, float] = {}  # by character, counted from the right
        for sample in history:
            at = max(0, now_ms - sample["at_ms"]) * chars // CURVE_MS
            if (value := sample[field]) is not None and at < chars:
                highest[at] = max(value, highest.get(at, 0))
        if highest:
            top = max(highest.values())
            bars = "".join(_bar(highest.get(at), top) for at in reversed(range(chars)))
            lines.append(f"{name:<10}  {bars}  up to {text(top)}")
    return "\n".join(["last ten minutes", *lines]) if lines else ""


def _bar(value: float | None, top: float) -> str:
    """Return the character whose height shows a value on a scale up to `top`."""
    if value is None:
        return " "
    height = round((len(BARS) - 1) * value / top) if top else 0
    return BARS[height]


def _node_cells(row: Mapping[str, Any], overview: Mapping[str, Any]) -> list[str]:
    if row["error"]:
        return [readable(row["id"]), _state(row), *["-"] * (len(COLUMNS) - 2)]
    databases, logs = overview.get("databases", ()), overview.get("logs", ())
    keys = row["keys"] + ordered_keys_at(row["id"], databases, logs)
    return [
        readable(row["id"]),
        _state(row),
        _rate(row["requests_per_s"]),
        _duration(row["p99_s"]),
        f"{keys:,}",
        _memory(row["memory_bytes"], row["memory_max"]),
        "-" if row["hints"] is None else f"{row['hints']:,}",
        "yes" if row["safe_to_restart"] else "no",
    ]


def _state(row: Mapping[str, Any]) -> str:
    if row["error"]:
        return f"silent: {readable(row['error'])}"
    return "ready" if row["ready"] else readable(row["reason"])


def _request_cells(row: Mapping[str, Any]) -> list[str]:
    keys = _keys(row["keys"])
    more = row["key_count"] - len(row["keys"])
    return [
        f"{row['op']} {row['level']}".rstrip(),
        _duration(row["took_s"]),
        _clock(row["at_ms"]),
        readable(row["node"]),
        row["outcome"],
        f"{keys} and {more:,} more" if more else keys,
    ]


def _keys(shown: Sequence[Any]) -> str:
    return " ".join(readable(shown_name(bytes_of(key))) for key in shown)


def _memory(used_bytes: int | None, limit_bytes: int | None) -> str:
    if used_bytes is None:
        return "-"
    used = size_text(used_bytes)
    return f"{used} of {size_text(limit_bytes)}" if limit_bytes else used


def _percent(share: float | None) -> str:
    return "-" if share is None else f"{100 * share:.0f} %"


def _rate(per_s: float | None) -> str:
    if per_s is None:
        return "-"
    return f"{per_s:,.0f}" if per_s >= 10 or not per_s else f"{per_s:.1f}"  # noqa: PLR2004 - two digits


def _duration(seconds: float | None) -> str:
    if seconds is None:
        return "-"
    return f"{seconds:.1f} s" if seconds >= 1 else f"{seconds * 1000:.1f} ms"


def _clock(at_ms: int) -> str:
    return time.strftime("%H:%M:%S", time.localtime(at_ms / 1000))


CURVES: Final[Sequence[tuple[str, str, Callable[[Any], str]]]] = (
    ("requests/s", "requests_per_s", _rate),
    ("call p99", "call_p99_s", _duration),
    ("busy", "busy", _percent),
    ("refused/s", "shed_per_s", _rate),
    ("memory", "memory_bytes", size_text),
    ("evicted/s", "evicted_per_s", _rate),
    ("hints", "hints", _rate),
)
"""The figures that are shown as curves: name, field of a sample, and how to write a value."""
