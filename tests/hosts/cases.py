"""Network scenarios with limits on time and traffic. Each runs on hosts and in the simulation."""

import random
from functools import partial

import trio

from chaos.runner.scenario import Scenario
from cluster.errors import ClusterError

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


async def slow_read(world, *, size, rate):
    value = random.Random(0).randbytes(size)
    async with world.cache(direct=False, timeout=40) as cache:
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
    await flush_links(world)
    copies = [(await traffic(world, node) - sent) / size for node, sent in before.items()]
    print("copies on the links from n1 and n2:", *(f"{each:.1f}" for each in copies))
    assert 1 <= max(copies) < 1.5


def _case(name, play, options=LARGE_VALUES, **arguments):
    return name, Scenario(name, partial(play, **arguments), nodes=3, options=options)


_SLOWEST = {"size": 15 * MIB, "rate": 10 * MBIT}
CASES = dict(
    [
        # Its limit only has to be below the minute after which the kernel gives up.
        _case("short", firewall, sources="n*", targets="n*", within_s=40, timeout_s=2),
        _case("partition_of_nodes", partition, hosts="n*", length_s=30),
        _case("partition_of_all", partition, hosts="*", length_s=30),
        _case("brief_partition", partition, hosts="n*", length_s=7),
        _case("firewall", firewall, sources="*", targets="*"),
        _case("lossy_wan", lossy_wan),
        _case("read_1_mib", slow_read, size=MIB, rate=20 * MBIT),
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
    ]
)
