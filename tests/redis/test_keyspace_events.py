"""A subscriber at any node hears all keyspace events in order, or loses its connection."""

from contextlib import asynccontextmanager, suppress
from itertools import pairwise
from unittest.mock import AsyncMock

import pytest
import trio

from actors.testing import virtual
from chaos.simulated.watch import behaviour_of
from cluster.config.redis_ports import PortKind
from cluster.redis.core.commands.patterns import may_carry_events
from cluster.redis.core.ordered.events import log
from cluster.redis.core.ordered.events.announcing import EventAnnouncer
from cluster.redis.core.ordered.transactions import BatchCommitted
from cluster.redis.ordered import waiting_events
from cluster.redis.ordered.actor import OrderedActor
from tests.gateway.kit.identities import digest_of, rules
from tests.redis.port.talk import ORDERED_PORT, redis_cluster, talker

SET = "CONFIG SET notify-keyspace-events"
GET = "CONFIG GET notify-keyspace-events"
NAME = b"notify-keyspace-events"
CUT_OFF = "cut off"
CUT_OFF_TOTAL = "hypercache_dist_resp_event_subscribers_cut_off_total"
TENANT = """
[[token]]
id = "tenant"
sha256 = "{}"
scopes = ["read", "write"]
key_prefixes = ["{}"]
"""


async def at(cluster, node, *lines, port=PortKind.ORDERED):
    """Connect, and send some commands that have to succeed."""
    say = await talker(cluster, node, port)
    for line in lines:
        assert not str(answer := await say(line)).startswith("-"), answer
    return say


async def heard(say, within_s=0.5):
    """Return the channel and text of each message, and `CUT_OFF` if the connection ends."""
    found = []
    with trio.move_on_after(within_s):
        with suppress(trio.BrokenResourceError, EOFError):
            while True:
                found.append(b" ".join((await say.receive())[-2:]).decode())
        found.append(CUT_OFF)
    return found


@asynccontextmanager
async def watched(letters="KA", nodes=3):
    """Yield a cluster, a writer at n1, which leads, and a subscriber at the last node.

    `letters` choose the events, as in Redis: K for the channels of keys, with A for all changes, g
    for generic commands, $ for strings, or m for misses.
    """
    async with redis_cluster(nodes, **ORDERED_PORT) as cluster:
        writer = await at(cluster, "n1", f"{SET} {letters}", "SET first 1")
        yield cluster, writer, await at(cluster, f"n{nodes}", "PSUBSCRIBE __key*")


@pytest.mark.parametrize(
    ("name", "as_channel", "as_pattern"),
    [
        (b"__keyevent@0__:expired", True, True),
        (b"__k*__:*", False, True),
        (b"*", False, True),
        (b"__", False, False),
        (b"news*", False, False),
    ],
)
def test_names_that_may_carry_events(name, as_channel, as_pattern):
    assert may_carry_events(name, is_pattern=False) is as_channel
    assert may_carry_events(name, is_pattern=True) is as_pattern


@pytest.mark.slow
@virtual()
async def test_the_setting_reaches_old_and_new_databases_and_each_port_has_its_numbers():
    async with redis_cluster(3, **ORDERED_PORT) as cluster:
        writer = await at(cluster, "n1", "SET a 0")
        ordered = await at(cluster, "n2", "PSUBSCRIBE *")
        other = await at(cluster, "n3", "SUBSCRIBE __keyevent@17__:del", port=PortKind.ALL)
        setter = await at(cluster, "n3", "SELECT 5", f"{SET} KEg")
        await writer("DEL a")
        assert await heard(ordered) == ["__keyspace@0__:a del", "__keyevent@0__:del a"]
        await at(cluster, "n2", "SELECT 1", "SET b 1", "DEL b")
        assert await heard(ordered) == ["__keyspace@1__:b del", "__keyevent@1__:del b"]
        assert await heard(other) == ["__keyevent@17__:del b"]
        assert await writer(GET) == {NAME: b"gKE"}
        assert await setter(SET, b"") == "OK"
        await at(cluster, "n1", "SET a 1", "DEL a")
        assert await heard(ordered) == []


@pytest.mark.slow
@virtual()
async def test_the_option_counts_until_config_set_and_a_key_expires_untouched():
    async with redis_cluster(1, notify_keyspace_events="Ex", **ORDERED_PORT) as cluster:
        subscriber = await at(cluster, "n1", "SUBSCRIBE __keyevent@0__:expired")
        writer = await at(cluster, "n1", "SET a 1 PX 100")
        assert await writer(GET) == {NAME: b"xE"}
        assert await heard(subscriber, 1.5) == ["__keyevent@0__:expired a"]
        await writer(SET, b"")
        await writer("SET a 1 PX 100")
        assert await heard(subscriber, 1.5) == []


@pytest.mark.slow
@virtual()
async def test_other_databases_refuse_events_and_count_that():
    async with redis_cluster(1, **ORDERED_PORT) as cluster:
        writer = await at(cluster, "n1", f"{SET} KEA")
        assert "Invalid event class character" in await writer(f"{SET} Q")
        assert "at startup" in await writer(f"{SET} KA maxmemory 1")
        say = await at(cluster, "n1", port=PortKind.ALL)
        assert await say(GET) == {NAME: b""}
        assert "needs an ordered database" in await say(f"{SET} KEA")
        assert await say(SET, b"") == "OK"
        assert await writer(GET) == {NAME: b"AKE"}
        await say("PSUBSCRIBE __keyspace@3__:*")
        await at(cluster, "n1", "SUBSCRIBE __keyspace@16__:a", port=PortKind.ALL)
        refused = "hypercache_dist_resp_refused_total"
        assert cluster["n1"].counter(refused, reason="wrong_database") == 2
        assert cluster["n1"].counter(refused, command="psubscribe") == 1


@pytest.mark.slow
@virtual()
async def test_an_identity_hears_only_of_its_keys_and_no_messages_of_other_channels():
    def with_prefix(prefix):
        return rules("all", more=TENANT.format(digest_of("tenant").hex(), prefix))

    async with redis_cluster(1, with_prefix("redis-db16:own*"), **ORDERED_PORT) as cluster:
        tenant = await at(cluster, "n1", "AUTH tenant")
        assert (await tenant(f"{SET} KEA")).startswith("-NOPERM")
        assert (await tenant("PSUBSCRIBE *")).startswith("-NOPERM")
        assert await tenant("PSUBSCRIBE __key*") == [b"psubscribe", b"__key*", 1]
        writer = await at(cluster, "n1", "AUTH all", f"{SET} KEA", "MSET secret 1 own 2")
        await at(cluster, "n1", "AUTH all", "SELECT 1", "SET own 1")
        assert await writer("PUBLISH __keyspace@0__:secret set") == 0
        assert await heard(tenant) == ["__keyspace@0__:own set", "__keyevent@0__:set own"]
        tenant.services.access_control.authority.put_in_force(with_prefix("redis-db16:"))
        await writer("SET secret 2")
        assert await heard(tenant) == [CUT_OFF]


@virtual()
async def test_a_message_to_a_channel_of_events_cuts_off_no_other_subscriber():
    identities = rules("all", more=TENANT.format(digest_of("tenant").hex(), "own*"))
    async with redis_cluster(1, identities, **ORDERED_PORT) as cluster:
        tenant = await at(cluster, "n1", "AUTH tenant", "PSUBSCRIBE own*")
        await at(cluster, "n1", "AUTH all", "PUBLISH __keyspace@0__:a set", "PUBLISH own news")
        assert await heard(tenant) == ["own news"]


@pytest.mark.slow
@virtual()
async def test_a_transaction_that_is_undone_or_runs_again_has_its_events_once_at_most():
    async with watched(nodes=1) as (_, writer, subscriber):
        too_large = b"redis.call('set', 'a', 1) redis.call('setrange', 'b', 1e8, 'x')"
        assert (await writer("EVAL", too_large, b"0")).startswith("-ERR")
        in_slices = b"redis.call('set', 'c', 1) for i = 1, 4000 do redis.call('get', 'c') end"
        await writer("EVAL", in_slices, b"0")
        assert await heard(subscriber) == ["__keyspace@0__:c set"]


@pytest.mark.slow
@virtual()
async def test_a_read_whose_answer_is_lost_misses_once():
    async with watched("Km", nodes=2) as (cluster, _, subscriber):
        reader = await at(cluster, "n2")
        outbox = behaviour_of(cluster["n1"], "ordered", OrderedActor)._core._host.outbox

        def lose_one_answer(node, database, message):
            if isinstance(message, BatchCommitted):
                del outbox.send
            else:
                type(outbox).send(outbox, node, database, message)

        outbox.send = lose_one_answer
        await reader("GET a")
        assert await heard(subscriber) == ["__keyspace@0__:a keymiss"]
        assert cluster["n1"].total("hypercache_dist_ordered_repeats_total") == 1


@pytest.mark.slow
@virtual()
async def test_the_next_leader_goes_on_with_the_events_although_no_client_uses_it():
    async with watched() as (cluster, writer, subscriber):
        await writer("SET a 1 PX 2000")
        assert await heard(subscriber) == ["__keyspace@0__:a set", "__keyspace@0__:a expire"]
        await cluster.stop("n1")
        assert await heard(subscriber, 4) == ["__keyspace@0__:a expired"]


@pytest.mark.slow
@virtual()
async def test_handovers_under_load_cut_no_subscriber_off():
    async def count_at(node):
        say = await at(cluster, node)
        while True:
            await say("INCR n")

    async with watched("K$") as (cluster, _, subscriber), trio.open_nursery() as nursery:
        cluster.network.faults.delay(cluster.names, cluster.names, 0.002, 0.006)
        for node in cluster.names:
            nursery.start_soon(count_at, node)
        for old, new in pairwise(cluster.names * 4):
            assert {*await heard(subscriber, 0.3)} == {"__keyspace@0__:n incrby"}
            leader = behaviour_of(cluster[old], "ordered", OrderedActor)._used[16].leader
            leader._successor = new  # it acts after its next commit
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("is_last", [False, True])
@virtual()
async def test_lost_events_cut_off_the_subscribers_of_events_only(is_last):
    """The next event reveals a gap at once. The loss of the last one is found in seconds."""
    async with watched() as (cluster, writer, subscriber):
        other = await at(cluster, "n3", "SUBSCRIBE news")
        fault = cluster.network.faults.drop("n1", "n3", 1.0, message="OrderedPart")
        await writer("SET a 1")
        await trio.sleep(0.1)
        fault.stop()
        if not is_last:
            await writer("SET b 1")
        assert await heard(subscriber, 3.5 if is_last else 0.1) == [CUT_OFF]
        assert cluster["n3"].counter(CUT_OFF_TOTAL, reason="missed") == 1
        again = await at(cluster, "n3", "PSUBSCRIBE __key*")
        await writer("SET c 1")
        assert await heard(again, 3.5) == ["__keyspace@0__:c set"]
        assert await heard(other) == []


@pytest.mark.slow
@virtual()
async def test_a_subscription_begins_at_once_at_a_node_that_has_missed_earlier_events(monkeypatch):
    """Traefik does not wait for the confirmation: it reads its keys, and relies on events."""
    async with watched(nodes=1) as (cluster, writer, earlier):
        await earlier("PUNSUBSCRIBE")
        monkeypatch.setattr(EventAnnouncer, "send", lambda *_: None)
        await writer("SET a 1")
        await trio.sleep(1.5)
        monkeypatch.undo()
        subscriber = await at(cluster, "n1")
        await subscriber.stream.send_all(b"PSUBSCRIBE __key*\r\n")
        await trio.sleep(0.1)
        await writer("SET b 1")
        assert (await subscriber.receive())[0] == b"psubscribe"
        assert await heard(subscriber, 3.5) == ["__keyspace@0__:b set"]


@pytest.mark.slow
@virtual()
async def test_a_leader_that_dies_between_commit_and_sending_cuts_subscribers_off(monkeypatch):
    async with watched() as (cluster, writer, subscriber):
        monkeypatch.setattr(EventAnnouncer, "send", lambda *_: None)
        await writer("SET a 1")
        cluster.kill("n1")
        assert await heard(subscriber, 10) == [CUT_OFF]


@pytest.mark.slow
@virtual()
async def test_a_node_that_cannot_read_the_heads_cuts_its_subscribers_off():
    async with watched() as (cluster, _, subscriber):
        cluster.network.faults.cut("n1", "n3")
        cluster.network.faults.cut("n2", "n3")
        assert await heard(subscriber, 25) == [CUT_OFF]


@pytest.mark.slow
@virtual()
async def test_without_events_a_subscriber_of_all_channels_needs_no_heads():
    async with redis_cluster(3, replication_factor=2, **ORDERED_PORT) as cluster:
        cluster.kill("n1")
        await trio.sleep(10)
        subscriber = await at(cluster, "n3", "PSUBSCRIBE *")
        assert await heard(subscriber, 15) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "limit"), [(log, "COMMIT_BYTES_MAX"), (waiting_events, "WAITING_BYTES_MAX")]
)
@virtual()
async def test_events_beyond_a_limit_cut_subscribers_off(monkeypatch, module, limit):
    monkeypatch.setattr(module, limit, 200)
    async with watched(nodes=1) as (_, writer, subscriber):
        assert await writer("MSET a 1 b 2 c 3 d 4") == "OK"
        assert await heard(subscriber, 3.5) == [CUT_OFF]


@pytest.mark.slow
@virtual()
async def test_a_database_that_config_set_has_not_reached_is_told_later(monkeypatch):
    async with watched("Kg", nodes=1) as (_, writer, subscriber):
        events = writer.services.publisher.events
        monkeypatch.setattr(events, "_let_load_setting", AsyncMock())
        await writer(f"{SET} K$")
        monkeypatch.undo()
        await trio.sleep(1.5)
        await writer("SET a 1")
        assert await heard(subscriber) == ["__keyspace@0__:a set"]
