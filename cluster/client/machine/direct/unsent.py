"""Collects keys into rounds until the driver fetches them.

A new round is immediately queued on its owners' links. More single-key operations can join it until
the first of those links is flushed, so sharing a round never delays an operation.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from cluster.client.machine.direct.owners import OwnerChoice
from cluster.client.machine.direct.rounds import (
    DirectRound,
    RoundTraits,
    Way,
    body_bytes,
)
from cluster.client.machine.in_flight.requests import Requests
from cluster.client.machine.links import ClientLink
from cluster.client.machine.operation import (
    BatchOperation,
)
from cluster.core.types import Level


class UnsentRounds:
    """The rounds that have not been sent to any owner yet."""

    def __init__(self, owners: OwnerChoice, requests: Requests) -> None:
        self._owners: Final = owners
        self._requests: Final = requests
        self._rounds: dict[DirectRound, None] = {}
        self._joinable: dict[RoundTraits, DirectRound] = {}
        """The unsent rounds that more single-key operations can join."""

    def in_order(self) -> list[DirectRound]:
        """Return the unsent rounds, the oldest first."""
        return list(self._rounds)

    def add(self, operation: BatchOperation, indices: Sequence[int], ways: Sequence[Way]) -> None:
        """Add keys to a round. A batch gets its own round, and single keys share one."""
        is_restamped = indices[0] in operation.tried
        traits = (type(operation), operation.level, is_restamped)
        if len(operation.keys) > 1:
            round_ = self._add_batch(operation, indices, traits, ways[0])
        else:
            round_ = self._add_single(operation, traits, ways[0])
        for way in ways:
            if way is not round_.way:
                self._queue(round_, self._owners.widen(round_, way))

    def remove(self, round_: DirectRound) -> None:
        """Remove a round that is sent or handed over, so that no operation joins it any more."""
        self._rounds.pop(round_, None)
        if self._joinable.get(round_.traits) is round_:
            del self._joinable[round_.traits]

    def _add_batch(
        self, operation: BatchOperation, indices: Sequence[int], traits: RoundTraits, way: Way
    ) -> DirectRound:
        """Start a round for some keys of a batch. `way` belongs to the first of these keys."""
        key = operation.keys[indices[0]]
        if operation.level is Level.ONE:
            key = operation.keys[self._owners.draw_index(indices)]
            (way,) = self._owners.ways_of([key])
        round_ = self._owners.new_round(traits, way, key)
        self._queue(round_, round_.asked)
        round_.pieces.append((operation, indices))
        return round_

    def _add_single(self, operation: BatchOperation, traits: RoundTraits, way: Way) -> DirectRound:
        """Add a single key to the joinable round with these traits, or start a new round."""
        key = operation.keys[0]
        size_bytes = len(key) + body_bytes(operation)
        round_ = self._joinable.get(traits)
        if round_ is None or not round_.fits(key, size_bytes, way[0].bundle_bytes_max):
            round_ = self._owners.new_round(traits, way, key)
            self._joinable[traits] = round_
            self._queue(round_, round_.asked)
        round_.join(operation, size_bytes)
        return round_

    def _queue(self, round_: DirectRound, links: Iterable[ClientLink]) -> None:
        """Register a round as unsent, and ask the driver to flush these links."""
        self._rounds[round_] = None
        for link in links:
            link.direct.append(round_)
            self._requests.send_now(link)
