"""A model of the commit rules of ordered databases, small enough to visit all its states.

The database is one page, whose content is the number of the checkpoint that wrote it. Two nodes
lead at will. Whatever they have sent (a write or removal of a page, a commit) may arrive at any
later time, writes and removals any number of times, and a node may lose its state at any step.

The rule to hold: the page that the register names exists, and has the content that was committed.
Each of `MISTAKES` breaks one of the rules in docs/protocol/ordered-databases.md.
"""

from collections import deque
from typing import NamedTuple

MISTAKES = (
    "names are used again",
    "a commit has no condition",
    "a commit does not wait for its page",
    "replaced pages are removed before the commit",
    "a sweep needs no commit",
    "a sweep lists after its commit",
    "a sweep forgets the checkpoint under way",
)


class Leader(NamedTuple):
    stamp: int
    root: tuple
    """Name and content."""
    writing: tuple | None = None
    listed: frozenset | None = None
    committing: tuple | None = None
    """The new root, and the pages to remove afterwards."""


class State(NamedTuple):
    stamp: int = 0
    root: tuple = (0, 0)
    pages: frozenset = frozenset({(0, 0)})
    writes: frozenset = frozenset()
    removals: frozenset = frozenset()
    commits: frozenset = frozenset()
    """Of leaders that have given up waiting: the condition and the root."""
    leaders: tuple = (None, None)
    checkpoints: int = 0


def _with(state, at, leader, **changes):
    leaders = (leader, state.leaders[1]) if at == 0 else (state.leaders[0], leader)
    return state._replace(leaders=leaders, **changes)


def _without(pages, name):
    return frozenset(page for page in pages if page[0] != name)


def _arrivals(state, mistake):
    for page in state.writes:
        yield "a write arrives", state._replace(pages=_without(state.pages, page[0]) | {page})
    for name in state.removals:
        yield "a removal arrives", state._replace(pages=_without(state.pages, name))
    for stamp, root in state.commits:
        if stamp == state.stamp or mistake == "a commit has no condition":
            rest = state.commits - {(stamp, root)}
            yield "a late commit", state._replace(stamp=state.stamp + 1, root=root, commits=rest)


def _commit(state, at, leader, mistake):
    root, unused = leader.committing
    yield "gives up", _with(state, at, None, commits=state.commits | {(leader.stamp, root)})
    if leader.stamp == state.stamp or mistake == "a commit has no condition":
        after = leader._replace(stamp=state.stamp + 1, root=root, committing=None)
        removals = state.removals | unused
        yield "commits", _with(state, at, after, stamp=after.stamp, root=root, removals=removals)


def _checkpoint(state, at, leader, mistake, checkpoints_max):
    if leader.writing is None and state.checkpoints < checkpoints_max:
        number = state.checkpoints + 1
        page = (0 if mistake == "names are used again" else number, number)
        after, writes = leader._replace(writing=page), state.writes | {page}
        yield "writes a page", _with(state, at, after, writes=writes, checkpoints=number)
    page = leader.writing
    if page and (page in state.pages or mistake == "a commit does not wait for its page"):
        replaced = frozenset({leader.root[0]} - {page[0]})
        early = replaced if mistake == "replaced pages are removed before the commit" else set()
        after = leader._replace(writing=None, committing=(page, replaced))
        yield "sends its commit", _with(state, at, after, removals=state.removals | early)


def _sweep(state, at, leader, mistake):
    names = frozenset(name for name, _ in state.pages)
    used = {leader.root[0]}
    if leader.writing and mistake != "a sweep forgets the checkpoint under way":
        used.add(leader.writing[0])
    if mistake == "a sweep lists after its commit":
        yield "sweeps", state._replace(removals=state.removals | (names - used))
    elif leader.listed is None:
        yield "lists", _with(state, at, leader._replace(listed=names))
    elif mistake == "a sweep needs no commit":
        yield "sweeps", state._replace(removals=state.removals | (leader.listed - used))
    elif leader.listed - used:
        after = leader._replace(listed=None, committing=(leader.root, leader.listed - used))
        yield "sends the commit of its sweep", _with(state, at, after)


def _steps(state, mistake, checkpoints_max):
    yield from _arrivals(state, mistake)
    for at, leader in enumerate(state.leaders):
        new = Leader(state.stamp + 1, state.root)
        own = [("takes over", _with(state, at, new, stamp=new.stamp))]
        if leader is not None and leader.committing:
            own += _commit(state, at, leader, mistake)
        elif leader is not None:
            own += _checkpoint(state, at, leader, mistake, checkpoints_max)
            own += _sweep(state, at, leader, mistake)
        yield from ((f"node {at} {what}", after) for what, after in own)


def _normal(state):
    """Only whether a stamp is the present one matters, so there are finitely many states."""

    def stamp(each):
        return -(each != state.stamp)

    leaders = tuple(each and each._replace(stamp=stamp(each.stamp)) for each in state.leaders)
    commits = frozenset((stamp(each), root) for each, root in state.commits)
    return state._replace(stamp=0, leaders=leaders, commits=commits)


def explore(mistake="", checkpoints_max=2):
    """Return the number of states, and the shortest way to a broken one; None if there is none."""
    ways, waiting = {State(): ()}, deque([State()])
    while waiting:
        state = waiting.popleft()
        if state.root not in state.pages:
            return len(ways), ways[state]
        for what, after in _steps(state, mistake, checkpoints_max):
            if (normal := _normal(after)) not in ways:
                ways[normal] = (*ways[state], what)
                waiting.append(normal)
    return len(ways), None
