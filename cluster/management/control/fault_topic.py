"""The control topic `faults`: inject faults into this node while it runs.

Only nodes started with `--chaos` have it. Each request carries out one action; a refused request
has changed nothing. The client chooses the ids of network faults, so that a retry does no harm.
Faults may name this node, members that it knows, and addresses. The node itself ends a fault with
`for_s`, so that needs no further request.
"""

import math
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any, Final, Protocol, TypeAlias

import attrs
import trio

from actors import ActorSystem, NoSuchActor
from cluster.errors import InvalidValue
from cluster.gateway.arguments import Arguments
from cluster.gateway.topics import Topic
from cluster.management.active_faults import NOTE, ActiveFault, ActiveFaults
from cluster.management.control.lag_injector import LAG_INJECTOR, LAG_MS_MAX, ExpireFaults, Lag
from cluster.management.control.story_problems import record_fault
from cluster.net.addresses import parse_address
from cluster.net.simulation.fault_rules import (
    DELAY_S_MAX,
    KINDS,
    RULES_MAX,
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
FOR_S_MAX: Final = 7 * 24 * 3600
LABELS: Final = ("id", "text", "for_s", "renewed")
"""The optional arguments of a lasting fault of one node."""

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
        members: the addresses of the members that have not shut down, by id.
        active: the faults that are in force.
    """

    table: FaultTable
    names: dict[str, str]
    clock: SkewedClock
    members: dict[str, str] = attrs.field(factory=dict)
    active: ActiveFaults = attrs.field(factory=ActiveFaults)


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
        self._active: Final = faults.active
        self._active.on_end = self._record_end
        self._tallies: Final[dict[str, FaultTally]] = {}
        """Of the latest faults by id, also after their end."""
        self._crashes = 0
        self._actions: Final[dict[str, tuple[Topic, *tuple[str, ...]]]] = {
            "add": (self._add,),
            "stop": (self._stop, "id", "spare"),
            "clear": (self._clear,),
            "list": (self._list,),
            "skew": (self._skew, "ms", *LABELS),
            "lag": (self._lag, "ms", *LABELS),
            "crash": (self._crash, "actor"),
            "freeze": (self._freeze, "actor", *LABELS),
            "thaw": (self._thaw, "actor"),
            "squeeze": (self._squeeze, "actor", *LABELS),
            "release": (self._release, "actor"),
            "renew": (self._renew, "prefix", "for_s"),
            NOTE: (self._note, "id", "node", "kind", *LABELS),
        }
        """By name: the function of an action, and its arguments. The first one is required."""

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
        method, *taken = action
        if name not in ("add", "clear"):  # they check their own arguments
            given.allow("action", *taken)
            given.need(*taken[:1])
        return await method(given, timeout_s)

    # ------------------------------------------------------------------ all kinds of faults

    def _begin(self, given: Arguments, fault_id: str, **fields: Any) -> None:
        """Put a fault in force for the time that the request gives; see `ActiveFault`."""
        if len(self._active.by_id) >= RULES_MAX:
            raise InvalidValue(f"{given.topic}: {RULES_MAX} faults are active; stop some first")
        fields |= {"until": self._until(given), "is_renewed": given.flag("renewed")}
        fault = ActiveFault(began=trio.current_time(), **fields)
        try:
            self._active.add(fault_id, fault)
        except ValueError as error:
            raise InvalidValue(f"{given.topic}: {error}") from None
        self._system.ref(LAG_INJECTOR).tell_control(ExpireFaults())
        record_fault(self._system.trace, fault.text, 0.0, is_active=True)

    def _record_end(self, fault: ActiveFault) -> None:
        self._active.ended.append((fault, now := trio.current_time()))
        record_fault(self._system.trace, fault.text, now - fault.began, is_active=False)

    def _until(self, given: Arguments) -> float:
        if not given.has("for_s"):
            return math.inf
        return trio.current_time() + given.number("for_s", default=0, low=0, high=FOR_S_MAX)

    def _with_prefix(self, given: Arguments) -> list[str]:
        return [each for each in self._active.by_id if each.startswith(given.text("prefix"))]

    def _of_kinds(self, *kinds: str) -> dict[str, ActiveFault]:
        return {at: each for at, each in self._active.by_id.items() if each.kind in kinds}

    def _end(self, given: Arguments, fault_ids: Iterable[str]) -> Any:
        """End these faults, except for the notes about the nodes in `spare`."""
        spared = given.text("spare").split(",")
        kept = {at for at, each in self._of_kinds(NOTE).items() if each.nodes[0] in spared}
        return {"ended": self._active.stop({*fault_ids} - kept)}

    async def _note(self, given: Arguments, _: float) -> Any:
        """Report that another `node` has a fault of a `kind`, without injecting anything here."""
        given.need("node", "kind", "text")
        node, kind = (given.text(each)[:TEXT_CHARS_MAX] for each in ("node", "kind"))
        if not self._active.of(NOTE, fault_id := given.text("id")):
            self._check_new_id(given, fault_id)
        fields = {"subject": fault_id, "setting": kind, "text": _text(given, ""), "nodes": (node,)}
        self._begin(given, fault_id, kind=NOTE, **fields)
        return {"id": fault_id}

    async def _stop(self, given: Arguments, _: float) -> Any:
        """End the fault `id`; has no effect if it has ended."""
        return self._end(given, [given.text("id")])

    async def _clear(self, given: Arguments, _: float) -> Any:
        """End the faults whose id begins with `prefix`, or without it all network faults."""
        given.allow("action", "prefix", "spare")
        chosen = self._with_prefix(given) if given.has("prefix") else self._of_kinds(*KINDS)
        return self._end(given, chosen)

    async def _renew(self, given: Arguments, _: float) -> Any:
        """Let the faults whose id begins with `prefix` end `for_s` seconds from now."""
        self._active.renew(renewed := self._with_prefix(given), self._until(given))
        self._system.ref(LAG_INJECTOR).tell_control(ExpireFaults())
        return {"renewed": renewed}

    async def _list(self, _given: Arguments, _: float) -> Any:
        """All active faults, and how many frames they have affected since the start."""
        return {
            "active": self._active.report(trio.current_time()),
            "members": dict(self._faults.members),
            "faults": [fields_of(at, each.setting) for at, each in self._of_kinds(*KINDS).items()],
            "counters": dict(self._faults.table.counters),
            "frames": {fault_id: each.frames for fault_id, each in self._tallies.items()},
            "skew_ms": self._faults.clock.skew_ms,
            "lag_ms": [0, *(each.setting for each in self._of_kinds("lag").values())][-1],
            "crashes": self._crashes,
            "frozen": [each.subject for each in self._of_kinds("freeze").values()],
            "squeezed": [each.subject for each in self._of_kinds("squeeze").values()],
        }

    # ------------------------------------------------------------------ the network

    async def _add(self, given: Arguments, timeout_s: float) -> Any:
        """Add a network fault: `id`, `kind`, `sources`, `targets`, and the fields of its kind.

        `sources` and `targets` are names with commas between them. `both` adds the way back.
        """
        kind = given.text("kind")
        if kind not in FIELDS_BY_KIND:
            raise InvalidValue(f"{given.topic}: kind must be one of {', '.join(KINDS)}")
        fields = FIELDS_BY_KIND[kind]
        needed = ("id", "kind", "sources", "targets", *fields)
        given.allow("action", *needed, "both", *LABELS)
        given.need(*(each for each in needed if each not in OPTIONAL))
        self._check_new_id(given, given.text("id"))
        sources = await self._hosts(given, "sources", timeout_s)
        rule = self._rule(given, sources, await self._hosts(given, "targets", timeout_s))
        fault_id = self._check_new_id(given, given.text("id"))  # it may have been taken meanwhile
        rule.tally.text = text = _text(given, f"{kind} ({fault_id})")
        rules = [rule]
        if given.flag("both"):
            rules.append(attrs.evolve(rule, sources=rule.targets, targets=rule.sources))
        in_force = ExitStack()

        def apply() -> None:
            with ExitStack() as added:
                for each in rules:
                    added.callback(self._faults.table.add(each).stop)
                in_force.push(added.pop_all())

        nodes = sorted({self._faults.names.get(each, each) for each in sources | rule.targets})
        self._begin(
            given, fault_id, kind=kind, subject=fault_id, setting=rule, text=text,
            nodes=tuple(nodes), apply=apply, undo=in_force.close,
        )  # fmt: skip
        self._tallies[fault_id] = rule.tally
        if len(self._tallies) > RULES_MAX:  # forget the oldest fault that has ended
            del self._tallies[next(x for x in self._tallies if x not in self._active.by_id)]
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

    def _check_new_id(self, given: Arguments, fault_id: str) -> str:
        if not 1 <= len(fault_id) <= ID_CHARS_MAX:
            raise InvalidValue(f"{given.topic}: id must be a string of 1 to {ID_CHARS_MAX} chars")
        if fault_id in self._active.by_id:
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

    # ------------------------------------------------------------------ clock, loop, actors

    async def _skew(self, given: Arguments, _: float) -> Any:
        """Set the wall clock `ms` ahead; negative values set it behind, 0 sets it right again."""
        ms = given.whole("ms", default=0, low=-SKEW_MS_MAX, high=SKEW_MS_MAX)
        change = partial(setattr, self._faults.clock, "skew_ms")
        self._set_ms(given, ms, f"skew {self._me} by {ms:+} ms", change)
        return {"skew_ms": ms}

    async def _lag(self, given: Arguments, _: float) -> Any:
        """Block the event loop for `ms` at a time, again and again; 0 ends that."""
        ms = given.whole("ms", default=0, low=0, high=LAG_MS_MAX)
        tell = self._system.ref(LAG_INJECTOR).tell_control
        self._set_ms(given, ms, f"lag {self._me} by {ms} ms", lambda ms: tell(Lag(ms / 1000)))
        return {"lag_ms": ms}

    def _set_ms(
        self, given: Arguments, ms: int, text: str, change: Callable[[int], object]
    ) -> None:
        if ms:
            self._begin_here(given, "", text, partial(change, ms), partial(change, 0), ms)
        else:
            self._active.stop(self._of_kinds(given.text("action")))

    def _begin_here(
        self, given: Arguments, subject: str, text: str, apply: Callable[[], object],
        undo: Callable[[], object], setting: int | None = None,
    ) -> None:  # fmt: skip
        """Begin a fault of this node alone. It replaces one with the same id, kind and subject."""
        kind = given.text("action")
        fault_id = given.text("id") or f"{kind}{subject}"[-ID_CHARS_MAX:]
        if fault_id not in self._active.of(kind, subject):
            self._check_new_id(given, fault_id)
        self._begin(
            given, fault_id, kind=kind, subject=subject, setting=setting, text=_text(given, text),
            nodes=(self._me,), apply=apply, undo=undo,
        )  # fmt: skip

    async def _crash(self, given: Arguments, _: float) -> Any:
        """Crash `actor`. The answer may be lost if it passes through that actor."""
        try:
            path = self._system.ref(given.text("actor")).path
            self._system.crash(path)
        except NoSuchActor as error:
            raise InvalidValue(f"{given.topic}: {error}") from None
        self._crashes += 1
        fields: dict[str, Any] = {"text": f"crash {path[1:]}", "nodes": (self._me,)}
        self._record_end(
            ActiveFault(kind="crash", subject=path, began=trio.current_time(), **fields)
        )
        return {"crashed": path}

    async def _freeze(self, given: Arguments, _: float) -> Any:
        """Suspend `actor`: it handles no messages, and its mailbox fills."""
        system = self._system
        return {"frozen": self._hold(given, "freeze", system.suspend, system.resume)}

    async def _thaw(self, given: Arguments, _: float) -> Any:
        """Resume the frozen `actor`."""
        self._active.stop(self._active.of("freeze", path := self._path(given)))
        return {"thawed": path}

    async def _squeeze(self, given: Arguments, _: float) -> Any:
        """Make the mailbox of `actor` behave as if it were full."""
        system = self._system
        return {"squeezed": self._hold(given, "full mailbox", system.squeeze, system.release)}

    async def _release(self, given: Arguments, _: float) -> Any:
        """Let the mailbox of `actor` accept messages again."""
        self._active.stop(self._active.of("squeeze", path := self._path(given)))
        return {"released": path}

    def _hold(
        self, given: Arguments, name: str, apply: Callable[[str], None], undo: Callable[[str], None]
    ) -> str:
        """Begin a fault of the actor that the request names; returns its path."""
        path = self._path(given)
        begin, end = (partial(_if_it_exists, each, path) for each in (apply, undo))
        self._begin_here(given, path, f"{name} {path[1:]}", begin, end)
        return path

    def _path(self, given: Arguments) -> str:
        try:
            path = self._system.ref(given.text("actor")).path
        except NoSuchActor as error:
            raise InvalidValue(f"{given.topic}: {error}") from None
        if (name := path.removeprefix(f"/{self._me}/")) in ("control", LAG_INJECTOR):
            raise InvalidValue(f"{given.topic}: {name} must keep running, since it removes faults")
        return path


def _if_it_exists(change: Callable[[str], None], path: str) -> None:
    with suppress(NoSuchActor):  # a link or session may end before its fault does
        change(path)


def _text(given: Arguments, default: str) -> str:
    return (given.text("text") or default)[:TEXT_CHARS_MAX]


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
