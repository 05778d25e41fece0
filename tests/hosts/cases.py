"""Network scenarios with limits on time and traffic. Most also run in the simulation."""

import json
import random
import sys
from functools import partial

import redis
import trio

from chaos.runner.scenario import Scenario
from cluster.errors import ClusterError
from tests.hosts.regions import one_distant_node, three_regions

MIB = 1 << 20
MBIT = 125_000
"""One Mbit/s in bytes per second."""
LARGE_VALUES = {"value_max": "16MiB"}


async def expect_service(world, cache, within_s):
    """Check how soon a coordinator reaches all replicas again, and a counter works."""
    began = world.now_s()
    while world.now_s() < began + 45:
        try:
            await cache.set("canary", 1, consistency="ALL")
            await cache.incr("counter")
            break
        except ClusterError:
            await world.sleep(0.05)
    took_s = world.now_s() - began
    print(f"service resumed after {took_s:.1f} s")
    assert took_s <= within_s


async def partition(world, *, hosts, length_s):
    async with (
        world.workload(clients=2, keys=10, rate=10),
        world.cache(direct=False, timeout=0.5) as cache,
    ):
        await world.sleep(2)
        if world.simulated:  # stands in for the retransmission backoff of TCP
            world.blackhole(hosts, hosts)
        cut = world.cut(hosts, hosts)
        await world.sleep(length_s)
        cut.stop()
        await expect_service(world, cache, within_s=3)
    world.heal()
    await world.settle(timeout=30)


async def firewall(world, *, sources, targets, within_s=8, timeout_s=0.5):
    async with (
        world.workload(clients=2, keys=10, rate=10),
        world.cache(direct=False, timeout=timeout_s) as cache,
    ):
        world.delay("*", "*", 1, 2)
        await world.sleep(1)
        world.blackhole(sources, targets)
        await expect_service(world, cache, within_s)
    world.heal()
    await world.settle(timeout=30)


async def lossy_wan(world):
    async with world.workload(clients=3, keys=10, rate=20):
        world.delay("*", "*", 20, 40)
        world.drop("*", "*", 0.05)
        world.slow_link("*", "*", 10 * MBIT)
        await world.sleep(15)
        world.heal()
    await world.settle(timeout=30)


async def traffic(world, *nodes):
    """Return the bytes that nodes have sent, and those that they have received from clients."""
    total = 0
    for node in nodes or world.up():
        metrics = (await world.ask(node, "stats"))["metrics"]
        for series in metrics["hypercache_dist_frame_bytes_total"]["series"]:
            if series["labels"] != {"kind": "peer", "direction": "in"}:
                total += series["value"]
    return total


async def flush_links(world):
    """Let superfluous copies that are still queued arrive, so that they are counted."""
    await world.sleep(3)
    world.heal()
    await world.sleep(2)


async def expect_copies(world, before, value, copies):
    await flush_links(world)
    sent = (await traffic(world) - before) / len(value)
    print(f"{sent:.1f} copies, {copies} needed")
    assert copies <= sent < copies + 0.5


async def slow_read(world, *, size, rate, direct=False):
    value = random.Random(0).randbytes(size)
    async with world.cache(direct=direct, timeout=40) as cache:
        await cache.set("large", value, consistency="ALL")
        before = await traffic(world)
        world.slow_link("*", "*", rate)
        for number in range(100):  # the client learns that answers are quick
            await cache.get(str(number))
        began = world.now_s()
        assert await cache.get("large") == value
        ratio = (world.now_s() - began) / (size / rate)
        print(f"the read took {ratio:.2f} times the wire time")
        await expect_copies(world, before, value, 1)
        assert ratio <= 1.3


async def reads_behind_a_transfer(world, *, size, rate):
    """Small reads with short timeouts succeed while a large one occupies a connection."""
    async with world.cache(direct=False, timeout=40) as cache, trio.open_nursery() as nursery:
        await cache.set("large", random.Random(0).randbytes(size), consistency="ALL")
        world.slow_link("*", "*", rate)
        nursery.start_soon(cache.get, "large")
        for number in range(100):
            await world.sleep(0.005)
            nursery.start_soon(partial(cache.get, str(number), timeout=2))


async def slow_write(world, *, size, rate, level="ALL"):
    value = random.Random(0).randbytes(size)
    async with world.cache(timeout=50) as cache:
        await cache.set("small", 1, consistency="ALL")
        before = await traffic(world)
        world.slow_link("*", "*", rate)
        await cache.set("large", value, consistency=level)
        await expect_copies(world, before, value, 3)


async def slow_operations(world, *, size, rate):
    """Atomic operations and new expiry times send a value at most once to each replica."""
    value, other = (random.Random(seed).randbytes(size) for seed in range(2))
    async with world.cache(timeout=50) as cache:
        await cache.set("plain", value, consistency="ALL")
        for name, operation, succeeds, copies in (
            ("add", partial(cache.add, "large", value), True, 3),
            ("failed add", partial(cache.add, "large", 1), False, 1),
            ("replace", partial(cache.replace, "large", other, ttl=None), True, 3),
            # The client learns the expiry from the new record, which the coordinator sends back.
            ("replace keeping the expiry", partial(cache.replace, "large", value), True, 4),
            ("get", partial(cache.get, "large", consistency="LINEARIZABLE"), True, 1),
            ("touch", partial(cache.touch, "plain", ttl=600), True, 0),
        ):
            before = await traffic(world)
            world.slow_link("*", "*", rate)
            assert bool(await operation()) == succeeds, name
            await flush_links(world)
            sent = (await traffic(world) - before) / size
            print(f"{name}: {sent:.1f} copies, {copies} expected")
            assert sent < copies + 0.5


async def slow_move(world, *, size, rate):
    """One of the three owners leaves, so the fourth node pulls the value."""
    value = random.Random(0).randbytes(size)
    async with world.cache(timeout=40) as cache:
        await cache.set("large", value, consistency="ALL")
    owners = [node for node in world.up() if (await world.ask(node, "keys"))["keys"]]
    before = {node: await traffic(world, node) for node in owners}
    world.slow_link("n*", "n*", rate)
    world.delay("n*", "n*", 40, 40)  # the request is repeated before its page begins to arrive
    await world.change("leave", owners[0])
    await world.changed()
    await expect_one_copy_per_link(world, before, size)


async def expect_one_copy_per_link(world, before, size):
    await flush_links(world)
    copies = {node: (await traffic(world, node) - sent) / size for node, sent in before.items()}
    print("copies sent:", *(f"{node} {each:.1f}" for node, each in copies.items()))
    assert 1 <= max(copies.values()) < 1.5


async def slow_publish(world, *, size, rate):
    """A subscriber at another node gets a large message, and the small one behind it."""
    value = random.Random(0).randbytes(size)

    def publish_and_listen():
        sender, receiver = (
            redis.Redis(world.network.addresses[node], socket_timeout=40) for node in ("n1", "n2")
        )
        with sender, receiver, receiver.pubsub() as listener:
            listener.subscribe("news")
            assert listener.get_message(timeout=5)["type"] == "subscribe"
            for message in (value, b"small"):
                sender.publish("news", message)
            return [listener.get_message(timeout=10)["data"] for _ in range(2)]

    before = await traffic(world)
    world.slow_link("n*", "n*", rate)
    assert await trio.to_thread.run_sync(publish_and_listen) == [value, b"small"]
    await expect_copies(world, before, value, 2)


async def slow_catch_up(world, *, size, rate, restarts):
    """n3 gets a value that it lacks: by recovery after a restart, or else by hint or repair."""
    value = random.Random(0).randbytes(size)
    async with world.cache(timeout=40) as cache:
        if restarts:
            await cache.set("large", value, consistency="ALL")
            await world.crash("n3")
        else:
            isolation = world.isolate("n3")
            await world.sleep(20)
            await cache.set("large", value)
            await world.sleep(5)
    before = {node: await traffic(world, node) for node in ("n1", "n2")}
    world.slow_link("n*", "n*", rate)
    if restarts:
        await world.restart("n3")
    else:
        isolation.stop()
    deadline_s = world.now_s() + 20 + 2 * size / rate
    while not (await world.ask("n3", "keys"))["keys"]:
        assert world.now_s() < deadline_s
        await world.sleep(1)
    await expect_one_copy_per_link(world, before, size)


async def doctor_warnings(world):
    command = [sys.executable, "-m", "cluster", "doctor", "--json", "--target", world.addresses[0]]
    done = await trio.run_process(command, capture_stdout=True, check=False)
    findings = [each for each in json.loads(done.stdout)["findings"] if each["advice"]]
    print("doctor:", *(each["headline"] for each in findings), sep="\n  ")
    return {each["check"] for each in findings}


async def diagnosis(world):
    distance, bandwidth = "nodes are close to each other", "links have enough bandwidth"
    network = {distance, bandwidth, "probes are answered in time"}
    network.add("every member reaches every other")
    world.isolate("n3")
    await world.sleep(30)
    world.heal()
    await world.sleep(3)
    assert await doctor_warnings(world) & network == set()
    world.delay("n3", "*", 40, 40, both=True)
    await world.sleep(25)
    assert await doctor_warnings(world) & network == {distance}
    world.heal()
    await slow_write(world, **_SLOWEST)
    assert await doctor_warnings(world) & network == {bandwidth}


def _case(name, play, options=LARGE_VALUES, nodes=3, **arguments):
    return name, Scenario(name, partial(play, **arguments), nodes=nodes, options=options)


_SLOWEST = {"size": 15 * MIB, "rate": 10 * MBIT}
CASES = dict(
    [
        # Its limit only has to be below the minute after which the kernel gives up.
        _case("short", firewall, sources="n*", targets="n*", within_s=40, timeout_s=2),
        _case("partition_of_nodes", partition, hosts="n*", length_s=30),
        _case("partition_of_all", partition, hosts="*", length_s=30),
        _case("brief_partition", partition, hosts="n*", length_s=7),
        _case("firewall", firewall, sources="*", targets="*"),
        _case("three_regions", three_regions),
        _case("one_distant_node", one_distant_node),
        _case("lossy_wan", lossy_wan),
        _case("read_1_mib", slow_read, size=MIB, rate=20 * MBIT),
        _case("direct_read", slow_read, size=4 * MIB, rate=20 * MBIT, direct=True),
        _case("read_15_mib", slow_read, **_SLOWEST),
        _case("read_at_100_mbit", slow_read, size=15 * MIB, rate=100 * MBIT),
        _case("queued_reads", reads_behind_a_transfer, size=4 * MIB, rate=10 * MBIT),
        _case("write_1_mib", slow_write, size=MIB, rate=10 * MBIT),
        _case("write_15_mib", slow_write, **_SLOWEST),
        _case("write_register", slow_write, level="LINEARIZABLE", **_SLOWEST),
        _case("hint", slow_catch_up, restarts=False, **_SLOWEST),
        _case(
            "repair", slow_catch_up, LARGE_VALUES | {"hint_ttl": "1s"}, restarts=False, **_SLOWEST
        ),
        _case("recovery", slow_catch_up, restarts=True, **_SLOWEST),
        _case("rebalancing", slow_move, nodes=4, **_SLOWEST),
        _case("atomic", slow_operations, size=4 * MIB, rate=10 * MBIT),
        _case("publish", slow_publish, LARGE_VALUES | {"resp": "0.0.0.0:6379"}, **_SLOWEST),
        _case("doctor", diagnosis),
    ]
)
ONLY_ON_HOSTS = {"publish", "doctor"}
