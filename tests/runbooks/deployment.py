"""A simulated cluster as an operator sees it: commands, a service manager and an application."""

import errno
from contextlib import asynccontextmanager
from itertools import count

import trio

from cluster.core.identity.proofs import digest_of
from cluster.errors import ClusterError
from tests.cli.backups.test_ordered import call
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import empty_cluster

MEMBERS = ("n1", "n2", "n3", "n4")
SPARE = "n5"
TOKEN = "token-of-the-operator"
OPERATOR = "shell"
CLIENTS = tuple(f"client-{number}" for number in range(1, 20))
"""The hosts that run commands and clients."""
HOSTS = (*MEMBERS, SPARE, OPERATOR, *CLIENTS)

KEPT = {f"kept:{number}": f"value {number}" for number in range(150)}
REVOKED = [f"revoked:{number}" for number in range(150)]
TASKS = [f"task-{number}" for number in range(20)]
OPTIONS = {"data_dir": "disk", "memory_max_bytes": 64 << 20, "fsync_interval_s": 4.0}


def write_auth_file(folder):
    (folder / "secret").write_text("0123456789abcdef" * 4)
    (folder / "auth.toml").write_text(
        f'[[token]]\nid = "ops"\nsha256 = "{digest_of(TOKEN).hex()}"\n'
        'scopes = ["read", "write", "admin"]\n[peer]\nsecret_file = "secret"\n'
    )
    return str(folder / "auth.toml")


class Deployment:
    """Four members with disks and access control, and the data that they must hold."""

    def __init__(self, cluster, nursery, folder, condition):
        self.cluster, self.nursery, self.folder = cluster, nursery, folder
        self.condition = condition
        self.options = OPTIONS | condition.options | {"auth_file": write_auth_file(folder)}
        self.values = {}
        """The acknowledged value of each key."""
        self.failed_calls = []

    async def start(self, name, **options):
        """Start a node under a service manager, which ends it after a drain."""
        seeds = tuple(each for each in MEMBERS if each != name)
        life = await self.cluster.start(name, seeds=seeds, **self.options | options)
        self.nursery.start_soon(self._stop_when_drained, name, life)

    async def _stop_when_drained(self, name, life):
        while self.cluster.lives.get(name) is life:
            with trio.move_on_after(1):  # a node that boots again has a new event
                await life.node.drained.wait()
                self.nursery.start_soon(self.cluster.stop, name)
                return

    async def wait_until_ready(self, *names):
        with trio.fail_after(120):
            for name in names:
                while not self.cluster[name].node.serving.is_set():  # noqa: ASYNC110 - virtual time
                    await trio.sleep(0.2)

    async def destroy(self, name):
        """Lose a machine and its disk; return the faults that keep its address silent."""
        silence = self.cluster.network.faults.partition(name, {*HOSTS} - {name})
        self.cluster.kill(name)
        self.cluster._disk_faults.pop(name, None)
        self.cluster.set_disk(name)
        await trio.sleep(30)
        self.failed_calls.clear()  # the outcome of a write that it was coordinating is unknown
        return silence

    def fill_disk(self, name):
        return self.cluster.break_disk(name, 0.0, errno.ENOSPC)

    async def run(self, *arguments):
        """Run a command; the condition's flags come first, so that `arguments` override them."""
        shell = SimulatedShell(self.cluster, TOKEN, OPERATOR, relays=True)
        flags = [word for each in self.condition.targets for word in ("--target", f"{each}:7946")]
        try:
            return await shell.run(*flags, *self.condition.flags, *arguments)
        finally:
            self.cluster.network.kill(OPERATOR)

    def client(self):
        return self.cluster.client(*MEMBERS, token=TOKEN, timeout=15)

    async def load_data(self):
        async with self.client() as cache:
            await cache.set_many(KEPT | dict.fromkeys(REVOKED, "session"), consistency="ALL")
            await cache.incr("counter", 41)
        await call(self.cluster, ["rpush", "queue", *TASKS])
        self.values |= KEPT | {"counter": 41}
        await trio.sleep(OPTIONS["fsync_interval_s"] + 1)

    async def revoke_sessions(self):
        async with self.client() as cache:
            await cache.delete_many(REVOKED)

    @asynccontextmanager
    async def application(self):
        """Write new keys during the block, and record those that are acknowledged."""

        async def write(cache):
            for number in count():
                try:
                    await cache.set(f"live:{number}", number)
                    self.values[f"live:{number}"] = number
                except ClusterError as error:
                    self.failed_calls.append(error)
                await trio.sleep(0.5)

        async with self.client() as cache, trio.open_nursery() as nursery:
            nursery.start_soon(write, cache)
            yield
            nursery.cancel_scope.cancel()

    async def check_data(self, values, evicted=None):
        """Assert that the cluster holds these values and the queue, but no revoked session.

        Up to `evicted` values may be missing; by default, the share that the condition allows.
        """
        if evicted is None:
            evicted = self.condition.evicted_share_max * len(values)
        async with self.client() as cache:
            found = await cache.get_many([*values, *REVOKED])
            assert found == {key: values.get(key) for key in found}
            missing = values.keys() - found.keys()
            assert len(missing) <= evicted, missing
            assert await cache.incr("counter", 0) == found.get("counter", 0)
            await cache.set("written afterwards", 1)
        node = self.cluster.names[0]
        [queue] = await call(self.cluster, ["lrange", "queue", 0, -1], node=node)
        assert queue.split(b"\r\n")[2::2] == [each.encode() for each in TASKS]


@asynccontextmanager
async def new_deployment(folder, condition, seed):
    """Run an empty cluster in the lasting part of a condition, such as its network."""
    folder.mkdir()
    async with empty_cluster(seed, boots_max=2) as cluster, trio.open_nursery() as nursery:
        deployment = Deployment(cluster, nursery, folder, condition)
        condition.shape_network(cluster)
        for name in MEMBERS:
            await deployment.start(name, bootstrap_expect=len(MEMBERS))
        await deployment.wait_until_ready(*MEMBERS)
        for name in MEMBERS:
            await cluster.wait_reachable(name, *MEMBERS)
        condition.start_load(deployment)
        yield deployment
        nursery.cancel_scope.cancel()
