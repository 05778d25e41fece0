"""Compares what the tools said about an incident with what really happened.

Each answer is reduced to claims: a code, and the places that it blames. A tool is *misleading* if
any claim is neither the cause, nor an effect that involves the culprit, nor routine, nor confirmed
by the kernel's CPU account. Otherwise it is *true* if it names the cause, and else *silent*.
"""

import enum

import attrs

from tests.process.incidents.machine import HOST
from tests.process.incidents.network import CLIENT
from tests.process.incidents.stage import NODES

TOOLS = ("doctor", "story", "story-files", "traces")
UNKNOWN = "unknown"
SLACK_S = 1.0
"""How far a time that a tool shows may be from the truth."""
NOTICED_WITHIN_S = 10.0
VERY_SLOW_S = 8.0

ROUTINE = frozenset({
    "reaches", "leads_database", "stops_leading_database", "keeps_hints_for", "replays_hints_to",
    "marks_partitions_to_compare_with", "finds_partitions_equal_to_those_of", "adopts_ring",
    "begins_to_pull_partitions", "pulls_records_from", "accepts_pulled_partitions_as_complete",
    "has_all_its_partitions", "redirects_clients", "stops_redirecting_clients",
    "pushes_newer_records_to", "pulls_newer_records_from", "fails_to_deliver_batches_of_hints_to",
    "hears_that_clients_reach", "leaves_out_failed_calls", UNKNOWN, "wait", "connecting", "error",
    "counts_as_in_sync", "copies_database", "seeks_leader",
})  # fmt: skip
"""Codes that blame nobody."""
FAILED_CALLS = frozenset({"requests succeed", "requests_fail", "client_call"})
"""Codes for nodes that saw calls fail, which need not be their fault."""
SHORT_OF_CPU = frozenset(
    {
        "nodes are not overloaded",
        "short_of_cpu",
        "nodes answer quickly",
        "nodes do not stall",
        "often_stalls",
    }
)
STARVED = frozenset({
    "stands_still", "suspects", "declares_alive", "cannot_reach", "needs_other_nodes_to_reach",
    "hears_that_clients_cannot_reach", "late_probes", "members answer",
    "targets answer", "probes are answered in time", "the others can take the load of a node",
    "nodes have not paused", *FAILED_CALLS,
})  # fmt: skip
"""Codes that are true of a node that got no core for much of a second."""
CALL_DELAYS = frozenset({"busy", "stall", "client", "mailbox", "no_answer"})
"""Causes of a slow call that are true if that place was working or waiting for a core."""
NEVER_NOISE = frozenset({"impossible_time", "clean_stop", "actor_crashed", "crash", "wrong_clock"})
"""Codes that no load on this machine can cause."""


class Verdict(enum.StrEnum):
    TRUE = "true"
    SILENT = "silent"
    MISLEADING = "misleading"


@attrs.frozen
class Cause:
    """The truth about an incident, in the codes of all tools.

    Attributes:
        codes: checks of `doctor`, kinds of the story and causes of calls that name it.
        effects: codes that are true consequences, if they involve the culprit.
        is_link: whether it is in the network, so that both ends of a link may be named.
        slow_s: calls that took this long were delayed by it.
    """

    codes: frozenset[str] = attrs.field(default=(), converter=frozenset)
    effects: frozenset[str] = attrs.field(default=(), converter=frozenset)
    is_link: bool = False
    slow_s: float = 0.0


@attrs.frozen
class Claim:
    """One finding, line or call. `blamed_s` is the part of a call that its cause explains."""

    code: str
    places: frozenset[str] = attrs.field(converter=frozenset)
    since_s: float
    until_s: float
    text: str = ""
    blamed_s: float = 0.0


@attrs.frozen
class Judgement:
    """A verdict, with the claims that make it misleading."""

    verdict: Verdict
    wrong: tuple[Claim, ...] = ()


class Judge:
    """Judges the `Evidence` of one incident. Unless `strict`, only `NEVER_NOISE` can mislead."""

    def __init__(self, cause, evidence, *, strict=True):
        self._is_strict = strict
        self._cause = cause
        self._truth = evidence.truth
        self._answers = evidence.answers
        self._warnings = evidence.warnings

    def judgements(self):
        """Return the `Judgement` of each of `TOOLS`."""
        (live,) = self._answers["story"]
        return {
            "doctor": self._doctor(),
            "story": self._story(live["rows"]),
            "story-files": self._story(self._answers["story-files"], self._clean_stops()),
            "traces": self._traces(),
        }

    def slowest_calls(self):
        """Return the claims of `--slow`."""
        return [_call_claim(row) for row in self._answers["slow"] if row["slow"] == "call"]

    def delayed_calls(self):
        """Return those of them that the incident delayed, unless their error is the explanation."""
        return [
            each
            for each in self.slowest_calls()
            if each.until_s - each.since_s >= self._cause.slow_s and each.code != "error"
        ]

    def shortened_calls(self):
        """Return the very slow calls that `--slow` lacks, or shows as much shorter."""
        shown = [(_key_of(row), row["seconds"]) for row in self._answers["slow"] if "key" in row]
        return [
            each
            for each in self._calls_in_period()
            if each.seconds >= VERY_SLOW_S
            and not any(key == each.key and took_s > 0.8 * each.seconds for key, took_s in shown)
        ]

    def unlisted_failures(self):
        """Return the calls that a port answered with an error, but `--failed` does not list."""
        listed = {_key_of(row) for row in self._answers["failed"] if "key" in row}
        connects_s = [x["wall_s"] for x in self._answers["failed"] if x["type"] == "CONNECT"]
        return [
            each
            for each in self._calls_in_period()
            if each.was_refused
            and each.key not in listed
            and not any(abs(at_s - each.since_s) < each.seconds + 0.01 for at_s in connects_s)
        ]

    def _calls_in_period(self):
        truth = self._truth
        return [x for x in truth.calls if truth.since_s < x.since_s < truth.until_s - x.seconds]

    def _doctor(self):
        period = self._truth.ready_s, self._truth.until_s
        claims = []
        for answer in self._answers["doctor"]:
            for row in answer["findings"]:
                if row["ok"] and not row["is_warning"]:
                    continue
                code, root = row["check"], row["caused_by"]
                if code in self._cause.codes and root and root not in self._cause.codes:
                    code = f"{code}, caused by {root}"
                claims.append(Claim(code, row.get("nodes", ()), *period, row["seen"]))
        return self._judged(claims, any(map(self._names_cause, claims)))

    def _clean_stops(self):
        """Return a claim for each clean stop before the end. No incident includes one."""
        period = self._truth.since_s, self._truth.until_s
        lines = self._answers["story-table"]
        return [
            Claim("clean_stop", _nodes_in(x), *period, x) for x in lines if x.endswith(" stops")
        ]

    def _story(self, rows, more_claims=()):
        truth = self._truth
        claims = [*more_claims]
        for row in rows:
            code = row.get("kind", row["what"])
            if code.startswith("actor_"):
                code += f" {row['actor']}"
            if not truth.started_s - SLACK_S < row["since_s"] < truth.ended_s + SLACK_S:
                code = "impossible_time"
            elif not self._is_while_serving(row, is_cause=code in self._cause.codes):
                continue
            text = f"{','.join(row['nodes'])} {row['what']} {','.join(row['peers'])}"
            places = [*row["nodes"], *row["peers"]]
            if code == "hears_that_clients_cannot_reach":  # its peers are the clients
                places = _nodes_in(row["what"])
            elif code in self._cause.codes and row["peers"] and not self._cause.is_link:
                places = row["peers"]
            claims.append(Claim(code, places, row["since_s"], row["until_s"], text))
        in_time = (
            each
            for each in claims
            if each.since_s < truth.until_s + NOTICED_WITHIN_S and each.until_s > truth.since_s
        )
        return self._judged(claims, any(map(self._names_cause, in_time)))

    def _is_while_serving(self, row, *, is_cause):
        """Whether a line is about neither the start nor the shutdown."""
        truth = self._truth
        is_in_incident = is_cause and row["until_s"] > truth.since_s
        is_after_start = is_in_incident or row["since_s"] > truth.ready_s
        return is_after_start and row["since_s"] < truth.stopping_s

    def _traces(self):
        slowest = self.slowest_calls()
        delayed = [  # on a busy machine, the slowest calls may have true causes of their own
            each
            for each in self.delayed_calls()
            if self._names_cause(each) or not self._is_due_to_machine(each)
        ]
        failed = [_call_claim(row) for row in self._answers["failed"]]
        crashes = [each for each in failed if each.code == "crash"]
        others = [*self._key_claims(), *self._warning_claims(), *crashes]
        is_named = 2 * sum(map(self._names_cause, delayed)) > len(delayed)
        is_named |= any(map(self._names_cause, others))
        return self._judged([*slowest, *failed, *others], is_named)

    def _key_claims(self):
        truth = self._truth
        for row in self._answers.get("key", ()):
            at_s = row["at_s"]
            if not truth.since_s - SLACK_S < at_s < truth.until_s + SLACK_S:
                yield Claim("impossible_time", row["outcomes"], at_s, at_s, str(row))
            elif row["event"] == "evict" or "evicted" in {row["result"], row["reason"]}:
                yield Claim("evicted", row["outcomes"], at_s, at_s, str(row))

    def _warning_claims(self):
        """Warnings have no codes, so a word stands for one."""
        period = self._truth.since_s, self._truth.until_s
        for line in self._warnings.get("failed", ()):
            for code in ("clock", "crash"):
                if code in line:
                    yield Claim(code, _nodes_in(line), *period, line)

    def _judged(self, claims, is_named):
        if wrong := tuple(each for each in claims if not self._is_true(each)):
            return Judgement(Verdict.MISLEADING, wrong)
        return Judgement(Verdict.TRUE if is_named else Verdict.SILENT)

    def _names_cause(self, claim):
        blamed = claim.places & set(self._truth.culprits)
        innocent = (claim.places & set(NODES)) - blamed
        is_exact = bool(blamed) and (self._cause.is_link or not innocent)
        return claim.code in self._cause.codes and is_exact

    def _is_true(self, claim):
        if not self._is_strict and claim.code.partition(" ")[0] not in NEVER_NOISE:
            return True
        if claim.code in ROUTINE or self._names_cause(claim):
            return True
        if claim.code in self._cause.effects and (
            claim.code in FAILED_CALLS
            or not claim.places
            or claim.places & set(self._truth.culprits)
        ):
            return True
        return self._is_due_to_machine(claim)

    def _is_due_to_machine(self, claim):
        """Whether this machine was really so busy or slow that the claim is true."""
        cpu = self._truth.cpu
        places = {each if each in NODES else CLIENT for each in claim.places} or {*NODES}
        # Only link incidents have relays. Their delays are those of the process `CLIENT`.
        is_relayed = self._cause.is_link and claim.code in {"network", "no_answer"}
        syncs = self._syncs_during(claim) if claim.code == "disk" else []
        if claim.code in CALL_DELAYS or is_relayed or syncs:
            if is_relayed:
                places = {CLIENT} if claim.code == "network" else {CLIENT, *places}
            span = claim.since_s, claim.until_s
            held_s = sum(sum(cpu.between(each, *span)) for each in (*places, HOST))
            return held_s + sum(syncs) >= claim.blamed_s / 2
        period = claim.since_s - NOTICED_WITHIN_S, claim.until_s
        if claim.code in SHORT_OF_CPU:
            return any(cpu.longest_wait_s(each, *period, 0.1) >= 0.05 for each in places)
        if claim.code in STARVED:
            return any(cpu.longest_wait_s(x, *period, 0.5) >= 0.4 for x in (*places, CLIENT))
        return False

    def _syncs_during(self, claim):
        """Return the durations of the blamed nodes' syncs. Even a healthy disk takes time."""
        return [
            took_s
            for node in claim.places
            for since_s, took_s in self._truth.syncs.get(node, ())
            if claim.since_s - took_s < since_s < claim.until_s
        ]


def _key_of(row):
    return row["key"].removeprefix("redis-db16:")


def _nodes_in(text):
    return [each for each in NODES if each in text]


def _call_claim(row):
    until_s = row["wall_s"] - row["waited"]
    if row["kind"] == "fail":
        return Claim("crash", [row["node"]], until_s, until_s, row["actor"])
    text = f"{row['chain_id']} {row['type']}: {row.get('why')}"
    since_s = until_s - row.get("seconds", 0.0)
    code, places = row.get("cause", UNKNOWN), row.get("cause_at", ())
    return Claim(code, places, since_s, until_s, text, row.get("cause_s", 0.0))
