"""Keeps links to renamed sections working, by giving each section its released anchor as well.

A link to a section that was removed, or moved to another page, opens the top of its page.
"""

from fnmatch import fnmatchcase

from docutils import nodes
from sphinx.application import Sphinx
from sphinx.util import logging

MOVED_MEASUREMENTS = (
    "the-cost-of-polling", "staleness-under-faults", "memory-of-small-collections",
    "applications-of-redis", "larger-data", "latency-and-throughput", "atomic-operations",
    "cached-functions", "near-cache", "options", "failures", "one-hot-key", "overload",
    "ring-changes", "placement", "memory", "memory-under-a-steady-load", "eviction", "disk",
    "cluster-size", "up-to-256-nodes-simulated",
)  # fmt: skip
RENAMED = {
    "CONTRIBUTING": {"beside-an-earlier-commit": "compare-with-an-earlier-commit"},
    "SECURITY": {"what-counts": "scope"},
    "docs/alerts/HyperCache*": {"do": "resolution"},
    "docs/benchmarks": {
        "beside-redis-etcd-and-pysyncobj": "compared-with-redis-etcd-and-pysyncobj",
        "from-a-thousand-to-a-million-keys": "ordered-databases",
        **dict.fromkeys(MOVED_MEASUREMENTS, "other-measurements"),
    },
    "docs/cached-functions": {"what-a-function-may-return": "return-values"},
    "docs/internals/checkers": {"usefulness": "availability"},
    "docs/chaos/illnesses": {"what-a-cell-plays": "how-a-cell-runs"},
    "docs/chaos/reports": {
        "reads-and-writes": "reads-writes-and-locks",
        "locks-and-rate-limits": "reads-writes-and-locks",
        "losses-that-are-no-violation": "permitted-losses",
    },
    "docs/guarantees": {"what-the-table-does-not-promise": "caveats"},
    "docs/internals/actors": {
        **{f"fakeref-{each}": "fakeref" for each in ("ask", "hand-over", "offer", "tell")},
        "fakeref-tell-control": "fakeref",
        "fakereply-fail": "fakereply",
        "fakereply-send": "fakereply",
    },
    "docs/is-it-for-me": {"beside-redis-and-etcd": "compared-with-redis-and-etcd"},
    "docs/operating/containers": {
        "access-control-and-an-address-for-redis-clients": "access-control-and-redis-clients",
        "restarts-and-failures-of-pods": "pod-restarts-and-failures",
    },
    "docs/operating/deploy": {"may-nodes-span-regions": "multi-region-clusters"},
    "docs/operating/sizing": {
        "load-of-an-ordered-database": "throughput",
        "memory-of-an-ordered-database": "memory-use",
        "disk-writes-of-an-ordered-database": "disk-writes",
    },
    "docs/operating/upgrading": {"from-0-5-0": "older-releases", "by-a-backup": "from-a-backup"},
    "docs/protocol/quorum-rules": {"other-levels-and-earlier-releases": "other-levels"},
    "docs/redis": {"moving-a-program": "migrating-an-application"},
    "docs/reference/access": {"warnings-about-unprotected-nodes": "exposed-nodes"},
    "docs/reference/client": {
        "level-one-on-a-key-of-atomic-operations": "mixing-level-one-with-atomic-operations"
    },
    "docs/reference/commands": {
        "flags-url-and-variables": "connecting-to-a-cluster",
        "the-checks-of-the-doctor": "checks",
    },
    "docs/reference/exports": {"importing-beside-working-clients": "importing-into-a-live-cluster"},
    "docs/reference/http": {
        "headers-of-answers": "response-headers",
        "list-of-keys": "listing-keys",
        "answers-of-monitoring-and-control": "monitoring-and-control",
        "breaking-a-node-on-purpose": "fault-injection",
    },
    "docs/reference/limits": {"who-makes-room": "reclaiming-slots-and-memory"},
    "docs/reference/options": {
        "clients-of-redis": "redis-clients",
        "replicas-and-their-placement": "replica-placement",
    },
    "docs/reference/redis": {
        "turning-events-on": "enabling-events",
        "what-subscribers-can-rely-on": "delivery-guarantees",
        "when-readonly-still-asks-a-majority": "faster-reads-with-readonly",
    },
    "docs/three-nodes": {"stop-a-node-and-start-it-again": "stop-and-restart-a-node"},
    "docs/tutorial": {
        "break-it-harder": "simulate-more-failures",
        "where-to-go-next": "next-steps",
    },
}
"""For each pattern of page names, the current anchor of each released one."""


def _add_anchors(app: Sphinx, document: nodes.document) -> None:
    page = app.env.docname
    for pattern, anchors in RENAMED.items():
        if not fnmatchcase(page, pattern):
            continue
        for old, new in anchors.items():
            if new in document.ids:
                document.ids[new]["ids"].append(old)
            else:
                logging.getLogger(__name__).warning(
                    "old_anchors.py maps #%s to #%s, which does not exist", old, new, location=page
                )


def setup(app: Sphinx) -> dict[str, bool]:
    """Register this extension."""
    app.connect("doctree-read", _add_anchors)
    return {"parallel_read_safe": True}
