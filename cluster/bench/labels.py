"""Row labels for the benchmark's tables. Pure.

Programs identify a figure in `--json` by its name, so released names cannot be reworded. Tables
show these labels instead. Each key is one colon-separated part of a name, with `{}` for a number.
"""

import re
from typing import Final

_NUMBER: Final = re.compile(r"\b\d+(?:[,.]\d+)*")
_LABELS: Final = {
    # kpi
    "p95 by that of the in-process baseline": "p95 relative to in-process",
    "p95 is under that through a coordinator by": "p95 reduction, sequential calls",
    "the same with {} gets in flight": "client-direct: p95 reduction, {} gets in flight",
    "hints of {} minutes are drained after": "time to replay {} minutes of hints",
    "diverged copies are equal again after": "time to repair diverged replicas",
    "farthest from a fair share of the records": "largest deviation from a fair share",
    # --overload
    "successful calls at {} times the capacity, by the capacity": "goodput at {} times capacity",
    "back to normal after the burst": "recovery time after the burst",
    "running nodes declared dead beside the killed one": "running nodes declared dead after a kill",
    "four flood the node": "4 flooding clients",
    "{} flood the node": "{} flooding clients",
    "four ask for much and read nothing": "4 clients that read no replies",
    "{} open connections and say nothing": "{} silent connections",
    "{} strangers begin requests and never end them": "{} unfinished handshakes",
    "p95 of another client, by that before": "relative p95 of a quiet client",
    "the node has grown by": "memory growth",
    "memory of the node for an idle client with TLS": "memory per idle client with TLS",
    "memory of the node for an idle client without TLS": "memory per idle client without TLS",
}


def label_of(name: str) -> str:
    """Return the text that tables show for a figure's name. Unlisted parts are unchanged."""
    parts = []
    for part in name.split(": "):
        label = _LABELS.get(_NUMBER.sub("{}", part))
        parts.append(label.format(*_NUMBER.findall(part)) if label else part)
    return ": ".join(parts)
