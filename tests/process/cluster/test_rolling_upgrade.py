"""A cluster of the last release is upgraded node by node while clients use it."""

import json
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import attrs
import pytest
import redis
import trio
from redis.backoff import NoBackoff
from redis.retry import Retry

from cluster.client import Consistency, blocking, connect
from cluster.errors import Timeout
from cluster.launch import NodeProcess, launch_cluster
from tests.process.cluster.test_rolling_restart import Load, drain
from tests.process.kit import every_kind, steady_user
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process

ROOT = Path(__file__).parents[3]
LAST_RELEASE = "eda9f07ec"
CALLERS = 6
TASK = b'{"properties": {"delivery_tag": "t"}}'
QUEUE_DATABASE = 19
ONE_TURN = """
if redis.call('LLEN', KEYS[1]) + redis.call('LLEN', KEYS[2]) == tonumber(ARGV[1]) then
  redis.call('RPUSH', KEYS[2], ARGV[2])
  if ARGV[1] % 2 == 0 then redis.call('LMOVE', KEYS[2], KEYS[1], 'LEFT', 'RIGHT') end
end
"""
"""The script of one turn of `QueueUser`. It does nothing if redis-py sends it again."""


@attrs.define
class QuorumLoad(Load):
    """Writes and reads at `QUORUM`; any error except an unknown outcome ends the test."""

    unknown: list = attrs.field(factory=list)
    open: set = attrs.field(factory=set)

    async def wait_for_open_writes(self):
        """Wait for the writes under way: those at a node that has ended fail once it is back."""
        waiting = set(self.open)
        with trio.fail_after(2 * PATIENCE_S):
            while not waiting.isdisjoint(self.open):  # noqa: ASYNC110 - the callers are many
                await trio.sleep(0.01)

    async def work(self, key, value):
        self.open.add(key)
        try:
            await self.cache.set(key, value)
        except Timeout as error:
            self.unknown.append(str(error))
            return
        finally:
            self.open.remove(key)
        self.written[key] = value
        assert await self.cache.get(key) == value


def lay_out(folder, commit, nodes=3):
    """Unpack a release into `folder/earlier`, and install it for n1, n2 and so on."""
    source = folder / "earlier"
    source.mkdir()
    command = ["git", "archive", commit, "actors", "cluster"]
    packed = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if packed.returncode:
        pytest.skip(f"commit {commit} is not there: this is no full clone")
    subprocess.run(["tar", "-x", "-C", source], input=packed.stdout, check=True)
    for number in range(1, nodes + 1):
        (folder / f"n{number}").symlink_to(source)


def python_with(source):
    """Return the command of a Python that imports HyperCache from the folder `source`."""
    return ("env", f"PYTHONPATH={source}", sys.executable, "-P")


def install(source, folder, node_id):
    """Make a node run the release in `source` from its next start on."""
    (folder / node_id).unlink()
    (folder / node_id).symlink_to(source)


async def run_every_kind(step, python, node):
    addresses = node.ws, f"redis://{node.resp}"
    await trio.run_process([*python, every_kind.__file__, step, str(PATIENCE_S), *addresses])


async def at_all_nodes(cluster, step):
    async with trio.open_nursery() as nursery:
        for node in cluster.nodes:
            nursery.start_soon(step, node)


@pytest.mark.nightly
async def test_nodes_without_disks_are_upgraded_under_load(tmp_path):
    lay_out(tmp_path, LAST_RELEASE)
    command = (*python_with(tmp_path / "{node}"), "-m", "cluster.node")
    async with (
        launch_cluster(3, options=UNHURRIED, command=command, log_dir=tmp_path / "logs") as cluster,
        connect(*cluster.addresses, timeout=PATIENCE_S) as cache,
    ):
        load = QuorumLoad(cache)
        async with trio.open_nursery() as nursery:
            for number in range(CALLERS):
                nursery.start_soon(load.call, number)
            for node in cluster.nodes:
                assert await node.terminate() == 0
                install(ROOT, tmp_path, node.id)
                await node.restart()
            await load.wait_for_open_writes()
            unknown_during_upgrade = len(load.unknown)
            # All nodes now run this release, in which a restart leaves no outcome unknown.
            ran = await drain(cluster, cluster.nodes[0])
            assert ran.returncode == 0, ran.stderr
            await cluster.nodes[0].wait()
            await cluster.nodes[0].restart()
            nursery.cancel_scope.cancel()
        assert load.unknown[unknown_during_upgrade:] == []
        assert unknown_during_upgrade < CALLERS * len(cluster.nodes)
        assert len(load.written) > 100
        assert await cache.get_many(load.written) == load.written


def redis_at(node, database=0):
    return redis.Redis.from_url(f"redis://{node.resp}/{database}", socket_timeout=PATIENCE_S)


def pass_tasks(database, source, target):
    """Push two tasks at one node, and take them at another with the commands of Celery."""
    with redis_at(source, database) as producer, redis_at(target, database) as worker:
        producer.lpush("q", TASK, TASK)
        # The second key is Celery's name for the tasks of `q` with priority 3.
        assert worker.brpop(["q", "q\x06\x163"]) == (b"q", TASK)
        assert worker.pipeline().zadd("i", {"t": 1}).hset("unacked", "t", "").execute() == [1, 1]
        assert worker.rpop("q") == TASK


class QueueUser(steady_user.SteadyUser):
    """Adds a task in each turn and moves one in every other, so that a backlog grows."""

    def _go_on(self):
        while not self._is_over.wait(steady_user.PAUSE_S):
            turn = self._turn
            self.client.eval(ONE_TURN, 2, "done", "waiting", turn, f"{turn:1000}")
            self._turn = turn + 1

    def assert_all_tasks_are_there_once(self, node):
        with redis_at(node, QUEUE_DATABASE) as client:
            tasks = client.lrange("done", 0, -1) + client.lrange("waiting", 0, -1)
        assert list(map(int, tasks)) == list(range(self._turn))


def pass_messages(source, target):
    with redis_at(source) as sender, redis_at(target) as receiver, receiver.pubsub() as listener:
        listener.subscribe(target.id)
        assert listener.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
        sender.pipeline(transaction=False).publish(target.id, "a").publish(target.id, "b").execute()
        assert [listener.get_message(timeout=PATIENCE_S)["data"] for _ in "ab"] == [b"a", b"b"]


def use_both_releases(upgraded, earlier):
    """Check tasks and messages between two nodes."""
    pass_tasks(17, earlier, upgraded)
    pass_tasks(18, upgraded, earlier)
    pass_messages(upgraded, earlier)
    pass_messages(earlier, upgraded)


class Users(ExitStack):
    """Steady users with the earlier Python client, with today's, and with redis-py.

    Attributes:
        redis_node: where redis-py connects when its connection is closed.
    """

    def __init__(self, cluster, earlier_python):
        super().__init__()
        self._addresses, self._python = cluster.addresses, earlier_python
        self.redis_node = cluster.nodes[0]

    def start(self):
        users = self

        class MovingConnection(redis.Connection):
            def _connect(self):
                self.host, self.port = users.redis_node.resp.split(":")
                return super()._connect()

        command = [*self._python, steady_user.__file__, "old", str(PATIENCE_S), *self._addresses]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        self._program = self.enter_context(subprocess.Popen(command, **pipes))
        pool = redis.ConnectionPool(
            MovingConnection, retry=Retry(NoBackoff(), 1), socket_timeout=PATIENCE_S
        )
        clients = {
            "new": self.enter_context(blocking.connect(*self._addresses, timeout=PATIENCE_S)),
            "redis": self.enter_context(redis.Redis.from_pool(pool)),
        }
        self._own = [self.enter_context(steady_user.SteadyUser(*each)) for each in clients.items()]
        pool = redis.ConnectionPool(
            MovingConnection,
            db=QUEUE_DATABASE,
            retry=Retry(NoBackoff(), 3),
            socket_timeout=PATIENCE_S,
        )
        self.queue = QueueUser("queue", self.enter_context(redis.Redis.from_pool(pool)))
        self._own.append(self.enter_context(self.queue))

    def wait_for_turns(self):
        self._program.stdin.write(b"\n")
        for user in self._own:
            user.wait_for_turns()
        assert self._program.stdout.readline() == b"\n", "the earlier client has failed"

    def end(self):
        """Stop all users, and return the values that their keys must have."""
        expected = json.loads(self._program.communicate()[0])
        self.close()
        for user in self._own:
            expected |= user.expected
        return expected


async def assert_all_replicas_answer_with(cluster, expected):
    async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
        found = await cache.get_many(list(expected), consistency=Consistency.ALL)
    numbers = {key: int(value) for key, value in found.items()}
    assert numbers == {key: value for key, value in expected.items() if value is not None}


async def assert_this_release_imports(backup, node):
    with redis_at(node) as client:
        assert client.delete("saved") == 1
        importing = ["-m", "cluster", "import", backup, "--overwrite", "--target", node.ws]
        await trio.run_process([*python_with(ROOT), *importing])
        assert client.hgetall("saved") == {b"field": b"value"}
        assert client.ttl("saved") > 0


async def test_nodes_with_disks_are_upgraded_under_load_and_keep_everything(tmp_path):
    lay_out(tmp_path, LAST_RELEASE)
    earlier, backup = python_with(tmp_path / "earlier"), tmp_path / "backup"
    command = (*python_with(tmp_path / "{node}"), "-m", "cluster.node")
    disk = ("--data-dir", str(tmp_path / "{node}-data"))
    options = (*UNHURRIED, *disk, *every_kind.OPTIONS)
    async with launch_cluster(
        3, options=options, command=command, log_dir=tmp_path / "logs"
    ) as cluster:
        first, second, _ = cluster.nodes
        with redis_at(first) as client:
            client.hset("saved", "field", "value")
            client.expire("saved", 86_400)
        await trio.run_process([*earlier, "-m", "cluster", "export", backup, "--target", first.ws])
        await run_every_kind("store", earlier, first)

        with Users(cluster, earlier) as users:
            await trio.to_thread.run_sync(users.start)
            await trio.to_thread.run_sync(users.wait_for_turns)
            for node in cluster.nodes:
                users.redis_node = second if node is first else first
                ran = await drain(cluster, node)
                assert ran.returncode == 0, ran.stderr
                assert await node.wait() == 0
                await trio.to_thread.run_sync(users.wait_for_turns)
                install(ROOT, tmp_path, node.id)
                await node.restart()
                assert re.search(r" [1-9][\d,]* records loaded", node.log_path.read_text())
                if node is first:
                    use_both_releases(upgraded=first, earlier=second)
                await trio.to_thread.run_sync(users.wait_for_turns)
            expected = await trio.to_thread.run_sync(users.end)
        await assert_all_replicas_answer_with(cluster, expected)

        await at_all_nodes(cluster, NodeProcess.kill)
        await at_all_nodes(cluster, NodeProcess.restart)
        await assert_all_replicas_answer_with(cluster, expected)
        assert not list(tmp_path.glob("*-data/*.old")), "a node has set its records aside"
        users.queue.assert_all_tasks_are_there_once(first)
        await run_every_kind("check", python_with(ROOT), first)

        await assert_this_release_imports(backup, first)
        with redis_at(first, 16) as producer, redis_at(second, 16) as worker:
            producer.pipeline().set("state", "new").rpush("jobs", "job").execute()
            assert (worker.lpop("jobs"), worker.get("state")) == (b"job", b"new")
    for node in cluster.nodes:
        assert "Traceback" not in node.log_path.read_text()
