"""Row labels for the benchmark's tables. Pure.

Programs identify a figure in `--json` by its name, so released names cannot be reworded. Tables
show these labels instead. Each key is one colon-separated part of a name, with `{}` for a number.
"""

import re
from typing import Final

_NUMBER: Final = re.compile(r"\b\d+(?:[,.]\d+)*")
_LABELS: Final = {
    # --atomic, --disk, --tls and --compression
    "further sets of it": "later sets of the key",
    "LINEARIZABLE by QUORUM, p50": "median latency relative to QUORUM",
    "LINEARIZABLE by QUORUM, operations a second": "throughput relative to QUORUM",
    "the same by QUORUM where the client asks the owners": "throughput relative to direct QUORUM",
    "an increment of one counter by {} clients": "time per increment, {} clients on one counter",
    "throughput with disks by without": "throughput relative to no disk",
    "p50 with disks by without": "median latency relative to no disk",
    "CPU time of the longest step of a node with a disk": "longest step with a disk, CPU time",
    "bytes on the disk by bytes of keys and records": "journal size relative to the data",
    "restart without it": "restart with an empty disk",
    "until it is ready": "time until ready",
    "pulled from others": "data fetched from peers",
    "CPU time of the nodes, with TLS by without": "node CPU with TLS, relative to plain TCP",
    "CPU time of the nodes": "node CPU relative to no compression",
    "size on the wire": "size relative to no compression",
    # --elastic
    "table of {} nodes and {} partitions": "placement for {} nodes and {} partitions",
    "longest step of the table of {} nodes and {} partitions": "longest placement step, {} nodes",
    "requests at QUORUM that failed": "failed requests",
    "client p95, against before": "p95 latency relative to before",
    "deleted records that are back": "resurrected records",
    "bytes moved, of the least possible": "bytes moved, relative to the minimum",
    "farthest from a fair share of the records": "largest deviation from a fair share",
    "records moved a second": "records moved per second",
    # kpi and --resilience
    "p95 by that of the in-process baseline": "p95 relative to in-process",
    "p95 is under that through a coordinator by": "p95 reduction, sequential calls",
    "the same with {} gets in flight": "client-direct: p95 reduction, {} gets in flight",
    "hints of {} minutes are drained after": "time to replay {} minutes of hints",
    "hints of {} writes are drained after": "time to replay {} hints",
    "diverged copies are equal again after": "time to repair diverged replicas",
    "a killed node is routed around after": "time until requests avoid a killed node",
    "a killed node is called dead after": "time until a killed node is declared dead",
    "client p95 while a node stands still, against before": "relative p95 with a node paused",
    "client p95 while hints are replayed, against before": "relative p95 during hint replay",
    "QUORUM failures while a node stands still": "QUORUM failures with a node paused",
    "copies that the node still lacks": "records missing after the replay",
    "members called dead in {} s of it": "nodes declared dead in {} s of CPU starvation",
    "a node with {} records is ready again after": "time to recover {} records",
    "repair counters that moved in {} s": "repair counters that increased in {} s",
    "CPU time of the longest step of a node": "longest step, CPU time",
    "stale reads meanwhile": "stale reads",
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
    # --growth
    "CPU with {} nodes by {}": "CPU with {} nodes relative to {}",
    "CPU of all nodes for a key, µs": "Total node CPU per key, µs",
    "Frames that nodes receive for a call": "Frames received per call",
    "Thousand keys a second, if each node has a core that is half busy": (
        "Thousands of keys per second, at half a core per node"
    ),
    "frames that a node receives": "frames received per node",
    "kB that a node receives": "kB received per node",
    "CPU of the simulation for a node, ms": "simulation CPU per node, ms",
    "frames that it receives in a second": "frames received per second",
    "bytes that it receives in a second": "bytes received per second",
    "its share of the memory of the simulation, MB": "simulation memory per node, MB",
}


def label_of(name: str) -> str:
    """Return the text that tables show for a figure's name. Unlisted parts are unchanged."""
    parts = []
    for part in name.split(": "):
        label = _LABELS.get(_NUMBER.sub("{}", part))
        parts.append(label.format(*_NUMBER.findall(part)) if label else part)
    return ": ".join(parts)
