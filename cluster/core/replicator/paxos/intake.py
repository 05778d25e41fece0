"""Turns client requests into steps, and queues them for the `proposer`.

Most steps come from LINEARIZABLE requests. A read or write at another level also continues here,
transparently to the client, if an owner has a register or a promise for its key
(`continue_as_register`).
"""

from collections.abc import Mapping, Sequence
from typing import Final

from cluster.core.messages.operations import ClientRequest, FailureCode, Origin
from cluster.core.owners.routes import Route, Routes
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.request import PendingRequest
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.replicator.paxos.atomic import Act, AtomicStep, added_by, step_of, steps_of
from cluster.core.replicator.paxos.follow_ups import QueueSteps
from cluster.core.replicator.paxos.key_queues import KeyQueues
from cluster.core.replicator.paxos.open_steps import OpenSteps
from cluster.core.replicator.paxos.protected_room import ProtectedRoom
from cluster.core.replicator.replication.admission import why_unavailable
from cluster.core.replicator.replication.full_replica import RoomElsewhere
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage import record as rec
from cluster.core.storage.clock import LAST_BALLOT
from cluster.core.types import WALL_MS_MAX, Level, Stamp

_ANY_CLAIM: Final = rec.absent(LAST_BALLOT, WALL_MS_MAX + 1)
"""A placeholder for a future claim. Like any claim, it expires after the time of its ballot."""


class StepIntake:
    """Admits steps to one node's key queues."""

    def __init__(
        self,
        settings: Settings,
        time: BatchTime,
        routes: Routes,
        replicas: OwnReplicas,
        counters: Counters,
        queues: KeyQueues,
        open_steps: OpenSteps,
        room: RoomElsewhere[QueueSteps],
    ) -> None:
        """`room` takes over the steps that do not fit into the local replica."""
        self._settings: Final = settings
        self._time: Final = time
        self._routes: Final = routes
        self._replicas: Final = replicas
        self._counters: Final = counters
        self._queues: Final = queues
        self._open_steps: Final = open_steps
        self._room: Final = room
        self.protected_room: Final = ProtectedRoom(
            settings.node_id, time, replicas, settings.may_name_keys
        )

    def submit(
        self, request: PendingRequest, groups: Mapping[int, Sequence[int]], asked: ClientRequest
    ) -> None:
        """Add a request's steps to the queues of its keys. The next `flush` proposes them.

        Args:
            request: gets one open part per step, except for keys that fail immediately.
            groups: the indices of its keys, by partition group.
            asked: the client's message.
        """
        steps = steps_of(request, asked, self._time.wall_ms, self._settings)
        request.records = [None] * len(request.keys)
        admitted: list[AtomicStep] = []
        for group, indices in groups.items():
            route = self._routes.route(group)
            of_group = [steps[index] for index in indices]
            if not route.serves[Level.LINEARIZABLE]:
                _refuse(request, indices, route)
            elif self._replicas.memory_limit is None or not route.local:
                admitted += of_group
            else:
                admitted += self._find_room(request, route, of_group)
        if admitted:
            self.queue(admitted)

    def _find_room(
        self, request: PendingRequest, route: Route, steps: Sequence[AtomicStep]
    ) -> list[AtomicStep]:
        """Return the steps that fit into the local replica. Pass the rest to `RoomElsewhere`."""
        fitting: list[AtomicStep] = []
        left: list[AtomicStep] = []
        for step in steps:
            if self._fits(step):
                fitting.append(step)
            else:
                left.append(step)
        if left:
            size = sum(rec.HEADER_BYTES + rec.EXPIRY_BYTES + len(step.body) for step in left)
            indices = [step.index for step in left]
            self._room.seek(request, route, indices, size, QueueSteps(left))
        return fitting

    def _fits(self, step: AtomicStep) -> bool:
        """Return whether the local replica has room for a step's value or claim."""
        memory_limit = self._replicas.memory_limit
        if memory_limit is None or not (step.body or step.act is Act.CLAIM):
            return True
        key = step.request.keys[step.index]
        if key.startswith(PREFIX):  # the other owners can store it if the local replica refuses
            return True
        record: bytes | None = LAST_BALLOT + step.body if step.body else _ANY_CLAIM
        if memory_limit.surely_fits(len(key) + len(step.body)):
            return True
        held = self._replicas.table.get(key)
        if step.calls is not None:  # its body is not the value
            record = added_by(step.calls, held, self._time.wall_ms)
        elif step.act is Act.INCREMENT and rec.has_value(held):
            record = None
        return record is None or memory_limit.has_room_for([key], [record], Origin.CLIENT)

    def queue(self, steps: Sequence[AtomicStep]) -> None:
        """Queue one request's steps, and make the request wait for them."""
        room = self.protected_room if self.protected_room.bytes_max else None
        self._open_steps.open(steps)
        for step in steps:
            step.room = room
            self._queues.add(step)

    def continue_as_register(
        self, request: PendingRequest, index: int, record: bytes = b"", tried: Sequence[Stamp] = ()
    ) -> None:
        """Move one key of a request to LINEARIZABLE, because the key is a register.

        Args:
            request: the request, which then waits for the new step.
            index: the key's index in the request.
            record: the record to write, or the one that a read wrote back. Otherwise empty.
            tried: the stamps under which some owner may have stored that record.
        """
        route = self._routes.of_key(request.keys[index])
        if not route.serves[Level.LINEARIZABLE] and not tried:
            _refuse(request, (index,), route)
            return
        self._counters.register_upgrades += 1
        self.queue([step_of(request, index, record, tried)])


def _refuse(request: PendingRequest, indices: Sequence[int], route: Route) -> None:
    """Fail keys whose route currently has no quorum."""
    request.asked = len(route.owners)
    text = why_unavailable(request, route.quorum, route)
    request.fail(indices, FailureCode.UNAVAILABLE, text)
