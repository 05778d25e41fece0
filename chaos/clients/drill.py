"""The load of a drill: clients that write keys, take locks and pass jobs through a queue.

Each client makes one call after the other, and goes on after an error, as an application does.
A job moves from the queue to a second list in one command. So at the end, each accepted job must be
in these lists exactly once, even if the answer to its move was lost.
"""

import math
from collections import Counter
from collections.abc import Awaitable, Callable, Container, Iterator, Sequence
from itertools import count, pairwise
from typing import Final

import attrs
import trio

from chaos.checkers.phrases import contradiction
from chaos.clients.hypercache import Client
from chaos.clients.ordered.client import OrderedClient, Sending
from chaos.clients.ordered.keys import Piece
from chaos.clients.redis.client import PLAIN
from chaos.history.result import FaultRow
from chaos.history.transactions import RecordedTransaction
from chaos.history.violation import QUEUES, Violation
from cluster.errors import ClusterError

GAP_S: Final = 0.15
"""The time between two calls of a client."""
KEYS: Final = 4
QUEUE: Final = "jobs"
TAKEN: Final = "taken"


class DrillLoad:
    """Makes the calls of a drill, and counts their outcomes.

    Attributes:
        nodes: where the clients of the queue connect, in this order.
        stopping: set it to end the calls.
    """

    def __init__(self, now_s: Callable[[], float], nodes: Sequence[str]) -> None:
        self.nodes = nodes
        self.stopping: Final = trio.Event()
        self._now_s: Final = now_s
        self._calls: Final[list[tuple[float, bool, float]]] = []
        """For each call: its end, whether it succeeded, and how long its client has waited."""
        self._overtaken: Final[dict[float, str]] = {}
        """When writes were acknowledged that a later read did not see, with their keys."""
        self._pushes: Final[dict[str, RecordedTransaction]] = {}
        self._taken: Final = Counter[str]()
        self._found: Counter[str] | None = None
        """The jobs in both lists, once they have been read."""

    async def repeat(self, call: Callable[[int], Awaitable[object]]) -> None:
        """Make calls with rising numbers until `stopping` is set."""
        waits_since_s = math.inf
        for number in count():
            if self.stopping.is_set():
                return
            waits_since_s, is_ok = min(waits_since_s, self._now_s()), True
            try:
                await call(number)
            except ClusterError:
                is_ok = False
            self._calls.append((self._now_s(), is_ok, self._now_s() - waits_since_s))
            waits_since_s = math.inf if is_ok else waits_since_s
            await trio.sleep(GAP_S)

    async def use_keys(self, client: Client) -> None:
        """Read and then write each of the client's own keys in turn."""
        acknowledged: dict[str, tuple[int, float]] = {}

        async def call(number: int) -> None:
            key = f"{client.name}-{number // 2 % KEYS}"
            if number % 2:
                await client.set(key, f"{client.name}-{number}")
                acknowledged[key] = number, self._now_s()
                return
            seen = int((await client.get(key) or "0").rpartition("-")[2])
            written, at_s = acknowledged.get(key, (0, 0.0))
            if seen < written:
                self._overtaken[at_s] = key

        await self.repeat(call)

    async def use_queue(self, client: OrderedClient, place: int) -> None:
        """Push and take jobs through the node at this place in `nodes`; after errors, the next."""
        nodes, failures = self.nodes, 0

        async def call(number: int) -> None:
            nonlocal nodes, failures
            if nodes is not self.nodes:
                nodes, failures = self.nodes, 0
                await client.link.close()
            try:
                await client.connect(nodes[(place + failures) % len(nodes)])
                await (self._take if number % 2 else self._push)(client)
                client.raise_error()
            except ClusterError:
                failures += 1
                await client.link.close()
                raise

        await self.repeat(call)

    async def _push(self, client: OrderedClient) -> None:
        job = client.new_element()
        self._pushes[job] = await client.send(Sending([client.keys.push(QUEUE, job)], PLAIN))

    async def _take(self, client: OrderedClient) -> None:
        move = [["LMOVE", QUEUE, TAKEN, "LEFT", "RIGHT"]]
        take = attrs.evolve(client.keys.pop(QUEUE), commands=move)
        self._taken.update((await client.send(Sending([take], PLAIN))).steps[0].elements or ())

    async def find_jobs(self, client: OrderedClient) -> list[Violation]:
        """Read both lists, and report the jobs that are lost or repeated. Raises `ClusterError`."""
        lists: list[list[str]] = []
        await client.link.close()
        await client.connect()
        await self._take(client)  # after a last push, `doctor` would report a stalled queue
        client.raise_error()
        reads = [["LRANGE", each, 0, -1] for each in (QUEUE, TAKEN)]
        await client.send(Sending([Piece(reads, (), lists.extend)]))
        client.raise_error()
        self._found = Counter(job for each in lists for job in each)
        return [
            contradiction(QUEUES, f"the job {job} is {fate}", self._pushes[job])
            for fate, jobs in (("lost", self._lost_jobs()), ("repeated", self._repeated_jobs()))
            for job in jobs
        ]

    def _lost_jobs(self) -> list[str]:
        found = self._pushes if self._found is None else self._found
        return [job for job, push in self._pushes.items() if push.is_ok and job not in found]

    def _repeated_jobs(self) -> list[str]:
        times = self._taken | (self._found or Counter[str]())
        return [job for job in self._pushes if times[job] > 1]

    def rows(
        self, faults: Sequence[tuple[float, str]], violated_keys: Container[str]
    ) -> Iterator[FaultRow]:
        """Count the calls that ended between the start of each fault and that of the next.

        Whether a write is lost, and was not evicted for example, is for the checkers to say.
        """
        lost = [at_s for at_s, key in self._overtaken.items() if key in violated_keys]
        lost += [self._pushes[job].complete_s for job in self._lost_jobs()]
        repeated = [self._pushes[job].complete_s for job in self._repeated_jobs()]
        is_known = self._found is not None or not self._pushes
        starts = [0.0, *(at_s for at_s, _ in faults[1:]), math.inf]
        for (_, text), (from_s, until_s) in zip(faults, pairwise(starts), strict=False):
            calls = [each for each in self._calls if from_s <= each[0] < until_s]
            accepted = sum(is_ok for _, is_ok, _ in calls)
            yield FaultRow(
                fault=text,
                accepted=accepted,
                failed=len(calls) - accepted,
                lost=sum(from_s <= each < until_s for each in lost) if is_known else None,
                repeated=sum(from_s <= each < until_s for each in repeated) if is_known else None,
                longest_pause_s=max((waited_s for _, _, waited_s in calls), default=0.0),
            )
