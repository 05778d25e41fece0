"""Rules for network faults between a sending and a receiving host.

A `FaultTable` holds the active rules. Faults combine: a frame passes only if no rule drops it, and
its delays are summed. `path` combines the rules for one direction between two hosts. `frame_faults`
then decides what happens to a frame, and `frame_delivery` decides when it arrives. The simulated
network and, on real nodes, `faulty_transport` use the same kind of table.

This module uses no random numbers, clocks or connections.
"""

import math
import threading
from collections.abc import Callable, Collection, Iterable
from typing import Final, Literal, NamedTuple, TypeAlias, get_args

import attrs

from cluster.net.simulation.message_names import MESSAGE_NAMES

Hosts: TypeAlias = str | Collection[str]
"""One or more host names."""

Host: TypeAlias = str | tuple[str, ...]
"""A host's name, or all the names by which rules may refer to it."""

Kind: TypeAlias = Literal[
    "drop", "delay", "duplicate", "reorder", "corrupt", "cut", "clog", "slow_link", "blackhole"
]
Distribution: TypeAlias = Literal["uniform", "exponential", "pareto"]

KINDS: Final[tuple[Kind, ...]] = get_args(Kind)
DISTRIBUTIONS: Final[tuple[Distribution, ...]] = get_args(Distribution)
KINDS_BY_MESSAGE: Final = ("drop", "delay", "duplicate", "reorder")
"""The fault kinds that can target one message type instead of whole frames."""

CLIENTS: Final = "clients"
"""The host name that stands for all clients when the node applies their faults."""

RULES_MAX: Final = 1000
"""The maximum number of active rules."""

DELAY_S_MAX: Final = 3600.0
"""The maximum delay and reorder window of a rule."""


@attrs.define(eq=False)
class FaultTally:
    """A thread-safe hit counter, shared by all rules of one fault.

    Attributes:
        text: a description of the fault. If it is empty, hits are not traced.
        frames_max: the maximum number of hits, for a fault that has a rate.
        frames: the number of frames hit. Opening or closing a connection also counts as a frame.
    """

    text: str = ""
    frames_max: float = math.inf
    frames: int = 0
    _lock: threading.Lock = attrs.field(factory=threading.Lock, repr=False)

    def __attrs_post_init__(self) -> None:
        if type(self.frames_max) not in {int, float} or not self.frames_max >= 0:
            raise ValueError(f"times: expected a number of frames, not {self.frames_max!r:.80}")

    def hit(self) -> bool:
        """Count a hit and return True, or return False if the fault has reached its limit."""
        with self._lock:
            is_hit = self.frames < self.frames_max
            if is_hit:
                self.frames += 1
        return is_hit


class FrameHit(NamedTuple):
    """A fault's hit on a frame. `way` looks like `n1>n2`; `greeting` identifies the connection."""

    at: float
    way: str
    greeting: bytes
    frame: bytes
    outcome: str
    delay_s: float


@attrs.frozen(kw_only=True)
class FaultRule:
    """The description of one fault.

    Attributes:
        kind: "drop" loses frames; "delay" delivers them late, in order; "duplicate" sends them
            twice in a row; "reorder" delivers them late while others overtake them; "corrupt"
            damages them; "cut" loses everything, including frames in flight; "clog" holds
            everything until the fault ends; "slow_link" limits the bandwidth; "blackhole" cuts only
            the connections that were opened before the fault began.
        sources: the names of the sending hosts.
        targets: the names of the receiving hosts.
        rate: the fraction of frames affected, from 0 to 1 (drop, duplicate, reorder, corrupt).
        low_s: the minimum delay.
        high_s: the maximum delay, or the 99th percentile for a distribution with a tail.
        distribution: how delays are distributed.
        window_s: the maximum delay of a reordered frame.
        bytes_per_second: the bandwidth of a slow link.
        message: restricts the rule to this message type. Affected messages are split into frames of
            their own (drop, delay, duplicate, reorder).
        tally: counts the affected frames.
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
                f"a delay must go from low to high, within 0 to {DELAY_S_MAX * 1000:,.0f} ms, "
                f"not {self.low_s * 1000:g} to {self.high_s * 1000:g} ms"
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
                f"a window must be 0 to {DELAY_S_MAX * 1000:,.0f} ms, not {self.window_s * 1000:g}"
            )
        if self.kind == "slow_link" and self.bytes_per_second < 1:
            raise ValueError("a slow link carries at least 1 byte per second")
        if self.message is not None:
            if self.kind not in KINDS_BY_MESSAGE:
                raise ValueError(f"{self.kind} applies to whole frames, not to one message type")
            if self.message not in MESSAGE_NAMES:
                known = ", ".join(sorted(MESSAGE_NAMES))
                raise ValueError(f"no message type {self.message!r:.80}; known: {known}")

    def concerns(self, source: Host, target: Host) -> bool:
        """Whether the rule applies to frames from `source` to `target`."""
        return _is_among(source, self.sources) and _is_among(target, self.targets)


@attrs.define(eq=False)
class Fault:
    """A rule that is active until `stop` is called."""

    rule: FaultRule
    _table: "FaultTable"
    generation: int = 0
    """The value of `FaultTable.generation` just after this rule was added."""

    def stop(self) -> None:
        """End this fault, if it is still active."""
        self._table.remove(self)


@attrs.frozen(kw_only=True)
class Path:
    """The combined faults in one direction between two hosts.

    Attributes:
        is_cut: whether all frames are lost.
        is_clogged: whether all frames are held back.
        bytes_per_second: the lowest bandwidth of any slow link, or infinity if there is none.
        rules: the rules for whole frames, in the order in which they were added.
        by_message: the rules for single message types.
        barriers: one rule per fault that cuts the path or, if it is not cut, that holds frames.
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
"""The path without faults. `FaultTable.path` returns this same object if no rule applies."""

COUNTED: Final = ("lost", "delayed", "duplicated", "reordered", "corrupted", "held")


class FaultTable:
    """The active faults.

    Attributes:
        counters: the total numbers of frames that faults have "lost", "delayed", "duplicated",
            "reordered", "corrupted" or "held" (at a clog or a slow link).
        on_hit: called for each hit, to record it in a trace.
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
        """Drop a fraction of the frames, or of the messages of one type."""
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
        """Add latency. Later frames wait behind a delayed one, as with TCP."""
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
        """Send a fraction of the frames twice in a row."""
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
        """Delay a fraction of the frames by up to `window_s`, so that others overtake them."""
        return self._make(
            "reorder", sources, targets, rate=rate, window_s=window_s, message=message
        )

    def corrupt(self, sources: Hosts, targets: Hosts, rate: float) -> Fault:
        """Corrupt a fraction of the frames before they are decoded."""
        return self._make("corrupt", sources, targets, rate=rate)

    def cut(self, sources: Hosts, targets: Hosts) -> Fault:
        """Drop everything in one direction, including frames in flight."""
        return self._make("cut", sources, targets)

    def blackhole(self, sources: Hosts, targets: Hosts) -> Fault:
        """Drop everything in one direction on established connections. New connections work."""
        return self._make("blackhole", sources, targets)

    def clog(self, sources: Hosts, targets: Hosts) -> Fault:
        """Hold everything in one direction until the fault ends, then deliver it in order."""
        return self._make("clog", sources, targets)

    def slow_link(self, sources: Hosts, targets: Hosts, bytes_per_second: int) -> Fault:
        """Limit the bandwidth in one direction, queueing excess frames in order."""
        return self._make("slow_link", sources, targets, bytes_per_second=bytes_per_second)

    def partition(self, one: Hosts, other: Hosts) -> tuple[Fault, Fault]:
        """Cut both directions between two groups of hosts."""
        return self.cut(one, other), self.cut(other, one)

    # ----------------------------------------------------------------------- the table

    def add(self, rule: FaultRule) -> Fault:
        """Add a rule.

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
        """End a fault, if it is still active."""
        if fault in self._faults:
            self._faults.remove(fault)
            self._changed()

    def clear(self) -> None:
        """End all faults. Lost frames stay lost."""
        self._faults.clear()
        self._changed()

    def rules(self) -> list[FaultRule]:
        """Return the active rules, in the order in which they were added."""
        return [fault.rule for fault in self._faults]

    def path(self, source: Host, target: Host, generation: float = math.inf) -> Path:
        """Return the combined faults for a connection (by default a new one), or `CLEAR`."""
        path = self._paths.get((source, target, generation))
        if path is None:
            path = self._paths[source, target, generation] = self._path(source, target, generation)
        return path

    def watch(self, changed: Callable[[], None]) -> Callable[[], None]:
        """Call `changed` whenever the rules change. Return a function that unsubscribes."""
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
    """Return one or more host names as a set."""
    return frozenset((hosts,)) if isinstance(hosts, str) else frozenset(hosts)


def _is_among(host: Host, named: frozenset[str]) -> bool:
    return host in named if isinstance(host, str) else not named.isdisjoint(host)
