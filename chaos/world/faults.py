"""Fault injection. Most methods start a fault and return a handle that ends it. Faults combine.

A network fault affects frames from one set of hosts to another. Name patterns are resolved when the
fault begins, and again for each host that joins while it lasts. A node's faults end when its
process exits, except for those of the machine: clock errors, CPU limits, and a slow, hanging or
full disk.
"""

import errno
import math
from collections.abc import Callable, Sequence
from typing import Any, Final, Self

import attrs
import trio

from chaos.errors import NotPossible, ScenarioError
from chaos.world.base import CRASHED, PAUSED, STOPPED, UP, DiskFault, Stop, WorldBase
from chaos.world.names import EVERYONE, Names, Selection
from cluster.environment import random_stream
from cluster.net.simulation.fault_rules import FaultRule, FaultTally
from cluster.net.simulation.network_faults import NetworkFaults

MS: Final = 0.001
MS_PER_S: Final = 1000
WRONG_CLOCK_MS: Final = 7_200_000
_NOBODY: Final = frozenset(("nobody",))
"""Placeholder for both ends of a rule template."""


@attrs.define(eq=False)
class FaultHandle:
    """An active fault, until `stop` or the end of its `with` block."""

    text: str
    """A human-readable description."""
    node: str = ""
    """The node whose exit ends this fault, or "" if the fault is not tied to one process."""
    _end: Stop | None = None
    _over: Callable[["FaultHandle"], None] | None = None
    _tally: FaultTally = attrs.field(factory=FaultTally)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    @property
    def frames(self) -> int:
        """The number of frames affected. Real nodes report it when they exit or the run ends."""
        return self._tally.frames

    @property
    def is_active(self) -> bool:
        """Whether the fault is still active."""
        return self._over is not None

    def stop(self) -> None:
        """End the fault. This is idempotent."""
        end = self._end
        over = self._over
        self._end = self._over = None
        if end is not None:
            end()
        if over is not None:
            over(self)


@attrs.define(eq=False)
class NetworkFault:
    """The rules of one network fault, which are extended to hosts that join later.

    Attributes:
        template: the rule without its sources and targets.
        ways: pairs of sources and targets.
        begin: activates a rule.
        stops: functions that end the active rules.
    """

    template: FaultRule
    ways: tuple[tuple[Selection, Selection], ...]
    begin: Callable[[FaultRule], Stop]
    stops: list[Stop] = attrs.field(factory=list)

    def start(self, names: list[str]) -> None:
        """Activate the rules among these hosts."""
        for sources, targets in self.ways:
            self._add(sources.among(names), targets.among(names))

    def joined(self, name: str, names: list[str]) -> None:
        """Add rules for the new host `name`. `names` lists all hosts, including the new one."""
        others = [each for each in names if each != name]
        for sources, targets in self.ways:
            if sources.matches(name):
                self._add(frozenset((name,)), targets.among(names))
            if targets.matches(name):
                self._add(sources.among(others), frozenset((name,)))

    def is_among(self, names: Sequence[str]) -> bool:
        """Whether the fault affects any frames between these hosts."""
        return any(sources.among(names) and targets.among(names) for sources, targets in self.ways)

    def stop(self) -> None:
        """End the fault. This is idempotent."""
        for stop in self.stops:
            stop()
        self.stops.clear()

    def _add(self, sources: frozenset[str], targets: frozenset[str]) -> None:
        if sources and targets:
            rule = attrs.evolve(self.template, sources=sources, targets=targets)
            self.stops.append(self.begin(rule))


class Faults(WorldBase, NetworkFaults[FaultHandle]):
    """The faults that a scenario can inject.

    Every method raises `UnknownName` for an unknown name.
    """

    def __init__(self, seed: int, nodes: tuple[str, ...], nursery: trio.Nursery) -> None:
        """Start without faults; see `WorldBase`."""
        super().__init__(seed, nodes, nursery)
        self._handles: Final[dict[FaultHandle, int]] = {}
        """Maps each active fault to the number of its event."""
        self._network_faults: Final[dict[FaultHandle, NetworkFault]] = {}
        self._skews: Final[dict[str, int]] = {}
        self._all_skews: Final = {0}
        """Every offset that any node's clock has had, in milliseconds."""
        self._wrong_ms: Final[dict[str, int]] = {}

    # ------------------------------------------------------------------ the network

    def bridge(self, node: str, left: Names, right: Names) -> FaultHandle:
        """Partition two sides, except for one node that both can reach."""
        without = frozenset((self.node(node),))
        left_side = self.select(left)
        right_side = self.select(right)
        text = f"bridge {left_side} <-> {node} <-> {right_side}"
        left_rest = attrs.evolve(left_side, without=without)
        right_rest = attrs.evolve(right_side, without=without)
        return self._rule(text, ((left_rest, right_rest), (right_rest, left_rest)), kind="cut")

    def isolate(self, node: str) -> FaultHandle:
        """Isolate a node, Redis server or worker from all other nodes and clients."""
        alone = self.select(self.node(node))
        rest = Selection((EVERYONE,), without=frozenset((node,)))
        return self._rule(f"isolate {node}", ((alone, rest), (rest, alone)), kind="cut")

    def heal(self) -> None:
        """End all network faults; lost frames stay lost."""
        self.event("fault", "heal the network")
        for handle in list(self._network_faults):
            handle.stop()

    # ------------------------------------------------------------------ nodes

    def pause(self, node: str) -> FaultHandle:
        """Stop a node, Redis server or worker until it is resumed; frames sent to it wait."""
        self.node(node, UP, PAUSED)
        if self.states[node] == UP:
            self._pause(node)
            self._to_state(node, PAUSED)
        return self._stalling(f"pause {node}", lambda: self._unpause(node), node)

    def resume(self, node: str) -> None:
        """End every pause of this node, Redis server or worker."""
        self._end_pauses_of(self.node(node))

    def _end_pauses_of(self, node: str) -> None:
        for handle in [each for each in self._handles if each.text == f"pause {node}"]:
            handle.stop()

    def _unpause(self, node: str) -> None:
        others = any(each.text == f"pause {node}" and each.is_active for each in self._handles)
        if self.states[node] == PAUSED and not others:
            self._to_state(node, UP)
            self._resume(node)

    def lag(self, node: str, ms: float) -> FaultHandle:
        """Run a node for only one millisecond in every `ms`, like an overloaded machine."""
        _positive("lag", ms)
        self.node(node, UP, PAUSED)
        return self._stalling(f"lag {node} by {ms:g} ms", self._lag(node, ms), node)

    def limit_cpu(self, nodes: Names, share: float) -> FaultHandle:
        """Give nodes this share of a core, so that their work takes time. Shares multiply."""
        if not 0 < share <= 1:
            raise NotPossible(
                f"limit_cpu: expected a fraction above 0 and at most 1, not {share!r}"
            )
        self._need_nodes("limit_cpu")
        chosen = self.select(nodes)
        if not chosen.among(self.nodes):
            raise NotPossible(f"limit_cpu: only nodes can be limited, and {chosen} is not a node")
        text = f"limit {chosen} to {share:g} of a core"
        return self._handle(text, self._limit_cpu(chosen, share))

    def skew(self, node: str, ms: int) -> FaultHandle:
        """Set how far a node's wall clock is ahead, until the fault ends."""
        return self._clock(node, f"skew {node} by {ms:+g} ms", ms - self._skews.get(node, 0))

    def jump(self, node: str, ms: int) -> FaultHandle:
        """Move a node's wall clock; stopping the fault moves it back."""
        return self._clock(node, f"jump {node} by {ms:+g} ms", ms)

    def crash_actor(self, node: str, path: str) -> None:
        """Crash one actor, as if it had raised an exception.

        If its supervisor gives up instead of restarting it, the node exits and its state becomes
        `crashed`.
        """
        self._crash_actor(self.node(node, UP), path)
        self.event("fault", f"crash {node}/{path}", node)

    def _crash_actor(self, node: str, path: str) -> None:
        raise NotPossible(f"this world cannot crash {node}/{path}")

    def freeze_actor(self, node: str, path: str) -> FaultHandle:
        """Stop one actor of a node from handling messages; its mailbox fills."""
        self.node(node, UP, PAUSED)
        return self._halting(f"freeze {node}/{path}", self._freeze(node, path), node, path)

    def slow_actor(self, node: str, path: str, ms: float) -> FaultHandle:
        """Run one actor for only one millisecond in every `ms`."""
        _positive("slow_actor", ms)
        self.node(node, UP, PAUSED)
        stop = self._slow_actor(node, path, ms)
        return self._halting(f"slow {node}/{path} by {ms:g} ms", stop, node, path)

    def _halting(self, text: str, end: Stop, node: str, path: str) -> FaultHandle:
        """Return the handle of a fault that blocks an actor.

        Like a `pause`, blocking the replicator or journal also keeps the node from writing to disk.
        """
        saves = path.rpartition("/")[2] in {"replicator", "journal"}
        handle = self._stalling(text, end, node) if saves else self._handle(text, end, node)
        return self._traced(handle, f"/{node}/{path.removeprefix(f'/{node}/')}", "frozen")

    def fill_mailbox(self, node: str, path: str) -> FaultHandle:
        """Make one actor's mailbox refuse messages, as if it were full."""
        self.node(node, UP, PAUSED)
        return self._handle(f"full mailbox {node}/{path}", self._squeeze(node, path), node)

    def slow_disk(self, node: str, ms: float) -> FaultHandle:
        """Make each of a node's disk accesses take `ms`."""
        _positive("slow_disk", ms)
        return self._on_disk(node, f"slow disk of {node}, {ms:g} ms", DiskFault(delay_s=ms * MS))

    def hang_disk(self, node: str) -> FaultHandle:
        """Block a node's disk accesses until the fault ends."""
        return self._on_disk(node, f"the disk of {node} hangs", DiskFault(delay_s=math.inf))

    def full_disk(self, node: str) -> FaultHandle:
        """Make a node's disk reject writes as if it were full."""
        return self._on_disk(node, f"full disk of {node}", DiskFault(error=errno.ENOSPC))

    def lose_disk(self, node: str) -> FaultHandle:
        """Make a node's disk fail; it is empty when the fault ends."""
        fault = DiskFault(error=errno.EIO, is_lost=True)
        return self._on_disk(node, f"lose the disk of {node}", fault)

    def clone(self) -> FaultHandle:
        """Start copies of the disks on other hosts, with clients that delete the keys in use."""
        raise NotPossible("the nodes have no simulated disks")

    def _on_disk(self, node: str, text: str, fault: DiskFault) -> FaultHandle:
        self.node(node, UP, PAUSED)
        end = self._break_disk(node, fault)
        handle = self._stalling(text, end, node, outlives=not fault.is_lost)
        return self._traced(handle, node, "impaired")

    def _traced(self, handle: FaultHandle, actor: str, verb: str) -> FaultHandle:
        """Record which node or actor a fault affects, and how, for the trace. Return `handle`."""
        self.traces.effects[self._handles[handle]] = actor, verb
        return handle

    def _stalling(self, text: str, end: Stop, node: str, *, outlives: bool = False) -> FaultHandle:
        """Return the handle of a fault that delays or blocks a node's disk writes."""
        end_stall = self._note_stall(node)

        def both() -> None:
            end_stall()
            end()

        return self._traced(self._handle(text, both, node, outlives=outlives), node, "paused")

    def move_clocks(self, ms: int) -> None:
        """Permanently shift all nodes' wall clocks."""
        self._need_nodes("move_clocks")
        if ms:
            for node in self.nodes:
                self.jump(node, ms)

    def boot_with_wrong_clock(self, node: str) -> None:
        """Set a stopped node's clock two hours ahead, as if it booted before time was synced.

        The checkers make no allowance for the offset, because the other nodes' clocks are correct.
        """
        self.node(node, CRASHED, STOPPED)
        self._wrong_ms[node] = WRONG_CLOCK_MS
        self.event("fault", f"the clock of {node} is two hours ahead", node)

    @property
    def clocks_apart_s(self) -> float:
        """The difference between the highest and lowest clock offsets so far, in seconds."""
        return (max(self._all_skews) - min(self._all_skews)) / MS_PER_S

    def _skew_of(self, node: str) -> int:
        return self._skews.get(node, 0) + self._wrong_ms.get(node, 0)

    def _clock(self, node: str, text: str, ms: int) -> FaultHandle:
        self.node(node)

        def move(by_ms: int) -> None:
            self._skews[node] = self._skews.get(node, 0) + by_ms
            self._all_skews.add(self._skews[node])
            self.clock_error_ms = max(self.clock_error_ms, abs(self._skews[node]))
            if self.states[node] in (UP, PAUSED):
                self._set_skew(node, self._skew_of(node))

        move(ms)
        return self._handle(text, lambda: move(-ms), node, outlives=True)

    # ------------------------------------------------------------------ random faults on all nodes

    def busy_nodes(self, ms: float) -> FaultHandle:
        """Make each node read frames in batches, at its own interval of up to `ms`.

        Otherwise simulated work takes no time, so messages rarely share a frame.
        """
        _positive("busy_nodes", ms)
        self._need_nodes("busy_nodes")
        rng = random_stream(self.seed, f"busy/{ms}")
        stops = [self._busy(node, rng.uniform(ms / 4, ms)) for node in self.nodes]
        return self._together(f"nodes are busy for up to {ms:g} ms", stops)

    def clocks_apart(self, ms: int) -> FaultHandle:
        """Move the wall clock of each node by up to `ms`, ahead or back."""
        _positive("clocks_apart", ms)
        self._need_nodes("clocks_apart")
        rng = random_stream(self.seed, f"clocks/{ms}")
        stops = [self.jump(node, round(rng.uniform(-ms, ms))).stop for node in self.nodes]
        return self._together(f"clocks are wrong by up to {ms:g} ms", stops)

    def _together(self, text: str, stops: list[Stop]) -> FaultHandle:
        def end() -> None:
            for stop in stops:
                stop()

        return self._handle(text, end)

    # ------------------------------------------------------------------ helpers

    def _on_wire(
        self, text: str, sources: Names, targets: Names, both: bool, **rule: Any
    ) -> FaultHandle:
        """Add a rule for frames from sources to targets, and back if `both` is set."""
        senders = self.select(sources)
        receivers = self.select(targets)
        forth = (senders, receivers)
        back = (receivers, senders)
        ways = (forth, back) if both else (forth,)
        arrow = "<->" if both else "->"
        return self._rule(f"{text} {senders} {arrow} {receivers}", ways, **rule)

    def _rule(
        self, text: str, ways: tuple[tuple[Selection, Selection], ...], **rule: Any
    ) -> FaultHandle:
        try:
            tally = FaultTally(text, rule.pop("times", math.inf))
            template = FaultRule(sources=_NOBODY, targets=_NOBODY, tally=tally, **rule)
            fault = NetworkFault(template, ways, self._network_fault)
            fault.start(self.everyone())
        except (ValueError, TypeError) as error:
            raise ScenarioError(f"{text}: {error}") from None
        handle = self._handle(text, fault.stop)
        handle._tally = tally  # noqa: SLF001 - same module
        self._network_faults[handle] = fault
        self.traces.tallies[self._handles[handle]] = template.tally
        return handle

    def _handle(
        self, text: str, end: Stop, node: str = "", *, outlives: bool = False
    ) -> FaultHandle:
        """Record the event of a fault that has begun, and return its handle.

        If `node` is given, the fault ends when that node exits, unless `outlives` is set.
        """
        handle = FaultHandle(text, "" if outlives else node, end, self._ended)
        subjects = (node,) if node else ()
        self._handles[handle] = self.event("fault", text, *subjects, lasting=True)
        return handle

    def _disturbances(self, hosts: Sequence[str]) -> list[str]:
        """Describe the active faults in any node process, or on links between these hosts."""
        on_wire = [each for each, fault in self._network_faults.items() if fault.is_among(hosts)]
        return [each.text for each in self._handles if each.node or each in on_wire]

    def _ended(self, handle: FaultHandle) -> None:
        self.event_over(self._handles.pop(handle))
        self._network_faults.pop(handle, None)

    def _end_faults_of(self, node: str) -> None:
        for handle in [each for each in self._handles if each.node == node]:
            handle.stop()

    def _joined(self, name: str) -> None:
        names = self.everyone()
        for fault in self._network_faults.values():
            fault.joined(name, names)


def _positive(fault: str, ms: float) -> None:
    if not ms > 0:
        raise NotPossible(f"{fault}: milliseconds must be above 0, not {ms!r}")
