"""Hand-made and random histories, and a solver that tries every possibility."""

import attrs

from chaos.checkers.key_history import CLOCK_ERROR_S, histories
from chaos.checkers.levels import meets
from chaos.history.operations import Action, Operation, OperationOutcome


class Maker:
    """Builds operations on one key, at one default level: `at=(invoke, complete)`."""

    def __init__(self, key="k", level="QUORUM"):
        self.key = key
        self.level = level
        self.operations = []

    def add(self, action, client, at, *, outcome="ok", level="", **fields):
        operation = Operation(
            number=len(self.operations) + 1,
            client=client,
            action=Action(action),
            key=fields.pop("key", self.key),
            invoke_s=at[0],
            complete_s=at[1],
            outcome=OperationOutcome(outcome),
            level=level or self.level,
            **fields,
        )
        self.operations.append(operation)
        return operation

    def set(self, client, value, at, stamp="", **fields):
        return self.add("set", client, at, value=value, stamp=stamp, **fields)

    def get(self, client, value, at, stamp="", **fields):
        return self.add("get", client, at, value=value, stamp=stamp, **fields)

    def delete(self, client, at, stamp="", **fields):
        return self.add("delete", client, at, stamp=stamp, **fields)

    def touch(self, client, ttl_s, at, **fields):
        """Add a touch; by default it found a value, if it succeeded."""
        fields.setdefault("found", True if fields.get("outcome", "ok") == "ok" else None)
        return self.add("touch", client, at, ttl_s=ttl_s, **fields)

    def incr(self, client, total, at, amount=1, **fields):
        """Add an increment; if `total` is None, its outcome is unknown."""
        value, outcome = (None, "unknown") if total is None else (str(total), "ok")
        return self.add("incr", client, at, value=value, amount=amount, outcome=outcome, **fields)

    def ordered(self):
        """Return the operations in order of invocation, numbered in that order."""
        some = sorted(self.operations, key=lambda one: one.invoke_s)
        return [attrs.evolve(one, number=number) for number, one in enumerate(some, 1)]


def found_by(checker, operations, clock_error_s=CLOCK_ERROR_S):
    """Return the violations that a checker of single keys finds, key by key."""
    return [
        violation
        for history in histories(operations, clock_error_s)
        for violation in checker.check(history)
    ]


def kinds(violations):
    return [violation.property for violation in violations]


def numbers(violation):
    return [operation.number for operation in violation.operations]


# ---------------------------------------------------------------- random histories

LEVELS = ("ONE", "QUORUM", "QUORUM", "QUORUM", "ALL")


def random_history(
    rng, count, *, levels=LEVELS, stamps=3, ttl=0.2, unstamped=0.25, touches=0, found=0
):
    """Return random operations of two clients with the versions "10", "20" and so on.

    Each version has one value, and each successful write has a version. Some times coincide.
    `touches`
    is the fraction of operations that are touches, which set no expiry; `found` is the fraction of
    these that find a value.
    """
    free = [str(10 * at) for at in range(1, stamps + 1)]
    rng.shuffle(free)
    content = {}
    maker = Maker()
    values = []
    for number in range(count):
        invoke_s = rng.randrange(3 * count)
        at = (invoke_s, invoke_s + 1 + rng.randrange(count))
        client = rng.choice(("c1", "c2"))
        level = rng.choice(levels)
        kind = rng.choice(("set", "set", "get", "get", "get", "delete"))
        outcome = rng.choice(("ok", "ok", "ok", "unknown", "failed"))
        if touches and rng.random() < touches:
            answer = rng.random() < found if outcome == "ok" else None
            maker.touch(client, 0, at, outcome=outcome, level=level, found=answer)
            continue
        if kind == "get":
            continue_with_read(rng, maker, client, at, level, values, content, unstamped)
            continue
        if outcome == "ok" and not free:
            outcome = "unknown"
        stamp = free.pop() if outcome == "ok" else ""
        if kind == "set":
            value = f"v{number}"
            values.append(value)
            ttl_s = rng.randrange(1, 6) if rng.random() < ttl else None
            maker.set(client, value, at, stamp, outcome=outcome, level=level, ttl_s=ttl_s)
        else:
            value = None
            maker.delete(client, at, stamp, outcome=outcome, level=level)
        if stamp:
            content[stamp] = value
    return maker.ordered()


def continue_with_read(rng, maker, client, at, level, values, content, unstamped):
    """Add a read of a value that an earlier set has written, or of nothing."""
    if not values or rng.random() < 0.4:
        maker.get(client, None, at, level=level)
        return
    value = rng.choice(values)
    known = [stamp for stamp, held in content.items() if held == value]
    if rng.random() < unstamped:
        maker.get(client, value, at, level=level)
    elif known and rng.random() < 0.7:
        maker.get(client, value, at, known[0], level=level)
    else:
        stamp = str(10 * rng.randrange(1, 4) + 5)
        if content.setdefault(stamp, value) == value:
            maker.get(client, value, at, stamp, level=level)


# ---------------------------------------------------------------- trying everything


def across(earlier, later):
    """Whether `later` must not fall below `earlier`, for all clients."""
    return earlier.complete_s < later.invoke_s and meets(earlier, later)


def in_session(earlier, later):
    """Whether `later` must not fall below `earlier`, at ONE in a session."""
    return (
        earlier.client == later.client
        and earlier.complete_s < later.invoke_s
        and later.action is Action.GET
        and later.level == "ONE"
    )


def satisfiable(operations, comes_before, error_s):
    """Whether versions can be given to all completed operations. Tries every way.

    A version is a number and its content: a value, "deleted" or "initial". Equal numbers have equal
    contents. An absent read may have seen the initial state, a delete, or an expired value.
    """
    done = [one for one in operations if one.outcome is OperationOutcome.OK]
    writes = [
        one for one in operations if one.is_write and one.outcome is not OperationOutcome.FAILED
    ]
    steps = 1 + sum(not one.stamp for one in done)
    tops = sorted({0, *(int(one.stamp) for one in done if one.stamp), 40})
    grid = [top + step / steps for top in tops for step in range(steps)]
    lives = Lives(operations, error_s)
    choices = [candidates(one, writes, grid, lives) for one in done]
    return assign(done, choices, comes_before, [])


class Lives:
    """When values may have expired, and when they must have, if no touch prolongs them."""

    def __init__(self, operations, error_s):
        self.touches = [
            one for one in operations if one.action == "touch" and one.outcome != "failed"
        ]
        self.error_s = error_s

    def may_be_over(self, write, read):
        if write.invoke_s >= read.complete_s or write.ttl_s is None:
            return False
        return write.invoke_s + write.ttl_s - self.error_s <= read.complete_s

    def must_be_over(self, write, read):
        if write.ttl_s is None:
            return False
        touches = [one for one in self.meeting(write, read) if one is not read]
        ends = [one.effect_end_s for one in touches]
        ends.append(write.effect_end_s + write.ttl_s)
        return max(ends) + self.error_s < read.invoke_s

    def meeting(self, write, read):
        return [
            one
            for one in self.touches
            if one.invoke_s < read.complete_s and one.effect_end_s > write.invoke_s
        ]


def candidates(one, writes, grid, lives):
    """Return every (number, content) that an operation may have had."""
    if one.is_write and not one.stamp:
        return [(number, one.value or "deleted") for number in grid if number > 0]
    if one.is_write or (one.value is not None and one.stamp):
        return [(int(one.stamp), one.value or "deleted")]
    if one.value is not None:
        write = next(write for write in writes if write.value == one.value)
        return [(number, one.value) for number in grid if 0 < number <= top(write)]
    begun = [write for write in writes if write.invoke_s < one.complete_s]
    if one.found:
        there = [write for write in begun if write.value and not lives.must_be_over(write, one)]
        return [
            (number, each.value) for each in there for number in grid if 0 < number <= top(each)
        ]
    found = [(0, "initial")]
    for write in begun:
        if write.value is None:
            found += [(number, "deleted") for number in grid if 0 < number <= top(write)]
        elif lives.may_be_over(write, one):
            found += [(number, write.value) for number in grid if 0 < number <= top(write)]
    return list(dict.fromkeys(found))


def top(write):
    return int(write.stamp) if write.stamp else 1000


def assign(done, choices, comes_before, chosen):
    at = len(chosen)
    if at == len(done):
        return True
    for choice in choices[at]:
        if all(
            agrees(done[earlier], chosen[earlier], done[at], choice, comes_before)
            for earlier in range(at)
        ) and assign(done, choices, comes_before, [*chosen, choice]):
            return True
    return False


def agrees(one, first, other, second, comes_before):
    if first[0] == second[0] and first[1] != second[1]:
        return False
    if one.value is not None and one.value == other.value and one.is_write != other.is_write:
        write, read = (first, second) if one.is_write else (second, first)
        if read[0] > write[0]:
            return False
    if comes_before(one, other):
        return first[0] < second[0] if other.is_write else first[0] <= second[0]
    if comes_before(other, one):
        return second[0] < first[0] if one.is_write else second[0] <= first[0]
    return True
