"""Ring keepers that found a cluster, and decide on its rings vote by vote.

They are hosts of their own, `k1` to `k4`, and hold no records. The invariants go by the effects of
their cores, and count majorities by themselves.
"""

import contextlib
import itertools
import random
from collections.abc import Hashable, Iterator
from typing import Final

from chaos._selftest.explore.history import Broken
from chaos._selftest.explore.keeper import KeeperDisk, KeeperHost, member_of
from chaos._selftest.explore.schedule import Step
from chaos._selftest.explore.world import World, WorldPart
from cluster.core.ring.messages import RingAccept, RingAccepted
from cluster.core.ring.ring_spec import FIRST_EPOCH, RingSpec
from cluster.core.ring_keeper.effects import ReportInvalid, ReportRing, RingEffect, SendToPeer
from cluster.core.ring_keeper.founding import FoundingOptions
from cluster.core.types import CoreError

NAMES: Final = ("k1", "k2", "k3", "k4")

_WAITS_MS: Final = ("60", "550", "2100", "3100", "10600")
"""Just beyond the timers of the ring keeper."""


class Keepers(WorldPart):
    """Plays the ring keepers of four nodes, and checks the rings that they adopt."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.running: Final[dict[str, KeeperHost]] = {}
        self._crashed: Final[dict[str, KeeperHost]] = {}
        self._options: Final[dict[str, FoundingOptions]] = {}
        self._rings: Final[dict[tuple[int, int], RingSpec]] = {}
        """By lineage and epoch: all rings that were adopted."""
        self._used: Final[dict[str, list[tuple[int, RingSpec]]]] = {name: [] for name in NAMES}
        """By keeper: the rings that it has adopted, each with the boot in which it did."""
        self._proposed: Final[dict[tuple[int, bytes], int]] = {}
        """By digest of a ring and ballot: the digest of the proposed successor."""
        self._accepters: Final[dict[int, set[str]]] = {}
        """By digest of a ring: the keepers that have answered that they accept it."""

    # ------------------------------------------------------------------ steps

    def do_deploy(self, founders: str, storage: str = "memory") -> None:
        """Start all keepers with this `--bootstrap-expect`; `first`: with none, and k1 as seed."""
        if self._options:
            return
        expect = None if founders == "first" else int(founders)
        for name in NAMES:
            self._options[name] = FoundingOptions(
                bootstrap_expect=expect,
                has_seeds=name != "k1",
                has_fixed_port=True,
                has_disk=storage == "disks",
            )
            self._boot(name, KeeperDisk() if storage == "disks" else None)

    def do_meet(self, keepers: str) -> None:
        """Let keepers, by digits, connect and introduce themselves to each other."""
        some = [host for name, host in self.running.items() if name[1] in keepers]
        for host, peer in itertools.permutations(some, 2):
            host.meet(peer)

    def do_isolate(self, keeper: str) -> None:
        """Break all connections of a keeper."""
        if host := self.running.get(keeper):
            for peer in self.running.values():
                peer.lose(keeper)
                host.lose(peer.name)

    def do_propose(self, keeper: str, change: str) -> None:
        """Ask a keeper for a change to these members, by digits, or to `cancel` one."""
        if host := self.running.get(keeper):
            agreement = host.core.agreement
            with contextlib.suppress(CoreError):  # a refused step does nothing
                if change == "cancel":
                    agreement.request_cancel()
                else:
                    agreement.request_change(
                        agreement.epoch, [member_of("k" + each) for each in change]
                    )
            host.settle()

    def do_synced(self, keeper: str) -> None:
        """Let a keeper hear that it and its peers have all replicas for their rings."""
        if host := self.running.get(keeper):
            for each in (host, *host.links.values()):
                if each.core.consensus.confirmed and each.view == host.view:
                    epoch = each.core.tracker.epoch
                    host.core.agreement.on_progress(
                        epoch, each.name, each.boot, unsynced=0, waits_for_disk=False
                    )
            host.settle()

    def do_crash(self, keeper: str) -> None:
        """End a keeper, if its disk or the other keepers know what it forgets."""
        host = self.running.get(keeper)
        if host is not None and self._is_remembered(host):
            self.do_isolate(keeper)
            self._crashed[keeper] = self.running.pop(keeper)
            del self.world.network.hosts[keeper]
            self.world.network.do_lose(keeper, keeper)

    def _is_remembered(self, host: KeeperHost) -> bool:
        if host.disk is not None:
            return bool(host.disk.vote)
        others = [each.core for each in self.running.values() if each is not host]
        are_confirmed = all(each.consensus.confirmed for each in others)
        has_successor = any(each.tracker.epoch >= host.core.tracker.epoch for each in others)
        return self._is_one_cluster and not self._crashed and are_confirmed and has_successor

    @property
    def _is_one_cluster(self) -> bool:
        return len({lineage for lineage, _ in self._rings}) == 1

    def do_launch(self, keeper: str) -> None:
        """Start a crashed keeper again, with its flags and its disk."""
        if before := self._crashed.pop(keeper, None):
            self._boot(keeper, before.disk)

    def _boot(self, name: str, disk: KeeperDisk | None) -> None:
        network = self.world.network
        host = KeeperHost(network, name, self._options[name], disk, self._watch, self._dial_in_time)
        self.running[name] = network.hosts[name] = host
        host.settle()

    def _dial_in_time(self, host: KeeperHost) -> None:
        """Keep the protocol's assumption: a node without a disk hears of its cluster in time."""
        if host.disk is None and self._used[host.name] and self._is_one_cluster:
            for peer in self.running.values():
                if peer is not host and (news := peer.core.news()):
                    host.meet(peer)
                    host.core.on_news(peer.name, news)

    # ------------------------------------------------------------------ invariants

    def _watch(self, host: KeeperHost, effect: RingEffect) -> None:
        match effect:
            case ReportRing():
                self._check_adopted(host, effect.view.spec)
            case SendToPeer(message=RingAccept() as accept):
                self._proposed[accept.digest, accept.ballot] = RingSpec.from_wire(
                    accept.ring
                ).digest
            case SendToPeer(message=RingAccepted() as answer) if not answer.against:
                accepted = self._proposed[answer.digest, answer.ballot]
                self._accepters.setdefault(accepted, set()).add(host.name)
            case ReportInvalid():
                raise Broken("a keeper sends an invalid vote", effect.text)

    def _check_adopted(self, host: KeeperHost, ring: RingSpec) -> None:
        for boot, used in self._used[host.name]:
            if used.lineage != ring.lineage:
                raise Broken("a node changes its cluster", host.name)
            if boot == host.boot and used.epoch > ring.epoch:
                raise Broken("a node goes back to an earlier ring", host.name)
            if boot != host.boot and host.core.tracker.is_founder:
                raise Broken("a restarted node founds its cluster again", host.name)
        known = self._rings.get((ring.lineage, ring.epoch))
        if known is None:
            self._check_new(host, ring)
        elif known.digest != ring.digest:
            raise Broken("two rings have one epoch", ring.epoch)
        self._rings[ring.lineage, ring.epoch] = ring
        self._used[host.name].append((host.boot, ring))

    def _check_new(self, host: KeeperHost, ring: RingSpec) -> None:
        if ring.epoch == FIRST_EPOCH:
            for other in self._rings.values():
                if other.epoch == FIRST_EPOCH and any(
                    other.member(each.id) for each in ring.members
                ):
                    raise Broken("a node is in two first rings", host.name)
            return
        voters = {each.id for each in self._rings[ring.lineage, ring.epoch - 1].members}
        accepters = voters & {host.name, *self._accepters.get(ring.digest, ())}
        if 2 * len(accepters) <= len(voters):
            raise Broken("a minority decides a ring", sorted(accepters))

    def check(self) -> None:
        """Check that no confirmed keeper has an earlier ring than in an earlier boot."""
        for name, host in self.running.items():
            is_behind = any(ring.epoch > host.core.tracker.epoch for _, ring in self._used[name])
            if is_behind and host.core.consensus.confirmed:
                raise Broken("a restarted node confirms an outdated ring", name)

    def finish(self) -> None:
        """Check that all keepers of one cluster confirm the same ring once they are connected."""
        for name in list(self._crashed):
            self.world.step(("launch", name))
        self.world.play("meet 1234; wait 3100; meet 1234; wait 3100; meet 1234")
        cores = [host.core for host in self.running.values()]
        have_one_ring = len({core.tracker.digest for core in cores}) == 1
        are_confirmed = all(core.consensus.confirmed for core in cores)
        if self._is_one_cluster and not (have_one_ring and are_confirmed):
            raise Broken(
                "keepers do not agree after the troubles", [core.tracker.epoch for core in cores]
            )

    # ------------------------------------------------------------------ the search

    def move(self, rng: random.Random) -> Iterator[Step]:
        """Found a cluster, or change its ring, or restart a keeper."""
        if not self._options:
            yield from self._found(rng)
        for _ in range(rng.randint(1, 3)):
            yield from rng.choice((self._change, self._change, self._restart, self._outdate))(rng)
            if not rng.randrange(3):
                yield "wait", rng.choice(_WAITS_MS)
            if not rng.randrange(3):
                yield "meet", _some_digits(rng, rng.randint(2, len(NAMES)))

    def _found(self, rng: random.Random) -> Iterator[Step]:
        founders = rng.choice(("first", "2", "3", "3", "4"))
        yield "deploy", founders, rng.choice(("memory", "disks"))
        if founders == "first":
            yield "wait", "2100"
        else:
            for _ in range(rng.choice((0, 0, 3, 5))):
                yield "meet", _some_digits(rng, 2)
            yield from [("meet", _some_digits(rng, int(founders)))] * 2
        yield from [("meet", "1234")] * rng.choice((0, 2, 2, 2))

    def _change(self, rng: random.Random) -> Iterator[Step]:
        """Begin or end a ring change, while some links or the disk of its proposer are held."""
        name = rng.choice(NAMES)
        for peer in rng.sample(NAMES, rng.choice((0, 0, 1, 2, 3))):
            yield "hold", *rng.sample((name, peer), 2), rng.choice("012")
        if not rng.randrange(4):
            yield "isolate", rng.choice(NAMES)
        view = self.running[name].view if name in self.running else None
        if view is None or not view.is_changing:
            yield "propose", name, _some_digits(rng, rng.randint(1, len(NAMES)))
        elif rng.randrange(3):
            yield from (("synced", each) for each in NAMES)
        else:
            yield "propose", name, "cancel"

    def _restart(self, rng: random.Random) -> Iterator[Step]:
        name = rng.choice([*self._crashed, *NAMES])
        yield "crash", name
        if rng.randrange(5):
            yield "launch", name
            yield "meet", name[1] + _some_digits(rng, rng.randrange(len(NAMES)))

    def _outdate(self, rng: random.Random) -> Iterator[Step]:
        """Restart a keeper beside one that has missed its last ring."""
        name, behind = rng.sample(NAMES, 2)
        yield "isolate", behind
        yield "propose", name, _some_digits(rng, rng.randint(1, len(NAMES)))
        yield from (("crash", name), ("launch", name), ("meet", name[1] + behind[1]))

    def situations(self) -> Iterator[tuple[Hashable, int]]:
        """Name the states of the keepers. It is dangerous if rings differ while votes are open."""
        if not self._rings:
            return
        latest = max(epoch for _, epoch in self._rings)
        cores = [host.core for host in self.running.values()]
        behind = sum(core.tracker.epoch < latest for core in cores)
        unconfirmed = sum(not core.consensus.confirmed for core in cores)
        proposing = sum(core.consensus.proposal is not None for core in cores)
        accepting = sum(core.consensus.vote.ring is not None for core in cores)
        counts = behind, unconfirmed, proposing, accepting, len(self._crashed)
        yield ("keepers", *counts, self._is_one_cluster), sum(map(bool, counts))


def _some_digits(rng: random.Random, count: int) -> str:
    return "".join(sorted(name[1] for name in rng.sample(NAMES, count)))
