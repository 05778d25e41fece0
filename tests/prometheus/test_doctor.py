"""The doctor finds the fault of each alert, with the check that the page of the alert names.

When an alert comes, `hypercache doctor` is the first thing to run.
"""

import re

import attrs
import pytest

from cluster.core.log.entries import Position
from cluster.core.log.reports import LogState
from cluster.core.telemetry.incidents import Incident
from cluster.management.diagnosis.checks import diagnose
from cluster.redis.ordered.log_reports import log_body
from tests.cli.commands.test_doctor import NO_RING, without_third
from tests.management.diagnosis.test_data_checks import MIB, disk_with, seen_by, timers
from tests.management.diagnosis.test_load_checks import in_container, loaded, minutes, with_samples
from tests.prometheus.faults import FAULTS
from tests.prometheus.test_files import PAGES

FULL = {"memory_bytes": 99 * MIB, "memory_max": 100 * MIB}
STUCK = {"actor": "peers", "problem": "stuck", "mailbox": 7, "oldest_s": 9, "last_crash": None}
OTHER_RING = {"epoch": 1, "digest": "22ff00ff00ff00ff", "phase": "stable"}
LOG = LogState(
    database=16, leader="n1", term=1, position=Position(1, 1), owners=("n1",), members=("n1",),
    memory_bytes=1, is_caught_up=True, disk_failure="", is_refused=False, is_halted=False, lags=(),
)  # fmt: skip
DIFFERENCE = {"labels": {"database": "16", "owner": "n2"}, "value": 900}


def counted(metrics, **fields):
    """Return the answers of a cluster in which n1 reports these metrics."""
    return seen_by("n1", metrics=metrics.items(), **fields)


def with_log(state, metrics):
    """Return the answers of a cluster in which n1 holds an ordered database."""
    survey = counted(metrics, logs=[log_body(state)])
    return attrs.evolve(survey, databases=attrs.evolve(survey.statuses[0], body={"databases": []}))


def with_incident(kind):
    """Return the answers of a cluster in which n1 has seen an incident."""
    failure = {"labels": {"reason": "contention"}, "value": 990}
    survey = counted({"client_failure_timestamp_seconds": failure} if "lock" in kind else {})
    return attrs.evolve(survey, incidents={"n1": [attrs.asdict(Incident(kind, "something"))]})


SEEN = {
    "HyperCacheKeysUnavailable": seen_by("n1", partitions_without_quorum=341),
    "HyperCacheRequestsFail": counted(
        {"quorum_failures_total": {"labels": {"op": "get"}, "value": 20}, "operations_total": 1000}
    ),
    "HyperCacheOverloaded": with_samples(minutes(1, shed=50)),
    "HyperCacheDataLoss": seen_by("n1", loss={"partitions": 12, "from_ms": 0, "until_ms": 960_000}),
    "HyperCacheWritesRefused": counted({"full_refusals_total": 100}, **FULL),
    "HyperCacheNodeDown": without_third(),
    "HyperCacheNodeGone": without_third(),
    "HyperCacheRingConflict": seen_by("n1", ring=OTHER_RING),
    "HyperCacheDiskBehind": counted({"journal_bytes": 1, "journal_behind_seconds": 40}),
    "HyperCacheDatabaseHalted": with_log(attrs.evolve(LOG, is_halted=True), {}),
    "HyperCacheRowsDiffer": with_log(LOG, {"ordered_difference_timestamp_seconds": DIFFERENCE}),
    "HyperCacheQueueStalled": with_incident("stalled_queue"),
    "HyperCacheQueueFlushed": with_incident("flushed_queue"),
    "HyperCacheLockTimeouts": with_incident("lock_timeout"),
    "HyperCacheLongScript": with_incident("long_script"),
    "HyperCacheNoRing": seen_by("n1", ring=NO_RING, ready=False, reason="no ring yet"),
    "HyperCacheCopiesStuck": seen_by("n1", warming=3, ready=False, reason="recovering 3 of 9"),
    "HyperCacheLinkDown": seen_by("n1", "alive alive unreachable"),
    "HyperCacheActorUnhealthy": seen_by("n1", node="n1", actor_problems=[STUCK]),
    "HyperCacheNodeSlow": attrs.evolve(
        counted({"loop_lag_seconds": timers(*[0.08] * 20)}),
        samples={"n1": minutes(1, busy=0.7, cpu_s=3.5)},
    ),
    "HyperCacheNoHeadroom": loaded(0.9, 0.33, 0.33),
    "HyperCacheContainerFull": in_container(425),
    "HyperCacheDiskFilling": seen_by("n1", disk=disk_with(81)),
    "HyperCacheNodeSuspected": counted({"refutations_total": 20}),
    "HyperCacheHintsStuck": counted({"hints_oldest_age_seconds": 1000}),
    "HyperCacheCopiesNotCompared": counted({"repair_gap_seconds": 700}),
    "HyperCacheEvictions": counted({"evicted_total": 36}, **FULL),
    "HyperCacheStateGrows": seen_by(
        "n1", protected_bytes=51, protected_bytes_max=100, largest_state=None
    ),
    "HyperCacheConnectionsFull": counted(
        {
            "connections": {"labels": {"kind": "client"}, "value": 95},
            "connections_max": {"labels": {"kind": "client"}, "value": 100},
        }
    ),
    "HyperCacheClockOff": seen_by("n1", wall_ms=1_000_400),
    "HyperCacheCertificateExpires": counted(
        {"certificate_expiry_timestamp_seconds": 1000 + 5 * 86_400}
    ),
    "HyperCacheUnprotected": seen_by("n1", open="everybody may do everything"),
    "HyperCacheBackupMissing": counted(
        {"backup_max_age_seconds": 600, "backup_timestamp_seconds": 399}
    ),
}
"""The answers of the nodes during the fault of each alert."""
WITH_NODES = [alert for alert in FAULTS if alert != "HyperCacheClusterGone"]
"""The alerts during whose faults the doctor reaches a node."""


@pytest.mark.parametrize("alert", WITH_NODES)
def test_the_doctor_finds_what_the_alert_is_about(alert):
    page = (PAGES / f"{alert}.md").read_text()
    [check] = re.findall(r"Doctor check: `(.*)`", page)
    assert check in {each.check for each in diagnose(SEEN[alert]) if each.word != "ok"}


@pytest.mark.parametrize("alert", WITH_NODES)
def test_no_fault_has_the_headline_of_a_healthy_cluster(alert):
    healthy = {each.headline.lower() for each in diagnose(seen_by("n1"))}
    for each in diagnose(SEEN[alert]):
        if each.word != "ok":
            assert each.headline.lower() not in {"", each.check, *healthy}


def test_a_cluster_without_these_faults_gets_no_warning():
    assert {each.word for each in diagnose(seen_by("n1"))} == {"ok"}
    hints = {"hints_oldest_age_seconds": 1000}
    away = seen_by("n1", "alive alive dead", metrics=hints.items())
    [hinted] = [each for each in diagnose(away) if each.check == "missed writes arrive"]
    assert hinted.word == "ok", "they wait for a node that is down, as they should"
