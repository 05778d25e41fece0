"""The state of one run of the table: the sick node, its illness, and who counts as healthy."""

import enum
from collections.abc import Awaitable, Callable
from typing import Final

import attrs
import trio

from chaos._selftest.availability.sick_node import Handicap, Span
from chaos.simulated.watch import void_members
from chaos.simulated.world import SimulatedWorld
from chaos.world.base import PAUSED, UP, Stop
from cluster.environment import random_stream

UPSET_S: Final = 15.0
"""Seconds after the onset of a fault, or after the start of a majority, in which calls may fail."""
RECOVERY_S: Final = 60.0
"""Seconds after the end of its fault from which a node counts as healthy."""


class Loss(enum.Enum):
    """What of its data a sick node loses."""

    NOTHING = enum.auto()
    MEMORY = enum.auto()
    """Its process ends, but a disk has all writes that the others count on."""
    WRITES = enum.auto()
    """It loses its disk, or crashes while the others count on it."""


def no_fault(_case: "Case") -> Stop:
    """Leave the machine of the sick node alone."""
    return lambda: None


async def keep_running(case: "Case") -> None:
    """Start the sick node if it is down."""
    await case.start(case.sick)


@attrs.frozen
class Illness:
    """A row of the table.

    Attributes:
        name: for the command line.
        text: what the sick node suffers from.
        fault: breaks its machine or network, and returns the repair. It outlasts restarts.
        course: what happens to its process, which may run or be down at the start. It is cancelled
            when the illness ends or all nodes stop, and begins anew after such a stop.
        loses: what of its data the node loses.
        has_two_ends: whether the peer suffers as much, so that either may be made void.
        slows_pulls: whether peers reach the node, but need many attempts for each page.
        blocks_pulls: whether peers see that the node runs, but get no pages from it.
        needs_restart: whether a node gets and loses the fault only by a restart.
        needs_disks: whether the nodes need disks for it.
        needs_secrets: whether they need access control for it.
    """

    name: str
    text: str
    fault: Callable[["Case"], Stop] = no_fault
    course: Callable[["Case"], Awaitable[None]] = keep_running
    loses: Loss = Loss.NOTHING
    has_two_ends: bool = False
    slows_pulls: bool = False
    blocks_pulls: bool = False
    needs_restart: bool = False
    needs_disks: bool = False
    needs_secrets: bool = False


class Case:
    """One illness in a running cluster, from `fall_ill` to `cure`.

    Attributes:
        world: the world.
        illness: the illness.
        rng: for the choices of illnesses and second events.
        sick: the node that has it.
        peer: the node at the other end of a broken link.
        other: the node that a second event strikes; it may be the peer.
        handicaps: when which nodes were not healthy.
        upsets: when any call may fail.
        repairs: by node, what ends the fault that a second event has left there.
        retired: the nodes that are no members any more.
    """

    def __init__(self, world: SimulatedWorld, illness: Illness, sick: str) -> None:
        """Draw the further nodes of a healthy cluster that play a part."""
        self.world: Final = world
        self.illness: Final = illness
        self.rng: Final = random_stream(world.seed, f"table/{illness.name}")
        peer, third = self.rng.sample([node for node in world.nodes if node != sick], 2)
        self.sick: Final = sick
        self.peer: Final = peer
        self.other: Final = self.rng.choice((peer, third))
        self.handicaps: Final = list[Handicap]()
        self.upsets: Final = list[Span]()
        self.repairs: Final = dict[str, Callable[[], Awaitable[None]]]()
        self.retired: Final = set[str]()
        self._ill: tuple[Handicap, Stop, int] | None = None
        """While the illness lasts: its handicap, the repair of its fault, and its event."""
        self._course: tuple[trio.CancelScope, trio.Event] | None = None
        """While the course runs: its scope, and the event of its end."""

    # ------------------------------------------------------------------ who is healthy

    def handicap(self, node: str, *, serves_keys: bool = False) -> Handicap:
        """Note that a node is not healthy from now on, until `recover`."""
        self.handicaps.append(Handicap(node, self.world.now_s(), serves_keys=serves_keys))
        return self.handicaps[-1]

    def recover(self, handicap: Handicap) -> None:
        """Note that the fault of a node has ended."""
        handicap.until_s = self.world.now_s() + RECOVERY_S

    def upset(self, since_s: float | None = None) -> None:
        """Excuse the calls that fail from `since_s`, or from now, until `UPSET_S` from now."""
        now_s = self.world.now_s()
        self.upsets.append((now_s if since_s is None else since_s, now_s + UPSET_S))

    def unhealthy(self) -> set[str]:
        """Return the nodes that do not count as healthy now."""
        return {each.node for each in self.handicaps if each.until_s > self.world.now_s()}

    def healthy(self) -> list[str]:
        """Return the members that run and count as healthy."""
        unfit = self.unhealthy() | self.retired
        if self.illness.has_two_ends and self.sick in unfit:
            unfit |= void_members(self.world.cluster) & {self.peer}
        return [node for node in self.world.up() if node not in unfit]

    # ------------------------------------------------------------------ the illness

    async def fall_ill(self) -> None:
        """Let the illness begin."""
        assert self._ill is None, "the node is well"
        event = self.world.event("fault", self.illness.text, self.sick, lasting=True)
        handicap = self.handicap(self.sick)
        if self.illness.has_two_ends:
            handicap.other_end = self.peer
        self._ill = handicap, self.illness.fault(self), event
        self.upset()
        if self.illness.needs_restart:
            await self.world.stop_node(self.sick)
        self.begin_course()

    async def cure(self) -> None:
        """End the illness if it lasts, and start the node if it is down and still a member."""
        if self._ill is None:
            return
        handicap, repair, event = self._ill
        self._ill = None
        await self.end_course()
        repair()
        if self.illness.needs_restart and self.world.states[self.sick] == UP:
            await self.world.stop_node(self.sick)
        if self.sick not in self.retired:
            await self.start(self.sick)
        self.world.event_over(event)
        self.recover(handicap)

    def begin_course(self) -> None:
        """Hand the process of the sick node over to the illness."""
        assert self._course is None, "one course runs at a time"
        scope, ended = self._course = trio.CancelScope(), trio.Event()

        async def run() -> None:
            with scope:
                await self.illness.course(self)
            ended.set()

        self.world.spawn(run)

    async def end_course(self) -> None:
        """Leave the process of the sick node as it is now."""
        if self._course is not None:
            scope, ended = self._course
            self._course = None
            scope.cancel()
            await ended.wait()

    # ------------------------------------------------------------------ processes

    async def start(self, node: str) -> None:
        """Start a node if it is down, or resume it. The end of a course does not interrupt that."""
        with trio.CancelScope(shield=True):
            self.world.resume(node)
            if node not in self.world.living():
                await self.world.restart(node)

    async def crash(self, node: str) -> None:
        """Kill a node if it runs. The calls that are under way may fail."""
        with trio.CancelScope(shield=True):
            if self.world.states[node] in (UP, PAUSED):
                self.upsets.append((self.world.now_s(), self.world.now_s()))
                await self.world.crash(node)
