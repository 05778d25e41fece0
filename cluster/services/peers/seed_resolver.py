"""Looks up the names of seeds, for ever: one name may stand for all nodes of a cluster.

Examples are a headless service of Kubernetes, `tasks.NAME` of Docker, and many DNS entries. Dialled
as one address, such a name leads to any of the nodes, this one included; so each address behind it
becomes a seed. These addresses change while nodes start. If there is one address for all nodes, as
with a usual service of Kubernetes, the name is dialled until it leads to another node. A lookup may
fail in any way: then the known addresses stay.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeAlias, assert_never

import attrs

from actors import Behaviour, Context, Outcome
from cluster.core.backoff import ExponentialBackoff
from cluster.services.decisions import StoryEntry
from cluster.services.messages.peers import SeedStandsFor
from cluster.services.node_context import NodeContext
from cluster.services.timer import AT_ONCE_S, Timer
from cluster.services.vocabulary import Decision

LookUp = Callable[[str], Awaitable[Sequence[str]]]
"""Takes `name:port`. Returns the addresses of the machines behind it: the name itself if it is an
address, none if it is unknown."""

LOOK_UP: Final = ExponentialBackoff(1.0, 15.0)
"""Pauses between two lookups."""


@attrs.frozen
class _LookUpNow:
    """Time to look up the names."""


@attrs.frozen
class _FoundSeeds:
    outcome: Outcome[list[SeedStandsFor]]


SeedResolverMessage: TypeAlias = _LookUpNow | _FoundSeeds
_Context: TypeAlias = Context[SeedResolverMessage]


class SeedResolver(Behaviour[SeedResolverMessage]):
    """The actor that looks up the names of seeds. It takes no messages from other actors."""

    def __init__(self, node: NodeContext, names: Sequence[str], look_up: LookUp) -> None:
        """Start without lookups.

        Args:
            node: the node whose `peers` gets the addresses.
            names: seeds with a host name instead of an address.
            look_up: finds the addresses behind a name.
        """
        self._names: Final = names
        self._look_up: Final = look_up
        self._node: Final = node
        self._timer: Final = Timer(_LookUpNow())
        self._lookups = 0
        self._failing: Final = set[str]()
        """The names whose last lookup has failed."""

    async def started(self, ctx: _Context) -> None:
        """Look up the names at once."""
        self._timer.restart(ctx, AT_ONCE_S)

    def receive(self, ctx: _Context, message: SeedResolverMessage) -> None:
        """Look up the names again and again, and send the addresses to `peers`."""
        match message:
            case _LookUpNow():
                ctx.start_task(self._look_up_all, ctx, then=_FoundSeeds, name="look up")
                self._timer.restart(ctx, LOOK_UP.pause_s(self._lookups))
                self._lookups += 1
            case _FoundSeeds():
                for each in message.outcome.unwrap():
                    self._node.refs.peers.tell_control(each)
            case _:
                assert_never(message)

    async def _look_up_all(self, ctx: _Context) -> list[SeedStandsFor]:
        found = []
        for name in self._names:
            try:
                addresses = await self._look_up(name)
            except Exception as error:  # noqa: BLE001 - the system's resolver, and threads
                self._on_failure(ctx, name, error)
            else:
                self._failing.discard(name)
                if addresses:
                    found.append(SeedStandsFor(name, addresses))
        return found

    def _on_failure(self, ctx: _Context, name: str, error: Exception) -> None:
        """Announce the first failure of a series, and only log the others."""
        text = f"--seed {name} cannot be looked up: {type(error).__name__}: {error}"
        if name in self._failing:
            self._node.log("warning", text)
            return
        self._failing.add(name)
        self._node.announce(
            ctx, "warning", text, StoryEntry(Decision.LOOKUP_FAILED, [name]), kind="seed"
        )
