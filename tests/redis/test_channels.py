"""Messages reach all subscribers at all nodes, once and in order."""

from contextlib import asynccontextmanager, suppress

import pytest
import trio

from actors.testing import virtual
from cluster.gateway.scheduling.buffer_limit import KeptBytes
from cluster.redis import channels
from cluster.redis.port import publisher
from tests.gateway.kit.identities import rules
from tests.redis.port.ports import ports
from tests.redis.port.talk import redis_cluster, services_of, talker


async def heard(say):
    """Return the messages that a client gets within a second, or until it is cut off."""
    found = []
    with trio.move_on_after(1), suppress(trio.BrokenResourceError):
        while True:
            found.append(await say.receive())
    return found


@pytest.mark.slow
@virtual()
async def test_messages_reach_clients_of_all_nodes():
    async with redis_cluster(3) as cluster:
        near = await talker(cluster)
        far = await talker(cluster, "n2")
        assert await near("SUBSCRIBE news") == [b"subscribe", b"news", 1]
        assert await far("PSUBSCRIBE n?ws") == [b"psubscribe", b"n?ws", 1]
        assert await (await talker(cluster))("PUBLISH news a") == 2
        assert await (await talker(cluster, "n2"))("PUBLISH news b") == 2
        assert await (await talker(cluster))("PUBLISH other c") == 0
        assert await heard(near) == [[b"message", b"news", b"a"], [b"message", b"news", b"b"]]
        assert await heard(far) == [
            [b"pmessage", b"n?ws", b"news", b"a"],
            [b"pmessage", b"n?ws", b"news", b"b"],
        ]
        for say in (near, far):
            assert await say("PUBSUB NUMSUB news other") == [b"news", 1, b"other", 0]
            assert [await say("PUBSUB CHANNELS"), await say("PUBSUB NUMPAT")] == [[b"news"], 1]
            assert [await say("PUBSUB CHANNELS o*"), await say("PUBSUB NUMSUB")] == [[], []]
        assert (await near("PSUBSCRIBE", b"a" * 1025)).startswith("-ERR a pattern has at most")
        assert await near("UNSUBSCRIBE") == [b"unsubscribe", b"news", 0]
        assert await near("UNSUBSCRIBE") == [b"unsubscribe", None, 0]
        await far("QUIT")
        assert await near("PUBLISH news d") == 0


@pytest.mark.slow
@virtual()
async def test_a_node_that_is_gone_holds_nobody_up_for_long():
    async with redis_cluster(3) as cluster:
        say = await talker(cluster)
        await (await talker(cluster))("SUBSCRIBE news")
        cluster.kill("n3")
        began = trio.current_time()
        assert await say("PUBLISH news a") == 1
        assert trio.current_time() - began <= channels.PUBLISH_S + 0.1


@virtual()
async def test_a_resp2_subscriber_may_ping_and_unsubscribe_but_not_get():
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        await say("HELLO 2")
        assert await say("SUBSCRIBE a") == [b"subscribe", b"a", 1]
        assert (await say("GET k")).startswith("-ERR Can't execute 'get': only")
        assert await say("PING") == [b"pong", b""]
        assert [await say("UNSUBSCRIBE"), await say("PING")] == [[b"unsubscribe", b"a", 0], "PONG"]


@pytest.mark.slow
@virtual()
async def test_names_of_channels_obey_the_rules_of_keys():
    async with redis_cluster(1, rules()) as cluster:
        say = await talker(cluster)
        await say("AUTH some")
        assert await say("SUBSCRIBE own:a") == [b"subscribe", b"own:a", 1]
        assert (await say("SUBSCRIBE a")).startswith("-NOPERM")
        assert (await say("PUBLISH a b")).startswith("-NOPERM")
        other = await talker(cluster)
        await other("AUTH all")
        await other("SUBSCRIBE a")
        await other("SUBSCRIBE own:b")
        some = await talker(cluster)
        await some("AUTH some")
        assert await some("PUBSUB CHANNELS") == [b"own:a", b"own:b"]
        assert (await some("PUBSUB NUMSUB a")).startswith("-NOPERM")
        await some("AUTH writer")
        assert (await some("PUBSUB CHANNELS")).startswith("-NOPERM")


@pytest.mark.slow
@virtual()
async def test_a_client_whose_token_is_removed_hears_nothing_more():
    async with redis_cluster(1, rules()) as cluster:
        say = await talker(cluster)
        await say("AUTH reader")
        await say("SUBSCRIBE news")
        channel = say.services.publisher.channels
        channel.deliver(b"news", b"heard")
        assert await heard(say) == [[b"message", b"news", b"heard"]]
        say.services.access_control.authority.put_in_force(rules("writer"))
        channel.deliver(b"news", b"secret")
        with pytest.raises(trio.BrokenResourceError):
            await say.receive()


def listener_of(kept):
    """Return a listener that speaks RESP3, whose waiting messages count against `kept`."""
    return channels.ChannelListener(lambda: 3, kept, lambda: "workers")


@virtual()
async def test_the_listener_that_is_furthest_behind_is_cut_off():
    kept = KeptBytes(0, lambda: 1_000_000)
    stalled, behind, quick = (listener_of(kept) for _ in range(3))
    for _ in range(7):
        for listener, size_bytes in ((stalled, 100_000), (behind, 50_000), (quick, 100_000)):
            listener.tell(b"message", b"a", bytes(size_bytes))
            assert kept.size <= 1_000_000
        with quick.sending() as data:
            assert len(data) > 100_000
    assert (await stalled.wait(), stalled.why_cut_off) == (False, channels.TOO_SLOW)
    assert stalled.room.cancel_called
    assert (await behind.wait(), quick.why_cut_off) == (True, "")
    assert kept.losses == {"messages": 1}


@virtual()
async def test_a_message_for_many_listeners_counts_once_until_the_last_one_has_sent_it():
    kept, node = KeptBytes(0, lambda: 1_000_000), channels.Channels(trio.current_time, 500)
    listeners = [listener_of(kept) for _ in range(200)]
    for number, listener in enumerate(listeners):
        node.listen(listener, b"a", is_pattern=number % 2 == 1)
    assert node.deliver(b"a", bytes(400_000)) == 200
    for listener in listeners:
        with listener.sending() as data:
            assert 400_000 < len(data) < kept.size < 1_000_000
    assert (kept.size, kept.losses) == (0, {})


@asynccontextmanager
async def listening_at_n3():
    """Yield a cluster, the services of n1, and a client of n3 that has yet to subscribe."""
    async with redis_cluster(3) as cluster:
        yield cluster, services_of(cluster), await talker(cluster, "n3")


def lose_messages_to_n3(cluster):
    """Drop the messages that n1 publishes to n3; returns a function that ends this fault."""
    return cluster.network.faults.drop("n1", "n3", 1.0, message="Published").stop


@pytest.mark.slow
@virtual()
async def test_many_publishers_at_once_lose_nothing():
    async with listening_at_n3() as (cluster, _, listener):
        await listener("SUBSCRIBE news")

        async def publish(number):
            say = await talker(cluster)
            for turn in range(3):
                assert await say(f"PUBLISH news {number}:{turn}") == 1

        async with trio.open_nursery() as nursery:
            for number in range(50):
                nursery.start_soon(publish, number)
        await trio.sleep(5)
        found = [message for _, _, message in await heard(listener)]
        by_publisher = sorted(found, key=lambda message: int(message.partition(b":")[0]))
        assert by_publisher == [b"%d:%d" % (each, turn) for each in range(50) for turn in range(3)]


@pytest.mark.slow
@pytest.mark.parametrize("then", ["another message", "silence", "its publisher dies"])
@virtual()
async def test_a_listener_that_has_missed_a_message_is_cut_off(then):
    async with listening_at_n3() as (cluster, _, listener):
        say, own = await talker(cluster), listener.connection.subscriptions._listener
        await listener("SUBSCRIBE news")
        mend = lose_messages_to_n3(cluster)
        assert await say("PUBLISH news lost") == 0
        mend()
        if then == "another message":
            await say("PUBLISH news next")
        else:
            if then == "its publisher dies":
                cluster.kill("n1")
            await trio.sleep(2 * publisher.CHECK_S + publisher.LATE_S)
        assert (own.why_cut_off, await heard(listener)) == (channels.MISSED, [])


@pytest.mark.slow
@virtual()
async def test_a_node_that_has_restarted_is_no_witness_that_nothing_was_missed():
    async with listening_at_n3() as (cluster, _, listener):
        await listener("SUBSCRIBE news")
        lose_messages_to_n3(cluster)
        await (await talker(cluster)).stream.send_all(b"PUBLISH news lost\r\n")
        await trio.sleep(0.05)
        cluster.kill("n1")
        cluster.kill("n2")
        await cluster.start("n2", seeds=("n3",), bootstrap_expect=3)
        await trio.sleep(15)
        assert listener.connection.subscriptions._listener.why_cut_off == publisher.NO_MAJORITY


@pytest.mark.slow
@virtual()
async def test_a_listener_stays_if_it_misses_nothing():
    async with listening_at_n3() as (cluster, _, listener):
        say = await talker(cluster)
        mend = lose_messages_to_n3(cluster)
        await say("PUBLISH news earlier")
        mend()
        await listener("SUBSCRIBE news")
        cluster.kill("n2")
        await trio.sleep(15)
        assert await say("PUBLISH news a") == 1
        assert await heard(listener) == [[b"message", b"news", b"a"]]


@pytest.mark.slow
@virtual()
async def test_without_a_majority_listeners_are_cut_off_and_publishers_are_told():
    async with listening_at_n3() as (cluster, _, listener):
        await listener("SUBSCRIBE news")
        cluster.network.faults.partition("n3", ["n1", "n2"])
        assert "may or may not" in await listener("PUBLISH other a")
        await trio.sleep(15)
        assert listener.connection.subscriptions._listener.why_cut_off == publisher.NO_MAJORITY
    async with listening_at_n3() as (cluster, _, listener):
        await cluster.stop("n1")
        await cluster.stop("n2")
        assert (await listener("PUBLISH other b")).startswith("-CLUSTERDOWN")


@pytest.mark.slow
@virtual()
async def test_messages_come_before_the_end_of_their_subscription():
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        await say("SUBSCRIBE news")
        say.services.publisher.channels.deliver(b"news", b"a")
        await say.connection.answer([[b"UNSUBSCRIBE"]])
        kinds = [each[0] for each in await heard(say)]
        assert kinds == [b"message", b"unsubscribe"]


async def publish_together(links, message):
    answers = []

    async def publish(link):
        answers.extend(await link.ask([["PUBLISH", "news", message]], 600))

    async with trio.open_nursery() as nursery:
        for link in links:
            nursery.start_soon(publish, link)
    return answers


@pytest.mark.slow
@virtual()
async def test_many_publishers_learn_together_that_the_majority_is_gone():
    async with ports() as (cluster, connect):
        links = [await connect("n1") for _ in range(30)]
        assert await publish_together(links, "a") == [0] * 30
        cluster.network.faults.partition("n1", ["n2", "n3"])
        began = trio.current_time()
        answers = await publish_together(links, "b")
        assert all("too few nodes acknowledged the message" in each.text for each in answers)
        assert trio.current_time() - began < 4


@pytest.mark.slow
@virtual()
async def test_messages_that_leave_together_fit_the_smallest_frame():
    async with ports(value_max_bytes=30_000, frame_max_bytes=65_536) as (cluster, connect):
        cluster.network.faults.delay(cluster.names, cluster.names, 0.002, 0.004)
        links = [await connect("n1") for _ in range(8)]
        assert await publish_together(links, "m" * 10_000) == [0] * 8


@pytest.mark.slow
@virtual()
async def test_a_pipeline_shares_round_trips_and_keeps_its_order():
    async with listening_at_n3() as (cluster, _, listener):
        say = await talker(cluster)
        await listener("SUBSCRIBE news")
        cluster.network.faults.delay("n1", ["n2", "n3"], 0.01, 0.01)
        texts, began = [b"%d" % number for number in range(400)], trio.current_time()
        commands = [[b"PUBLISH", b"news", text] for text in texts]
        answers = await say.many(*commands[:5], [b"GET", b"k"], *commands[5:], [b"PING"])
        assert answers == [*[1] * 5, None, *[1] * 395, "PONG"]
        assert trio.current_time() - began < 0.3
        assert [message for _, _, message in await heard(listener)] == texts


@pytest.mark.slow
@pytest.mark.parametrize("lost", ["Published", "PublishedReply"])
@virtual()
async def test_a_batch_is_sent_again_and_heard_once(lost):
    async with listening_at_n3() as (cluster, _, listener):
        first, second = await talker(cluster), await talker(cluster)
        await listener("SUBSCRIBE news")
        fault = cluster.network.faults.drop(cluster.names, cluster.names, 1.0, message=lost)
        await first.stream.send_all(b"PUBLISH news a\r\n")
        await trio.sleep(0.1)
        fault.stop()
        assert [await second("PUBLISH news b"), await first.receive()] == [1, 1]
        assert [message for _, _, message in await heard(listener)] == [b"a", b"b"]


@pytest.mark.slow
@virtual()
async def test_a_late_reply_confirms_no_later_message():
    async with redis_cluster(2) as cluster:
        say, faults = await talker(cluster), cluster.network.faults
        faults.delay("n2", "n1", 0.3, 0.3, message="PublishedReply")  # so the batch leaves twice
        assert await say("PUBLISH news a") == 0
        faults.drop("n1", "n2", 1.0, message="Published")
        assert "may or may not" in str(await say("PUBLISH news b"))


@pytest.mark.slow
@virtual()
async def test_nodes_without_a_redis_port_count_for_the_majority():
    async with redis_cluster(2) as cluster:
        await cluster.stop("n2")
        await cluster.start("n2", seeds=("n1",), bootstrap_expect=2, resp=None)
        await trio.sleep(3)
        assert await (await talker(cluster))("PUBLISH news a") == 0
        assert [*(await cluster.ask("n2", "channels"))["numbers"].values()] == [1]


@pytest.mark.slow
@virtual()
async def test_a_large_message_crosses_slow_links_once_and_disconnects_no_subscriber():
    large = b"x" * 900_000
    async with redis_cluster(3) as cluster:
        say, far = await talker(cluster), await talker(cluster, "n3")
        await far("SUBSCRIBE news")
        cluster.network.faults.slow_link("n1", "n2", 120_000)
        cluster.network.faults.slow_link("n1", "n3", 60_000)
        messages = [large, b"second", b"third"]
        for message in messages:
            assert await say("PUBLISH news", message) == 1
        assert await heard(far) == [[b"message", b"news", each] for each in messages]
        assert cluster["n1"].counter("hypercache_dist_resp_resent_batches_total") == 0


@asynccontextmanager
async def writing_large_values(cluster):
    """Keep the links of n1 busy, so that they report progress throughout the block."""

    async def write(cache):
        while True:
            await cache.set("large", bytes(100_000))
            await trio.sleep(0.3)

    cluster.network.faults.slow_link(cluster.names, cluster.names, 1_000_000)
    async with cluster.only("n1") as cache, trio.open_nursery() as nursery:
        nursery.start_soon(write, cache)
        await trio.sleep(1)
        yield
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize(("size", "within_s"), [(1, 0.5), (100_000, 5)])
@virtual()
async def test_other_large_messages_do_not_hide_a_lost_batch(size, within_s):
    async with listening_at_n3() as (cluster, _, listener), writing_large_values(cluster):
        say = await talker(cluster)
        await listener("SUBSCRIBE news")
        async with trio.open_nursery() as nursery:
            stop_losing = lose_messages_to_n3(cluster)
            nursery.start_soon(say, "PUBLISH news", b"x" * size)
            await trio.sleep(0.1)
            stop_losing()
            with trio.fail_after(within_s):
                assert await listener.receive() == [b"message", b"news", b"x" * size]
