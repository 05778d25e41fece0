"""The operations and requests in flight: sends, moves, delays and gives them up.

An operation is in flight until every key has its outcome. At any time each of its keys is in
exactly one place:

* in a part that waits in a link's outbox or was sent,
* stranded: sent, but the connection to that node broke,
* put off: refused, to be retried later,
* waiting for any node to be connected.

There is one exception: reads that a late node has are sent to another node as well. Of these the
first successful answer counts, and a refusal only if it is the last answer. A control request that
changes nothing and names no node counts as a read.

A request that is not a read is never sent to another node once it was sent: the first node may
execute it, and a write with two coordinators can take effect twice, before and after another write.
It is sent again to the same boot of the same node with the same id, so that the node recognises the
retry. If the node refuses the retry, the outcome of the first copy is still unknown. Then the
request is sent to this node once more, or given up as unknown, but never sent to another node.
"""

import random
from collections.abc import Collection, Sequence
from itertools import compress
from math import inf
from typing import Final, TypeAlias

from cluster.client.machine.in_flight.budget import RetryBudget
from cluster.client.machine.in_flight.explain import (
    all_away,
    error_of,
    known_absent,
    lost_with_boot,
    no_answer,
    no_budget,
    not_known,
    nowhere_to_ask,
    refused_repeat,
    too_many,
    too_silent,
)
from cluster.client.machine.in_flight.refusals import (
    FOR_GOOD,
    NextStep,
    RefusedKey,
    next_step,
    refusal_of,
)
from cluster.client.machine.in_flight.requests import (
    SWEEP_SLACK,
    Deadlines,
    DelayedRetries,
    Requests,
)
from cluster.client.machine.in_flight.slow_nodes import SlowNodes
from cluster.client.machine.links import ClientLink, Links
from cluster.client.machine.operation import OPEN, BatchOperation, ControlOperation, NodePart
from cluster.client.machine.output import Actions
from cluster.client.machine.routing import Router, sizes_of
from cluster.core.messages.operations import FailureCode, Refused
from cluster.core.values import Level
from cluster.errors import ClusterError

IN_FLIGHT_MAX: Final = 10_000
"""Most operations that may be in flight."""
RESEND_WITHIN_S: Final = 30.0
"""Seconds after a connection broke during which its requests may be sent again. Nodes keep the
outcomes of a lost connection for twice as long; a later retry might be executed twice.
"""
TRIED_MAX: Final = 5
"""Nodes that are asked for the same keys before a refusal is final."""
SILENT_MIN_S: Final = 0.5
"""Calls always wait if the nodes have been silent for fewer seconds than this, however short the
timeout of the call is.
"""
WAITED_RATIO: Final = 0.9
"""Calls fail at once if all nodes have been silent for this share of the call's timeout."""
SIGNS_EVERY_S: Final = 1.0
"""Seconds between two checks whether silent nodes answer again, while there are calls."""
SIGN_S: Final = 0.005
"""Least seconds after which such a call fails, so that a program that calls again does not spin."""
FRAME_BYTES_DEFAULT: Final = 4 * 1024 * 1024

_Piece: TypeAlias = tuple[BatchOperation, Sequence[int]]
"""Some keys of an operation, by index, that have not been sent to a node yet."""


class OperationsInFlight:
    """The operations in flight.

    Args:
        router: decides which node to ask.
        links: knows which nodes are connected.
        slow_nodes: knows how long answers usually take.
        rng: randomness for the jitter of retries.
        now: seconds on the client's clock.
        actions: get completed operations, and the time of the next `tick`.
        in_flight_max: most operations that may be in flight.
        session_id: of this client.
    """

    def __init__(
        self,
        router: Router,
        links: Links,
        slow_nodes: SlowNodes,
        rng: random.Random,
        now: float,
        actions: Actions,
        in_flight_max: int,
        session_id: int,
    ) -> None:
        self.budget = RetryBudget(now)
        self.requests: Final = Requests(actions, session_id)
        self.wake_by: Final = actions.wake_by
        self.request_bytes_max = FRAME_BYTES_DEFAULT // 2
        self.active = 0
        """Operations in flight."""
        self.resent = 0
        """Writes sent again to the node that had them when its connection broke."""
        self.moved = 0
        """Keys for which another node was asked after the first."""
        self.put_off = 0
        """Keys that were refused and put off for a later retry."""
        self.silent_since = inf
        """Since when no node has answered, although each was asked; inf: a node has answered."""
        self.absent: frozenset[str] = frozenset()
        """Nodes that get no new requests, even if they are connected; see `ClientCore.follow`."""
        self.has_late = False
        """Whether a node takes long to answer."""
        self.awaits_signs = False
        """Whether late nodes should be asked for a sign of life, as operations are about to
        fail.
        """
        self._signs_at = self._signs_by = -inf
        """When late nodes are asked next, and by when they should have answered the last time."""
        self._failed_at = -inf
        """When an operation last failed because answers were missing."""
        self._router = router
        self._links = links
        self._slow_nodes = slow_nodes
        self._actions = actions
        self._in_flight_max = in_flight_max
        self._deadlines = Deadlines(actions.wake_by)
        self._delayed: DelayedRetries[_Piece | list[NodePart]] = DelayedRetries(
            rng, actions.wake_by
        )
        self._waiting: list[_Piece] = []
        self._doubted: list[BatchOperation] = []
        """Retries, and operations that were started while nodes were silent; `tick` decides."""

    # ---------------------------------------------------------------- callers

    @property
    def needs_session(self) -> bool:
        """Whether nodes may know an open write by the id of this session, or by a stamp with it."""
        return not self.requests.is_empty or any(each.tried for each in self._deadlines.in_order())

    def watch(self, operation: BatchOperation) -> bool:
        """Watch the deadline of an operation; returns False if too many are in flight.

        In that case the operation has failed with `Overloaded`.
        """
        if self.active >= self._in_flight_max:
            operation.set_same_outcome(range(len(operation.keys)), too_many(self.active))
            self.active += 1
            self.concluded(operation)
            return False
        self.active += 1
        self._deadlines.add(operation, self.active)
        return True

    def submit(self, operation: BatchOperation) -> None:
        """Start an operation."""
        if not self.watch(operation):
            return
        keys = operation.keys
        if operation.meets_others:
            self._router.coordinators.share(keys)
        is_doubtful = self.silent_since < inf or (self.has_late and self._failed_at > -inf)
        if (is_doubtful or operation.is_retry) and not self._links.all_away:
            self._doubted.append(operation)
            self.wake_by(0.0)  # `tick` knows the time
            return
        if len(keys) == 1 and type(operation) is not ControlOperation:
            link = self._router.one(keys[0], operation.level)
            if link is not None and operation.tag <= link.request_tag_max:
                self.requests.add(operation, None, link, ())
                return
        if not self._dispatch(operation, range(len(keys)), ()):
            self._let_wait(operation, range(len(keys)))

    def take_over(self, operation: BatchOperation, indices: Sequence[int]) -> None:
        """Let a node coordinate keys that the client has tried on the direct path."""
        operation.alone = bool(operation.tried)
        self._place(operation, indices)

    def retry_later(
        self, operation: BatchOperation, indices: Sequence[int], refusal: Refused, now: float
    ) -> None:
        """Retry keys that an overloaded owner has refused, if the budget allows; else fail them."""
        operation.alone = bool(operation.tried)
        refusals = [refusal_of(index, refusal) for index in indices]
        for each in self._put_off(operation, refusals, now):
            operation.set_outcome(each.index, error_of(operation, each))
        self.concluded(operation)

    def forget(self, operation: BatchOperation) -> None:
        """Drop an operation whose caller has left; later answers are ignored."""
        if not operation.done:
            operation.done = True
            self.active -= 1
            self._drop_parts(operation)

    def close(self, reason: str) -> None:
        """Fail everything in flight."""
        for operation in self._deadlines.in_order():
            self._give_up(operation, reason)

    def give_up_writes(self, reason: str) -> None:
        """Fail everything in flight except reads, which another session can repeat."""
        for operation in self._deadlines.in_order():
            if not operation.moves_freely:
                self._give_up(operation, reason)

    # ---------------------------------------------------------------- nodes

    def concluded(self, operation: BatchOperation) -> None:
        """Complete an operation if every key has its outcome."""
        if not operation.open and not operation.done:
            operation.done = True
            self.active -= 1
            if operation.silent_node and len(operation.request_ids) > 1:  # it may still have it
                self._drop_parts(operation)
            self._actions.completed.append(operation)
            self._actions.dirty = True

    def refused(self, part: NodePart, refusals: list[RefusedKey], now: float) -> None:
        """Handle the keys of a part that a node has refused."""
        operation = part.operation
        if any(refusal.code is FailureCode.TIMEOUT for refusal in refusals):
            self._failed_at = now
        refusals = [
            refusal
            for refusal in refusals
            if refusal.index not in part.elsewhere and operation.outcomes[refusal.index] is OPEN
        ]
        left_out = [refusal.index for refusal in refusals if refusal.left_out]
        if left_out:  # each retry gets at least one key into the reply, so this ends
            operation.alone = True
            self._place(operation, left_out, part.tried)
            refusals = [refusal for refusal in refusals if not refusal.left_out]
        refusals = self._take_apart(part, refusals)
        refusals = self._raise_level(operation, refusals)
        left = self._move(operation, refusals, (*part.tried, part.link.boot))
        left = self._put_off(operation, left, now)
        left = self._leave_to_late(operation, left)
        for refusal in self._seek(operation, left):
            operation.set_outcome(refusal.index, error_of(operation, refusal))
        self.concluded(operation)

    def fail(self, part: NodePart, error: ClusterError) -> None:
        """Complete the keys of a part with an error."""
        self.requests.answered(part.request_id)
        part.operation.set_same_outcome(part.all_indices(), error)
        self.concluded(part.operation)

    def repeat_refused(self, parts: Sequence[NodePart], refusal: RefusedKey, now: float) -> bool:
        """Handle the refusal of a retry; returns False if the refused request was not one.

        Nodes may refuse a request before they look into their reply cache, so the first copy may
        have been executed. These retries do not use up the retry budget: they are few, they back
        off, and without them the outcome stays unknown.
        """
        parts = [part for part in parts if part in self.requests]
        if not parts or parts[0].repeat_until is None:
            return False
        at = now + refusal.retry_after_s + self._delayed.pause_of(parts[0].operation)
        latest = min(parts[0].repeat_until, max(part.operation.deadline for part in parts))
        if refusal.code not in FOR_GOOD and at < latest:
            for part in parts:
                self.requests.take_back(part)
                part.put_off = True
            self._delayed.put(at, parts)
            return True
        for part in parts:
            self.fail(part, refused_repeat(part, refusal.message))
        return True

    def connected(self, link: ClientLink, now: float) -> None:
        """Handle a new connection: resend what the node may have, then send waiting keys."""
        self._resume(link, now)
        self.place_waiting()

    def place_waiting(self) -> None:
        """Try again to send the keys that wait for a node."""
        waiting, self._waiting = self._waiting, []
        for piece in waiting:
            self._place(*piece)

    def disconnected(self, link: ClientLink, now: float) -> None:
        """Handle the end of a connection; its link gets no more requests.

        Apart from reads, requests that the node may have executed wait until it is connected again.
        """
        for part in self.requests.of_link(link):
            self.requests.note_answer(part.request_id, "lost", now)
            part.on_wire = part.put_off = False
            if part.sent and not part.operation.moves_freely:
                continue
            if part.sent:
                part.operation.silent_node = link.node_id
            self._replace(part, part.tried if self._other(part.operation, part.tried) else ())
        other = self._links.up.get(link.node_id)
        if other is not None:
            self._resume(other, now)

    def shut_out(self, address: str, reason: str) -> None:
        """Fail the requests of a node that no longer accepts this client."""
        for part in self.requests.stranded_at(address):
            self.fail(part, no_answer(part, "this client was shut out", reason))

    def left_unread(self, link: ClientLink, said: str) -> None:
        """Move the unanswered requests of a node that shuts down cleanly: it has not read them.

        So other nodes get all of them, including writes. Only retries fail as unknown, since their
        first copy may have been executed.
        """
        for part in self.requests.of_link(link):
            if part.repeat_until is None:
                self.moved += len(part.own_indices())
                self._replace(part, (*part.tried, link.boot))
            else:
                self.fail(part, refused_repeat(part, said))

    def hedge(self, link: ClientLink, now: float) -> None:
        """Ask other nodes for the unsent requests of a late node, and for its reads as well.

        The reads use up the retry budget. The late node keeps them, too: it may only be slow, and
        the other nodes may refuse them.
        """
        for part in self.requests.of_link(link):
            operation = part.operation
            tried = (*part.tried, link.boot)
            if part.elsewhere or len(tried) >= TRIED_MAX or not self._other(operation, tried):
                continue
            if part.sent:
                if operation.moves_freely and self.budget.take(now):
                    operation.silent_node = link.node_id
                    self._ask_beside(part, tried)
                continue
            if operation.level is Level.LINEARIZABLE and self._router.coordinators.is_steady(link):
                continue  # this node stays the coordinator
            if type(operation) is ControlOperation and not operation.moves_freely:
                continue
            self._replace(part, tried)

    # ---------------------------------------------------------------- time

    def tick(self, now: float) -> float:
        """Send due retries, and fail late operations; returns when to call this next."""
        doubted, self._doubted = self._doubted, []
        for operation in doubted:
            self._decide(operation, now)
        if now >= self._delayed.at:
            for due in self._delayed.due(now):
                if isinstance(due, tuple):
                    self._place_unless_vain(*due, now)
                else:
                    self._repeat([part for part in due if part.put_off])
        if now >= self._deadlines.at:
            for operation in self._deadlines.due(now, self.active):
                self._failed_at = now
                self._give_up(operation, "the deadline passed")
            if len(self._waiting) > 2 * self.active + SWEEP_SLACK or not self.active:
                self._waiting = [piece for piece in self._waiting if not piece[0].done]
        return min(self._deadlines.at, self._delayed.at)

    # ---------------------------------------------------------------- inside

    def _decide(self, operation: BatchOperation, now: float) -> None:
        """Send a retry or an operation that meets silent nodes, put it off, or fail it."""
        indices = range(len(operation.keys))
        if operation.is_retry and not operation.done and not self.budget.take(now):
            operation.set_same_outcome(indices, no_budget())
            self.concluded(operation)
        elif self._vain(operation, indices, now):
            if now >= self._signs_at:
                self.awaits_signs = True
                self._signs_at = now + SIGNS_EVERY_S
                self._signs_by = now + self._slow_nodes.late_after_s
            self._delayed.put(max(now + SIGN_S, self._signs_by), (operation, indices))
        else:
            self._place(operation, indices)

    def _dispatch(
        self, operation: BatchOperation, indices: Sequence[int], tried: tuple[int, ...]
    ) -> bool:
        """Send keys to nodes that are not in `tried`; returns False if there is none."""
        if isinstance(operation, ControlOperation):
            if tried and not operation.moves_freely:
                return False
            wanted = operation.node
            link = self._router.any_node(tried) if wanted is None else self._links.find(wanted)
            if link is None or link.node_id in self.absent:
                return False
            self.requests.add(operation, None, link, tried)
            return True
        up, needs_tag = self._links.up.values(), operation.tag
        unfit = [link.boot for link in up if link.request_tag_max < needs_tag] if needs_tag else ()
        batches = self._router.plan(
            operation.keys,
            indices,
            sizes_of(operation, self.request_bytes_max),
            self.request_bytes_max,
            (*tried, *unfit),
            operation.level,
        )
        for batch in batches:
            self.requests.add(operation, batch.indices, batch.link, tried)
        return bool(batches)

    def _replace(self, part: NodePart, tried: tuple[int, ...]) -> None:
        """Ask another node for a part, with a new id."""
        self.requests.answered(part.request_id)
        if indices := part.own_indices():
            self._place(part.operation, indices, tried)

    def _ask_beside(self, part: NodePart, tried: tuple[int, ...]) -> None:
        """Ask another node for a part as well."""
        operation = part.operation
        part.indices = part.all_indices()  # another answer may now come first for some keys
        is_open = (operation.outcomes[index] is OPEN for index in part.indices)
        part.elsewhere = frozenset(compress(part.indices, is_open))
        self._place(operation, sorted(part.elsewhere), tried)

    def _drop_parts(self, operation: BatchOperation) -> None:
        """Forget the requests of an operation, whose answers are not needed any more."""
        for request_id in operation.request_ids:
            self.requests.answered(request_id)

    def _place(
        self, operation: BatchOperation, indices: Sequence[int], tried: tuple[int, ...] = ()
    ) -> None:
        """Send keys to a node, or let them wait for one."""
        if not operation.done and not self._dispatch(operation, indices, tried):
            self._let_wait(operation, indices)

    def _vain(self, operation: BatchOperation, indices: Sequence[int], now: float) -> list[int]:
        """Return the keys whose owners have been silent about as long as the caller would wait.

        A web page that reads several keys one after the other should wait for an unresponsive
        cluster only once, and not for each key.
        """
        waited_s = WAITED_RATIO * (operation.deadline - now)
        least_s = max(SILENT_MIN_S, waited_s)
        return [at for at in indices if now - self._silent_since(operation, at) >= least_s]

    def _silent_since(self, operation: BatchOperation, index: int) -> float:
        """Return since when too few owners of a key have answered; inf: enough have.

        If other nodes answer, this counts only if an operation has failed since then: those nodes
        may reach owners that this client cannot.
        """
        if self.silent_since < inf or type(operation) is ControlOperation:
            return self.silent_since
        owners = self._router.owners(operation.keys[index])
        since = self._links.lacking_since(owners, operation.level)
        return since if since < self._failed_at else inf

    def _place_unless_vain(
        self, operation: BatchOperation, indices: Sequence[int], now: float
    ) -> None:
        """Send keys to a node, or fail them if too many nodes are silent."""
        vain = self._vain(operation, indices, now)
        if left := sorted(set(indices).difference(vain)):
            self._place(operation, left if vain else indices)
        if vain and not operation.done:
            silent_s = now - self._silent_since(operation, vain[0])
            nodes = sorted(node for node, link in self._links.up.items() if link.is_awaited)
            error = too_silent(operation, vain, silent_s, nodes)
            operation.set_same_outcome(vain, error)
            self.concluded(operation)

    def _let_wait(self, operation: BatchOperation, indices: Sequence[int]) -> None:
        """Keep keys until a node can be asked; fail them at once if no node can be reached."""
        error: ClusterError
        if self._links.all_away:
            error = all_away(operation, indices, self._links.failures())
        elif absent := self._needed_but_absent(operation):
            error = known_absent(operation, indices, absent)
        elif self._links.is_complete and (unfit := self._unfit(operation)):
            error = not_known(operation, indices, unfit)
        else:
            self._waiting.append((operation, indices))
            return
        operation.set_same_outcome(indices, error)
        self.concluded(operation)

    def _needed_but_absent(self, operation: BatchOperation) -> list[str]:
        """Return the nodes that could take an operation if all are absent; otherwise nothing."""
        named = operation.node if isinstance(operation, ControlOperation) else None
        nodes = list(self._links.members) if named is None else [named]
        return nodes if self.absent.issuperset(nodes) else []

    def _usable(self) -> list[ClientLink]:
        return [link for link in self._links.up.values() if link.node_id not in self.absent]

    def _unfit(self, operation: BatchOperation) -> list[str]:
        """Return the usable nodes if none of them knows this request; otherwise nothing."""
        return [] if self._other(operation, ()) else [link.node_id for link in self._usable()]

    def _other(self, operation: BatchOperation, tried: tuple[int, ...]) -> bool:
        untried = (link for link in self._usable() if link.boot not in tried)
        return any(link.request_tag_max >= operation.tag for link in untried)

    def _take_apart(self, part: NodePart, refusals: list[RefusedKey]) -> list[RefusedKey]:
        """Request keys one by one if a single one may be bad; returns the other refusals."""
        keys = [each.index for each in refusals if each.may_be_fine]
        if len(part.all_indices()) == 1 or not keys:
            return refusals
        part.operation.alone = True
        for each in keys:
            self._place(part.operation, [each])
        return _without(refusals, keys)

    def _raise_level(
        self, operation: BatchOperation, refusals: list[RefusedKey]
    ) -> list[RefusedKey]:
        """Retry registers at level LINEARIZABLE; returns the other refusals.

        Only nodes of the first release refuse to write registers at a lower level. Later ones
        change the level by themselves.
        """
        keys = [each.index for each in refusals if each.code is FailureCode.LEVEL_CONFLICT]
        if not keys or operation.level is Level.LINEARIZABLE:
            return refusals
        operation.level = Level.LINEARIZABLE
        self._place(operation, keys)
        return _without(refusals, keys)

    def _seek(self, operation: BatchOperation, refusals: list[RefusedKey]) -> list[RefusedKey]:
        """Ask all owners once if answers at ONE were too old; returns the other refusals."""
        known = operation.sought or {}
        new = {r.index: r.mark for r in refusals if r.code is None and r.index not in known}
        if not new:
            return refusals
        operation.sought = {**known, **new}
        if not self._dispatch(operation, list(new), ()):
            return refusals
        self.moved += len(new)
        return _without(refusals, new)

    def _move(
        self, operation: BatchOperation, refusals: list[RefusedKey], tried: tuple[int, ...]
    ) -> list[RefusedKey]:
        """Ask another node at once for the keys that allow this; returns the other refusals."""
        node_left = len(tried) < TRIED_MAX and self._other(operation, tried)
        known = operation.sought or ()  # all owners have answered for these
        moving = [
            refusal.index
            for refusal in refusals
            if next_step(operation, refusal.code, node_left=node_left) is NextStep.MOVE
            and not (refusal.code is None and refusal.index in known)
        ]
        if not moving or not self._dispatch(operation, moving, tried):
            return refusals
        self.moved += len(moving)
        return _without(refusals, moving)

    def _put_off(
        self, operation: BatchOperation, refusals: list[RefusedKey], now: float
    ) -> list[RefusedKey]:
        """Retry later if deadline and retry budget allow it; returns the other refusals."""
        is_dialling = self._router.coordinators.expected and type(operation) is not ControlOperation
        later = [
            refusal
            for refusal in refusals
            if next_step(operation, refusal.code, node_left=False) is NextStep.WAIT
            or (is_dialling and refusal.code is FailureCode.UNAVAILABLE)  # others may be able to
        ]
        if not later:
            return refusals
        told_s = max(refusal.retry_after_s for refusal in later)
        at = now + told_s + self._delayed.pause_of(operation)
        if at >= operation.deadline or not self.budget.take(now):
            return refusals
        indices = [refusal.index for refusal in later]
        self._delayed.put(at, (operation, indices))
        self.put_off += len(indices)
        return _without(refusals, indices)

    def _leave_to_late(
        self, operation: BatchOperation, refusals: list[RefusedKey]
    ) -> list[RefusedKey]:
        """Keep waiting for a late node if all others refused its keys; returns the other refusals.

        It may answer at any moment, and gets as much time as for any other request.
        """
        movable = {
            refusal.index
            for refusal in refusals
            if next_step(operation, refusal.code, node_left=True) is NextStep.MOVE
        }
        left_to_late: set[int] = set()
        for request_id in operation.request_ids if movable else ():
            for part in self.requests.waiting_for(request_id):
                its = part.elsewhere & (movable - left_to_late)
                part.elsewhere -= its
                left_to_late |= its
        return _without(refusals, left_to_late) if left_to_late else refusals

    def _resume(self, link: ClientLink, now: float) -> None:
        """Resend to a node the requests that it may have; fail them if it has restarted since."""
        same = []
        for part in self.requests.stranded(link.node_id):
            lost = part.link  # perhaps long before this client noticed, if it was paused
            latest = min(lost.lost_at, lost.heard_at + RESEND_WITHIN_S) + RESEND_WITHIN_S
            if link.boot == lost.boot and now <= latest:
                part.link, part.repeat_until = link, latest
                same.append(part)
            else:
                self.fail(part, lost_with_boot(part))
        self._repeat(same)

    def _repeat(self, parts: Sequence[NodePart]) -> None:
        """Send parts that are still needed again, to the same boot, by their links."""
        for part in [part for part in parts if part in self.requests]:
            part.put_off = False
            self.resent += 1
            self.requests.put(part)

    def _silent_owners(self, part: NodePart) -> set[str]:
        """Return the owners of a part's keys that are late with an answer to this client."""
        late = {node for node, link in self._links.up.items() if link.is_awaited}
        if type(part.operation) is ControlOperation or not late - {part.link.node_id}:
            return set()
        keys = part.operation.keys
        return late & {node for at in part.all_indices() for node in self._router.owners(keys[at])}

    def _give_up(self, operation: BatchOperation, why: str) -> None:
        """Fail all keys without an outcome; the error says whether they may have been written."""
        for request_id in operation.request_ids:
            part = self.requests.answered(request_id)
            if part is not None and part.sent:
                timeout = no_answer(part, why, self._links.failures(), self._silent_owners(part))
                operation.set_same_outcome(part.all_indices(), timeout)
        open_keys: dict[bool, list[int]] = {}
        """The open keys, by whether an owner may have stored them."""
        for index, outcome in enumerate(operation.outcomes):
            if outcome is OPEN:
                open_keys.setdefault(index in operation.tried, []).append(index)
        for left in open_keys.values():
            if unfit := self._unfit(operation):
                error: ClusterError = not_known(operation, left, unfit)
            else:
                error = nowhere_to_ask(operation, left, why, self._links.failures())
            operation.set_same_outcome(left, error)
        self.concluded(operation)


def _without(refusals: list[RefusedKey], indices: Collection[int]) -> list[RefusedKey]:
    """Return the refusals of other keys."""
    gone = set(indices)
    return [refusal for refusal in refusals if refusal.index not in gone]
