"""The subscriptions of one client: their task, their room, and the order of what is sent."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio

from cluster.redis.channels import Channels
from cluster.redis.core.channel_names import full_name
from cluster.redis.core.commands.answers import encoded
from cluster.redis.core.commands.patterns import PATTERN_BYTES_MAX
from cluster.redis.port.connection.subscriptions import CHANNEL_BYTES, LEFT, ClientSubscriptions
from tests.redis.port.connection.kit import Wire


def subscriptions_on(wire, start=list, bytes_max=1 << 20):
    publisher = SimpleNamespace(
        channels=Channels(trio.current_time, 0),
        subscribing=nullcontext,
        prepare_to_listen=trio.lowlevel.checkpoint,
        name_of=full_name,
    )
    return ClientSubscriptions(
        wire.client, wire.writer, start, publisher=publisher, kept=wire.kept, bytes_max=bytes_max
    )


async def test_one_task_is_started_and_stays_until_the_connection_ends():
    starts = []
    subscriptions = subscriptions_on(Wire(), lambda: starts.append("task"))
    assert not subscriptions.is_started
    await subscriptions.execute([b"SUBSCRIBE", b"a", b"b"])
    assert subscriptions.excludes_commands
    await subscriptions.execute([b"UNSUBSCRIBE"])
    assert not subscriptions.excludes_commands
    assert subscriptions.is_started
    assert starts == ["task"]
    subscriptions.close()
    assert await subscriptions.pass_on() == LEFT


async def test_names_before_a_refused_one_are_confirmed_before_the_error():
    wire = Wire()
    subscriptions = subscriptions_on(wire, bytes_max=CHANNEL_BYTES + len(b"a"))
    assert "subscriptions" in await subscriptions.execute([b"SUBSCRIBE", b"a", b"b"])
    assert wire.sent == [encoded([b"subscribe", b"a", 1])]
    assert subscriptions.counts() == (1, 0, 0), "one channel, no pattern, no shard channel"


async def test_no_answer_takes_the_place_of_a_confirmation():
    """A client that loses its identity before its subscription is confirmed is disconnected."""
    wire = Wire()
    subscriptions = subscriptions_on(wire)
    await subscriptions.execute([b"SUBSCRIBE", b"a"])
    wire.client.principal = None
    with pytest.raises(trio.BrokenResourceError):
        await subscriptions.catch_up()
    assert wire.sent == []


async def test_a_pattern_that_is_too_long_takes_no_room():
    wire = Wire()
    free_bytes = wire.kept.free_bytes
    words = [b"PSUBSCRIBE", bytes(PATTERN_BYTES_MAX + 1)]
    assert "a pattern has at most" in await subscriptions_on(wire).execute(words)
    assert wire.kept.free_bytes == free_bytes
