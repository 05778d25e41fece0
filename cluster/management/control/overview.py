"""The control topic `overview`: the whole cluster, as this node sees it and as its nodes report.

This node asks every member for a `report`, and combines the answers: what is wrong and what to do
(`cluster.management.diagnosis`), a row for each member, and the last ten minutes of all nodes
together. All users of the console share one answer; a request renews it if it is older than
`interval_s`. The interval grows with the cluster, so that the console costs a node the same share
of its time.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import attrs
import trio

from cluster.client.control.answers import replicas_per_key
from cluster.core.identity.identity import Scope
from cluster.core.membership.restart import needed_members, with_verdict
from cluster.core.telemetry.history import (
    SAMPLES_MAX,
    STEP_S,
    Sample,
    added_up,
    percentile,
    sample_of,
)
from cluster.core.telemetry.load import RECENT, load_of
from cluster.errors import ClusterError, InvalidValue, Timeout
from cluster.gateway.arguments import Arguments
from cluster.gateway.topics import Topic
from cluster.management.active_faults import merged
from cluster.management.control.forwarding import AnswerTopic, ask_member
from cluster.management.control.member_health import health_of
from cluster.management.control.owner_fitness import reported_fitness
from cluster.management.diagnosis.actor_checks import problem_text
from cluster.management.diagnosis.answers import (
    ALIVE,
    Answer,
    SurveyedMember,
    ask_or_partial,
    holder_of_ordered,
    incidents_in,
)
from cluster.management.diagnosis.checks import diagnose
from cluster.management.diagnosis.findings import Check, Survey
from cluster.management.diagnosis.host_checks import may_share_hosts
from cluster.management.diagnosis.node_answers import NodeAnswers
from cluster.management.diagnosis.ordered_checks import logs_of
from cluster.services.asking import ask
from cluster.services.messages.ring_keeper import GetRing
from cluster.services.node_context import NodeContext

INTERVAL_S: Final = float(STEP_S)
INTERVAL_PER_NODE_S: Final = 0.6
"""Least time between two answers, and for each member."""
ANSWER_SHARE: Final = 0.5
"""A node counts as silent after this share of the request's timeout."""
DATABASES_SHARE: Final = 0.4
"""The share for checking the ordered databases afterwards."""
NAMES_SHARE: Final = 0.1
"""The share for asking which keys and clients the incidents are about."""
DEAD_WAIT_S: Final = 0.25
"""How long an overview waits for a member that counts as dead, if all members are near."""
TIMES_KEPT: Final = 3
"""A node is slow if it was each of the last times."""
EVENTS_MAX: Final = 20
"""Events that are shown: the newest ones."""
STATUS_FIELDS: Final = (
    *("ready", "reason", "safe_to_restart", "unsafe_reason", "keys", "memory_max"),
    *("memory_bytes", "warming", "uptime_s", "release", "ending", "disk", "actor_problems", "boot"),
    "http",
)
"""Fields of a member's status that its row has; None if a stalled actor hides one."""
PAGES: Final[Mapping[str, str]] = {
    **dict.fromkeys((Check.CHANGE, Check.MEMBERS, Check.QUORUMS, Check.ORDERED), "ring"),
    **dict.fromkeys((Check.HEADROOM, "every node owns keys"), "ring"),
    **dict.fromkeys((Check.CPU, Check.REFUSALS, Check.REQUESTS, Check.CLIENTS_WAIT), "requests"),
}
"""By check: the page of the console that shows more, or on which its advice can be followed."""


@attrs.define
class _Watched:
    """One member's samples from earlier reports, and how long its latest answers took."""

    samples: dict[int, Sample] = attrs.field(factory=dict)
    took_s: list[float] = attrs.field(factory=list)

    def learn(self, history: Mapping[str, Any]) -> set[int]:
        """Add the samples of a report; returns their numbers."""
        found = [sample_of(each) for each in history["samples"]]
        self.samples.update((each.number, each) for each in found)
        for number in sorted(self.samples)[:-SAMPLES_MAX]:
            del self.samples[number]
        return {each.number for each in found}


class Overview:
    """Answers this topic at one node.

    Args:
        node: this node.
        answer: answers another topic.
        cluster_name: the name of the cluster.
    """

    def __init__(self, node: NodeContext, answer: AnswerTopic, cluster_name: str) -> None:
        self._cluster_name: Final = cluster_name
        self._node: Final = node
        self._answer: Final = answer
        self._watched: dict[str, _Watched] = {}
        self._history: dict[int, dict[str, Any]] = {}
        """By number: the samples of all nodes together, as they are shown."""
        self._events: Final[deque[dict[str, Any]]] = deque(maxlen=EVENTS_MAX)
        self._body: dict[str, Any] | None = None
        self._named_findings: list[dict[str, Any]] = []
        """The findings of `_body` with the keys and clients of incidents; empty if none has any."""
        self._replicas = 1
        """How many nodes own each key."""
        self._fresh_until = 0.0
        self._gathering: Final = trio.Lock()
        self.topics: Final[dict[str, Topic]] = {"overview": self._overview}

    async def _overview(self, given: Arguments, timeout_s: float) -> Any:
        """The findings of `hypercache doctor`, the members, the ring, and the last ten minutes.

        With `history_of`, `history` is about that member alone, also if it no longer answers.
        """
        async with self._gathering:
            if self._body is None or self._node.environment.now() >= self._fresh_until:
                self._body = await self._gather(timeout_s)
                interval_s: float = self._body["interval_s"]
                self._fresh_until = self._node.environment.now() + interval_s / 2
            body = self._body | {"is_admin": Scope.ADMIN in given.asker.scopes}
            may_read = Scope.READ in given.asker.scopes and not given.asker.key_prefixes
            if self._named_findings and body["is_admin"] and may_read:
                body["findings"] = self._named_findings
            if not given.has("history_of"):
                return body
            wanted = given.text("history_of")
            if wanted not in self._watched:
                raise InvalidValue(f"overview: there is no member {wanted!r:.80}")
            samples = sorted(self._watched[wanted].samples.items())
            return body | {"history": [shown(each, self._replicas) for _, each in samples]}

    async def _gather(self, timeout_s: float) -> dict[str, Any]:
        """Ask all members for their reports, and return the body of `overview`."""
        known = await self._ask_self("members", {}, timeout_s)
        if "members" not in known:  # without the actor `peers`, no other node can be asked
            text = "; ".join(map(problem_text, known["actor_problems"]))
            raise Timeout(f"Actor {text}. Ask another node.")
        members = known["members"]
        self._watched = {each["id"]: self._watched.get(each["id"], _Watched()) for each in members}
        self._forget_the_future()
        answers: dict[str, Answer] = {}
        async with trio.open_nursery() as nursery:
            for each in members:
                nursery.start_soon(self._ask, each, answers, timeout_s)
        reports = [answers[each["id"]] for each in members]
        changed: set[int] = set()
        for each in reports:
            if each.body is not None:
                changed |= self._watched[each.member.id].learn(each.body["history"])
        rings = {each.member.id: each.body for each in _answers_to(reports, "ring")}
        is_stalled = self._node.node_id not in rings
        latest = max(rings.values(), key=lambda each: each["epoch"], default=None)
        ring = rings.get(self._node.node_id, latest) or await self._answer("ring", {}, timeout_s)
        ordered = await self._ordered(_answers_to(reports, "status"), DATABASES_SHARE * timeout_s)
        partitions = None
        if ring["digest"] and not is_stalled and may_share_hosts(reports):
            partitions = await self._answer("partitions", {}, timeout_s)
        self._replicas = replicas_per_key(ring)
        self._combine(changed)
        last_event = self._events[-1]["number"] if self._events else 0
        events = await self._answer("events", {"after": last_event}, timeout_s)
        self._events.extend(events["events"])
        environment = self._node.environment
        samples = {node_id: [*each.samples.values()] for node_id, each in self._watched.items()}
        rows = [
            row_of(row, answer, samples[row["id"]], ring)
            for row, answer in zip(members, reports, strict=True)
        ]
        if not is_stalled and (
            view := (await ask(self._node.refs.ring_keeper, GetRing(), timeout_s)).view
        ):
            bodies = {each.member.id: each.body for each in reports if each.body is not None}
            needed = needed_members(view, reported_fitness(view, bodies))
            rows = [with_verdict(row["id"], row, needed) for row in rows]
        joining = ring["change"]["join"] if ring["change"] else ()
        rows = [row | {"health": health_of(row, is_joining=row["id"] in joining)} for row in rows]
        survey = survey_of(reports, ordered, samples, partitions, self._node.node_id)
        # A status keeps its own round trip, which bounds the error of its clock reading. A node is
        # slow only if its fastest answer is, so the answers about members carry that time.
        fastest = [
            attrs.evolve(each, took_s=min(self._watched[each.member.id].took_s))
            for each in survey.members
        ]
        survey = attrs.evolve(survey, members=fastest)
        self._named_findings = await self._with_names(survey, members, NAMES_SHARE * timeout_s)
        databases = ordered.body["databases"] if ordered and ordered.body else []
        is_changing = any(x["change"] or x["digest"] != ring["digest"] for x in rings.values())
        summary = summary_of(rows, is_changing=is_changing)
        cached, in_databases = summary["keys"], _ordered_keys(ordered, rows, self._replicas)
        total = None if cached is None or in_databases is None else cached + in_databases
        summary |= {"keys": total, "cache_keys": cached, "ordered_keys": in_databases}
        return {
            "cluster": self._cluster_name,
            "node": self._node.node_id,
            "at_ms": environment.wall_ms(),
            "interval_s": max(INTERVAL_S, INTERVAL_PER_NODE_S * len(members)),
            "findings": findings_of(survey),
            "databases": databases,
            "logs": [*logs_of(survey.statuses).values()],
            "summary": summary,
            "nodes": rows,
            "ring": {name: each for name, each in ring.items() if name != "nodes"},
            "faults": merged(each.body for each in survey.statuses),
            "last_change": _last_change(rings.values()),
            "history": list(self._history.values()),
            "events": list(self._events),
        }

    async def _with_names(
        self, survey: Survey, members: Sequence[Mapping[str, Any]], limit_s: float
    ) -> list[dict[str, Any]]:
        """Ask for the keys and clients of incidents, and return the findings with them."""
        named = dict[str, Any]()
        with trio.move_on_after(limit_s), suppress(ClusterError):  # the findings then lack them
            for row in (each for each in members if survey.incidents.get(each["id"])):
                is_own = row["id"] == self._node.node_id
                other = partial(ask_member, self._node, row["id"], row["address"])
                body = await (self._answer if is_own else other)("incidents", {}, limit_s)
                named[row["id"]] = body["incidents"]
        incidents = {**survey.incidents, **named}
        return findings_of(attrs.evolve(survey, incidents=incidents)) if named else []

    def _forget_the_future(self) -> None:
        """Drop the samples from before the clock was set back: no newer one would follow them."""
        latest = self._node.environment.wall_ms() // (STEP_S * 1000) + 1
        self._history = {at: each for at, each in self._history.items() if at <= latest}
        for watched in self._watched.values():
            watched.samples = {at: each for at, each in watched.samples.items() if at <= latest}

    async def _ordered(self, statuses: Sequence[Answer], limit_s: float) -> Answer | None:
        """This node's answer to `databases`, if ordered ones are used."""
        if (holder := holder_of_ordered(statuses)) is None:
            return None
        try:
            return Answer(holder, await self._answer("databases", {}, limit_s))
        except ClusterError as error:
            return Answer.failed(holder, error)

    async def _ask(
        self, row: Mapping[str, Any], answers: dict[str, Answer], timeout_s: float
    ) -> None:
        """Ask a member for its report, and put that or the reason for its lack into `answers`."""
        node_id = row["id"]
        environment = self._node.environment
        member = SurveyedMember(node_id, row["address"], row["role"] == "owner", row["state"])
        watched = self._watched[node_id]
        arguments = {"after": max(watched.samples, default=0)}
        sent_s = environment.machine_ms() / 1000
        began = environment.now()
        try:
            if node_id == self._node.node_id:
                body = await self._ask_self("report", arguments, timeout_s)
            elif row["state"] != ALIVE and not await self._has_actor_problems(row, timeout_s):
                answers[node_id] = Answer(
                    member, None, f"{self._node.node_id} sees it as {row['state']}"
                )
                return
            else:
                body = await self._ask_other(row, arguments, ANSWER_SHARE * timeout_s)
        except ClusterError as error:
            answers[node_id] = Answer.failed(member, error)
            return
        watched.took_s = [*watched.took_s, environment.now() - began][-TIMES_KEPT:]
        answers[node_id] = Answer.of(member, "report", body, sent_s, watched.took_s[-1])

    async def _has_actor_problems(self, row: Mapping[str, Any], timeout_s: float) -> bool:
        """Whether a member may only seem dead, as when its failure detector is stuck.

        It gets twice as long as the slowest member needed for earlier overviews.
        """
        slowest_s = max(min(each.took_s, default=0) for each in self._watched.values())
        wait_s = min(max(DEAD_WAIT_S, 2 * slowest_s), ANSWER_SHARE * timeout_s)
        try:
            status = await ask_member(
                self._node, row["id"], row["address"], "status", {"partial": 1}, wait_s
            )
        except ClusterError:
            return False
        return bool(status["actor_problems"])

    async def _ask_self(self, topic: str, arguments: Mapping[str, int], timeout_s: float) -> Any:
        return await ask_or_partial(
            topic, lambda **more: self._answer(topic, {**arguments, **more}, timeout_s)
        )

    async def _ask_other(
        self, row: Mapping[str, Any], arguments: Mapping[str, int], limit_s: float
    ) -> Any:
        member = self._node, row["id"], row["address"]
        return await ask_or_partial(
            "report", lambda **more: ask_member(*member, "report", {**arguments, **more}, limit_s)
        )

    def _combine(self, changed: Iterable[int]) -> None:
        """Add up the samples with these numbers, and drop those that are too old.

        `nodes` tells how many are in a sum: a node that dies takes the samples with it that no
        overview has asked for.
        """
        nodes = [each.samples for each in self._watched.values()]
        for number in changed:
            parts = [samples[number] for samples in nodes if number in samples]
            for total in added_up(parts):
                self._history[number] = shown(total, self._replicas) | {"nodes": len(parts)}
        newest = sorted(self._history)[-SAMPLES_MAX:]
        self._history = {number: self._history[number] for number in newest}


def shown(sample: Sample, replicas: int) -> dict[str, Any]:
    """A sample of all nodes for people: rates and percentiles; None where there is no data.

    Args:
        sample: the sum of their samples.
        replicas: how many nodes own each key.
    """
    seconds = max(1e-3, sample.seconds)
    reads = sample.hits + sample.misses
    return {
        "at_ms": sample.number * STEP_S * 1000,
        "requests_per_s": round(sample.asked(replicas) / seconds, 2),
        "failures_per_s": round((sample.failures + sample.ordered_failures) / seconds, 2),
        "evicted_per_s": round(sample.evicted / seconds, 1),
        "hit_ratio": round(sample.hits / reads, 4) if reads else None,
        **_latency_fields([sample], 50),
        **_latency_fields([sample], 99),
        "repaired_per_s": round(sample.repaired / seconds, 1),
        "hints": sample.hints,
        "memory_bytes": sample.memory_bytes,
        "resident_bytes": sample.resident_bytes,
        **_load_fields([sample]),
    }


def _latency_fields(samples: Sequence[Sample], percent: int) -> dict[str, float | None]:
    """A percentile of calls, one of direct requests, and whichever exists, preferring calls."""
    call = percentile(tuple(x for each in samples for x in each.latency), percent / 100)
    replica = percentile(tuple(x for each in samples for x in each.replica_latency), percent / 100)
    name, either = f"p{percent}_s", replica if call is None else call
    return {name: either, f"call_{name}": call, f"replica_{name}": replica}


def _load_fields(samples: Sequence[Sample]) -> dict[str, float | None]:
    load = load_of(samples)
    return {
        "busy": load.busy,
        "cpu_cores": load.cpu_cores,
        "wait_p99_s": load.wait_p99_s,
        "shed_per_s": load.shed_per_s,
    }


def _answers_to(reports: Sequence[Answer], topic: str) -> list[Answer]:
    """Take the answer to one topic out of each report; silent members are left out."""
    return [attrs.evolve(each, body=each.body[topic]) for each in reports if each.body is not None]


def _ordered_keys(
    ordered: Answer | None, rows: Sequence[Mapping[str, Any]], replicas: int
) -> int | None:
    """The keys of all ordered databases; None if one is unreadable, or may have no owner left."""
    if ordered is None:
        silent = [each for each in rows if each["copies"] and each["error"]]
        return None if silent and len(silent) >= replicas else 0
    if ordered.body is None or any("error" in each for each in ordered.body["databases"]):
        return None
    return sum(each["keys"] for each in ordered.body["databases"])


def _last_change(rings: Iterable[Mapping[str, Any]]) -> Any:
    """The last ring change that has ended, preferably from the node that knows the reason."""
    ended = filter(None, (each.get("last_change") for each in rings))
    return max(ended, key=lambda each: (each["epoch"], each["reason"]), default=None)


def survey_of(
    reports: Sequence[Answer],
    ordered: Answer | None,
    samples: Mapping[str, Sequence[Sample]],
    partitions: Mapping[str, Any] | None = None,
    asker: str = "",
) -> Survey:
    """Arrange the reports of nodes as the checks read them."""
    statuses = [
        each if each.body is None else attrs.evolve(each, body=each.body["status"])
        for each in reports
    ]
    members, rings, stats = (_answers_to(reports, topic) for topic in ("members", "ring", "stats"))
    survey = Survey((), statuses, members, rings, stats, ordered, samples, partitions, asker)
    return attrs.evolve(survey, incidents=incidents_in(reports))


def findings_of(survey: Survey) -> list[dict[str, Any]]:
    """The findings of all checks, the gravest first, each with the console's `page` for it."""
    fields = ("word", "headline", "check", "seen", "advice", "caused_by", "nodes")
    return [
        {name: getattr(each, name) for name in fields} | {"page": PAGES.get(each.check, "")}
        for each in diagnose(survey)
    ]


def summary_of(rows: Sequence[Mapping[str, Any]], *, is_changing: bool) -> dict[str, Any]:
    """The cluster in a few figures, from the rows of its members.

    A silent node that owns nothing is not missed, so it is not counted. `keys` counts each key
    once; None: no node with complete replicas has told its number. It is an estimate while some
    owners are left out, hints wait, or replicas move.

    Args:
        rows: see `row_of`.
        is_changing: whether a ring change is under way, or has not reached all nodes.
    """
    up = [each for each in rows if not each["error"]]
    owners = [each for each in rows if each["copies"]]
    counted = [each for each in owners if each.get("keys") is not None and not each["warming"]]
    partitions = sum(each["primaries"] for each in rows)
    complete_counts = [each["keys"] for each in counted if each["copies"] == partitions]
    keys = max(complete_counts, default=None)
    if counted and not complete_counts:
        held = sum(each["keys"] for each in counted)
        replicas = sum(each["copies"] for each in counted)
        keys = round(held * partitions / replicas)
    is_partial = len(counted) < len(owners) or any(each["hints"] for each in up)
    silent_owners = [each for each in owners if each["error"]]
    return {
        "nodes": len(up) + len(silent_owners),
        "nodes_up": len(up),
        "keys": keys,
        "is_estimate": not complete_counts and (is_partial or is_changing),
        "releases": sorted({each["release"] for each in up}),
    }


def row_of(
    row: Mapping[str, Any],
    answer: Answer,
    samples: Iterable[Sample],
    ring: Mapping[str, Any],
) -> dict[str, Any]:
    """The row of one member in the answer.

    Args:
        row: the member as this node sees it.
        answer: its report.
        samples: what it did in the last ten minutes, oldest first.
        ring: this node's answer to `ring`.
    """
    shares = {each["id"]: each for each in ring["nodes"]}
    share = {"copies": 0, "primaries": 0, "weight": row["weight"]} | shares.get(row["id"], {})
    body = {
        **{name: row[name] for name in ("id", "address", "state", "role", "zone")},
        **{name: share[name] for name in ("copies", "primaries", "weight")},
        "error": answer.error,
        "unanswered": answer.partial["unanswered"] if answer.partial else [],
    }
    if answer.body is None:
        return body
    status = answer.body["status"]
    recent = list(samples)[-RECENT:]
    seconds = sum(each.seconds for each in recent)
    requests = sum(each.asked(replicas_per_key(ring)) for each in recent)
    metrics = NodeAnswers(row["id"], status, {}, {}, answer.body["stats"])
    return body | {
        **{name: status.get(name) for name in STATUS_FIELDS},
        "has_ring": metrics.has_ring,
        "hints": answer.body.get("hints", {}).get("total"),
        "requests_per_s": round(requests / seconds, 1) if seconds else None,
        **_latency_fields(recent, 99),
        **_load_fields(recent),
        "resident_bytes": int(metrics.metric("resident_memory_bytes")) or None,
        "container_bytes": int(metrics.metric("container_memory_bytes")) or None,
    }
