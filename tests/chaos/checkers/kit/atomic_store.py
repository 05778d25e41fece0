"""Histories of a store that executes each operation at one moment, as clients see them."""

import heapq

from tests.chaos.checkers.kit.histories import Maker

ATOMIC = {"get": 5, "set": 1, "add": 1, "replace": 5, "remove": 1, "delete": 1, "touch": 1}
SETS = {"get": 7, "set": 3}
COUNTS = {"get": 1, "incr": 2}


class AtomicStore:
    """Clients of one key. Each operation takes effect at one moment while its client waits."""

    def __init__(self, rng, *, clients=8, mix=ATOMIC, unknown=0.02, amounts=(1,)):
        self.rng = rng
        self.mix = mix
        self.unknown = unknown
        self.amounts = amounts
        self.make = Maker(level="LINEARIZABLE")
        self.held = None
        self.seen = dict.fromkeys((f"c{number}" for number in range(clients)), None)

    def history(self, count):
        """Return about this many operations, in order of invocation."""
        turns = [(self.rng.random(), name) for name in self.seen]
        heapq.heapify(turns)
        effects = []
        for number in range(count):
            invoke_s, client = heapq.heappop(turns)
            effect_s = invoke_s + self.rng.expovariate(1)
            complete_s = effect_s + self.rng.expovariate(1)
            is_unknown = self.rng.random() < self.unknown
            effects.append((effect_s, number, client, (invoke_s, complete_s), is_unknown))
            heapq.heappush(turns, (complete_s + self.rng.random(), client))
        kinds = self.rng.choices(list(self.mix), list(self.mix.values()), k=count)
        for _, number, client, at, is_unknown in sorted(effects):
            self.take(kinds[number], f"v{number}", client, at, is_unknown=is_unknown)
        return self.make.ordered()

    def take(self, kind, value, client, at, *, is_unknown):
        """Execute an operation at the moment `at`, and record it."""
        if is_unknown and kind in ("get", "touch"):
            return
        amount = self.rng.choice(self.amounts)
        if is_unknown and self.rng.random() < 0.5:  # it is never done
            self.record(kind, value, client, at, {"outcome": "unknown"}, amount=amount)
            return
        expected = self.seen[client]
        before = self.held
        is_met = {"add": before is None, "replace": before is not None}.get(kind, True)
        if kind in ("replace", "remove") and expected is not None:
            is_met = before == expected
        if kind == "incr":
            self.held = str(int(before or 0) + amount)
        elif kind not in ("get", "touch") and is_met:
            self.held = None if kind in ("delete", "remove") else value
        self.seen[client] = self.held
        how = {"outcome": "unknown"} if is_unknown else {"applied": is_met}
        self.record(kind, value, client, at, how, expected, before, amount)

    def record(self, kind, value, client, at, how, expected=None, before=None, amount=1):
        """Record an operation as its client sees it."""
        is_known = how.get("outcome") != "unknown"
        if kind == "get":
            self.make.get(client, before, at)
        elif kind == "touch":
            self.make.touch(client, 1e9, at, found=before is not None)
        elif kind == "incr":
            self.make.incr(client, self.held if is_known else None, at, amount=amount)
        elif kind in ("set", "delete"):
            fields = {"value": value} if kind == "set" else {}
            self.make.add(kind, client, at, outcome=how.get("outcome", "ok"), **fields)
        elif kind == "remove":
            applied = {} if expected is None else how
            outcome = how.get("outcome", "ok")
            self.make.add(
                "delete", client, at, **{"outcome": outcome, **applied}, expected=expected
            )
        else:
            expected = expected if kind == "replace" else None
            self.make.add(kind, client, at, value=value, expected=expected, **how)
