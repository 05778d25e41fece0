"""Asks the class of `--seed-source` for addresses, for ever, and passes them on to `peers`.

They are seeds and no more: a member that the source no longer names stays a member. The source may
fail in any way: then the addresses of its last answer stay.
"""

from collections.abc import Awaitable, Callable, Iterable
from itertools import islice
from typing import Final, TypeAlias, assert_never

import attrs
import trio

from actors import Behaviour, Context, Outcome
from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.core.telemetry.plugin_failures import PluginKind
from cluster.parsing.plugin_errors import described
from cluster.parsing.values import host_fixed_port
from cluster.plugins import SeedSource
from cluster.services.decisions import StoryEntry
from cluster.services.messages.peers import SeedsFound
from cluster.services.node_context import NodeContext
from cluster.services.peers.seed_resolver import LOOK_UP
from cluster.services.timer import AT_ONCE_S, Timer
from cluster.services.vocabulary import Decision

ANSWER_TIMEOUT_S: Final = 10.0
THREADS_MAX: Final = 4
"""Most calls that may hang; a further one waits for one of them to return."""

_TOO_MANY: Final = (
    f"--seed-source names more than {MEMBERS_MAX} addresses, and the later ones are ignored: make "
    "it return only running nodes"
)


@attrs.frozen
class _AskNow:
    """Time to ask the source."""


@attrs.frozen
class _Failure:
    why: str


@attrs.frozen
class _SourceAnswered:
    outcome: Outcome[SeedsFound | _Failure]


SeedPollerMessage: TypeAlias = _AskNow | _SourceAnswered
_Context: TypeAlias = Context[SeedPollerMessage]


class SeedPoller(Behaviour[SeedPollerMessage]):
    """The actor that asks a seed source. It takes no messages from other actors.

    Args:
        node: the node whose `peers` gets the addresses.
        source: to ask.
        own_address: waits until this node listens, and returns the address that others dial.
        threads: whether to ask in a thread; never under virtual time.
    """

    def __init__(
        self,
        node: NodeContext,
        source: SeedSource,
        own_address: Callable[[], Awaitable[str]],
        *,
        threads: bool,
    ) -> None:
        self._node: Final = node
        self._source: Final = source
        self._own_address: Final = own_address
        self._threads: Final = trio.CapacityLimiter(THREADS_MAX) if threads else None
        self._failures: Final = node.registry.counter(
            "hypercache_dist_seed_source_failures_total",
            "Calls to --seed-source that raised, hung or returned invalid addresses.",
        ).labels()
        self._timer: Final = Timer(_AskNow())
        self._calls = 0
        self._found: SeedsFound | None = None
        self._is_failing = False

    async def started(self, ctx: _Context) -> None:
        """Ask at once."""
        self._timer.restart(ctx, AT_ONCE_S)

    def receive(self, ctx: _Context, message: SeedPollerMessage) -> None:
        """Ask the source, and again some time after each answer."""
        match message:
            case _AskNow():
                ctx.start_task(self._ask, then=_SourceAnswered, name="ask")
            case _SourceAnswered():
                self._on_answer(ctx, message.outcome.unwrap())
                self._timer.restart(ctx, LOOK_UP.pause_s(self._calls))
                self._calls += 1
            case _:
                assert_never(message)

    async def _ask(self) -> SeedsFound | _Failure:
        own = await self._own_address()
        if self._threads is None:
            return _answer_of(self._source, own)
        with trio.move_on_after(ANSWER_TIMEOUT_S):
            try:
                return await trio.to_thread.run_sync(
                    _answer_of, self._source, own, abandon_on_cancel=True, limiter=self._threads
                )
            except RuntimeError as error:  # no thread can be started
                return _Failure(f"was not called: {error}")
        return _Failure(f"did not return within {ANSWER_TIMEOUT_S:g} s")

    def _on_answer(self, ctx: _Context, answer: SeedsFound | _Failure) -> None:
        if isinstance(answer, _Failure):
            self._on_failure(ctx, answer.why)
        elif answer != self._found or self._is_failing:
            self._found = answer
            self._is_failing = False
            self._node.plugin_failures.clear(PluginKind.SEED_SOURCE)
            named = ", ".join(answer.addresses) or "no other node"
            self._node.log("info", f"--seed-source names {named}")
            if answer.is_cut:
                self._node.log("warning", _TOO_MANY)
        if self._found is not None:  # each time, since `peers` forgets them in a crash
            self._node.refs.peers.tell_control(self._found)

    def _on_failure(self, ctx: _Context, why: str) -> None:
        """Announce the first failure of a series, and only log the others."""
        self._failures.value += 1
        name = type(self._source).__name__
        error = f"--seed-source: {name}.seeds {why}"
        now = self._node.environment.now()
        self._node.plugin_failures.record(PluginKind.SEED_SOURCE, error, now)
        text = f"{error}; the node keeps the addresses that it knows"
        if self._is_failing:
            self._node.log("warning", text)
            return
        self._is_failing = True
        self._node.announce(
            ctx, "warning", text, StoryEntry(Decision.LOOKUP_FAILED, [name]), kind="seed"
        )


def _answer_of(source: SeedSource, own: str) -> SeedsFound | _Failure:
    """Call a source, and check its answer."""
    try:
        answer: object = source.seeds(own)
        if isinstance(answer, str | bytes) or not isinstance(answer, Iterable):
            return _Failure(f"returned {type(answer).__name__}, not a list of addresses")
        addresses = list(islice(answer, MEMBERS_MAX + 1))
    except BaseException as error:  # noqa: BLE001 - the code of others, even `sys.exit`
        return _Failure(f"raised {described(error)}")
    is_cut = len(addresses) > MEMBERS_MAX
    del addresses[MEMBERS_MAX:]
    for each in addresses:
        if not isinstance(each, str):
            return _Failure(f"returned {type(each).__name__} as an address, not a string host:port")
        try:
            host_fixed_port(each)
        except ValueError as error:
            return _Failure(f"returned an invalid address: {error}")
    plain = set(map(str.__str__, addresses))  # the codec takes no subclass of `str`
    return SeedsFound(tuple(sorted(plain - {own})), is_cut)
