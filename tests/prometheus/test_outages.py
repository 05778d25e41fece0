"""`doctor` and an alert report each outage of five minutes, and nothing in a healthy cluster.

The nodes are simulated. Their metrics and the alerts are real, and `promtool` evaluates them.
"""

import errno
import math
import shutil
from contextlib import ExitStack
from itertools import count
from unittest.mock import patch

import attrs
import pytest
import trio

from actors.testing import virtual
from chaos._selftest.finite_queue.monitoring import NOTICED_S, SCRAPE_S, OutageMonitor
from chaos._selftest.finite_queue.play import queue_scenario
from chaos._selftest.finite_queue.sizes import draw_sizes
from chaos._selftest.finite_queue.trial import QueueRole
from chaos.clients.redis.link import ErrorReply
from chaos.runner.scenario import run_simulated
from cluster.errors import ConnectionLost
from cluster.redis.ordered.actor import OrderedActor
from cluster.services.journal.memory_files import MemoryFiles
from cluster.services.log_files.series import series_name
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.ring.test_ordered_rows import RESP, copies_are_lost
from tests.prometheus.recorded import firing, mistakes
from tests.redis.port.ordered.kit import ask, counted, leaders, ordered

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.skipif(not shutil.which("promtool"), reason="needs promtool"),
]

DISKS = {"data_dir": "disk"}
TIMEOUT_S = 5


@attrs.define
class Stage:
    cluster: object
    connect: object
    nursery: trio.Nursery
    patches: ExitStack
    monitor: OutageMonitor
    options: dict

    def call(self, every_s, *words, node="n1", database=16):
        """Repeat a command, as a client that gives up and reconnects."""

        async def repeat():
            link = await self.connect(node, database)
            for number in count():
                try:
                    (answer,) = await link.ask([words or ("SET", number % 9, "v")], TIMEOUT_S)
                    self.monitor.note_call(has_failed=isinstance(answer, ErrorReply))
                except ConnectionLost:
                    self.monitor.note_call(has_failed=True)
                    link = await self.connect(node, database)
                await trio.sleep(every_s)

        self.nursery.start_soon(repeat)

    async def restart(self, *names, loses_log=False):
        for name in names:
            self.cluster.kill(name)
            files = self.cluster.disks[name].series(series_name(16))
            for number, _ in await files.sizes() if loses_log else ():
                await files.delete(number)
        for name in names:
            seeds = tuple({"n1", "n2", "n3"} - {name})
            await self.cluster.start(name, seeds=tuple(sorted(seeds)), **RESP, **self.options)

    def break_logs(self, *names, error=0):
        """Let the writes to the log fail or hang, while the journal works."""
        broken = [self.cluster.disks[name].series(series_name(16)) for name in names]

        async def append(files, *arguments, append=MemoryFiles.append):
            if files in broken:
                await trio.sleep(0 if error else math.inf)
                raise OSError(error, "the disk fails")
            await append(files, *arguments)

        self.patches.enter_context(patch.object(MemoryFiles, "append", append))

    def flap(self, begin, broken_s, working_s):
        async def repeat():
            while True:
                end = begin()
                await trio.sleep(broken_s)
                end()
                await trio.sleep(working_s)

        self.nursery.start_soon(repeat)


async def observed(play, nodes=3, **options):
    """Play for over `NOTICED_S`. Return the monitor, and the problems that `doctor` then finds."""
    options = DISKS | options
    async with ordered(nodes, **options) as (cluster, connect), trio.open_nursery() as nursery:
        with ExitStack() as patches:
            monitor = OutageMonitor(cluster)
            assert await ask(await connect("n1"), "SET", "key", "v") == "OK"
            nursery.start_soon(monitor.watch)
            await trio.sleep(SCRAPE_S + 1)
            await monitor.demand_health()
            await play(Stage(cluster, connect, nursery, patches, monitor, options))
            await trio.sleep(NOTICED_S + 5 * SCRAPE_S)
            problems = await monitor.problems()
            nursery.cancel_scope.cancel()
    return monitor, [each["headline"] for each in problems]


async def a_log_cannot_be_saved(stage):
    stage.break_logs(stage.cluster.names[-1], error=errno.ENOSPC)
    stage.call(5)


async def a_log_hangs(stage):
    stage.break_logs(stage.cluster.names[-1])
    stage.call(5)


async def the_log_of_the_leader_hangs(stage):
    stage.break_logs(*leaders(stage.cluster))
    stage.call(5)


async def all_logs_hang(stage):
    stage.break_logs(*stage.cluster.names)
    stage.call(5, "RPUSH", "jobs", "job")


async def an_idle_disk_fails(stage):
    stage.cluster.break_disk(stage.cluster.names[-1], 0, errno.EIO)


async def copies_never_arrive(stage):
    stage.patches.enter_context(copies_are_lost())
    await stage.restart("n3", loses_log=True)


async def copies_never_arrive_from_changing_leaders(stage):
    await copies_never_arrive(stage)

    async def change_leaders():
        while True:
            await trio.sleep(50)
            (leader,) = leaders(stage.cluster)
            stage.cluster[leader].node.system.crash("ordered")

    stage.nursery.start_soon(change_leaders)


async def owners_do_not_hear_each_other(stage):
    stage.patches.enter_context(patch.object(OrderedActor, "_on_heard", lambda *_: None))


async def rare_calls_fail(stage):
    await owners_do_not_hear_each_other(stage)
    stage.call(145)


async def rows_are_lost(stage):
    await stage.restart(*stage.cluster.names, loses_log=True)
    await stage.cluster.serving()
    await trio.sleep(10)
    assert (await SimulatedShell(stage.cluster).run("acknowledge-loss")).code == 0
    stage.call(10)


async def memory_is_full(stage):
    stage.call(1, "RPUSH", "jobs", "v" * 50_000)


async def the_cache_port_times_out(stage):
    for name in ("n2", "n3"):
        stage.cluster[name].node.system.suspend("replicator")
    stage.call(20, database=0)


SMALL = {"memory_max_bytes": 1 << 20, "value_max_bytes": 60_000}
OUTAGES = [
    (a_log_cannot_be_saved, {}, "DiskBehind"),
    (a_log_cannot_be_saved, {"nodes": 1}, "DiskBehind"),
    (a_log_hangs, {}, "DiskBehind"),
    (the_log_of_the_leader_hangs, {}, "DiskBehind"),
    (all_logs_hang, {}, "DiskBehind"),
    (all_logs_hang, {"nodes": 1}, "DiskBehind"),
    (an_idle_disk_fails, {}, "DiskBehind"),
    (an_idle_disk_fails, {"nodes": 1}, "DiskBehind"),
    (copies_never_arrive, {}, "CopiesStuck"),
    (copies_never_arrive_from_changing_leaders, {}, "CopiesStuck"),
    (rare_calls_fail, {}, "RequestsFail"),
    (rows_are_lost, {}, "DataLoss"),
    (memory_is_full, SMALL, "WritesRefused"),
    (the_cache_port_times_out, {}, "RequestsFail"),
]


@pytest.mark.parametrize(("play", "options", "alert"), OUTAGES)
@virtual()
async def test_an_outage_is_reported(play, options, alert):
    monitor, _ = await observed(play, **options)
    names = firing(monitor.scrapes)
    assert monitor.outages
    assert mistakes(monitor, names) == []
    assert all(alert in names[number] for number in monitor.outages), names[-1]


async def a_disk_often_fails(stage):
    stage.flap(lambda: stage.cluster.break_disk("n3", 0, errno.EIO), 22, 12)


async def a_disk_often_hangs(stage):
    stage.flap(lambda: stage.cluster.break_disk("n3", math.inf, 0), 55, 30)


@pytest.mark.parametrize(
    ("play", "alert"),
    [
        (a_disk_often_fails, "DiskBehind"),
        (a_disk_often_hangs, "DiskBehind"),
        (owners_do_not_hear_each_other, "CopiesStuck"),
    ],
)
@virtual()
async def test_a_fault_that_no_call_reveals_is_reported(play, alert):
    monitor, _ = await observed(play)
    assert all(alert in each for each in firing(monitor.scrapes)[NOTICED_S // SCRAPE_S :])


async def healthy_and_idle(stage):
    pass


async def healthy_with_a_rolling_restart(stage):
    for name in stage.cluster.names:
        await stage.cluster.stop(name)
        await trio.sleep(30)
        await stage.cluster.start(name, seeds=tuple(stage.cluster.names), **RESP, **DISKS)
        await stage.cluster.serving()
    stage.call(2)
    stage.call(2, "BLPOP", "jobs", 3, node="n2")
    stage.call(2, node="n3", database=0)


@pytest.mark.parametrize(
    ("play", "nodes"), [(healthy_and_idle, 1), (healthy_with_a_rolling_restart, 3)]
)
@virtual()
async def test_a_healthy_run_is_quiet(play, nodes):
    monitor, headlines = await observed(play, nodes)
    assert (monitor.outages, headlines, set().union(*firing(monitor.scrapes))) == ({}, [], set())


@virtual()
async def test_a_full_ordered_cache_is_quiet():
    async def play(stage):
        for name in stage.cluster.names:
            stage.cluster.limit_disk(name, 3 * SMALL["memory_max_bytes"])
        script = "redis.call('SET', redis.call('INCR', 'n'), ARGV[1])"
        stage.call(3, "EVAL", script, 0, "v" * 50_000, database=17)
        await trio.sleep(60)
        assert counted(stage.cluster, "evicted_total")

    monitor, headlines = await observed(play, resp_ordered_evict=(1,), **SMALL)
    assert (monitor.outages, headlines, set().union(*firing(monitor.scrapes))) == ({}, [], set())


@pytest.mark.parametrize("episode", ["long_health", "long_outage", "long_backlog"])
def test_a_queue_under_finite_resources(episode, any_seed):
    scenario = queue_scenario(episode, draw_sizes(any_seed), [(episode, QueueRole.LEADER)])
    watch = OutageMonitor.watch
    with patch.object(OutageMonitor, "watch", autospec=True, side_effect=watch) as watched:
        run = run_simulated(scenario, seed=any_seed, flows=False)
    assert not run.violations
    (monitor,) = watched.call_args.args
    assert monitor.outages or monitor.healthy_scrapes
    assert mistakes(monitor, firing(monitor.scrapes)) == []
