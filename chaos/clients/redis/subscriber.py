"""A Redis client that listens to the channel of a run, and connects again when it is cut off."""

from contextlib import suppress
from typing import Final

import trio

from chaos.checkers.channels import CUT_OFF_S, Subscription
from chaos.clients.recorder import Recorder
from chaos.clients.redis.link import ErrorReply, RedisLink
from cluster.errors import ClusterError, Unavailable

CHANNEL: Final = "news"
PING_S: Final = 1.0
"""How long a subscriber waits for a message before it asks whether its connection still works."""
SILENT_S: Final = 8.0
"""How long it waits for an answer: longer than most faults last, so that it sees their effect."""


async def subscribe(link: RedisLink, verb: str, channel: str, timeout_s: float) -> None:
    """Send the first SUBSCRIBE or PSUBSCRIBE of a connection.

    Raises:
        ClusterError: the connection has ended, or the node has no memory for the subscription.
    """
    (answer,) = await link.ask([[verb, channel]], timeout_s)
    if isinstance(answer, ErrorReply) and answer.text.startswith("OOM "):
        raise Unavailable(answer.text)
    assert answer == [verb.lower(), channel, 1], answer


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
            with suppress(ClusterError):  # a node may always refuse or disconnect a subscriber
                await self._link.open()
                await subscribe(self._link, *self._command, SILENT_S)
                subscription = Subscription(client=self._name, since_s=self._recorder.now_s())
                self._recorder.subscriptions.append(subscription)
                await self._hear(subscription, stopping)
            await self._link.close()

    async def _hear(self, subscription: Subscription, stopping: trio.Event) -> None:
        """Record messages, and ping a quiet node. Return early if it does not answer."""
        recorder = self._recorder
        pinged_s = 0.0  # 0 while no ping is unanswered
        while not (stopping.is_set() and self._is_decided(subscription)):
            with trio.move_on_after(PING_S) as quiet:
                message = await self._link.receive()
            if not quiet.cancelled_caught and message[0] == "pong":
                subscription.alive_s = pinged_s
                pinged_s = 0.0
            elif not quiet.cancelled_caught:
                subscription.heard.append((recorder.now_s(), message[-1]))
                recorder.heard(message[-1])
            elif not pinged_s:
                pinged_s = recorder.now_s()
                await self._link.send(["PING"])
            elif recorder.now_s() > pinged_s + SILENT_S:
                return

    def _is_decided(self, subscription: Subscription) -> bool:
        """Whether it has heard all messages, or has stayed connected too long without one."""
        published = self._recorder.published
        lacked = subscription.lacks(published)
        return not lacked or subscription.alive_s > published[lacked[0]].complete_s + CUT_OFF_S
