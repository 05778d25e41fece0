"""The parts of a connection, without a node."""

from types import SimpleNamespace

import trio

from cluster.gateway.scheduling.buffer_limit import KeptBytes
from cluster.redis.port.client import RespClient
from cluster.redis.port.command_log import RunningCall
from cluster.redis.port.connection.writer import AnswerWriter
from cluster.redis.port.records.repeats import RepeatGuard

VALUE_MAX = 1 << 20


class Wire:
    """A writer, and its stream. Each send lets other tasks run, and is noted in `sent`."""

    is_reset = False
    is_held_up = False
    has_unsent = False
    held_bytes = 0

    def __init__(self):
        self.sent = []
        self.kept = KeptBytes(VALUE_MAX)
        self.repeats = RepeatGuard()
        self.client = RespClient(None, 1, "host:1")
        self.client.principal = SimpleNamespace(
            tenant="app", may=lambda *_: True, identity=SimpleNamespace(key_prefixes=())
        )
        self.writer = AnswerWriter(
            self,
            RunningCall(self.client),
            self.repeats,
            lambda: 0,
            kept=self.kept,
            value_max=VALUE_MAX,
            activity=SimpleNamespace(output_bytes=0),
            now=trio.current_time,
        )

    async def has_closed(self):
        return False

    def has_more(self):
        return False

    def send_now(self, _):
        return False

    async def send_all(self, data):
        await trio.lowlevel.checkpoint()
        self.sent.append(data)
