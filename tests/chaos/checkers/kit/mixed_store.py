"""Histories of a store that takes operations of all levels on one key, as clients see them.

Every operation takes effect at one moment.
"""

import heapq

import attrs

from chaos.history.counter_values import COUNT_SPAN, is_countable, sum_of
from tests.chaos.checkers.kit.histories import Maker

WRITES = ("set", "delete", "add", "replace", "incr")
MIX = {"get": 6, "set": 2, "delete": 1, "add": 1, "replace": 1, "incr": 4}
TEXTS = {"get": 6, "set": 3, "delete": 1, "add": 2, "replace": 3}
ORDINARY = ("get", "set", "delete")


@attrs.define(eq=False)
class Asked:
    """An operation under way."""

    kind: str
    client: str
    at: tuple
    level: str
    value: str | None = None
    is_unknown: bool = False


class MixedStore:
    """Clients of one key, each with one operation at a time."""

    def __init__(self, rng, *, clients=6, mix=MIX, unknown=0.05):
        self.rng = rng
        self.mix = mix
        self.unknown = unknown
        self.clients = [f"c{number}" for number in range(clients)]
        self.make = Maker()
        self.seen = dict.fromkeys(self.clients, None)
        self.held = None
        self.held_stamp = ""
        self.stamps = 0

    def history(self, count):
        """Return about this many operations, in order of invocation."""
        rng = self.rng
        turns = [(rng.random(), name) for name in self.clients]
        heapq.heapify(turns)
        events = []
        for number in range(count):
            invoke_s, client = heapq.heappop(turns)
            effect_s = invoke_s + rng.expovariate(1)
            complete_s = effect_s + rng.expovariate(1)
            heapq.heappush(turns, (complete_s + rng.random(), client))
            kind = rng.choices(list(self.mix), list(self.mix.values()))[0]
            level = rng.choice(("QUORUM", "LINEARIZABLE")) if kind in ORDINARY else "LINEARIZABLE"
            asked = Asked(kind, client, (invoke_s, complete_s), level)
            if kind in ("set", "add", "replace"):
                is_number = "incr" in self.mix
                asked.value = str((number + 1) * COUNT_SPAN) if is_number else f"v{number}"
            asked.is_unknown = rng.random() < self.unknown
            if asked.is_unknown and rng.random() < 0.5:  # it is never done
                self.record(asked, known=False)
                continue
            events.append((effect_s, number, asked))
        for _, _, asked in sorted(events):
            self.take(asked)
        return self.make.ordered()

    def next_stamp(self):
        self.stamps += 1
        return f"{self.stamps:08}"

    def hold(self, value):
        self.held, self.held_stamp = value, self.next_stamp()
        return self.held_stamp

    def take(self, asked):
        """Let an operation take effect."""
        kind = asked.kind
        if kind == "get":
            if not asked.is_unknown:
                self.seen[asked.client] = self.held
                stamp = self.held_stamp if self.held is not None else ""
                self.make.get(asked.client, self.held, asked.at, stamp, level=asked.level)
            return
        if asked.level == "QUORUM":
            self.record(asked, stamp=self.hold(asked.value))
            return
        expected = self.seen[asked.client] if kind == "replace" else None
        before = self.held
        if kind == "incr":
            assert is_countable(before)
            stamp = self.hold(sum_of(before, 1))
            self.seen[asked.client] = self.held
            self.record(asked, total=self.held)
            return
        is_met = {"add": before is None, "replace": before is not None}.get(kind, True)
        if kind == "replace" and expected is not None:
            is_met = before == expected
        stamp = self.hold(asked.value) if is_met else ""
        applied = None if kind in ("set", "delete") else is_met
        self.record(asked, stamp=stamp, applied=applied, expected=expected)

    def record(self, asked, *, known=True, total=None, stamp="", applied=None, expected=None):
        """Record an operation as its client sees it."""
        if not known or asked.is_unknown:
            total, stamp, applied = None, "", None
            if asked.kind == "get":
                return
        how = {"outcome": "unknown"} if asked.is_unknown else {"stamp": stamp, "applied": applied}
        if asked.kind == "incr":
            self.make.incr(asked.client, total, asked.at, level="LINEARIZABLE")
            return
        fields = {"value": asked.value} if asked.value else {}
        if asked.kind == "replace":
            fields["expected"] = expected
        self.make.add(asked.kind, asked.client, asked.at, level=asked.level, **fields, **how)
