"""Rules for network faults, by sending and receiving host.

A `FaultTable` holds the active rules. Faults add up: a frame passes if every rule lets it, and its
delays are summed. `path` combines the rules for one direction between two hosts. `frame_faults`
then decides what happens to a frame, and `frame_delivery` when it arrives. The same table serves
the simulated network and, on real nodes, `faulty_transport`.

Nothing here draws a random number, reads a clock or knows a connection.
"""

import math
import threading
from collections.abc import Callable, Collection, Iterable
from typing import Final, Literal, NamedTuple, TypeAlias, get_args

import attrs

from cluster.wire.messages import MESSAGE_TYPES

Hosts: TypeAlias = str | Collection[str]
"""One name or several."""

Host: TypeAlias = str | tuple[str, ...]
"""One host: its name, or all the names that rules may call it by."""

Kind: TypeAlias = Literal[
    "drop", "delay", "duplicate", "reorder", "corrupt", "cut", "clog", "slow_link", "blackhole"
]
Distribution: TypeAlias = Literal["uniform", "exponential", "pareto"]

KINDS: Final[tuple[Kind, ...]] = get_args(Kind)
DISTRIBUTIONS: Final[tuple[Distribution, ...]] = get_args(Distribution)
KINDS_BY_MESSAGE: Final = ("drop", "delay", "duplicate", "reorder")
"""Kinds that may apply to one type of message instead of whole frames."""

CLIENTS: Final = "clients"
"""The name of all clients together, where their faults are applied by the node."""

RULES_MAX: Final = 1000
"""Most active rules at a time."""

DELAY_S_MAX: Final = 3600.0
"""Longest delay and widest window of a rule."""

_MESSAGE_NAMES: Final = frozenset(each.__name__ for each in MESSAGE_TYPES.values())


@attrs.define(eq=False)
class FaultTally:
    """Counts for all rules of one fault, which may be in the tables of several threads.

    Attributes:
        text: the fault in words; without any, it leaves no marks in traces.
        frames_max: a fault that has a rate hits no more frames than this.
        frames: how many it has hit. To open or close a connection takes a frame, too.
    """

    text: str = ""
    frames_max: float = math.inf
    frames: int = 0
    _lock: threading.Lock = attrs.field(factory=threading.Lock, repr=False)

    def __attrs_post_init__(self) -> None:
        if type(self.frames_max) not in {int, float} or not self.frames_max >= 0:
            raise ValueError(f"times: expected a number of frames, not {self.frames_max!r:.80}")

    def hit(self) -> bool:
        """Count a frame; False if the fault is used up."""
        with self._lock:
            is_hit = self.frames < self.frames_max
            if is_hit:
                self.frames += 1
        return is_hit


class FrameHit(NamedTuple):
    """A fault has hit a frame on the `way` `n1>n2`, whose connection began with `greeting`."""

    at: float
    way: str
    greeting: bytes
    frame: bytes
    outcome: str
    delay_s: float


@attrs.frozen(kw_only=True)
class FaultRule:
    """One fault, as data.

    Attributes:
        kind: "drop" loses frames; "delay" delivers them late, in order; "duplicate" sends them
            twice in a row; "reorder" delivers them late while others overtake them; "corrupt"
            damages them; "cut" loses everything, including frames on their way; "clog" holds
            everything until the fault ends; "slow_link" limits the bytes per second; "blackhole"
            is a cut of only the connections that were opened before the fault began.
        sources: names of the hosts that send.
        targets: names of the hosts that receive.
        rate: share of the frames that it strikes, 0 to 1 (drop, duplicate, reorder, corrupt).
        low_s: shortest delay.
        high_s: longest delay; in distributions with a tail, 1 % of the delays are longer.
        distribution: of the delay.
        window_s: longest delay of a reordered frame.
        bytes_per_second: capacity of a slow link.
        message: name of a message type. The rule then applies to these messages alone, and each of
            them travels in a frame of its own if necessary (drop, delay, duplicate, reorder).
        tally: counts the frames that it hits.
    """

    kind: Kind
    sources: frozenset[str]
    targets: frozenset[str]
    rate: float = 1.0
    low_s: float = 0.0
    high_s: float = 0.0
    distribution: Distribution = "uniform"
    window_s: float = 0.0
    bytes_per_second: int = 0
    message: str | None = None
    tally: FaultTally = attrs.field(factory=FaultTally, eq=False)

    def __attrs_post_init__(self) -> None:
        """Check the fields.

        Raises:
            ValueError: a field is invalid; the message names it and its valid values.
        """
        if self.kind not in KINDS:
            raise ValueError(f"a fault must be one of {', '.join(KINDS)}, not {self.kind!r:.80}")
        if not self.sources or not self.targets:
            raise ValueError(f"{self.kind}: sources and targets name at least one host each")
        if not 0 <= self.rate <= 1:
            raise ValueError(f"a {self.kind} rate must be 0 to 1, not {self.rate}")
        if not 0 <= self.low_s <= self.high_s <= DELAY_S_MAX:
            raise ValueError(
                f"a delay is low to high, 0 to {DELAY_S_MAX:g} seconds, "
                f"not {self.low_s:g} to {self.high_s:g}"
            )
        self._check_rest()

    def _check_rest(self) -> None:
        if self.distribution not in DISTRIBUTIONS:
            raise ValueError(
                f"a distribution must be one of {', '.join(DISTRIBUTIONS)}, not "
                f"{self.distribution!r:.80}"
            )
        if not 0 <= self.window_s <= DELAY_S_MAX:
            raise ValueError(
                f"a window must be 0 to {DELAY_S_MAX:g} seconds, not {self.window_s:g}"
            )
        if self.kind == "slow_link" and self.bytes_per_second < 1:
            raise ValueError("a slow link carries at least 1 byte per second")
        if self.message is not None:
            if self.kind not in KINDS_BY_MESSAGE:
                raise ValueError(f"{self.kind} applies to whole frames, not to one message type")
            if self.message not in _MESSAGE_NAMES:
                known = ", ".join(sorted(_MESSAGE_NAMES))
                raise ValueError(f"no message type {self.message!r:.80}; known: {known}")

    def concerns(self, source: Host, target: Host) -> bool:
        """Whether the rule applies to frames from `source` to `target`."""
        return _is_among(source, self.sources) and _is_among(target, self.targets)


@attrs.define(eq=False)
class Fault:
    """One active rule, until `stop`."""

    rule: FaultRule
    _table: "FaultTable"
    generation: int = 0
    """`FaultTable.generation` since this rule was added."""

    def stop(self) -> None:
        """Ends this fault; has no effect if it has ended."""
        self._table.remove(self)


@attrs.frozen(kw_only=True)
class Path:
    """The combined faults of one direction between two hosts.

    Attributes:
        is_cut: everything is lost.
        is_clogged: everything waits.
        bytes_per_second: capacity of the slowest of the slow links; infinite without one.
        rules: rules for whole frames, in the order in which they were added.
        by_message: rules for single message types.
        barriers: a rule of each fault that cuts the path or, if none does, that holds frames.
    """

    is_cut: bool = False
    is_clogged: bool = False
    bytes_per_second: float = math.inf
    rules: tuple[FaultRule, ...] = ()
    by_message: tuple[FaultRule, ...] = ()
    barriers: tuple[FaultRule, ...] = ()

    @property
    def delays(self) -> tuple[FaultRule, ...]:
        """The rules that delay whole frames."""
        return tuple(rule for rule in self.rules if rule.kind == "delay")

    @property
    def holds(self) -> bool:
        """Whether arriving frames have to wait."""
        return self.is_clogged or self.bytes_per_second < math.inf


CLEAR: Final = Path()
"""No fault. `FaultTable.path` returns this very object if no rule applies."""

COUNTED: Final = ("lost", "delayed", "duplicated", "reordered", "corrupted", "held")


class FaultTable:
    """The active faults.

    Attributes:
        counters: frames that were "lost", "delayed", "duplicated", "reordered", "corrupted" or
            "held" (at a clog or a slow link) by faults since the start.
        on_hit: is told of each hit, for a trace.
        generation: the number of blackholes so far. A connection records it when it opens, and is
            affected only by later blackholes.
    """

    def __init__(self) -> None:
        self.counters: Final[dict[str, int]] = dict.fromkeys(COUNTED, 0)
        self.on_hit: Callable[[FrameHit], None] | None = None
        self._faults: list[Fault] = []
        self.generation = 0
        self._paths: dict[tuple[Host, Host, float], Path] = {}
        self._watchers: list[Callable[[], None]] = []

    # ----------------------------------------------------------------------- by kind

    def drop(
        self, sources: Hosts, targets: Hosts, rate: float, *, message: str | None = None
    ) -> Fault:
        """Loses a share of the frames, or of the messages of one type."""
        return self._make("drop", sources, targets, rate=rate, message=message)

    def delay(
        self,
        sources: Hosts,
        targets: Hosts,
        low_s: float,
        high_s: float,
        *,
        distribution: Distribution = "uniform",
        message: str | None = None,
    ) -> Fault:
        """Adds latency; later frames wait behind a late one, as with TCP."""
        return self._make(
            "delay",
            sources,
            targets,
            low_s=low_s,
            high_s=high_s,
            distribution=distribution,
            message=message,
        )

    def duplicate(
        self, sources: Hosts, targets: Hosts, rate: float, *, message: str | None = None
    ) -> Fault:
        """Sends a share of the frames twice in a row."""
        return self._make("duplicate", sources, targets, rate=rate, message=message)

    def reorder(
        self,
        sources: Hosts,
        targets: Hosts,
        rate: float,
        window_s: float,
        *,
        message: str | None = None,
    ) -> Fault:
        """Delays a share of the frames by up to `window_s`, while others overtake them."""
        return self._make(
            "reorder", sources, targets, rate=rate, window_s=window_s, message=message
        )

    def corrupt(self, sources: Hosts, targets: Hosts, rate: float) -> Fault:
        """Damages a share of the frames before they are decoded."""
        return self._make("corrupt", sources, targets, rate=rate)

    def cut(self, sources: Hosts, targets: Hosts) -> Fault:
        """Loses everything in one direction, including frames on their way."""
        return self._make("cut", sources, targets)

    def blackhole(self, sources: Hosts, targets: Hosts) -> Fault:
        """Loses everything in one direction of the established connections; new ones work."""
        return self._make("blackhole", sources, targets)

    def clog(self, sources: Hosts, targets: Hosts) -> Fault:
        """Holds everything in one direction until the fault ends, then delivers it in order."""
        return self._make("clog", sources, targets)

    def slow_link(self, sources: Hosts, targets: Hosts, bytes_per_second: int) -> Fault:
        """Limits the bytes per second in one direction; the rest waits in order."""
        return self._make("slow_link", sources, targets, bytes_per_second=bytes_per_second)

    def partition(self, one: Hosts, other: Hosts) -> tuple[Fault, Fault]:
        """Cuts both directions between two groups of hosts."""
        return self.cut(one, other), self.cut(other, one)

    # ----------------------------------------------------------------------- the table

    def add(self, rule: FaultRule) -> Fault:
        """Adds a rule.

        Raises:
            ValueError: `RULES_MAX` rules are active already.
        """
        if len(self._faults) >= RULES_MAX:
            raise ValueError(f"{RULES_MAX} faults are active already; stop some of them first")
        if rule.kind == "blackhole":
            self.generation += 1
        fault = Fault(rule, self, self.generation)
        self._faults.append(fault)
        self._changed()
        return fault

    def remove(self, fault: Fault) -> None:
        """Ends one fault; has no effect if it has ended."""
        if fault in self._faults:
            self._faults.remove(fault)
            self._changed()

    def clear(self) -> None:
        """Ends all faults. Lost frames stay lost."""
        self._faults.clear()
        self._changed()

    def rules(self) -> list[FaultRule]:
        """The active rules, in the order in which they were added."""
        return [fault.rule for fault in self._faults]

    def path(self, source: Host, target: Host, generation: float = math.inf) -> Path:
        """The combined faults for a connection, by default a new one; `CLEAR` if there are none."""
        path = self._paths.get((source, target, generation))
        if path is None:
            path = self._paths[source, target, generation] = self._path(source, target, generation)
        return path

    def watch(self, changed: Callable[[], None]) -> Callable[[], None]:
        """Calls `changed` after each change of the rules. Call the result to stop that."""
        self._watchers.append(changed)
        return lambda: self._watchers.remove(changed)

    def _make(self, kind: Kind, sources: Hosts, targets: Hosts, **fields: object) -> Fault:
        rule = FaultRule(
            kind=kind,
            sources=names(sources),
            targets=names(targets),
            **fields,  # type: ignore[arg-type]  # the callers above name the fields of FaultRule
        )
        return self.add(rule)

    def _path(self, source: Host, target: Host, generation: float) -> Path:
        rules = [
            fault.rule
            for fault in self._faults
            if fault.rule.concerns(source, target)
            and (fault.rule.kind != "blackhole" or generation < fault.generation)
        ]
        if not rules:
            return CLEAR
        barrier_kinds = ("cut", "blackhole", "clog", "slow_link")
        rates = [rule.bytes_per_second for rule in rules if rule.kind == "slow_link"]
        cuts = [rule for rule in rules if rule.kind in ("cut", "blackhole")]
        barrier_by_fault = {r.tally: r for r in cuts or rules if r.kind in barrier_kinds}
        return Path(
            is_cut=bool(cuts),
            barriers=tuple(barrier_by_fault.values()),
            is_clogged=any(rule.kind == "clog" for rule in rules),
            bytes_per_second=min(rates, default=math.inf),
            rules=tuple(r for r in rules if r.message is None and r.kind not in barrier_kinds),
            by_message=tuple(rule for rule in rules if rule.message is not None),
        )

    def _changed(self) -> None:
        self._paths.clear()
        for changed in list(self._watchers):
            changed()


def names(hosts: str | Iterable[str]) -> frozenset[str]:
    """The names of one or several hosts."""
    return frozenset((hosts,)) if isinstance(hosts, str) else frozenset(hosts)


def _is_among(host: Host, named: frozenset[str]) -> bool:
    return host in named if isinstance(host, str) else not named.isdisjoint(host)
