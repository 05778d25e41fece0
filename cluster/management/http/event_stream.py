"""Sends events as server-sent events (WHATWG HTML, "Server-sent events").

Each event is `id: <number>`, `event: <kind>` and `data: <JSON>`. A client that lost its connection
continues with `Last-Event-ID`, or `?after=`. A comment every 15 s keeps connections open and
detects broken ones. Nothing is buffered for slow clients: once ready for more, they get the events
that are still remembered.
"""

import json
import math
from collections.abc import Callable
from typing import Final

import trio
from starlette.responses import Response
from starlette.types import ASGIApp, Receive, Scope, Send

from cluster.core.scheduling.shared_capacity import SharedCapacity
from cluster.core.telemetry.events import Event, EventLog
from cluster.gateway.bodies import event_body

STREAMS_MAX: Final = 16
"""Most streams open at a time. Beyond it, the tenant with the most makes room, or the new one is
refused."""

KEEP_ALIVE_S: Final = 15.0

CONTENT_TYPE: Final = "text/event-stream"


class EventStreams:
    """The event streams of one node."""

    def __init__(self, events: EventLog) -> None:
        self.events: Final = events
        self.capacity: Final[SharedCapacity[_Stream]] = SharedCapacity(
            STREAMS_MAX, due=lambda _: math.inf, end=_Stream.end
        )

    def response(
        self, after: int, tenant: str, full: ASGIApp, may_go_on: Callable[[], bool]
    ) -> Response:
        """Stream the events with a greater number, then each new one.

        Args:
            after: the number.
            tenant: whose stream it is; see `core.scheduling.shared_capacity`.
            full: the response if there is no room for one more stream.
            may_go_on: returns False once the client has lost its permission, which ends the stream.
        """
        return _Stream(self, after, tenant, full, may_go_on)


class _Stream(Response):
    """One stream, as a response without an end of its own."""

    def __init__(
        self,
        streams: EventStreams,
        after: int,
        tenant: str,
        full: ASGIApp,
        may_go_on: Callable[[], bool],
    ) -> None:
        super().__init__(media_type=CONTENT_TYPE, headers={"cache-control": "no-store"})
        del self.headers["content-length"]
        self._streams: Final = streams
        self._after = after
        self._tenant: Final = tenant
        self._full: Final = full
        self._scope: Final = trio.CancelScope()
        self._may_go_on = may_go_on
        self._changed = trio.Event()

    def end(self) -> None:
        """End the stream, since others need its place."""
        self._scope.cancel("other clients needed its place")

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve the stream; stop at once when the client disconnects."""
        capacity = self._streams.capacity
        if not capacity.enter(self._tenant, self, trio.current_time()):
            await self._full(scope, receive, send)
            return
        stop_listening = self._streams.events.listen(self._wake)
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._wait_for_end, receive, nursery.cancel_scope)
                    await self._send_events(send)
                    nursery.cancel_scope.cancel("everything was told")
        finally:
            capacity.leave(self)
            stop_listening()

    def _wake(self) -> None:
        self._changed.set()

    async def _wait_for_end(self, receive: Receive, scope: trio.CancelScope) -> None:
        while (await receive())["type"] != "http.disconnect":
            pass
        scope.cancel("the client is gone")

    async def _send_events(self, send: Send) -> None:
        start = {"type": "http.response.start", "status": 200, "headers": self.raw_headers}
        await send(start)
        await _send_piece(send, b": events of this node\n\n")
        events = self._streams.events
        while not events.over and self._may_go_on():
            self._changed = trio.Event()
            for event in events.after(self._after):
                self._after = event.number
                await _send_piece(send, _encoded(event))
            with trio.move_on_after(KEEP_ALIVE_S) as waiting:
                await self._changed.wait()
            if waiting.cancelled_caught:
                await _send_piece(send, b": still here\n\n")
        await _send_piece(send, b"", last=True)


async def _send_piece(send: Send, body: bytes, *, last: bool = False) -> None:
    await send({"type": "http.response.body", "body": body, "more_body": not last})


def _encoded(event: Event) -> bytes:
    body = json.dumps(event_body(event))
    return f"id: {event.number}\nevent: {event.kind}\ndata: {body}\n\n".encode()
