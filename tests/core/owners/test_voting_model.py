"""All interleavings of one write, its acks, crashes and pulls of three owners.

This is a model, not the product: three owners, a coordinator that is none of them, one write. At
each step the write reaches an owner, an ack reaches the coordinator, an owner loses its memory
(never two at once), pulls from another, or completes its recovery. Every reachable state is
visited. A write is lost if it was acknowledged and two recovered owners, a read quorum, do not hold
it.

The rules can be left out one by one. Each of them turns out to be necessary, so the model is strong
enough to show that together they suffice. (The exception is the boots that pulls carry: with three
owners a pull asks both others, and so learns their boots from themselves. For five owners see
`test_moving_model`.)
"""

from collections import deque

import attrs
import pytest

OWNERS = (0, 1, 2)
QUORUM = 2
RULES = (
    "recovering counts nowhere",
    "old acks are void",
    "answers carry boots",
    "pulls carry boots",
)


@attrs.frozen(cache_hash=True)
class Owner:
    boot: int = 0
    warm: bool = True
    """Whether its replica votes; False while it recovers."""
    holds: bool = False
    knows: tuple[int, int, int] = (0, 0, 0)
    """The newest boot of each owner that this one knows."""
    pulled: tuple[int | None, int | None, int | None] = (None, None, None)
    """For each other owner, the boot from which this one has pulled its replica; None: not yet."""


@attrs.frozen(cache_hash=True)
class State:
    owners: tuple[Owner, Owner, Owner] = (Owner(), Owner(), Owner())
    acks: frozenset[tuple[int, int, bool, tuple[int, int, int]]] = frozenset()
    """Acks that may still arrive: the owner, its boot, whether its replica voted, and the boots it
    knew.
    """
    counted: frozenset[tuple[int, int]] = frozenset()
    known: tuple[int, int, int] = (0, 0, 0)
    """The newest boot of each owner that the coordinator knows."""
    done: bool = False
    crashes: int = 0


def put(owners, at, owner):
    return (*owners[:at], owner, *owners[at + 1 :])


def newer(one, other):
    return tuple(map(max, one, other))


def is_lost(state):
    return state.done and sum(each.warm and not each.holds for each in state.owners) >= QUORUM


def steps(state, rules, crashes_max):
    """Yield each state that can follow: by a write, a crash, a step of recovery, or an ack."""
    for at in OWNERS:
        owner = state.owners[at]
        yield from write(state, at, owner)
        if owner.warm and state.crashes < crashes_max and all(o.warm for o in state.owners):
            boot = owner.boot + 1
            fresh = Owner(boot, warm=False, knows=put((0, 0, 0), at, boot))
            owners = put(state.owners, at, fresh)
            yield attrs.evolve(state, owners=owners, crashes=state.crashes + 1)
        if not owner.warm:
            yield from recover(state, at, owner, rules)
    for ack in state.acks:
        yield arrive(state, ack, rules)


def write(state, at, owner):
    """Let the write reach an owner, for the first time or again.

    A second ack of the same boot is left out while the first is on its way: it could only name more
    restarts, which does less harm.
    """
    ack = (at, owner.boot, owner.warm, owner.knows)
    if not state.done and all(each[:3] != ack[:3] for each in state.acks):
        owners = put(state.owners, at, attrs.evolve(owner, holds=True))
        yield attrs.evolve(state, owners=owners, acks=state.acks | {ack})


def recover(state, at, owner, rules):
    """Yield the states after a pull from each source, and after the end of the recovery."""
    for source in OWNERS:
        other = state.owners[source]
        if source != at and other.warm and owner.pulled[source] != other.boot:
            knows = put(owner.knows, source, max(owner.knows[source], other.boot))
            if "pulls carry boots" in rules:
                knows = newer(knows, other.knows)
            pulling = attrs.evolve(
                owner,
                holds=owner.holds or other.holds,
                knows=knows,
                pulled=put(owner.pulled, source, other.boot),
            )
            asked = attrs.evolve(other, knows=put(other.knows, at, owner.boot))
            yield attrs.evolve(state, owners=put(put(state.owners, at, pulling), source, asked))
    if all(owner.pulled[each] == owner.knows[each] for each in OWNERS if each != at):
        yield attrs.evolve(state, owners=put(state.owners, at, attrs.evolve(owner, warm=True)))


def arrive(state, ack, rules):
    """Return the state after an ack has reached the coordinator."""
    at, boot, warm, knows = ack
    known = put(state.known, at, max(state.known[at], boot))
    if "answers carry boots" in rules:
        known = newer(known, knows)
    counted = state.counted
    if warm or "recovering counts nowhere" not in rules:
        counted = counted | {(at, boot)}
    if "old acks are void" in rules:
        counted = frozenset(each for each in counted if each[1] >= known[each[0]])
    acks = state.acks - {ack}
    if "old acks are void" in rules:  # they would do nothing
        acks = frozenset(each for each in acks if each[1] >= known[each[0]])
    done = state.done or len({each for each, _ in counted}) >= QUORUM
    return attrs.evolve(state, acks=acks, counted=counted, known=known, done=done)


def explore(rules, crashes_max):
    """Return the number of states, and the first one in which the write is lost."""
    first = State()
    seen, waiting = {first}, deque([first])
    while waiting:
        state = waiting.popleft()
        if is_lost(state):
            return len(seen), state
        if state.done:
            state = attrs.evolve(state, acks=frozenset(), counted=frozenset(), known=(0, 0, 0))
        for following in steps(state, rules, crashes_max):
            if following not in seen:
                seen.add(following)
                waiting.append(following)
    return len(seen), None


@pytest.mark.nightly
@pytest.mark.parametrize("crashes", [1, pytest.param(2, marks=pytest.mark.swarm)])
def test_with_all_rules_no_acknowledged_write_is_lost(crashes):
    states, lost = explore(RULES, crashes)
    assert lost is None, lost
    assert states > 1000 * crashes, "the model has gone somewhere"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("left_out", "crashes"),
    [
        ("recovering counts nowhere", 2),
        ("old acks are void", 1),
        ("answers carry boots", 1),
    ],
)
def test_without_any_of_them_one_is_lost(left_out, crashes):
    rules = [each for each in RULES if each != left_out]
    _, lost = explore(rules, crashes)
    assert lost is not None
