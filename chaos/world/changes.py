"""Ring changes: add, remove, replace or reweight members of a running cluster.

A change ends when every replica is in place, or when it is cancelled. The world requests a change
as an operator would, and polls the ring so that the timeline shows how long the change took.
"""

from collections.abc import Mapping
from typing import Any, Final

import trio

from chaos.checkers.nodes.rings import SeenRing, differences
from chaos.checkers.nodes.shares import Planned
from chaos.errors import ScenarioError, UnknownName
from chaos.history.violation import LIVENESS, Violation
from chaos.world.base import RING, WorldBase
from cluster.errors import ClusterError, Unavailable

REMOVE: Final = "remove"
REPLACE: Final = "replace"
WEIGHT: Final = "weight"
CHANGES: Final = ("join", "leave", REMOVE, REPLACE, WEIGHT)
LOOK_S: Final = 0.2
"""Seconds between two polls of a ring that is changing."""
CHANGED_S_DEFAULT: Final = 60.0
PATIENCE_S_DEFAULT: Final = 5.0
NAMED_MAX: Final = 5


class Changes(WorldBase):
    """Provides `change`, `cancel_change` and `changed`."""

    def __init__(self, seed: int, nodes: tuple[str, ...], nursery: trio.Nursery) -> None:
        """Start without any ring change; see `WorldBase`."""
        super().__init__(seed, nodes, nursery)
        self._dropped_s: Final[list[float]] = []
        """Times at which records held by only one node may have been lost, because that node was
        being removed or was excluded (`void`).
        """

    async def change(
        self,
        kind: str,
        *nodes: str,
        at: str = "",
        patience_s: float = PATIENCE_S_DEFAULT,
        **more: Any,
    ) -> int:
        """Start a ring change; use `changed` to wait for it.

        Args:
            kind: `join`, `leave`, `remove`, `replace` (the old node, the new one) or `weight`.
            nodes: the nodes that join, leave, and so on.
            at: the node to ask; by default, the first that is up.
            patience_s: seconds to keep retrying if another change is in progress or a new node is
                not yet known everywhere.
            more: other arguments of the `change` control topic, such as `leave=["n1"]`,
                `accept_data_loss=True` or, for a weight change, `weight=2.0`.

        Returns:
            The epoch of the ring during the change.

        Raises:
            ClusterError: the change was refused, or it is unknown whether it began.
        """
        arguments = _arguments(kind, [self.node(each) for each in nodes], more)
        asked = self.node(at) if at else self.someone()
        await self.confirmed()
        number = self.event(RING, _change_text(arguments), *nodes, lasting=True)
        until_s = self.now_s() + patience_s
        while True:
            try:
                answer = await self.ask(asked, "change", **arguments)
                break
            except ClusterError as error:
                if not isinstance(error, Unavailable) or self.now_s() >= until_s:
                    self.event_over(number, f"{_change_text(arguments)}: {error}")
                    raise
            await trio.sleep(LOOK_S)
        epoch = int(answer["epoch"]) + 1  # the answer has the epoch before the change
        planned = Planned.of(answer, _weights(arguments))
        if planned not in self.planned:  # the same change may have been requested at another node
            self.planned.append(planned)
        self.spawn(self._follow, number, epoch)
        if arguments.keys() & {REMOVE, REPLACE}:
            self.spawn(self._note_dropped, epoch)
        return epoch

    async def cancel_change(self, *, at: str = "") -> None:
        """Cancel the current ring change, keeping the previous members, or raise `ClusterError`."""
        await self.confirmed()
        asked = self.node(at) if at else self.someone()
        self.event(RING, "cancel the change")
        await self.ask(asked, "cancel")

    async def changed(
        self,
        *nodes: str,
        timeout: float = CHANGED_S_DEFAULT,  # noqa: ASYNC109 - public argument; never raises
    ) -> float:
        """Wait until these nodes, or all running ones, agree on one stable ring.

        Return the seconds waited, and report a violation after `timeout` seconds.
        """
        if not timeout > 0:
            raise ScenarioError(
                f"changed: the timeout must be above 0 seconds, not {timeout!r:.80}"
            )
        asked = [self.node(each) for each in nodes]
        await self.confirmed()
        began_s = self.now_s()
        apart = await self.rings_apart(*asked)
        while apart and self.now_s() < began_s + timeout:
            await trio.sleep(LOOK_S)
            apart = await self.rings_apart(*asked)
        if apart:
            text = f"the ring is still changing after {timeout:g} s: {'; '.join(apart[:NAMED_MAX])}"
            self.found([Violation(property=LIVENESS, text=text, at_s=self.now_s())])
        return self.now_s() - began_s

    async def rings_apart(self, *nodes: str) -> list[str]:
        """Return any reasons why these nodes (default: all running) do not share a stable ring."""
        seen: dict[str, SeenRing] = {}
        for node in nodes or self.living():
            try:
                seen[node] = SeenRing.of(await self.ask(node, RING))
            except ClusterError as error:
                return [f"{node} did not report its ring: {error}"]
        return differences(seen)

    async def _note_dropped(self, epoch: int) -> None:
        """Record the period in which some nodes, but not all, use a ring newer than `epoch`.

        In that period, a removed node may accept writes that readers with the new ring never see.
        """
        previous_poll_s = self.now_s()
        while True:
            await trio.sleep(LOOK_S)
            poll_s = self.now_s()
            epochs: list[int] = []
            for node in self.living():
                try:
                    epochs.append(SeenRing.of(await self.ask(node, RING)).epoch)
                except ClusterError:
                    epochs.append(0)  # assume that the node still uses the old ring
            if max(epochs, default=0) > epoch:
                self._dropped_s.extend((previous_poll_s, self.now_s()))
                if min(epochs) > epoch:
                    return
            previous_poll_s = poll_s

    async def _follow(self, event_number: int, epoch: int) -> None:
        """Poll until a node's ring is newer than `epoch`, then end the ring change's event."""
        while True:
            await trio.sleep(LOOK_S)
            for node in self.up():
                try:
                    ring = SeenRing.of(await self.ask(node, RING))
                except ClusterError:
                    continue  # ask the next node
                if ring.epoch > epoch:
                    members = ", ".join(ring.members)
                    is_result = ring.epoch == epoch + 1  # otherwise the next change has begun
                    text = f"{self.events[event_number].text}: now {members}" if is_result else ""
                    self.event_over(event_number, text)
                    return


def _arguments(kind: str, nodes: list[str], more: Mapping[str, Any]) -> dict[str, Any]:
    """Build the arguments of the control topic, which takes lists as comma-separated strings."""
    if kind not in CHANGES:
        raise ScenarioError(f"unknown change {kind!r:.80}; choose from {', '.join(CHANGES)}")
    if not nodes:
        raise UnknownName(f"change: name a node to {kind}")
    arguments = dict(more)
    if kind == REPLACE:
        if len(nodes) != 2:  # noqa: PLR2004 - a pair
            raise ScenarioError(f"change: one node replaces one other, not {', '.join(nodes)}")
        arguments[kind] = "=".join(nodes)
    elif kind == WEIGHT:
        weight = arguments.pop(WEIGHT, 1.0)
        arguments["weights"] = ",".join(f"{each}={weight}" for each in nodes)
    else:
        arguments[kind] = nodes
    return {name: _text(value) for name, value in arguments.items()}


def _weights(arguments: Mapping[str, Any]) -> dict[str, float]:
    pairs = (each.partition("=") for each in arguments.get("weights", "").split(",") if each)
    return {node: float(weight) for node, _, weight in pairs}


def _text(value: Any) -> Any:
    return ",".join(value) if isinstance(value, list | tuple) else value


def _change_text(arguments: Mapping[str, Any]) -> str:
    """Describe a change for the timeline, as in `join n4, leave n1`."""
    words = (f"{name} {value}" if value is not True else name for name, value in arguments.items())
    return ", ".join(words)
