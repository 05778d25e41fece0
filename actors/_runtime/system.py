"""The actor system: one supervision tree with its path registry, trace log and dead letters.

All cells of the static tree exist as soon as the system is created, so that factories can be given
references to any of them. `run` then starts them in order. Before `run` ends, for any reason, it
stops them in reverse order.
"""

import hashlib
import math
import random
import re
from collections.abc import Callable
from typing import Any, Final

import trio

from actors._errors import InjectedCrash, NameTaken, NoSuchActor
from actors._messaging.current_actor import ACTIVE, NOBODY
from actors._messaging.dead_letters import DeadLetters
from actors._messaging.hooks import CrashReport, Hook, SlowHandler, log_crash
from actors._messaging.ref import Ref
from actors._runtime.cell import FLIGHT_RECORDS, Cell
from actors._runtime.incarnation import Incarnation
from actors._runtime.lifecycle import State
from actors._runtime.restart import RestartPolicy
from actors._runtime.specs import ChildSpec, SupervisorSpec
from actors._runtime.supervisor import Supervisor
from actors._runtime.timers import Timers
from actors._trace import TraceLog, TraceRecord
from actors.introspection import ActorTree, Tree

STOP_TIMEOUT_S: Final = 10.0
SLOW_HANDLER_S: Final = 0.05
NAME: Final = re.compile(r"[A-Za-z0-9._:@\[\]-]{1,128}")


class ActorSystem:
    """Runs a supervision tree of actors.

    Attributes:
        name: The first part of all paths.
        trace: The trace log.
        dead_letters: Messages that will never be handled.
        on_crash: Called for each crash. The default logs it.
        on_timers: Called with the event loop's lag in seconds whenever timers fire.
        on_slow: Called when a handler exceeds `slow_handler_s`.
    """

    def __init__(
        self,
        name: str,
        root: SupervisorSpec,
        *,
        rng: random.Random,
        trace: TraceLog | None = None,
        stop_timeout_s: float = STOP_TIMEOUT_S,
        on_crash: Callable[[CrashReport], None] | None = None,
        on_slow: Callable[[SlowHandler], None] | None = None,
        on_timers: Callable[[float], None] | None = None,
        slow_handler_s: float = SLOW_HANDLER_S,
    ) -> None:
        self.name = name
        self.trace = TraceLog(name, prefix=0) if trace is None else trace
        self.dead_letters = DeadLetters()
        self.on_timers: Hook[float] = Hook("on_timers", on_timers)
        self.timers = Timers(self.on_timers)
        self.on_crash: Hook[CrashReport] = Hook("on_crash", on_crash or log_crash)
        self.on_slow: Hook[SlowHandler] = Hook("on_slow", on_slow)
        self.slow_handler_s = slow_handler_s if on_slow is not None else math.inf
        self.stop_deadline = math.inf
        """When all grace periods end, on the trio clock; infinite until the system stops."""
        self._stop_timeout_s = stop_timeout_s
        self._seed = rng.getrandbits(64)
        self._cells: dict[str, Cell] = {}  # by path, in creation order
        self._all_suspended = False
        self._has_run = False
        path = join("", name)
        self._root = self.make_group(root, path, final=True, stop_begins=self._stop_begins)

    # Construction.

    def make_group(
        self,
        spec: SupervisorSpec,
        path: str,
        *,
        final: bool = False,
        stop_begins: Callable[[], None] = lambda: None,
    ) -> Supervisor:
        """Create a group and all cells below it."""
        policy = RestartPolicy(
            spec.strategy, spec.intensity, spec.period_s, spec.backoff,
            self.stream(f"{path}/supervisor"),
        )  # fmt: skip
        group = Supervisor(path, policy, final=final, stop_begins=stop_begins)
        for child in spec.children:
            if isinstance(child, SupervisorSpec):
                group.add(self.make_group(child, join(path, child.name)))
            else:
                group.add(self.make_cell(child, path))
        return group

    def make_cell(self, spec: ChildSpec, parent: str) -> Cell:
        """Create a cell and give it its path.

        Raises:
            NameTaken: If another actor still has the path.
            ValueError: If the name is invalid.
        """
        if not spec.name:
            raise ValueError(f"an actor below {parent} has no name")
        path = join(parent, spec.name)
        if path in self._cells:
            raise NameTaken(f"{path} is the path of an actor that has not ended yet")
        cell = self._cells[path] = Cell(self, spec, path, Incarnation)
        if self._all_suspended:
            cell.suspend()
        return cell

    def forget(self, cell: Cell) -> None:
        """Free the path of a terminated cell."""
        del self._cells[cell.path]

    def stream(self, name: str) -> random.Random:
        """Return an independent random generator for `name`."""
        digest = hashlib.blake2b(f"{self._seed}:{name}".encode(), digest_size=16).digest()
        return random.Random(int.from_bytes(digest, "big"))  # noqa: S311  # reproducible on purpose

    # Lookup, running and stopping.

    def ref(self, path: str) -> Ref[Any]:
        """Find an actor by its path, absolute or relative to the system.

        Raises:
            NoSuchActor: If the actor does not exist.
        """
        return self.cell(path).ref

    def find(self, path: str, *, beside: str) -> Ref[Any]:
        """Like `ref`, but relative to the parent of `beside`."""
        return self.cell(path, beside).ref

    def cell(self, path: str, beside: str = "") -> Cell:
        """Return the cell at a path, for the runtime and for fault injection."""
        siblings = (beside or f"/{self.name}/").rpartition("/")[0]
        full = path if path.startswith("/") else f"{siblings}/{path}"
        cell = self._cells.get(full)
        if cell is None:
            raise NoSuchActor(f"there is no actor {full}")
        return cell

    def new_id(self) -> int:
        """Return a new message id, unique across systems with different trace prefixes."""
        return self.trace.new_id()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Start all actors, and run them until `stop` or cancellation.

        Actors start in order and stop in reverse, each with a grace period. A system runs once.

        Raises:
            StartFailed: If an actor could not start. The actors already started are stopped.
            RestartLimit: If the root group exceeded its limit.
        """
        assert not self._has_run, "an actor system can run only once, and this one has stopped"
        self._has_run = True
        self.trace.bind_clock(trio.lowlevel.current_clock().current_time)
        async with trio.open_nursery() as nursery:
            timers = trio.CancelScope(shield=True)  # actors may use timers while stopping
            nursery.start_soon(self._run_timers, timers, name=f"/{self.name}/timers")
            try:
                failure = await self._root.incarnate(task_status.started)
            finally:
                timers.cancel("all actors have ended")
        if failure is not None:
            raise failure

    async def _run_timers(self, scope: trio.CancelScope) -> None:
        ACTIVE.set(NOBODY)
        with scope:
            await self.timers.run()

    def stop(self) -> None:
        """Begin a graceful stop, which ends `run`. May be called before `run`."""
        self._root.request_stop(final=True)

    def _stop_begins(self) -> None:
        self.stop_deadline = trio.current_time() + self._stop_timeout_s
        for cell in self._cells.values():
            if cell.current is not None:
                cell.current.shorten_grace(self.stop_deadline)

    # Faults, for tests and simulations.

    def crash(self, path: str) -> None:
        """Crash an actor with `InjectedCrash`. Normal supervision applies.

        Raises:
            NoSuchActor: If the actor does not exist or is not running.
        """
        cell = self.cell(path)
        if cell.state is not State.RUNNING or cell.current is None or cell.current.failure:
            raise NoSuchActor(f"the actor {cell.path} is not running")
        token = ACTIVE.set(NOBODY)  # the caller's message did not cause the crash
        try:
            cell.current.crash(InjectedCrash("crashed by fault injection"))
        finally:
            ACTIVE.reset(token)

    def suspend(self, path: str) -> None:
        """Suspend an actor after its current message; its mailbox keeps filling.

        Raises:
            NoSuchActor: If the actor does not exist.
        """
        cell = self.cell(path)
        cell.frozen_at = min(cell.frozen_at, self.trace.clock())
        cell.suspend()

    def resume(self, path: str) -> None:
        """Undo `suspend`. This does not override `suspend_all`.

        Raises:
            NoSuchActor: If the actor does not exist.
        """
        cell = self.cell(path)
        cell.note_delay(cell.stalled_s() or 0.0)
        cell.frozen_at = math.inf
        if not self._all_suspended:
            cell.resume()

    def suspend_all(self) -> None:
        """Suspend all current and future actors. Helper tasks and timers keep queuing messages."""
        self._all_suspended = True
        for cell in self._cells.values():
            cell.suspend()

    def resume_all(self) -> None:
        """Undo `suspend_all`. Individually suspended actors stay suspended."""
        self._all_suspended = False
        for cell in self._cells.values():
            if cell.frozen_at == math.inf:
                cell.resume()

    def squeeze(self, path: str) -> None:
        """Make a mailbox reject new user messages as if full, until `release`.

        Queued messages and the control lane are unaffected.

        Raises:
            NoSuchActor: If the actor does not exist.
        """
        self.cell(path).mailbox.squeeze()

    def release(self, path: str) -> None:
        """Undo `squeeze`.

        Raises:
            NoSuchActor: If the actor does not exist.
        """
        self.cell(path).mailbox.release()

    def flight_recorder(self, path: str, count: int = FLIGHT_RECORDS) -> list[TraceRecord]:
        """Return an actor's last trace records, oldest first."""
        return self.trace.last_of(path, count)

    def delayed_actors(self) -> list[ActorTree]:
        """Return snapshots of the actors that are or have been stalled, without their children."""
        return [x.introspect(children=False) for x in self._cells.values() if x.may_be_delayed()]

    def introspect(self) -> Tree:
        """Return a snapshot of the supervision tree."""
        return self._root.introspect()


def join(parent: str, name: str) -> str:
    """Return a child's path, such as `/n1/peers/n2`. An empty name adds no level.

    Raises:
        ValueError: If the name does not match `NAME`, which keeps paths unambiguous.
    """
    if not name:
        return parent
    if NAME.fullmatch(name) is None:
        raise ValueError(
            "an actor name must be 1 to 128 characters from A-Z a-z 0-9 . _ : @ [ ] -, not "
            f"{name!r}"
        )
    return f"{parent}/{name}"
