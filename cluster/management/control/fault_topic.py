"""The control topic `faults`: inject faults into this node while it runs.

Only nodes started with `--chaos` have it. Each request carries out one action; a refused request
has changed nothing. The client chooses the ids of network faults, so that a retry does no harm.
Faults may name this node, members that it knows, and addresses.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, Protocol, TypeAlias

import attrs

from actors import ActorSystem, NoSuchActor
from cluster.errors import InvalidValue
from cluster.gateway.arguments import Arguments
from cluster.gateway.topics import Topic
from cluster.management.control.lag_injector import LAG_INJECTOR, LAG_MS_MAX, Lag
from cluster.net.addresses import parse_address
from cluster.net.simulation.fault_rules import (
    DELAY_S_MAX,
    KINDS,
    RULES_MAX,
    Fault,
    FaultRule,
    FaultTable,
    FaultTally,
)

Learn: TypeAlias = Callable[[float], Awaitable[bool]]
"""Updates the known names, within the given seconds.

It returns False if this node has no ring yet, so that it cannot tell which names are members.
"""

ID_CHARS_MAX: Final = 64
TEXT_CHARS_MAX: Final = 200
SKEW_MS_MAX: Final = 10 * 365 * 24 * 3600 * 1000
BYTES_PER_SECOND_MAX: Final = 1 << 40
NAMES_MAX: Final = 256
DELAY_MS_MAX: Final = int(DELAY_S_MAX * 1000)

FIELDS_BY_KIND: Final[Mapping[str, tuple[str, ...]]] = {
    "drop": ("rate", "message"),
    "delay": ("low_ms", "high_ms", "distribution", "message"),
    "duplicate": ("rate", "message"),
    "reorder": ("rate", "window_ms", "message"),
    "corrupt": ("rate",),
    "cut": (),
    "clog": (),
    "slow_link": ("bytes_per_second",),
    "blackhole": (),
}
"""The fields of each kind of fault. All are required except those in `OPTIONAL`."""
OPTIONAL: Final = frozenset(("rate", "low_ms", "distribution", "message"))


class SkewedClock(Protocol):
    """A wall clock that can be set wrong; `RealEnvironment` is one."""

    skew_ms: int


@attrs.frozen
class NodeFaults:
    """The parts of a node, started with `--chaos`, through which faults are injected.

    Attributes:
        table: faults of the connections that it dials.
        names: the known node ids by address.
        clock: its wall clock.
    """

    table: FaultTable
    names: dict[str, str]
    clock: SkewedClock


class FaultsTopic:
    """Carries out the actions of the topic `faults`."""

    def __init__(self, me: str, faults: NodeFaults, system: ActorSystem, learn: Learn) -> None:
        """Prepares the actions.

        Args:
            me: id of this node.
            faults: faults of network and clock.
            system: its actors.
            learn: updates `faults.names`.
        """
        self._me: Final = me
        self._faults: Final = faults
        self._system: Final = system
        self._learn: Final = learn
        self._by_id: Final[dict[str, Fault]] = {}
        self._tallies: Final[dict[str, FaultTally]] = {}
        """Of the latest faults by id, also after their end."""
        self._lag_ms = 0
        self._crashes = 0
        self._frozen: Final[dict[str, None]] = {}
        self._squeezed: Final[dict[str, None]] = {}
        self._actions: Final[dict[str, tuple[Topic, *tuple[str, ...]]]] = {
            "add": (self._add,),
            "stop": (self._stop, "id"),
            "clear": (self._clear,),
            "list": (self._list,),
            "skew": (self._skew, "ms"),
            "lag": (self._lag, "ms"),
            "crash": (self._crash, "actor"),
            "freeze": (self._freeze, "actor"),
            "thaw": (self._thaw, "actor"),
            "squeeze": (self._squeeze, "actor"),
            "release": (self._release, "actor"),
        }
        """By name: the function of an action, and the arguments that it needs."""

    async def answer(self, given: Arguments, timeout_s: float) -> Any:
        """Carry out one action.

        Raises:
            InvalidValue: the action is unknown, or an argument is invalid or missing; nothing has
                changed.
        """
        name = given.text("action")
        action = self._actions.get(name)
        if action is None:
            known = ", ".join(self._actions)
            raise InvalidValue(f"{given.topic}: unknown action {name!r:.80}; known: {known}")
        method, *needed = action
        if name != "add":  # its arguments depend on the kind of fault
            given.allow("action", *needed)
            given.need(*needed)
        return await method(given, timeout_s)

    # ------------------------------------------------------------------ the network

    async def _add(self, given: Arguments, timeout_s: float) -> Any:
        """Add a network fault: `id`, `kind`, `sources`, `targets`, and the fields of its kind.

        `sources` and `targets` are names with commas between them. Traces call it `text`.
        """
        kind = given.text("kind")
        if kind not in FIELDS_BY_KIND:
            raise InvalidValue(f"{given.topic}: kind must be one of {', '.join(KINDS)}")
        fields = FIELDS_BY_KIND[kind]
        needed = ("id", "kind", "sources", "targets", *fields)
        given.allow("action", *needed, "text")
        given.need(*(each for each in needed if each not in OPTIONAL))
        self._check_new_id(given)
        sources = await self._hosts(given, "sources", timeout_s)
        rule = self._rule(given, sources, await self._hosts(given, "targets", timeout_s))
        fault_id = self._check_new_id(given)  # another request may have taken it meanwhile
        rule.tally.text = (given.text("text") or f"{kind} ({fault_id})")[:TEXT_CHARS_MAX]
        try:
            self._by_id[fault_id] = self._faults.table.add(rule)
        except ValueError as error:
            raise InvalidValue(f"{given.topic}: {error}") from None
        self._tallies[fault_id] = rule.tally
        if len(self._tallies) > RULES_MAX:  # forget the oldest fault that has ended
            del self._tallies[next(each for each in self._tallies if each not in self._by_id)]
        return {"id": fault_id}

    def _rule(
        self, given: Arguments, sources: frozenset[str], targets: frozenset[str]
    ) -> FaultRule:
        try:
            return FaultRule(
                kind=given.text("kind"),  # type: ignore[arg-type]  # checked by the caller
                sources=sources,
                targets=targets,
                rate=given.number("rate", default=1.0, low=0.0, high=1.0),
                low_s=given.number("low_ms", default=0.0, low=0.0, high=DELAY_MS_MAX) / 1000,
                high_s=given.number("high_ms", default=0.0, low=0.0, high=DELAY_MS_MAX) / 1000,
                distribution=given.text("distribution") or "uniform",  # type: ignore[arg-type]  # checked by the rule
                window_s=given.number("window_ms", default=0.0, low=0.0, high=DELAY_MS_MAX) / 1000,
                bytes_per_second=given.whole(
                    "bytes_per_second", default=0, low=1, high=BYTES_PER_SECOND_MAX
                )
                if given.has("bytes_per_second")
                else 0,
                message=given.text("message") or None,
            )
        except ValueError as error:
            raise InvalidValue(f"{given.topic}: {error}") from None

    def _check_new_id(self, given: Arguments) -> str:
        fault_id = given.text("id")
        if not 1 <= len(fault_id) <= ID_CHARS_MAX:
            raise InvalidValue(f"{given.topic}: id must be a string of 1 to {ID_CHARS_MAX} chars")
        if fault_id in self._by_id:
            raise InvalidValue(f"{given.topic}: the id {fault_id!r} belongs to an active fault")
        return fault_id

    async def _hosts(self, given: Arguments, name: str, timeout_s: float) -> frozenset[str]:
        hosts = [each.strip() for each in given.text(name).split(",")]
        if len(hosts) > NAMES_MAX:
            raise InvalidValue(f"{given.topic}: {name} may contain at most {NAMES_MAX} names")
        if "" in hosts:
            raise InvalidValue(f"{given.topic}: {name} must be comma-separated names")
        # Update the names only if one is unknown: the actor that knows them may be frozen.
        if self._unknown_hosts(hosts) and await self._learn(timeout_s):
            for host in self._unknown_hosts(hosts):
                known = ", ".join(sorted({self._me, *self._faults.names.values()}))
                raise InvalidValue(
                    f"{given.topic}: {name}: unknown node {host!r:.80}; known: {known}"
                )
        return frozenset(hosts)

    def _unknown_hosts(self, hosts: list[str]) -> list[str]:
        known = {self._me, *self._faults.names.values()}
        return [host for host in hosts if host not in known and not _is_address(host)]

    async def _stop(self, given: Arguments, _: float) -> Any:
        """End the network fault `id`; has no effect if it has ended."""
        fault = self._by_id.pop(given.text("id"), None)
        if fault is not None:
            fault.stop()
        return {"ended": 0 if fault is None else 1}

    async def _clear(self, _given: Arguments, _: float) -> Any:
        """End all network faults."""
        ended = len(self._faults.table.rules())
        self._faults.table.clear()
        self._by_id.clear()
        return {"ended": ended}

    async def _list(self, _given: Arguments, _: float) -> Any:
        """All active faults, and how many frames they have affected since the start."""
        return {
            "faults": [fields_of(fault_id, each.rule) for fault_id, each in self._by_id.items()],
            "counters": dict(self._faults.table.counters),
            "frames": {fault_id: each.frames for fault_id, each in self._tallies.items()},
            "skew_ms": self._faults.clock.skew_ms,
            "lag_ms": self._lag_ms,
            "crashes": self._crashes,
            "frozen": list(self._frozen),
            "squeezed": list(self._squeezed),
        }

    # ------------------------------------------------------------------ clock, loop, actors

    async def _skew(self, given: Arguments, _: float) -> Any:
        """Set the wall clock `ms` ahead; negative values set it behind, 0 sets it right again."""
        self._faults.clock.skew_ms = given.whole(
            "ms", default=0, low=-SKEW_MS_MAX, high=SKEW_MS_MAX
        )
        return {"skew_ms": self._faults.clock.skew_ms}

    async def _lag(self, given: Arguments, _: float) -> Any:
        """Block the event loop for `ms` at a time, again and again; 0 ends that."""
        self._lag_ms = given.whole("ms", default=0, low=0, high=LAG_MS_MAX)
        self._system.ref(LAG_INJECTOR).tell_control(Lag(self._lag_ms / 1000))
        return {"lag_ms": self._lag_ms}

    async def _crash(self, given: Arguments, _: float) -> Any:
        """Crash `actor`. The answer may be lost if it passes through that actor."""
        try:
            path = self._system.ref(given.text("actor")).path
            self._system.crash(path)
        except NoSuchActor as error:
            raise InvalidValue(f"{given.topic}: {error}") from None
        self._crashes += 1
        return {"crashed": path}

    async def _freeze(self, given: Arguments, _: float) -> Any:
        """Suspend `actor`: it handles no messages, and its mailbox fills."""
        path = self._on_actor(given, self._system.suspend)
        self._frozen[path] = None
        return {"frozen": path}

    async def _thaw(self, given: Arguments, _: float) -> Any:
        """Resume the frozen `actor`."""
        path = self._on_actor(given, self._system.resume)
        self._frozen.pop(path, None)
        return {"thawed": path}

    async def _squeeze(self, given: Arguments, _: float) -> Any:
        """Make the mailbox of `actor` behave as if it were full."""
        path = self._on_actor(given, self._system.squeeze)
        self._squeezed[path] = None
        return {"squeezed": path}

    async def _release(self, given: Arguments, _: float) -> Any:
        """Let the mailbox of `actor` accept messages again."""
        path = self._on_actor(given, self._system.release)
        self._squeezed.pop(path, None)
        return {"released": path}

    def _on_actor(self, given: Arguments, fault: Callable[[str], None]) -> str:
        """Apply a fault to the actor that the request names; returns its path."""
        try:
            path = self._system.ref(given.text("actor")).path
            if path == f"/{self._me}/control":
                raise InvalidValue(
                    f"{given.topic}: control must keep running, since it removes faults"
                )
            fault(path)
        except NoSuchActor as error:
            raise InvalidValue(f"{given.topic}: {error}") from None
        return path


def _is_address(text: str) -> bool:
    try:
        parse_address(text)
    except ValueError:
        return False
    return True


def fields_of(number: str, rule: FaultRule) -> dict[str, Any]:
    """A fault with the fields that would create it."""
    fields = {
        "rate": rule.rate,
        "low_ms": rule.low_s * 1000,
        "high_ms": rule.high_s * 1000,
        "distribution": rule.distribution,
        "window_ms": rule.window_s * 1000,
        "bytes_per_second": rule.bytes_per_second,
        "message": rule.message,
    }
    wanted = FIELDS_BY_KIND[rule.kind]
    return {
        "id": number,
        "kind": rule.kind,
        "sources": ",".join(sorted(rule.sources)),
        "targets": ",".join(sorted(rule.targets)),
        **{name: value for name, value in fields.items() if name in wanted and value is not None},
    }
