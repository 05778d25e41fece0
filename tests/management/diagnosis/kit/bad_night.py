"""A simulated cluster that gets random faults while clients write, and that knows the truth.

It knows which faults are active, and which acknowledged writes are still in some node's memory or
on its disk. `operator` mends it by advice alone.
"""

import errno
from contextlib import suppress

import trio

from cluster.errors import ClusterError
from tests.cli.kit.simulated_shell import SimulatedShell

SHELL = "shell"
OPTIONS = {"virtual_nodes": 256, "tombstone_max_bytes": 10_000}
NOTICED_S = 8
"""Time after which all nodes have noticed a fault, or its end."""
SAVED_S = 2
"""Time after which a write is on the disks."""


class BadNight:
    """The cluster, its machines and its network.

    Attributes:
        options: by node, how it is started.
        cuts: by pair of machines, the faults of the network between them.
        isolated: by machine, the faults that keep it from all others: it is frozen or off.
        hidden: by machine, the faults that keep only the operator from it.
        full_disks: by node, the function that frees its disk.
        misconfigured: the nodes that run with other options than their own.
        written: the keys whose writes were acknowledged at QUORUM.
        diary: what has happened, for the message of a failed test.
    """

    def __init__(self, cluster, rng):
        self.cluster = cluster
        self.rng = rng
        self.shell = SimulatedShell(cluster, host=SHELL)
        self.options = {}
        self.cuts = {}
        self.isolated = {}
        self.hidden = {}
        self.full_disks = {}
        self.misconfigured = set()
        self.written = []
        self.diary = []
        self._on_disk = {}
        """By node that has exited: the keys that its disk is known to have."""

    def note(self, text):
        self.diary.append(f"{trio.current_time():6.1f} {text}")

    @property
    def names(self):
        return list(self.options)

    @property
    def running(self):
        """The nodes whose processes exist, under the names of their machines."""
        self._bury_exited()
        return sorted(life.host for life in self.cluster.lives.values())

    def _bury_exited(self):
        for name, life in list(self.cluster.lives.items()):
            if life.ended.is_set():
                self.note(f"{name} has exited by itself: {life.failure}")
                self.cluster.bury(name)

    @property
    def awake(self):
        """The nodes that run under their own names, and that clients can reach."""
        return [x for x in self.running if x in self.cluster.lives and x not in self.isolated]

    async def begin(self, size, *, has_disks, is_by_hand, **more):
        """Start founders; or, by hand, one node without seeds and others that own nothing."""
        names = [f"n{number}" for number in range(1, size + 1)]
        self.note(f"{size} nodes, {has_disks=}, {is_by_hand=}")
        for name in names:
            options = OPTIONS | more | {"seeds": () if name == "n1" else ("n1",)}
            is_lone_founder = is_by_hand and name == "n1"  # it accepts joins only with a disk
            if (has_disks and (self.rng.random() < 0.9 or not is_by_hand)) or is_lone_founder:
                options["data_dir"] = "disk"
            if not is_by_hand:
                options |= {"seeds": tuple(names), "bootstrap_expect": size}
            self.options[name] = options
            await self.start(name)
        await self.cluster.serving()

    async def start(self, name, **changes):
        self.options[name] |= changes
        self.misconfigured.discard(name)
        await self.cluster.start(name, **self.options[name])

    def kill(self, machine):
        [name] = (name for name, life in self.cluster.lives.items() if life.host == machine)
        self.cluster.kill(name)
        self.misconfigured.discard(name)

    async def write(self):
        """Write some new keys through each node."""
        async with trio.open_nursery() as nursery:
            for name in self.awake:
                nursery.start_soon(self._write_through, name)

    async def _write_through(self, name):
        with suppress(ClusterError):  # a write that fails is promised to no client
            async with self.cluster.only(name, direct=False, timeout=1) as cache:
                for number in range(4):
                    key = f"{name}:{trio.current_time():.3f}:{number}"
                    await cache.set(key, "paid")
                    self.written.append(key)

    async def held_by(self, name):
        return {key for key in self.written if await self.cluster.ask(name, "record", key=key)}

    async def holders(self):
        """Return the nodes that still have each acknowledged write, in memory or on a disk.

        The replicas of void and fenced nodes are given up by the cluster's own rules.
        """
        given_up = set()
        held = dict(self._on_disk)
        self._bury_exited()
        for name, life in self.cluster.lives.items():
            ring = await self.cluster.ask(name, "ring")
            given_up |= life.fenced | {each["id"] for each in ring["nodes"] if each["void"]}
            held[name] = held.get(name, set()) | await self.held_by(name)
        counted = {name: keys for name, keys in held.items() if name not in given_up}
        return {key: [x for x in counted if key in counted[x]] for key in self.written}

    # ------------------------------------------------------------------ faults

    async def strike(self):
        """Let one random fault happen."""
        fault = self.rng.choice(FAULTS)
        if self.awake:
            name = self.rng.choice(self.awake)
            self.note(f"{fault.__name__} {name}")
            await fault(self, name)

    async def crash(self, name):
        """Kill a node, whose disk may lack its last writes."""
        has_disk = self.cluster[name].node.config.data_dir is not None
        if has_disk and self.rng.random() < 0.5:
            held = await self.held_by(name)
            await trio.sleep(SAVED_S)
            if name not in self.full_disks:
                self._on_disk[name] = held
        self.kill(name)

    async def crash_and_restart(self, name):
        await self.crash(name)
        await self.start(name)

    async def crash_under_another_name(self, name):
        """Start another node at the address, as after a mistake in `--node-id`."""
        await self.crash(name)
        seeds = tuple(each for each in self.names if each != name)
        await self.cluster.start(f"x{name[1:]}", host=name, seeds=seeds, **OPTIONS)

    async def lose_power(self, name):
        self._isolate(name, self.cluster.network.faults.cut)
        await self.crash(name)

    async def freeze(self, name):
        self._isolate(name, self.cluster.network.faults.clog)

    def _isolate(self, name, kind):
        others = [SHELL, *(each for each in self.names if each != name)]
        self.isolated[name] = [kind(name, others), kind(others, name)]

    async def cut_link(self, name):
        self.cut_between(name, self._other_than(name))

    def cut_between(self, one, other):
        self._cut(one, other)
        self._cut(other, one)

    async def cut_one_way(self, name):
        self._cut(name, self._other_than(name))

    async def cut_off(self, name):
        for other in self.names:
            if other != name:
                self.cut_between(name, other)

    def _other_than(self, name):
        return self.rng.choice([each for each in self.names if each != name])

    def _cut(self, source, target):
        self.note(f"  no frames from {source} to {target}")
        fault = self.cluster.network.faults.cut(source, target)
        self.cuts.setdefault(frozenset((source, target)), []).append(fault)

    async def restart_while_cut_off(self, name):
        """A first node, which has no seeds, then takes writes alone."""
        await self.cut_off(name)
        await self.crash_and_restart(name)

    async def restart_as_a_new_cluster(self, name):
        """Start a node with the command of a single one, with an empty disk if it has one."""
        await self.crash(name)
        self._on_disk.pop(name, None)
        if name in self.cluster.disks:
            self.cluster.set_disk(name)
        await self.start(name, seeds=(), bootstrap_expect=1)

    async def restart_with_a_wrong_option(self, name):
        await self.crash(name)
        wrong = self.rng.choice(({"replication_factor": 2}, {"cluster_name": "other"}))
        seeds = tuple(each for each in self.names if each != name)
        self.misconfigured.add(name)
        await self.cluster.start(name, seeds=seeds, **OPTIONS, **wrong)

    async def hide(self, name):
        faults = self.cluster.network.faults.partition(name, SHELL)
        self.hidden.setdefault(name, []).extend(faults)

    async def fill_disk(self, name):
        if name in self.cluster.disks and name not in self.full_disks:
            self.full_disks[name] = self.cluster.break_disk(name, 0, errno.ENOSPC)

    async def crash_in_a_ring_change(self, name):
        with suppress(ClusterError):  # the faults so far may forbid a change
            weight = self.rng.choice((2, 3))
            await self.cluster.ask(self.awake[0], "change", weights=f"{name}={weight}")
        await self.crash(name)

    async def stay_away_for_long(self, name):
        """Delete so much without a node that its replicas become void."""
        await self.rng.choice((self.crash, self.cut_off, self.freeze))(name)
        others = [each for each in self.awake if each != name]
        await trio.sleep(NOTICED_S)
        if others:
            with suppress(ClusterError):  # the faults so far may forbid deletes
                async with self.cluster.client(*others, timeout=1) as cache:
                    await cache.delete_many([f"gone:{number}" for number in range(200)])
        await trio.sleep(3 * NOTICED_S)


FAULTS = (
    *[BadNight.crash] * 3,
    *[BadNight.cut_link] * 2,
    BadNight.crash_and_restart,
    BadNight.crash_under_another_name,
    BadNight.lose_power,
    BadNight.freeze,
    BadNight.cut_one_way,
    BadNight.cut_off,
    BadNight.restart_while_cut_off,
    BadNight.restart_as_a_new_cluster,
    BadNight.restart_with_a_wrong_option,
    BadNight.hide,
    BadNight.fill_disk,
    BadNight.crash_in_a_ring_change,
    BadNight.stay_away_for_long,
)
