"""Histories of a correct store whose values expire, and whose clocks differ."""

import math

from chaos.history.counter_values import COUNT_SPAN
from tests.chaos.checkers.kit.histories import Maker

KINDS = ("get", "get", "get", "set", "add", "replace", "delete", "incr", "touch", "expire")


class ExpiringStore:
    """One key. About one operation begins in each second, and takes effect at one moment."""

    def __init__(self, rng, *, error_s, unknown, kinds=KINDS):
        self.rng = rng
        self.error_s = error_s
        self.unknown = unknown
        self.kinds = kinds
        self.value = None
        self.expiry_s = math.inf

    def history(self, count):
        """Return this many operations, in order of invocation."""
        rng = self.rng
        make = Maker(level="LINEARIZABLE")
        for number, effect_s in enumerate(sorted(rng.uniform(0, count) for _ in range(count)), 1):
            kind = rng.choice(self.kinds)
            asked = self.draw(kind, str(number * COUNT_SPAN))
            invoke_s = effect_s - rng.expovariate(2)
            clock_s = effect_s + rng.choice((0, 0.999 * self.error_s))
            if kind != "get" and rng.random() < self.unknown:
                if rng.random() < 0.7:
                    self.execute(kind, clock_s, **asked)
                invoke_s -= rng.expovariate(1)
                make.add(kind, "c1", (invoke_s, invoke_s + 1), outcome="unknown", **asked)
            else:
                answer = self.execute(kind, clock_s, **asked)
                make.add(kind, "c1", (invoke_s, effect_s + rng.expovariate(2)), **asked, **answer)
        return make.ordered()

    def draw(self, kind, value):
        rng = self.rng
        asked = {} if kind in ("get", "delete") else {"ttl_s": rng.choice((None, 0.5, 1.5, 4))}
        if kind == "touch":
            asked["ttl_s"] = rng.choice((1, 3))
        if kind == "incr":
            asked |= {"amount": 1, "ttl_s": 2}
        if kind in ("set", "replace") and rng.random() < 0.3:
            asked = {"keep_ttl": True}
        if kind in ("set", "add", "replace"):
            asked["value"] = value
        if kind == "replace":
            asked["expected"] = rng.choice((None, self.value, self.value))
        return asked

    def execute(self, kind, clock_s, *, value=None, ttl_s=None, **asked):
        """Let an operation take effect at this reading of a clock, and return its answer."""
        found = self.value if clock_s < self.expiry_s else None
        expiry_s = math.inf if ttl_s is None else clock_s + ttl_s
        answer = {}
        match kind:
            case "get":
                return {"value": found}
            case "touch" | "expire":
                if found:
                    self.expiry_s = max(expiry_s, self.expiry_s) if kind == "touch" else expiry_s
                return {"found": bool(found)}
            case "incr":
                value = answer["value"] = str(int(found or 0) + 1)
            case "delete":
                answer["existed"] = self.rng.choice((None, bool(found)))
            case "add":
                answer["applied"] = not found
            case "replace":
                answer["applied"] = bool(found) and asked["expected"] in (None, found)
        if answer.get("applied", True):
            self.value = value
            if not (found and (kind == "incr" or "keep_ttl" in asked)):
                self.expiry_s = expiry_s
        return answer
