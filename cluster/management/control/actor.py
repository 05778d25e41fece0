"""The actor that answers control topics for all ports, and so owns what topics remember."""

from typing import Any, Final, assert_never

import trio

from actors import Behaviour, Context, Reply
from cluster.gateway.topics import AbandonTopic, AnswerTopic
from cluster.management.control.api import ControlApi, ToControl
from cluster.services.messages.peers import ChannelsHeard


class ControlActor(Behaviour[ToControl]):
    """Answers each topic in a task of its own, for as long as the asker waits."""

    def __init__(self, api: ControlApi) -> None:
        self._api: Final = api
        self._open: Final[dict[AnswerTopic, trio.CancelScope]] = {}

    def receive(self, ctx: Context[ToControl], message: ToControl) -> None:
        """Begin to answer a topic, or cancel that. Without a Redis port, count messages, too."""
        match message:
            case AnswerTopic():
                self._open[message] = trio.CancelScope()
                ctx.start_task(self._answer, message, ctx.answer_later(message))
            case ChannelsHeard():
                self._api.channels.take(message)
            case AbandonTopic():
                if message.request in self._open:
                    self._open[message.request].cancel("its asker has left")
            case _:
                assert_never(message)

    async def _answer(self, asked: AnswerTopic, reply: Reply[Any]) -> None:
        topic = asked.given.topic
        arguments = asked.given.given
        asker = asked.given.asker
        with self._open[asked]:
            try:
                reply.send(await self._api.answer(topic, arguments, asked.timeout_s, asker))
            except Exception as error:  # noqa: BLE001 - it is raised in the asker
                reply.fail(error)
        del self._open[asked]
