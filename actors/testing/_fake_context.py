"""The fake context, references and replies with which `Harness` records a behaviour's calls."""

import contextlib
import math
import random
from collections.abc import Awaitable, Callable, Hashable, Iterator
from typing import Any, cast

import attrs

from actors._errors import AskError, AskFailed
from actors._messaging.current_actor import ACTIVE, Active
from actors._messaging.ref import ASK_TIMEOUT_S, Ref
from actors._messaging.reply import Askable, Reply
from actors._runtime.context import Context
from actors._runtime.outcome import Outcome
from actors._runtime.specs import ChildSpec
from actors._runtime.system import ActorSystem
from actors._trace import Record, TraceLog


class HarnessError(AssertionError):
    """The behaviour did something that needs a running system."""


@attrs.frozen
class Told:
    """A sent message."""

    path: str
    message: Any
    chain: int = 0
    control: bool = False


@attrs.frozen(eq=False)
class FakeTask:
    """A recorded helper task. It never runs; `Harness.finish_task` supplies its outcome."""

    name: str
    fn: Callable[..., Any]
    args: tuple[Any, ...]
    then: Callable[[Outcome[Any]], Any] | None


class FakeReply(Reply[Any]):
    """A `Reply` that records its answer."""

    __slots__ = ()

    def __init__(self) -> None:
        super().__init__("/test/actor", math.inf, 0.0, lambda *_: None)

    @property
    def value(self) -> Any:
        """The answer, if any."""
        return self._value

    @property
    def error(self) -> BaseException | None:
        """The failure, if any."""
        return self._error.error if isinstance(self._error, AskFailed) else self._error


class FakeRef(Ref[Any]):
    """A `Ref` that records the messages sent to it.

    `tell` and `hand_over` reject messages if `accepts` is False. `ask` uses `Harness.on_ask`, and
    `offer` raises `HarnessError`.
    """

    __slots__ = ("_world", "accepts")

    def __init__(self, world: "World", path: str) -> None:  # the base class would need a cell
        self.path = path
        self.accepts = True
        self._world = world

    def tell(self, message: Any, *, cause: int = 0, chain: int = 0) -> bool:  # noqa: ARG002
        """Record a message."""
        if self.accepts:
            self._world.told.append(Told(self.path, message, chain))
        return self.accepts

    def hand_over(
        self, message: Any, *, cause: int = 0, chain: int = 0, is_control: bool = False
    ) -> bool:
        """Record a message: inside a handler, this is a plain `tell` or `tell_control`."""
        return (self.tell_control if is_control else self.tell)(message, cause=cause, chain=chain)

    def tell_control(self, message: Any, *, cause: int = 0, chain: int = 0) -> bool:  # noqa: ARG002
        """Record a message on the control lane."""
        self._world.told.append(Told(self.path, message, chain, control=True))
        return True

    async def ask[R](
        self,
        request: Askable[Any, R],
        *,
        timeout_s: float = ASK_TIMEOUT_S,  # noqa: ARG002  # the answer is immediate
        cause: int = 0,  # noqa: ARG002
        chain: int = 0,  # noqa: ARG002
    ) -> R:
        """Return or raise the answer that was set up with `Harness.on_ask`."""
        answer = self._world.answers.get(self.path)
        if answer is None:
            raise HarnessError(f"{self.path} was asked {request!r} and has no on_ask")
        result = answer(request)
        if isinstance(result, AskError):
            raise result
        if isinstance(result, BaseException):
            raise AskFailed(self.path, result)
        return cast("R", result)

    async def offer(
        self,
        message: Any,  # noqa: ARG002
        *,
        cause: int = 0,  # noqa: ARG002
        chain: int = 0,  # noqa: ARG002
    ) -> None:
        """Raise `HarnessError`, because a handler must not call `offer`."""
        raise HarnessError("a handler must not offer; use tell")


class World:
    """Records the calls of a behaviour, and provides its clock, references and answers."""

    def __init__(self, path: str, now: float, rng: random.Random) -> None:
        self.path = path
        self.now = now
        self.rng = rng
        self.told: list[Told] = []
        self.timers: dict[Hashable, tuple[float, Any]] = {}
        self.tasks: list[FakeTask] = []
        self.watches: list[tuple[str, Any]] = []
        self.children: dict[str, ChildSpec] = {}
        self.notes: list[dict[str, Any]] = []
        self.answers: dict[str, Callable[[Any], Any]] = {}
        self.stopped = False
        self.refs: dict[str, FakeRef] = {}
        self.active = Active()
        self.trace = TraceLog(path, prefix=0, clock=lambda: self.now)
        self.trace.attach(self._keep_note)

    def absolute(self, path: str) -> str:
        """Resolve a path relative to the actor's parent, as `Context.lookup` does."""
        return path if path.startswith("/") else f"{self.path.rpartition('/')[0]}/{path}"

    def ref(self, path: str) -> FakeRef:
        """Return the reference for a path, creating it on first use."""
        full = self.absolute(path)
        if full not in self.refs:
            self.refs[full] = FakeRef(self, full)
        return self.refs[full]

    @contextlib.contextmanager
    def handling(self, message: object, chain: int, reply: FakeReply | None) -> Iterator[None]:
        """Make `message` the current message inside the block."""
        self.active.in_hand = (message, self.trace.new_id(), 0, chain, self.now, reply, 0)
        token = ACTIVE.set(self.active)
        try:
            yield
        finally:
            ACTIVE.reset(token)
            self.active.in_hand = None

    def _keep_note(self, record: Record) -> None:
        _, _, _, actor, _, message_id, cause, chain, type_name, _, _, took, outcome, size = record
        self.notes.append({
            "type": type_name, "chain": chain, "message_id": message_id, "cause": cause,
            "outcome": outcome, "bytes": size, "took": took,
            "actor": None if actor == self.path else actor,
        })  # fmt: skip


class FakeContext[M](Context[M]):
    """A context that sends, answers and traces normally, and records calls that need a system."""

    __slots__ = ("_world",)

    def __init__(self, world: World) -> None:  # the base class would need a cell
        self._world = world
        self._active = world.active
        self._trace = world.trace
        self.now = world.trace.clock
        self.path = world.path
        self.incarnation = 1
        self.ref = cast("Ref[M]", world.ref(world.path))

    @property
    def system(self) -> ActorSystem:
        """Raise `HarnessError`, because a harness has no actor system."""
        raise HarnessError("there is no system in a harness")

    @property
    def rng(self) -> random.Random:
        """The harness's random generator."""
        return self._world.rng

    def take_reply(self) -> Reply[Any]:
        """Mark the current `FakeReply` as deferred, and return it."""
        slot = self._slot()
        slot.taken = True
        return slot

    def set_timer(self, key: Hashable, delay_s: float, message: M) -> None:
        """Set or replace a timer. Of two timers due together, the one set earlier fires first."""
        self._world.timers.pop(key, None)
        self._world.timers[key] = (self._world.now + max(0.0, delay_s), message)

    def cancel_timer(self, key: Hashable) -> None:
        """Cancel the timer with this key, if there is one."""
        self._world.timers.pop(key, None)

    def start_task[T](
        self,
        fn: Callable[..., Awaitable[T]],
        *args: object,
        then: Callable[[Outcome[T]], M] | None = None,
        name: str | None = None,
    ) -> None:
        """Record the helper task without running it."""
        label = name or str(getattr(fn, "__name__", "helper"))
        self._world.tasks.append(FakeTask(label, fn, args, then))

    def watch(self, ref: Ref[Any], message: M) -> None:
        """Record the watch. To trigger it, the test delivers the message itself."""
        self._world.watches.append((ref.path, message))

    def start_child(self, spec: ChildSpec) -> Ref[Any]:
        """Record the child and return a recording ref."""
        self._world.children[spec.name] = spec
        return self._world.ref(f"{self.path}/{spec.name}")

    async def stop_child(self, ref: Ref[Any]) -> None:
        """Forget the child."""
        self._world.children.pop(ref.path.rpartition("/")[2], None)

    def stop(self) -> None:
        """Record that the actor asked to stop."""
        self._world.stopped = True

    def lookup(self, path: str) -> Ref[Any]:
        """Return a `FakeRef`. Every path exists."""
        return self._world.ref(path)
