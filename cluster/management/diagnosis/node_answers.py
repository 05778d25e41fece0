"""All that one node has answered, as the checks read it."""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any, Final

import attrs

from cluster.core.storage.memory.sizing import memory_max_within
from cluster.core.telemetry.history import Sample, percentile
from cluster.core.telemetry.load import load_of
from cluster.management.diagnosis.answers import ALIVE, Answer
from cluster.management.diagnosis.findings import Survey
from cluster.net.dial_causes import DialCause

HOUR_S: Final = 3600.0
DAY_S: Final = 24 * HOUR_S
LAG_S_MAX: Final = 0.05
"""How late one timer in a hundred may fire."""
LATE_TIMERS_MIN: Final = 15
"""Fewer late timers are no shortage of CPU time. Starting up, or one pause, delays several."""
BUSY_SHARE: Final = 0.6
"""From this share of busy time on, a node itself may be the cause of slow answers."""
FLOOD_BYTES_PER_S: Final = 5 << 20
"""From this rate on, large values are a notable part of the load of a node."""
FAILURES_TOLD_S: Final = 600.0
"""How long the failures of clients are reported."""
WINDOW: Final = 3
"""Number of consecutive samples over which the load is averaged."""
METRICS: Final = (
    "evicted_total",
    "full_refusals_total",
    "journal_bytes",
    "journal_behind_seconds",
    "journal_damaged",
    "certificate_expiry_timestamp_seconds",
    "backup_max_age_seconds",
    "backup_timestamp_seconds",
    "quorum_failures_total",
    "operations_total",
    "ordered_transactions_total",
    "client_failures_total",
    "client_failure_timestamp_seconds",
    "refutations_total",
    "member_recent_crashes",
    "member_recent_late_probes",
    "member_recent_one_way_probes",
    "member_recent_queued_probes",
    "peer_round_trip_seconds",
    "member_cut_off_hosts",
    "loop_lag_seconds",
    "hints_oldest_age_seconds",
    "repair_gap_seconds",
    "connections",
    "connections_max",
    "clock_offset_seconds",
    "scripts_without_lua_total",
    "resp_transactions_total",
    "resp_refused_total",
    "resp_refused_timestamp_seconds",
    "ordered_difference_timestamp_seconds",
    "ordered_lag_seconds",
    "ordered_led",
    "ordered_loss_timestamp_seconds",
    "ordered_refused_full_total",
    "ordered_script_seconds",
    "ordered_unprotected_pops_total",
    "resident_memory_bytes",
    "container_memory_bytes",
    "large_write_bytes_per_second",
)
"""The metrics that the checks need, without `hypercache_dist_`."""


def _cause_in(row: Mapping[str, Any]) -> DialCause:
    """Return the cause in a row of `silent`; one that only a later release knows is `OTHER`."""
    return next((each for each in DialCause if each == row["cause"]), DialCause.OTHER)


def _peak(shares: Sequence[float]) -> float:
    """Return the highest average of `WINDOW` consecutive values; 0 if there are fewer."""
    ends = range(WINDOW, len(shares) + 1)
    return max((sum(shares[end - WINDOW : end]) / WINDOW for end in ends), default=0.0)


def age_text(seconds: float) -> str:
    """Return a time in its largest unit."""
    for unit, size_s in (("days", DAY_S), ("h", HOUR_S), ("min", 60.0)):
        if seconds >= 2 * size_s:
            return f"{seconds / size_s:.0f} {unit}"
    return f"{seconds:.0f} s"


@attrs.frozen(eq=False)
class NodeAnswers:
    """All answers of one node; a missing answer is an empty mapping."""

    id: str
    status: Mapping[str, Any]
    members: Mapping[str, Any]
    ring: Mapping[str, Any]
    stats: Mapping[str, Any]
    samples: Sequence[Sample] = ()
    address: str = ""
    """The address that it advertises to others."""
    target: str = ""
    """The address at which the asker has reached it."""

    @classmethod
    def of(cls, survey: Survey, status: Answer) -> "NodeAnswers":
        """Gather the answers of the node that has sent this status."""

        def body(answers: Sequence[Answer]) -> Mapping[str, Any]:
            own = (each.body for each in answers if each.member.id == status.member.id)
            return next(own, None) or {}

        return cls(
            id=status.member.id,
            status=status.body,
            members=body(survey.members),
            ring=body(survey.rings),
            stats=body(survey.stats),
            samples=survey.samples.get(status.member.id, ()),
            address=status.body.get("address") or status.member.address,
            target=status.member.target or status.member.address,
        )

    @property
    def uptime_s(self) -> float:
        """Seconds since its start."""
        return float(self.status["uptime_s"])

    @property
    def partitions(self) -> int:
        """Number of partitions of the ring; 0 without one."""
        return sum(each["primaries"] for each in self.ring.get("nodes", ()))

    @property
    def has_ring(self) -> bool:
        """Whether it has bootstrapped or found a cluster."""
        return bool(self.status["ring"]["digest"])

    @property
    def is_owner(self) -> bool:
        """Whether it is a member of the ring."""
        return self.status.get("role") != "coordinator"

    @property
    def has_disk(self) -> bool:
        """Whether it was started with `--data-dir`."""
        return bool(self.status.get("disk") or self.metric("journal_bytes"))

    @property
    def is_busy(self) -> bool:
        """Whether it is short of CPU time, by its last samples or else by its timers."""
        load = load_of(self.samples[-WINDOW:])
        if load.busy is None:
            return self.has_late_timers
        return load.busy >= BUSY_SHARE or bool(load.shed_per_s)

    @property
    def is_flooded(self) -> bool:
        """Whether it is busy while its clients write many large values."""
        return self.metric("large_write_bytes_per_second") >= FLOOD_BYTES_PER_S and self.is_busy

    @property
    def late_timers(self) -> int:
        """How many timers have fired more than `LAG_S_MAX` late since its start."""
        return sum(
            sum(each["counts"][bisect_left(each["bounds"], LAG_S_MAX) + 1 :])
            for each in self._series("loop_lag_seconds")
        )

    @property
    def has_late_timers(self) -> bool:
        """Whether its timers are often late."""
        is_late = self.percentile("loop_lag_seconds", "p99") > LAG_S_MAX
        return is_late and self.late_timers >= LATE_TIMERS_MIN

    @property
    def sync_s(self) -> float:
        """The median sync time in most of its last `WINDOW` samples that have syncs.

        Each sample counts once, or the many syncs of a fast disk would hide a slowdown.
        """
        medians_s = [percentile(each.syncs, 0.5) or 0.0 for each in self.samples if each.syncs]
        return median([*[0.0] * WINDOW, *medians_s][-WINDOW:])

    @property
    def peak_busy(self) -> float:
        """The peak share of time in the last ten minutes in which it was busy."""
        return _peak([each.busy or 0.0 for each in self.samples])

    @property
    def cpu_wait_share(self) -> float:
        """The peak share of time in the last ten minutes in which it was busy, but had no core."""
        return _peak(
            [x.busy - x.cpu_s / x.seconds for x in self.samples if x.busy and x.cpu_s is not None]
        )

    @property
    def failure_ages_s(self) -> dict[str, float]:
        """By `FailureKind`: how long ago a client last failed, if that was recently."""
        times_s = self.by_label("client_failure_timestamp_seconds", "reason")
        ages_s = {kind: self.status["wall_ms"] / 1000 - at_s for kind, at_s in times_s.items()}
        return {kind: max(0.0, age_s) for kind, age_s in ages_s.items() if age_s < FAILURES_TOLD_S}

    @property
    def away(self) -> list[str]:
        """The owners of keys that the node cannot reach."""
        owners = {each["id"] for each in self.ring.get("nodes", ()) if each["copies"]}
        rows = self.members.get("members", ())
        return [each["id"] for each in rows if each["id"] in owners and each["state"] != ALIVE]

    def state_of(self, node_id: str) -> str:
        """Return the state of a member as this node sees it; empty if it does not know it."""
        rows = self.members.get("members", ())
        return str(next((each["state"] for each in rows if each["id"] == node_id), ""))

    def dial_failure(self, address: str) -> str:
        """Return why the node cannot connect to an address; empty if it has no such trouble."""
        rows = self.status.get("silent", ())
        reason = next((each["reason"] for each in rows if each["address"] == address), "")
        return str(reason).removeprefix(f"cannot connect to {address}: ")

    def dial_cause(self, address: str) -> DialCause | None:
        """Return the cause of its `dial_failure`; None if it has no such trouble."""
        rows = self.status.get("silent", ())
        return next((_cause_in(each) for each in rows if each["address"] == address), None)

    def metric(self, name: str, **labels: str) -> float:
        """Return the sum of the series with these labels; 0 if the node has no such metric."""
        return float(sum(each["value"] for each in self._series(name, **labels)))

    @property
    def memory_size_bytes(self) -> float:
        """Its `--memory-max`, or else the highest that fits its machine; 0 if it names neither."""
        container_bytes = int(self.metric("container_memory_bytes"))
        return float(self.status.get("memory_max") or memory_max_within(container_bytes))

    def in_an_hour(self, name: str) -> float:
        """Return the average growth of a counter per hour; for a younger node, its value so far."""
        return self.metric(name) / max(1.0, self.uptime_s / HOUR_S)

    def by_label(self, name: str, label: str, **labels: str) -> Mapping[str, float]:
        """Return the values of a metric by those of one label, for the series with these others."""
        series = self._series(name, **labels)
        return {each["labels"][label]: float(each["value"]) for each in series}

    def percentile(self, name: str, which: str) -> float:
        """Return `p50`, `p95` or `p99` of a histogram without labels; 0 if it has no values."""
        return float(next((each[which] for each in self._series(name)), None) or 0.0)

    def _series(self, name: str, **labels: str) -> Sequence[Mapping[str, Any]]:
        """Return the series of a metric with these labels; a node that lacks it has none."""
        assert name in METRICS, "nodes report the listed ones"
        family = self.stats.get("metrics", {}).get(f"hypercache_dist_{name}", {"series": ()})
        return [
            series
            for series in family["series"]
            if all(series["labels"][label] == value for label, value in labels.items())
        ]
