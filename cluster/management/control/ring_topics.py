"""The control topics about the ring: who owns which partitions, and how to change that.

`plan` shows the effects of a change, `change` begins it if that is possible, and `cancel` ends it.
Each request asks the nodes again for what it needs to know. Nothing is remembered in between; a
plan only names the epoch for which it was made.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from cluster.core.reserved_keys import DATABASES, register_key
from cluster.core.ring.change_request import ChangeRefusedError, ChangeRequest, NotNowError
from cluster.core.ring.plan import RingPlan, check_ready, planning, ring_spec_of
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import EPOCH_MAX
from cluster.errors import InvalidValue, Timeout, Unavailable
from cluster.gateway.arguments import Arguments
from cluster.gateway.topics import Topic
from cluster.management.control.forwarding import ask_member
from cluster.management.control.node_reports import SLOW_ADVICE, reports_of
from cluster.management.control.ring_bodies import ended_body, partitions_body, plan_body, ring_body
from cluster.redis.port.keyspace import prefix_of
from cluster.services.asking import ask
from cluster.services.background_work import run_in_slices
from cluster.services.messages.peers import STATE_ALIVE, GetMembers
from cluster.services.messages.replicator import GetRecovery
from cluster.services.messages.ring_keeper import (
    CancelChange,
    ChangeAnswer,
    ChangeRing,
    GetRing,
    RingStatus,
)
from cluster.services.node_context import NodeContext

AVAILABILITY_WAIT_S: Final = 2.0


class RingTopics:
    """Answers the ring topics at one node."""

    def __init__(
        self, node: NodeContext, status: Callable[[float], Awaitable[Mapping[str, Any]]]
    ) -> None:
        """Prepares the topics.

        Args:
            node: this node.
            status: returns its `status` body within the given seconds.
        """
        self._node: Final = node
        self._status: Final = status
        self.topics: Final[dict[str, Topic]] = {
            "ring": self._ring,
            "partitions": self._partitions,
            "plan": self._plan,
            "change": self._change,
            "cancel": self._cancel,
        }

    async def _ring(self, given: Arguments, timeout_s: float) -> Any:
        """How much each node owns. With `key`, also its partition and owners, the primary first."""
        key = given.key() if given.has("key", "key_b64") else None
        database = given.whole("database", default=0, low=0, high=DATABASES[-1])
        if database in DATABASES:  # all its keys have the same owners
            key = register_key(database)
        elif key is not None:
            key = prefix_of(database) + key
        status = await ask(self._node.refs.ring_keeper, GetRing(), timeout_s)
        return ring_body(status, key) | self._last_change(status)

    async def _partitions(self, _: Arguments, timeout_s: float) -> Any:
        """Like `ring`, with the owners and the `availability` of every partition."""
        status = await ask(self._node.refs.ring_keeper, GetRing(), timeout_s)
        limit_s, availability = min(AVAILABILITY_WAIT_S, timeout_s / 4), None
        with suppress(Timeout):  # a stalled replicator must not hide the ring
            recovery = await ask(self._node.refs.replicator, GetRecovery(), limit_s)
            availability = [each.value for each in recovery.availability] or None
        return partitions_body(status) | {"availability": availability} | self._last_change(status)

    def _last_change(self, status: RingStatus) -> dict[str, Any]:
        return {"last_change": ended_body(status.ended, self._node.environment.now())}

    async def _plan(self, given: Arguments, timeout_s: float) -> Any:
        """The effects of a change: replicas that move, and the load of each node."""
        view, waits_for = await self._current_ring(timeout_s)
        made = await self._planned(view, waits_for, given, timeout_s)
        return plan_body(made, committed=False)

    async def _change(self, given: Arguments, timeout_s: float) -> Any:
        """Begin a change; answers like `plan`, once the change is decided.

        Raises:
            Unavailable: it cannot begin now; the message says what to wait for, or to do.
            InvalidValue: the change itself is refused.
        """
        view, waits_for = await self._current_ring(timeout_s)
        if view.member(self._node.node_id) is None:
            return await self._forward(view, given, timeout_s)
        made = await self._planned(view, waits_for, given, timeout_s)
        request = ChangeRing(
            epoch=made.epoch,
            target=made.target.members,
            removed=made.target.removed,
            loss=made.loss,
        )
        _check(await ask(self._node.refs.ring_keeper, request, timeout_s))
        return plan_body(made, committed=True)

    async def _cancel(self, given: Arguments, timeout_s: float) -> Any:
        """Cancel the ring change under way: all owners stay as they were."""
        epoch = given.whole("epoch", default=0, low=0, high=EPOCH_MAX)
        view, _ = await self._current_ring(timeout_s)
        if not view.is_changing:
            raise InvalidValue("cancel: there is no ring change")
        if view.member(self._node.node_id) is None:
            return await self._forward(view, given, timeout_s)
        request = CancelChange(epoch, "an operator asked for it")
        answer = await ask(self._node.refs.ring_keeper, request, timeout_s)
        return {"epoch": _check(answer).epoch, "cancelled": True}

    async def _current_ring(self, timeout_s: float) -> tuple[RingView, Sequence[str]]:
        """The current ring, and the nodes that its change waits for, if there is one."""
        status = await ask(self._node.refs.ring_keeper, GetRing(), timeout_s)
        if status.view is None:
            raise Unavailable(f"{self._node.node_id} has no ring yet; /readyz says why")
        return status.view, status.waits_for

    async def _planned(
        self, view: RingView, waits_for: Sequence[str], given: Arguments, timeout_s: float
    ) -> RingPlan:
        """Plan the change for the current ring.

        Raises:
            Unavailable: it cannot begin now.
            InvalidValue: it is invalid, or has costs that the request did not accept.
        """
        slow = list[str]()
        try:
            check_ready(
                view, given.whole("epoch", default=0, low=0, high=EPOCH_MAX) or None, waits_for
            )
            wish = ChangeRequest(
                join=given.names("join"),
                leave=given.names("leave"),
                remove=given.names("remove"),
                replace=_successors(given),
                weights=_weights(given),
            )
            wanted = {each.id for each in view.members} | {*wish.join, *wish.replace.values()}
            reports = await reports_of(self._node, wanted, self._status, timeout_s)
            slow = [f"{name}: {x.silent}" for name, x in reports.items() if SLOW_ADVICE in x.silent]
            outline, target = ring_spec_of(view.spec, wish, reports)
            made = planning(
                await run_in_slices(RingView.making(outline)),
                target,
                reports,
                accept_data_loss=given.flag("accept_data_loss"),
                force=given.flag("force"),
            )
            return await run_in_slices(made)
        except NotNowError as error:
            first = f"{slow[0]}; otherwise, " if slow and SLOW_ADVICE not in str(error) else ""
            raise Unavailable(f"{first}{error}") from None
        except ChangeRefusedError as error:
            raise InvalidValue(str(error)) from None

    async def _forward(self, view: RingView, given: Arguments, timeout_s: float) -> Any:
        """Forward the request to a reachable ring member.

        Only ring members decide, and the one that is asked drives the change to its end.
        """
        known = await ask(self._node.refs.peers, GetMembers(), timeout_s)
        alive = (each for each in known if each.state == STATE_ALIVE)
        member = next((each for each in alive if view.member(each.id)), None)
        if member is None:
            raise Unavailable("no member of the ring can be reached")
        arguments = given.as_scalars()
        return await ask_member(
            self._node, member.id, member.address, given.topic, arguments, timeout_s
        )


def _check(answer: ChangeAnswer) -> ChangeAnswer:
    """Return the answer if the change is decided. Raises `Unavailable` if it was refused."""
    if answer.refused:
        raise Unavailable(answer.refused)
    return answer


def _successors(given: Arguments) -> dict[str, str]:
    """The replacement of each node to be replaced."""
    found = given.pairs("replace")
    if not all(isinstance(each, str) and each for each in found.values()):
        raise InvalidValue(f"{given.topic}: replace needs a replacement node, such as n3=n6")
    return found


def _weights(given: Arguments) -> dict[str, float | None]:
    """The new weight of each node; None for the weight with which it runs."""
    try:
        return {
            name: None if weight is None else float(weight)
            for name, weight in given.pairs("weights").items()
        }
    except TypeError, ValueError:
        raise InvalidValue(f"{given.topic}: weights must be numbers, such as n1=2.0") from None
