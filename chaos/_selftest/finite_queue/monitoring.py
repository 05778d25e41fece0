"""Checks that nothing is silently broken: `doctor` and an alert report each lasting outage.

The run's own facts decide what is broken: its calls, its disks and the positions of its logs.
`doctor` is judged at once. The metrics are recorded, and `tests/prometheus` evaluates the alerts.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

import trio

from chaos.simulated.cluster import SimulatedCluster
from chaos.simulated.rows import is_owner
from chaos.simulated.watch import behaviour_of
from cluster.core.reserved_keys import database_label
from cluster.core.telemetry.prometheus_text import render_prometheus
from cluster.errors import ClusterError
from cluster.redis.ordered.actor import OrderedActor

SCRAPE_S: Final = 15
NOTICED_S: Final = 300
"""An outage that has lasted so long has to be reported, and stay reported until it ends."""
FAILED_SHARE_MAX: Final = 0.05
HANGING_S: Final = 60.0
"""A disk that needs this long for one access does not save."""
CALLS_FAIL: Final = "calls fail"


class OutageMonitor:
    """Observes a cluster as Prometheus and an operator would. Run `watch` beside the load.

    Attributes:
        scrapes: for each `SCRAPE_S`, the metrics of each node; None if it was down.
        outages: by the number of a scrape, what had been broken for `NOTICED_S` by then.
        healthy_scrapes: no alert may fire during the first so many.
        mistake: the first thing that `doctor` has missed, or has reported without cause.
    """

    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster: Final = cluster
        self.scrapes: Final[list[dict[str, str | None]]] = []
        self.outages: Final[dict[int, str]] = {}
        self.healthy_scrapes = 0
        self.mistake = ""
        self._calls: Final = Counter[bool]()
        self._committed: dict[int, int] = {}
        """By database: the highest committed index at the previous scrape."""

    def note_call(self, *, has_failed: bool) -> None:
        """Count a call that has ended, or that its client has given up."""
        self._calls[has_failed] += 1

    async def demand_health(self) -> None:
        """Declare that the run has been healthy so far, so that nothing may be reported."""
        self.healthy_scrapes = len(self.scrapes)
        for finding in await self.problems():
            self._report(f"doctor reports a problem in a healthy run: {finding['seen']}")

    async def problems(self) -> list[Any]:
        """Return the findings of `doctor` that are not `ok`."""
        for name in [*self._cluster.lives]:
            with suppress(ClusterError):  # an operator would ask the next node
                if name in self._cluster.lives:
                    findings = (await self._cluster.ask(name, "overview"))["findings"]
                    return [each for each in findings if each["word"] != "ok"]
        return [{"word": "WRONG", "headline": "", "seen": "no node answers"}]

    async def watch(self) -> None:
        """Scrape the nodes until cancelled, and ask `doctor` during each lasting outage."""
        began_s, since, names = trio.current_time(), dict[str, int](), dict[str, None]()
        async with trio.open_nursery() as nursery:
            while True:
                number, lives = len(self.scrapes), self._cluster.lives
                await trio.sleep_until(began_s + number * SCRAPE_S)
                names |= dict.fromkeys(lives)
                texts = {name: render_prometheus(x.node.registry) for name, x in lives.items()}
                self.scrapes.append(names | texts)
                broken = [*self._broken_replicas()]
                if self._calls[True] > FAILED_SHARE_MAX * self._calls.total():
                    broken.append(CALLS_FAIL)
                # Only calls that succeed end an outage, however rare calls are.
                open_ended = [CALLS_FAIL] if CALLS_FAIL in since and not self._calls else []
                since = {each: since.get(each, number) for each in broken + open_ended}
                self._calls.clear()
                if lasting := [x for x in broken if (number - since[x]) * SCRAPE_S >= NOTICED_S]:
                    self.outages[number] = lasting[0]
                    nursery.start_soon(self._demand_report, lasting[0])

    def _broken_replicas(self) -> Iterator[str]:
        """Yield the running nodes that cannot save, or lack commits of the previous scrape."""
        saved, committed = dict[tuple[str, int], int](), defaultdict[int, int](int)
        for name, life in self._cluster.lives.items():
            disk = self._cluster.disks.get(name)
            if disk and (disk.failure or disk.delay_s >= HANGING_S):
                yield f"the disk of {name} does not work"
            if (actor := behaviour_of(life, "ordered", OrderedActor)) is None:
                continue
            for database in self._committed:
                if is_owner(life, database):
                    saved[name, database] = 0
            for database, log in actor._logs.items():  # noqa: SLF001
                committed[database] = max(committed[database], log.committed)
                if (name, database) in saved:
                    saved[name, database] = actor._core.replicas[database].saved.index  # noqa: SLF001
        for (name, database), index in saved.items():
            if index < min(self._committed[database], committed[database]):
                yield f"{name} has not saved the commits of database {database_label(database)}"
        self._committed = committed

    async def _demand_report(self, outage: str) -> None:
        problems = await self.problems()
        if not any(each["word"] == "WRONG" for each in problems):
            said = "; ".join(each["headline"] for each in problems) or "nothing"
            self._report(f"for {NOTICED_S} s, {outage}, but doctor only warns of {said}")

    def _report(self, text: str) -> None:
        self.mistake = self.mistake or text
