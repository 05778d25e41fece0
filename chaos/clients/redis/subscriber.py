"""A Redis client that listens to the channel of a run, and connects again when it is cut off."""

from contextlib import suppress
from typing import Final

import trio

from chaos.checkers.channels import CUT_OFF_S, Subscription
from chaos.clients.recorder import Recorder
from chaos.clients.redis.link import RedisLink
from cluster.errors import ClusterError

CHANNEL: Final = "news"
PING_S: Final = 1.0
"""How long a subscriber waits for a message before it asks whether its connection still works."""
SILENT_S: Final = 8.0
"""How long it waits for an answer: longer than most faults last, so that it sees their effect."""


class Subscriber:
    """Records what it hears.

    Args:
        name: of the client.
        link: its connection.
        recorder: takes the subscriptions.
        is_pattern: whether it subscribes by a pattern.
    """

    def __init__(self, name: str, link: RedisLink, recorder: Recorder, *, is_pattern: bool) -> None:
        self._name: Final = name
        self._link: Final = link
        self._recorder: Final = recorder
        self._command: Final = ("PSUBSCRIBE", "n*") if is_pattern else ("SUBSCRIBE", CHANNEL)

    async def listen(self, stopping: trio.Event) -> None:
        """Listen until the event is set, and then until it is seen what became of each message."""
        while not stopping.is_set():
            with suppress(ClusterError):  # the connection has ended, which is always allowed
                await self._link.open()
                (answer,) = await self._link.ask([self._command], SILENT_S)
                assert answer == [self._command[0].lower(), self._command[1], 1], answer
                own = Subscription(client=self._name, since_s=self._recorder.now_s())
                self._recorder.subscriptions.append(own)
                await self._hear(own, stopping)
            await self._link.close()

    async def _hear(self, own: Subscription, stopping: trio.Event) -> None:
        recorder, asked_s = self._recorder, 0.0
        while not (stopping.is_set() and self._is_decided(own)):
            with trio.move_on_after(PING_S) as quiet:
                message = await self._link.receive()
            if not quiet.cancelled_caught and message[0] == "pong":
                own.alive_s, asked_s = asked_s, 0.0
            elif not quiet.cancelled_caught:
                own.heard.append((recorder.now_s(), message[-1]))
                recorder.heard(message[-1])
            elif not asked_s:
                asked_s = recorder.now_s()
                await self._link.send(["PING"])
            elif recorder.now_s() > asked_s + SILENT_S:
                return

    def _is_decided(self, own: Subscription) -> bool:
        """Whether it has heard all messages, or has stayed connected too long without one."""
        published = self._recorder.published
        lacked = own.lacks(published)
        return not lacked or own.alive_s > published[lacked[0]].complete_s + CUT_OFF_S
