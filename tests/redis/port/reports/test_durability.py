"""WAIT and WAITAOF claim no copy and no disk that may lack a write."""

import pytest
import trio

from actors.testing import virtual
from cluster.config.redis_ports import PortKind
from cluster.core.types import Level
from cluster.redis.port.reports.durability import WAIT_MAX_S, DiskWatch
from tests.redis.port.reports.test_refusals import taken_counts
from tests.redis.port.talk import ORDERED_PORT, redis_cluster, talker

VALUE = b"a value that is found on disks"


async def disks_with_value(cluster):
    """How many disks would have the value after a power cut now."""
    count = 0
    for disk in map(cluster.copy_of_disk, cluster.disks):
        series = disk, *disk.others.values()
        count += VALUE in b"".join([await x.read(n) for x in series for n, _ in await x.sizes()])
    return count


@pytest.mark.slow
@pytest.mark.parametrize(
    ("nodes", "level", "at_resp", "at_ordered"),
    [(1, Level.QUORUM, 0, 0), (3, Level.ALL, 1, 1), (3, Level.ONE, 0, 1)],
)
@virtual()
async def test_wait_counts_the_copies_that_each_write_needs(nodes, level, at_resp, at_ordered):
    async with redis_cluster(nodes, write_consistency=level, **ORDERED_PORT) as cluster:
        for port, known in (PortKind.ALL, at_resp), (PortKind.ORDERED, at_ordered):
            say = await talker(cluster, port=port)
            assert await say(f"WAIT {known} 0") == known
            assert await say("EVAL return(redis.call('wait',1,0)) 0") == 0
            assert not taken_counts(cluster)
            assert await say("WAIT 2 100") == known
            assert (await say("WAIT 2 0")).startswith("-ERR a write is known to reach at most")
            assert (await say.many([b"MULTI"], [b"WAIT", b"2", b"0"], [b"EXEC"]))[-1] == [known]
            assert taken_counts(cluster) == {("wait", "unsupported"): 3}
            assert await say("WAITAOF 0 0 0") == [0, 0]
            assert "appendonly is disabled" in await say("WAITAOF 1 0 0")


@pytest.mark.slow
@virtual()
async def test_by_default_a_write_is_on_two_disks_before_its_reply():
    async with redis_cluster(3, data_dir="disk") as cluster:
        say = await talker(cluster)
        for node in cluster.names:
            cluster.break_disk(node, delay_s=0.05, failure=0)
        await say("SET k", VALUE)
        assert await disks_with_value(cluster) >= 2


@pytest.mark.slow
@virtual()
async def test_waitaof_waits_for_the_disks():
    """`WAITAOF local others timeout_ms` answers with the counts of local and of other disks."""
    async with redis_cluster(3, data_dir="disk", fsync_interval_s=4.0) as cluster:
        say = await talker(cluster)
        await say("SET k", VALUE)
        assert not await disks_with_value(cluster)
        assert await say("WAITAOF 1 1 50") == [0, 0]
        whole = await say.many([b"MULTI"], [b"WAITAOF", b"1", b"1", b"0"], [b"EXEC"])
        assert whole[-1] == [[0, 0]]
        assert await say("WAITAOF 1 1 0") == [1, 1]
        assert await disks_with_value(cluster) >= 2
        for node, known in ("n2", [1, 0]), ("n3", [0, 0]):
            cluster.break_disk(node, delay_s=1000, failure=0)
            await say("INCR count")
            assert await say("WAITAOF 1 1 5000") == known


@pytest.mark.slow
@virtual()
async def test_waitaof_at_the_ordered_port_needs_no_further_sync():
    options = {"data_dir": "disk", "fsync_interval_s": 60.0, **ORDERED_PORT}
    async with redis_cluster(3, **options) as cluster:
        say = await talker(cluster, port=PortKind.ORDERED)
        await say("SET k", VALUE)
        assert await say("WAITAOF 1 1 50") == [1, 1]
        assert await disks_with_value(cluster) >= 2
        cluster.kill("n3")
        assert await say("WAITAOF 1 1 1000") == [1, 0]


@pytest.mark.slow
@virtual()
async def test_waitaof_without_a_timeout_fails_rather_than_answer_too_few(monkeypatch):
    monkeypatch.setattr("cluster.redis.port.reports.durability.WAIT_MAX_S", 3)
    async with redis_cluster(1, data_dir="disk", fsync_interval_s=1.0) as cluster:
        say = await talker(cluster)
        cluster.break_disk("n1", delay_s=WAIT_MAX_S, failure=0)
        await say("SET k", VALUE)
        with trio.fail_after(4):
            assert (await say("WAITAOF 1 0 0")).startswith("-ERR too few nodes have confirmed")


def status(**changes):
    usual = {"disk": {"behind_s": 0.5}, "uptime_s": 99, "loss": None, "warming": 0, "boot": 1}
    return usual | changes


@pytest.mark.parametrize(
    ("first", "second", "is_only_copy", "is_saved"),
    [
        ({}, {}, True, True),
        ({}, {"disk": {"behind_s": 1.5}}, False, False),
        ({}, {"disk": None}, False, False),
        ({}, {"boot": 2}, False, False),
        ({"warming": 1}, {}, False, False),
        ({"uptime_s": 2}, {"uptime_s": 3}, False, True),
        ({"uptime_s": 2}, {"uptime_s": 3}, True, False),
        ({"uptime_s": 2}, {"uptime_s": 3, "loss": {"from": 1}}, False, False),
    ],
)
def test_a_disk_counts_once_it_has_saved_a_complete_copy(first, second, is_only_copy, is_saved):
    """`first` and `second` say how two statuses of a node differ from that of a healthy one."""
    watch = DiskWatch(connected_at=0, is_only_copy=is_only_copy, saves_first=False)
    watch.note(status(**first), asked_at=10, now=10)
    assert not watch.is_saved
    watch.note(status(**second), asked_at=11, now=11)
    assert watch.is_saved is is_saved


@pytest.mark.parametrize(
    ("changes", "is_saved"),
    [
        ({"uptime_s": 2}, True),
        ({"uptime_s": 2, "warming": 1}, False),
        ({"uptime_s": 2, "loss": {"from": 1}}, False),
    ],
)
def test_a_synced_write_is_missing_on_a_disk_that_was_replaced(changes, is_saved):
    watch = DiskWatch(connected_at=0, is_only_copy=False, saves_first=True)
    watch.note(status(**changes), asked_at=10, now=10)
    assert watch.is_saved is is_saved
