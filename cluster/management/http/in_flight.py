"""Counts HTTP requests for data towards the limits of their identity, like one more connection.

If an identity has as many requests in flight as it may, further ones wait here, before they take
one of the places that all identities share. Then each request takes a turn
(`gateway.scheduling.turns`).
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Final, TypeAlias

import trio
from starlette.requests import Request
from starlette.types import ASGIApp

from cluster.core.scheduling.fair_queue import BYTES_PER_WORK, TURN_WORK, LinePlace
from cluster.core.scheduling.usage import InFlight, Usage, Usages
from cluster.core.telemetry.metrics import Registry
from cluster.errors import Overloaded
from cluster.gateway.access.access_control import Principal
from cluster.gateway.scheduling.turns import CLIENTS_FULL, ClientTurns
from cluster.management.http.request import size_of, standing_clock

PORT: Final = "http"
"""The name of this port in metrics of turns."""
HTTP_WORK: Final = 200
"""The work of one request, without that of its bytes; see `core.scheduling.fair_queue`."""

Page: TypeAlias = Callable[[Request], Awaitable[ASGIApp]]


class _Requests:
    """The HTTP requests of one identity: those in flight, and those that wait for room."""

    def __init__(self, usage: Usage) -> None:
        self.waiting: Final = trio.lowlevel.ParkingLot()
        self.flight: Final = InFlight(usage, on_room=self.waiting.unpark)
        self.place: Final = LinePlace(TURN_WORK)
        self.first_in_line: Final = trio.Lock()
        """Held by the request that waits for the next turn: all take turns as one connection."""
        self.turn_left = 0
        """The work that is left of the present turn."""
        self.count = 0


class HttpInFlight:
    """The HTTP requests for data at one node.

    Args:
        usages: connections and requests of each identity at the node.
        turns: of the node.
        registry: for the metric of requests that had to wait.
        wait_s: longest time that a request waits.
        body_bytes_max: assumed size of a body whose length is not announced.
    """

    def __init__(
        self,
        usages: Usages,
        turns: ClientTurns,
        registry: Registry,
        wait_s: float,
        body_bytes_max: int,
    ) -> None:
        self._usages: Final = usages
        self._turns: Final = turns
        self._full: Final = registry.counter(*CLIENTS_FULL).labels()
        self._wait_s: Final = wait_s
        self._body_bytes_max: Final = body_bytes_max
        self._requests: Final[dict[str, _Requests]] = {}

    def guard(self, page: Page) -> Page:
        """The page, called once the identity may have one more request in flight."""

        async def guarded(request: Request) -> ASGIApp:
            async with self._flight(request):
                return await page(request)

        return guarded

    @asynccontextmanager
    async def _flight(self, request: Request) -> AsyncIterator[None]:
        """Wait for room and for a turn, and count the request as in flight during the block."""
        principal: Principal = request.state.principal
        name = principal.counts_as
        usage = self._usages.begin_http(name, principal.identity.quota)
        own = self._requests.setdefault(name, _Requests(usage))
        own.count += 1
        try:
            if own.flight.is_full or own.waiting:
                self._full.value += 1
                await self._wait(request, own.waiting, name)
            size_bytes = size_of(request, self._body_bytes_max)
            own.flight.begin(1, size_bytes)
            try:
                if not own.flight.is_full:
                    own.waiting.unpark()  # there is room for the next one, too
                await self._take_turn(request, own, HTTP_WORK + size_bytes // BYTES_PER_WORK)
                yield
            finally:
                own.flight.answered(1)
        finally:
            own.count -= 1
            if not own.count:
                del self._requests[name]
                self._usages.end_http(name)

    async def _take_turn(self, request: Request, own: _Requests, work: int) -> None:
        """Wait until a request has its turn; raises `Overloaded` if that takes too long."""
        principal: Principal = request.state.principal
        arrived_at = trio.current_time()
        if self._turns.line.room > 0 and not own.first_in_line.locked():  # nothing to wait for
            await self._use_turn(own, work)
        else:
            with standing_clock(request), trio.move_on_after(self._wait_s) as waiting:
                async with own.first_in_line:
                    await self._use_turn(own, work)
            if waiting.cancelled_caught:
                self._turns.note_refused(PORT, principal, 1, arrived_at)
                raise self._turns.refusal()
        self._turns.note_begun(PORT, principal, 1, arrived_at)

    async def _use_turn(self, own: _Requests, work: int) -> None:
        if own.turn_left <= 0:
            entered_at = trio.current_time()
            if self._turns.line.room <= 0:
                await self._turns.wait(own.flight.usage.account, own.place)
            turn_work = self._turns.line.turn_work(trio.current_time() - entered_at)
            own.turn_left = max(work, turn_work)
            self._turns.use(own.place, own.turn_left)
        own.turn_left -= work

    async def _wait(self, request: Request, waiting: trio.lowlevel.ParkingLot, name: str) -> None:
        with standing_clock(request), trio.move_on_after(self._wait_s):
            await waiting.park()
            return
        raise Overloaded(
            f"{name} has reached its limit of requests or bytes in flight: send fewer at the same "
            "time",
            self._wait_s,
        )
