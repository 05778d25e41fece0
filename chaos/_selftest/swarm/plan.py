"""A plan: everything that a run of the swarm will do, as plain data.

A plan is drawn before the run and does not change during it. So it can be printed, sent to another
process, and shrunk: a plan without some of its steps, loads or sites is a plan, too. Parts keep
their numbers when others are left out, so a selection of parts names exactly one plan.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

import attrs

from chaos.checkers.phrases import counted

SAFETY_S: Final = 12.0
"""Virtual seconds of the first phase, with faults."""

GRACE_S: Final = 4.0
"""Virtual seconds that the core then gets to recover, while the outcast stays broken."""

DEMAND_S: Final = 3.0
"""Virtual seconds within which every operation in the core must then succeed."""

SETTLE_S: Final = 15.0
"""Virtual seconds that the cluster gets to come to rest after all faults have ended."""

IDLE_S: Final = 2.0
"""Virtual seconds at the very end in which the cluster must be silent."""


ENDS_A_NODE: Final = ("crash", "stop_node")
"""Methods of the world that end a node."""

NEWCOMERS_MAX: Final = 2
"""Most nodes that a plan may add after bootstrap; their numbers follow those of the first nodes."""

SMALL_NODES_MAX: Final = 6
"""A cluster with more nodes is large: few keys of a batch have the same owners."""


@attrs.frozen(kw_only=True)
class PlanStep:
    """One call of the world.

    Attributes:
        number: its name in the plan.
        at_s: when, in seconds after the first phase began.
        for_s: after how many seconds it is undone; None: never, or it ends by itself.
        method: a method of `chaos.world.World`; `outage` takes the options of `outage.Outage`,
            `loads.renewals` plays `late_renewals`, and `loads.saturation` plays `flood`.
        subjects: positional arguments: names of nodes or clients, or collections of them.
        options: keyword arguments.
        undo: the method that undoes it, called with the first subject; empty: the handle's `stop`.
    """

    number: int = 0
    at_s: float = 0.0
    for_s: float | None = None
    method: str
    subjects: tuple[str | tuple[str, ...], ...]
    options: Mapping[str, Any] = attrs.field(factory=dict)
    undo: str = ""

    @property
    def end_s(self) -> float:
        """When it is undone: at the latest at the end of the first phase."""
        return SAFETY_S if self.for_s is None else min(SAFETY_S, self.at_s + self.for_s)

    @property
    def ends_for_good(self) -> str:
        """The node that it ends for good; empty: none."""
        if self.method in ENDS_A_NODE and self.for_s is None:
            return str(self.subjects[0])
        return str(self.options["victim"]) if self.options.get("fate") == "never" else ""

    def __str__(self) -> str:
        subjects = [
            each if isinstance(each, str) else "{" + " ".join(each) + "}" for each in self.subjects
        ]
        options = [f"{name}={value}" for name, value in self.options.items()]
        until = "" if self.for_s is None else f"to {self.end_s:5.2f} s"
        span = f"{self.at_s:5.2f} s {until:<10}"
        return f"{self.number:3}  {span} {self.method}({', '.join([*subjects, *options])})"


@attrs.frozen(kw_only=True)
class Load:
    """Clients that work throughout the first phase.

    `options` are those of `World.workload`; with a `database` those of `World.transactions`,
    with a `lock` those of `LockLoad`, and with `counting_clients` those of `CountLoad`.
    """

    number: int
    options: Mapping[str, Any]

    @property
    def has_near_lease(self) -> bool:
        """Whether each client has a near cache of its own."""
        return "near_s" in self.options and "hosts" not in self.options

    def __str__(self) -> str:
        shown = ", ".join(f"{name}={value}" for name, value in self.options.items())
        return f"{self.number:3}  {shown}"


@attrs.frozen(kw_only=True)
class Outcast:
    """The node that stays broken in the second phase, cut off (`isolate`) or paused (`pause`)."""

    node: str
    how: str


@attrs.frozen(kw_only=True)
class PlanSelection:
    """The parts of a plan to play. None: all of this sort.

    Its text is `3,7/1/link_redials_late`: numbers of steps, numbers of loads, names of sites, each
    `*` for all or `-` for none. Sorts that are left out count as all.
    """

    steps: tuple[str, ...] | None = None
    loads: tuple[str, ...] | None = None
    sites: tuple[str, ...] | None = None

    @classmethod
    def parse(cls, text: str) -> "PlanSelection":
        """Read a selection from its text.

        Raises:
            ValueError: it has more than three sorts of parts.
        """
        sorts = text.split("/")
        if len(sorts) > len(attrs.fields(cls)):
            raise ValueError(f"{text!r} is not STEPS, STEPS/LOADS or STEPS/LOADS/SITES")
        steps, loads, sites = [*map(_parsed, sorts), None, None][:3]
        return cls(steps=steps, loads=loads, sites=sites)

    def __str__(self) -> str:
        sorts = [_written(each) for each in (self.steps, self.loads, self.sites)]
        while len(sorts) > 1 and sorts[-1] == "*":
            sorts.pop()
        return "/".join(sorts)


@attrs.frozen(kw_only=True)
class Plan:
    """The plan of one run.

    Attributes:
        seed: the seed that it was drawn from, and the world's.
        nodes: number of nodes.
        options: fields of `cluster.config.Config` for every node.
        kinds: kinds of faults that are on, for people.
        loads: clients of the first phase.
        steps: faults and changes of the first phase, in order of time.
        sites: buggify sites that are on.
        outcast: the node that stays broken in the second phase, if any.
        steady_burst: options of `World.burst` for the end of the second phase; empty: no burst.
    """

    seed: int
    nodes: int
    options: Mapping[str, Any]
    kinds: tuple[str, ...]
    loads: tuple[Load, ...]
    steps: tuple[PlanStep, ...]
    sites: tuple[str, ...]
    outcast: Outcast | None
    steady_burst: Mapping[str, Any] = attrs.field(factory=dict)

    @property
    def names(self) -> list[str]:
        """The names of the nodes."""
        return [f"n{number}" for number in range(1, self.nodes + 1)]

    @property
    def lost(self) -> list[str]:
        """The nodes that end for good."""
        return list(dict.fromkeys(filter(None, (step.ends_for_good for step in self.steps))))

    def select(self, selection: PlanSelection) -> "Plan":
        """Return this plan with only these parts.

        Raises:
            ValueError: it has no such part; the message is one line.
        """
        return attrs.evolve(
            self,
            steps=_chosen(self.steps, selection.steps, "step", _number),
            loads=_chosen(self.loads, selection.loads, "load", _number),
            sites=_chosen(self.sites, selection.sites, "site", str),
        )

    def selection_of(self, whole: "Plan") -> PlanSelection:
        """Return the selection that makes this plan from the whole one."""
        return PlanSelection(
            steps=None if self.steps == whole.steps else tuple(map(_number, self.steps)),
            loads=None if self.loads == whole.loads else tuple(map(_number, self.loads)),
            sites=None if self.sites == whole.sites else self.sites,
        )

    def lines(self) -> list[str]:
        """Describe the plan for people."""
        options = " ".join(f"{name}={value}" for name, value in self.options.items())
        burst = ", ".join(f"{name}={value}" for name, value in self.steady_burst.items())
        broken = f"{self.outcast.how} {self.outcast.node}" if self.outcast else "nothing"
        return [
            f"{counted(self.nodes, 'node')}: {options}",
            f"steps: {'' if self.steps else 'none'}",
            *(f"  {step}" for step in self.steps),
            f"loads: {'' if self.loads else 'none'}",
            *(f"  {load}" for load in self.loads),
            f"misbehaving sites: {' '.join(self.sites) or 'none'}",
            f"left broken in the second phase: {broken}",
            f"burst in the second phase: {burst or 'none'}",
        ]


def _number(part: PlanStep | Load) -> str:
    return str(part.number)


def _chosen[PartT](
    parts: tuple[PartT, ...],
    wanted: tuple[str, ...] | None,
    sort: str,
    name: Callable[[PartT], str],
) -> tuple[PartT, ...]:
    if wanted is None:
        return parts
    known = [name(part) for part in parts]
    for each in wanted:
        if each not in known:
            raise ValueError(
                f"this plan has no {sort} {each!r}; it has {', '.join(known) or 'none'}"
            )
    return tuple(part for part in parts if name(part) in wanted)


def _parsed(text: str) -> tuple[str, ...] | None:
    if text == "*":
        return None
    return tuple(word for word in text.split(",") if word and word != "-")


def _written(names: tuple[str, ...] | None) -> str:
    if names is None:
        return "*"
    return ",".join(names) or "-"
