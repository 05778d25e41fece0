"""The control topics for people who watch a node: its last minutes, its clients, its hot keys."""

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import attrs
import trio

from actors import ActorSystem, NoSuchActor
from cluster.core.identity.identity import Identity, Scope
from cluster.core.messages.operations import FailureDetail
from cluster.core.reserved_keys import INNER_PREFIXES
from cluster.core.telemetry.busiest_clients import BusiestClients
from cluster.core.telemetry.history import STEP_S, Sample, row_of_sample
from cluster.core.telemetry.metrics import Gauge, MetricFamily, Registry
from cluster.errors import ClusterError, Timeout, Unavailable
from cluster.gateway.arguments import Arguments
from cluster.gateway.bodies import text_or_b64
from cluster.gateway.topics import NUMBER_MAX, ROWS_DEFAULT, ROWS_MAX, Topic
from cluster.management.diagnosis.node_answers import METRICS
from cluster.redis.core.ordered.pieces import name_of
from cluster.redis.topics.key_sizes import SizeSearch
from cluster.redis.topics.queues import reported_by
from cluster.redis.topics.reading import OrderedTopics
from cluster.services.asking import ask
from cluster.services.messages.front_door import GetClientAddresses, GetClients, GetHotKeys
from cluster.services.messages.history import GetHistory
from cluster.services.messages.journal import GetJournal
from cluster.services.messages.replicator import (
    FindLargeKeys,
    GetSlowRequests,
    LargeKeys,
    ProbeDisk,
)
from cluster.services.node_context import NodeContext
from cluster.services.saved_listings import WAIT_SHARE

CLIENTS_MAX: Final = 1_000
"""Most clients in one answer: the latest ones."""
SCRAPED_CLIENTS_MAX: Final = 10
"""The busiest clients that have series at /metrics."""
SEARCH_AGE_S: Final = 60.0
"""The longest pause after which a search for the largest records continues, or is reused."""
SEARCH_SHARE: Final = 0.05
"""A result is reused until its search has taken only this share of the time."""
SUBSYSTEMS: Final = (
    *("failure_detector", "ring_keeper", "replicator"),
    *("hint_queue", "anti_entropy", "rebalancer"),
)
ACTOR_FIELDS: Final = ("state", "handled", "queue_len", "queue_peak", "queue_capacity", "restarts")
"""Reports need no scope, so they leave out the text of an actor's last error."""
SYNC_MAX_S: Final = 2.0
"""With a slower disk, commits would time out."""
_METRICS: Final = tuple(f"hypercache_dist_{name}" for name in METRICS)


class LiveTopics:
    """Answers these topics at one node.

    Args:
        node: this node.
        answer: answers another topic, given its name, arguments and a timeout in seconds.
        partitions: number of partitions of the ring.
        ordered: reads the ordered databases.
        busiest: the recent requests of its clients.
        system: its actors.
        skipped: returns the actors that a request must not ask.
    """

    def __init__(
        self,
        node: NodeContext,
        answer: Callable[[str, Mapping[str, Any], float], Awaitable[Any]],
        partitions: int,
        ordered: OrderedTopics,
        busiest: BusiestClients,
        *,
        system: ActorSystem,
        skipped: Callable[[Arguments], Sequence[str]],
    ) -> None:
        self._skipped: Final = skipped
        self._system: Final = system
        self._busiest: Final = busiest
        self._node: Final = node
        self._answer: Final = answer
        self._largest: Final = LargestKeys(node, partitions, ordered)
        self.topics: Final[dict[str, Topic]] = {
            "report": self._report,
            "slow_requests": self._slow_requests,
            "hot_keys": self._hot_keys,
            "large_keys": self._large_keys,
            "clients": self._clients,
            "busiest_clients": self._busiest_clients,
        }

    async def _report(self, given: Arguments, timeout_s: float) -> Any:
        """All that a live view of the cluster shows about this node, in one answer.

        `status` (with `local`), `members`, `ring`, `hints` and `stats` are as those topics answer,
        but `stats` has only the metrics that `cluster.management.diagnosis` needs. `history` has
        the samples after `after`. `actors` has the counters of the six subsystems, except those
        that are disabled. `incidents` lacks the keys and clients of that topic.
        """
        after = given.whole("after", default=0, low=0, high=NUMBER_MAX)
        skipped = self._skipped(given)
        arguments = {"partial": 1} if skipped else {}
        if given.whole("sync", default=0, low=0, high=1):
            await self._sync_disk(WAIT_SHARE * timeout_s)
        body = {
            "status": await self._answer("status", arguments | {"local": 1}, timeout_s),
            "members": await self._answer("members", arguments, timeout_s),
        }
        if skipped:  # more actors may have stalled meanwhile
            body["unanswered"] = [x for part in body.values() for x in part.get("unanswered", ())]
        for topic, source in (("ring", "ring_keeper"), ("hints", "hint_queue")):
            if source not in skipped:
                body[topic] = await self._answer(topic, {}, timeout_s)
        found = {name: self._node.registry.find(name) for name in _METRICS}
        body["stats"] = {"metrics": {name: each.snapshot() for name, each in found.items() if each}}
        samples: Sequence[Sample] = ()
        if self._node.refs.history is not None and "history" not in skipped:
            samples = await ask(self._node.refs.history, GetHistory(after), timeout_s)
        body["history"] = {"step_s": STEP_S, "samples": [row_of_sample(each) for each in samples]}
        body["incidents"] = self._node.incidents.rows(has_names=False)
        body["actors"] = {}
        for name in SUBSYSTEMS:  # the whole tree is expensive: it has an actor per client
            with suppress(NoSuchActor):  # it is disabled
                actor = self._system.cell(name).introspect()
                body["actors"][name] = {field: getattr(actor, field) for field in ACTOR_FIELDS}
        return body

    async def _sync_disk(self, timeout_s: float) -> None:
        """Prove that the disk saves a write in time for a commit; raises `Unavailable` if not."""
        if (journal := self._node.refs.journal) is None:
            return
        limit_s = min(timeout_s, SYNC_MAX_S)
        with trio.move_on_after(limit_s):
            await ask(self._node.refs.replicator, ProbeDisk(), math.inf)
            if (await ask(journal, GetJournal(), math.inf)).behind_s <= SYNC_MAX_S:  # the logs, too
                return
        raise Unavailable(f"its disk has not saved a write within {limit_s:.2g} s")

    async def _slow_requests(self, given: Arguments, timeout_s: float) -> Any:
        """The slowest requests and Redis commands at this node in the last ten minutes."""
        limit = _limit(given)
        found = await ask(self._node.refs.replicator, GetSlowRequests(), timeout_s)
        if self._node.refs.resp is not None:
            found = [*found, *await ask(self._node.refs.resp, GetSlowRequests(), timeout_s)]
            found.sort(key=lambda each: -each.took_s)
        chains = tuple(each.chain for each in found)
        addresses = await ask(self._node.refs.front_door, GetClientAddresses(chains), timeout_s)
        is_admin = Scope.ADMIN in given.asker.scopes
        may_see = _sees(given)
        rows = [
            {
                "took_s": round(each.took_s, 6),
                "at_ms": each.at_ms,
                "op": each.op,
                "level": each.level,
                "outcome": each.outcome,
                "reason": each.reason,
                "coordinator": self._node.node_id if each.coordinator is None else each.coordinator,
                "chain": f"{each.chain:x}",
                "keys": [text_or_b64(key) for key in each.keys],
                "key_count": each.key_count,
                "database": each.database,
                "client": (each.client or addresses.get(each.chain, "")) if is_admin else "",
            }
            for each in found
            if all(map(may_see, each.keys or [b""]))
        ]
        return {"node": self._node.node_id, "requests": rows[:limit]}

    async def _hot_keys(self, given: Arguments, timeout_s: float) -> Any:
        """The keys that clients use most at this node: estimates from a sample."""
        limit = _limit(given)
        may_see = _sees(given)
        found = await ask(self._node.refs.front_door, GetHotKeys(ROWS_MAX), timeout_s)
        rows = [
            {
                "key": text_or_b64(each.key),
                "reads_per_s": round(each.reads_per_s, 2),
                "writes_per_s": round(each.writes_per_s, 2),
            }
            for each in found
            if may_see(each.key)
        ]
        return {"node": self._node.node_id, "keys": rows[:limit]}

    async def _large_keys(self, given: Arguments, timeout_s: float) -> Any:
        """The largest records of this node, and keys of the ordered databases that it reports."""
        limit = _limit(given)
        may_see = _sees(given)
        found = await self._largest.find(timeout_s)
        rows = [{"key": text_or_b64(key), "bytes": size} for size, key in found if may_see(key)]
        return {
            "node": self._node.node_id,
            "keys": rows[:limit],
            "gaps": [*self._largest.gaps],
            "age_s": round(self._node.environment.now() - self._largest.began, 1),
        }

    async def _clients(self, _: Arguments, timeout_s: float) -> Any:
        """The connected clients, also those of Redis, the latest first."""
        found = await ask(self._node.refs.front_door, GetClients(), timeout_s)
        if self._node.refs.resp is not None:
            found = [*found, *await ask(self._node.refs.resp, GetClients(), timeout_s)]
            found.sort(key=lambda each: each.connected_s)
        rows = [
            attrs.asdict(each) | {"connected_s": round(each.connected_s, 1)}
            for each in found[:CLIENTS_MAX]
        ]
        return {"node": self._node.node_id, "count": len(found), "clients": rows}

    async def _busiest_clients(self, given: Arguments, _timeout_s: float) -> Any:
        """The clients that have sent this node the most requests in the last 10 to 20 seconds."""
        found = self._busiest.top(self._node.environment.now(), _limit(given))
        rows = [
            {"client": each.client, "requests_per_s": round(each.requests_per_s, 2)}
            for each in found
        ]
        return {"node": self._node.node_id, "clients": rows}


def client_family(registry: Registry) -> MetricFamily[Gauge]:
    """Register the metric of the busiest clients. It gets series only for a scrape."""
    return registry.gauge(
        "hypercache_dist_client_requests_per_second",
        "Request rate of the ten busiest clients over 10 to 20 seconds. Only at /metrics.",
        ("client",),
    )


def scraped_clients(busiest: BusiestClients, now: float, asker: Identity) -> MetricFamily[Gauge]:
    """Return that metric with its series. Only admins see names and addresses; others see ranks."""
    family = client_family(Registry())
    for rank, each in enumerate(busiest.top(now, SCRAPED_CLIENTS_MAX), 1):
        name = each.client if Scope.ADMIN in asker.scopes else f"#{rank}"
        family.labels(name).set(round(each.requests_per_s, 2))
    return family


class LargestKeys:
    """The latest search for the largest records of one node.

    A search reads every record once: that takes half a second for a million of them, in slices of a
    few milliseconds. If a request has less time, the next one continues where it stopped, unless
    that was long ago.

    Args:
        node: this node.
        partitions: number of partitions of the ring.
        ordered: reads the ordered databases, which are searched last.

    Attributes:
        gaps: the errors for which keys of ordered databases may be missing.
        began: the time at which the search began.
    """

    def __init__(self, node: NodeContext, partitions: int, ordered: OrderedTopics) -> None:
        self._ordered: Final = ordered
        self._node: Final = node
        self._partitions: Final = partitions
        self.gaps: list[str] = []
        self.began = self._valid_until = -math.inf
        self._found: list[tuple[int, bytes]] = []
        self._partition: int | None = 0
        """The next partition to search; None after the last."""
        self._cursors: dict[int, SizeSearch] | None = None
        """The search in each unfinished ordered database; None before it begins."""
        self._searching: Final = trio.Lock()

    async def find(self, timeout_s: float) -> list[tuple[int, bytes]]:
        """Return the largest records as (bytes of key and record, key), largest first.

        Raises:
            Timeout: the search is not complete yet.
        """
        now = self._node.environment.now
        deadline = now() + timeout_s / 2
        async with self._searching:
            if now() > self._valid_until:
                self.began = now()
                self._found = []
                self._partition = 0
                self._cursors = None
                self.gaps = []
            elif self._partition is None and self._cursors == {}:
                return self._found
            self._valid_until = now() + SEARCH_AGE_S
            while (partition := self._partition) is not None:
                if now() >= deadline:
                    percent = 100 * partition // self._partitions
                    text = f"large_keys: {percent} % of the keys are searched: ask again"
                    raise Timeout(text).with_detail(FailureDetail.UNFINISHED)
                size_to_beat = 0
                if len(self._found) == ROWS_MAX:
                    size_to_beat, _ = self._found[-1]
                request = FindLargeKeys(partition, ROWS_MAX, size_to_beat)
                page: LargeKeys = await ask(self._node.refs.replicator, request, timeout_s)
                self._found = sorted([*self._found, *page.keys], reverse=True)[:ROWS_MAX]
                self._partition = page.partition
            while self._cursors is None or self._cursors:  # None: that search has not begun
                if now() >= deadline:
                    text = "large_keys: the ordered databases are being searched: ask again"
                    raise Timeout(text).with_detail(FailureDetail.UNFINISHED)
                try:
                    await self._search_ordered(timeout_s / 3)
                except ClusterError as error:
                    pending = list((self._cursors or {}).items())
                    self._cursors = dict(pending[1:])  # skip the database that has failed
                    self.gaps.append(str(error))
            reuse_s = max(1.0, (now() - self.began) / SEARCH_SHARE)
            self._valid_until = now() + min(SEARCH_AGE_S, reuse_s)
            return self._found

    async def _search_ordered(self, timeout_s: float) -> None:
        """Take one step: list the databases at first, later search a page of the next one."""
        if self._cursors is None:
            reported = await reported_by(self._node, timeout_s)
            self._cursors = {x.database: SizeSearch(self._ordered, x.database) for x in reported}
            return
        database, search = next(iter(self._cursors.items()))
        sizes = await search.step(timeout_s)
        named = [(size, name_of(database, key)) for size, key in sizes]
        self._found = sorted([*self._found, *named], reverse=True)[:ROWS_MAX]
        if search.is_finished:
            del self._cursors[database]


def _limit(given: Arguments) -> int:
    return given.whole("limit", ROWS_DEFAULT, 1, ROWS_MAX)


def _sees(given: Arguments) -> Callable[[bytes], bool]:
    """Return a test of whether a key belongs to clients, and the asker may see it."""
    prefixes = given.asker.key_prefixes or b""
    return lambda key: key.startswith(prefixes) and not key.startswith(INNER_PREFIXES)
