"""Comparisons of replicas, and the purging of tombstones and registers that they allow.

Users must notice neither, so the judge knows nothing of them. Steps stand in for the timers.
With a `memory_max` nodes purge early, except for the one whose number is `purges_late`.
"""

import itertools
import random
from collections.abc import Hashable, Iterable, Iterator
from math import inf
from typing import Final

from chaos._selftest.explore.calls import KEYS, PARTITION_OF, PARTITIONS, value_in
from chaos._selftest.explore.network import QueuedFrame, Signal
from chaos._selftest.explore.node import Extension, NodeHost
from chaos._selftest.explore.schedule import Step
from chaos._selftest.explore.world import World, WorldPart
from cluster.core.anti_entropy import digest_queries as queries
from cluster.core.anti_entropy.differences import PurgeAges
from cluster.core.anti_entropy.digest_queries import is_plausible
from cluster.core.anti_entropy.repair_session import RepairSession
from cluster.core.messages import digests
from cluster.core.messages.operations import Origin
from cluster.core.replicator.common.output import Effects
from cluster.core.replicator.digest_responder import DigestResponder
from cluster.core.replicator.purging.tombstone_gc import TombstoneGc
from cluster.core.storage.clock import LOWEST_BALLOT
from cluster.core.storage.purge_cutoffs import MESSAGE_LIFETIME_MS
from cluster.core.types import CoreError

AGE_MS: Final = MESSAGE_LIFETIME_MS + 2000
"""Enough time between two comparisons, although clocks differ."""

_SESSION_MS: Final = "2100"
"""Enough time for a repair session to end, and far less than a message lives."""

_WORK_MAX: Final = 10_000


class Purging(WorldPart):
    """Gives each node repair sessions and a `TombstoneGc`."""

    removes_records = True

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._owners: Final[dict[str, _Owner]] = {}
        self._ages = 0

    def started(self, node: NodeHost) -> None:
        """Add the anti-entropy of a new boot."""
        self._owners[node.name] = owner = _Owner(node, self._purges_early(node))
        node.extensions.append(owner)

    def _purges_early(self, node: NodeHost) -> bool:
        late = self.world.setup.options.get("purges_late")
        return bool(node.coordinator.settings.memory_max) and node.name != f"n{late}"

    def do_age(self) -> None:
        """Wait for longer than a message lives: frames that are under way are lost."""
        network = self.world.network
        network.parked.clear()
        network.held.clear()
        for link, frames in list(network.queues.items()):
            frames[:] = [each for each in frames if type(each.messages[0]) is Signal]
            if not frames:
                del network.queues[link]
        network.paused.clear()
        network.drain()
        network.do_wait(str(AGE_MS))
        self._ages += 1

    def do_compare(self, digits: str) -> None:
        """Let each of these nodes begin a repair session with each later one."""
        for first, second in itertools.combinations(digits, 2):
            if (node := self.world.awake("n" + first)) and (peer := node.links.get("n" + second)):
                self._owners[node.name].compare(peer)
                node.settle()

    def do_purge(self, digits: str) -> None:
        """Let these nodes purge and retire all that their comparisons allow."""
        for digit in digits:
            if node := self.world.awake("n" + digit):
                self._owners[node.name].gc.work(node.coordinator.time.wall_ms, _WORK_MAX)
                node.settle()

    def move(self, rng: random.Random) -> Iterator[Step]:
        """Draw an order of the owners of `x`, and a way in which they purge."""
        view, owners = self.world.view, self.world.owners_of("x")
        rng.shuffle(owners)
        if view.is_changing and rng.randrange(2):
            current = view.table.rows[PARTITION_OF["x"]]
            owners.sort(key=lambda name: name not in current)  # new owners last
            return self._miss_delete(rng, owners)
        if rng.randrange(4):
            return self._approach_purge(rng, owners)
        ways = (
            self._miss_delete(rng, owners),
            self._leave_and_return(owners),
            self._outrun_write(owners),
            self._outrun_copy(owners),
        )
        return rng.choice(ways)

    def _approach_purge(self, rng: random.Random, owners: list[str]) -> Iterator[Step]:
        """Delete `x` or get nearer to purging it, perhaps without one owner; then use the key."""
        first, last, digits = owners[0], owners[-1], _digits_of(owners)
        is_apart = not rng.randrange(3)
        if all(self._owners[name].gc.idle for name in owners):
            yield from [("set", first, "x", "A"), ("suspect", first, last)] * is_apart
            yield "delete", first, "x", "Q" if is_apart else rng.choice("QLL")
            yield from [("trust", first, last)] * is_apart
            if not is_apart and rng.randrange(2):  # so that all retire a register
                yield from [("age",), ("compare", digits)] * 2 + [("purge", digits)]
        for _ in range(rng.choice((1, 2, 2, 2))):
            yield ("age",)
            yield "compare", digits[:-1] if is_apart and rng.randrange(4) else digits
        yield "purge", digits[: rng.choice((1, 1, 2, None))]
        if rng.randrange(2):
            late = owners[rng.randint(1, 2) :]
            yield from [("hold", first, name) for name in late]
            yield "set", first, "x"
            yield from [("park", first, name) for name in late]
            if not rng.randrange(3):
                yield "kill", rng.choice(owners[:2])
        level = rng.choice("QL")
        for name, peer in ((first, last), (last, first))[: rng.choice((0, 1, 2, 2))]:
            yield from (("suspect", name, peer), ("get", name, "x", level), ("trust", name, peer))

    def _miss_delete(self, rng: random.Random, owners: list[str]) -> Iterator[Step]:
        """Let the last owner miss a delete. It refuses the repair, or is not compared at all."""
        first, last = owners[0], owners[-1]
        digits = _digits_of(rng.choice((owners, owners[:-1])))
        yield "set", first, "x", "A"
        yield from self._pulls()
        yield from _missed(first, last, ("delete", first, "x"), ("age",))
        yield "refuse", last, "FULL"
        yield from _proof(digits)
        yield "wait", _SESSION_MS
        yield "purge", digits
        yield "refuse", last
        if self.world.view.is_changing:
            yield "ring", first, "finish"

    def _leave_and_return(self, owners: list[str]) -> Iterator[Step]:
        """Delete and purge `x` while the last owner is out of the ring; then take it in again."""
        first, last = owners[0], owners[-1]
        members = _digits_of(each.id for each in self.world.view.members)
        others = _digits_of(name for name in self.world.names if name != last)
        yield "set", first, "x", "A"
        yield from self._change_ring(first, others)
        yield "delete", first, "x"
        yield ("age",)
        yield from _proof(others)
        yield "purge", others
        yield from self._change_ring(first, members)

    def _change_ring(self, driver: str, digits: str) -> Iterator[Step]:
        yield "ring", driver, digits
        yield from self._pulls()
        yield "ring", driver, "finish"

    def _pulls(self) -> list[Step]:
        return [("pull", name) for name, node in self.world.nodes.items() if node.is_lacking]

    def _outrun_write(self, owners: list[str]) -> Iterator[Step]:
        """Try to purge an expired value while the write before it is on its way to the last owner.

        It uses `z`, since that owner must have no record of the key.
        """
        first, last, digits = owners[0], owners[-1], _digits_of(owners)
        yield from _delayed(first, last, ("set", first, "z"))
        yield "ttl", "50"
        yield from _missed(first, last, ("set", first, "z"), ("wait", _SESSION_MS))
        yield "ttl", str(self.world.setup.ttl_ms)
        yield from _hasty_purge(digits)
        yield "unpark", first, last

    def _outrun_copy(self, owners: list[str]) -> Iterator[Step]:
        """Try to purge the register `z` and to write anew, while a copy of it is under way."""
        first, last, digits = owners[0], owners[-1], _digits_of(owners)
        yield from _missed(first, last, ("delete", first, "z", "L"), ("age",))
        yield from _proof(digits)
        yield from _delayed(first, last, ("repair", first, last, "z"))
        yield from _missed(first, last, ("purge", digits))  # so that the copy is not resent
        yield from _hasty_purge(digits)
        yield "hold", first, last
        yield "set", first, "z"
        yield "unpark", first, last
        yield "lose", first, last
        yield "incr", last, "z"

    def situations(self) -> Iterator[tuple[Hashable, int]]:
        """Name the replicas of `x`. It is dangerous if only some owners have purged it."""
        world, states, has_purged = self.world, [], False
        for name in world.view.rows[PARTITION_OF["x"]] if self._ages else ():
            if node := world.nodes.get(name):
                record, retired = node.record("x"), node.table.retired_registers.of(KEYS["x"])
                states.append(
                    (bool(record), not value_in(record), record > LOWEST_BALLOT, not retired)
                )
                has_purged |= bool(self._owners[name].gc.counters.tombstones_purged)
        if states:
            danger = 2 + 2 * has_purged + 2 * (len(set(states)) > 1)
            yield ("aged", has_purged, *sorted(states)), danger


def _digits_of(names: Iterable[str]) -> str:
    return "".join(name[1] for name in names)


def _missed(sender: str, receiver: str, *steps: Step) -> Iterator[Step]:
    """Play steps while the sender takes the receiver for unreachable."""
    yield "suspect", sender, receiver
    yield from steps
    yield "trust", sender, receiver


def _delayed(sender: str, receiver: str, step: Step) -> Iterator[Step]:
    """Play a step, and park the frames that it sends over one link."""
    yield "hold", sender, receiver
    yield step
    yield "park", sender, receiver


def _proof(digits: str) -> Iterator[Step]:
    """Compare twice, further apart than a message lives."""
    yield "compare", digits
    yield ("age",)
    yield "compare", digits


def _hasty_purge(digits: str) -> Iterator[Step]:
    """Compare twice within the life of a message, and purge what that allows."""
    for _ in range(2):
        yield "wait", _SESSION_MS
        yield "compare", digits
    yield "purge", digits


class _Owner(Extension):
    """Stands for the anti-entropy actor, and for the replicator's answers to it."""

    def __init__(self, node: NodeHost, purges_early: bool) -> None:
        self._node: Final = node
        coordinator = node.coordinator
        ttl_ms = 2 * node.dispatcher.replica.age_max_ms
        self._ages: Final = PurgeAges(ttl_ms, coordinator.clock.offset_max_ms, purges_early)
        self.gc: Final = TombstoneGc(
            node.name, node.table, coordinator.replicas.promises, tombstone_ttl_ms=ttl_ms,
            offset_ms=self._ages.offset_ms, is_current=coordinator.routes.is_current,
            purges_early=purges_early,
        )  # fmt: skip
        self._responder: Final = DigestResponder(
            node.name, node.boot, node.table, recovering=lambda: node.voting.incomplete,
            purges_early=purges_early,
        )  # fmt: skip
        self._sessions: Final[dict[str, RepairSession]] = {}
        node.handlers |= {
            digests.DigestRequest: self._on_question,
            digests.RecordsRequest: self._on_question,
            digests.DigestReply: self._on_answer,
            digests.RecordsReply: self._on_answer,
            digests.Compared: self._on_compared,
        }

    def adopted(self) -> None:
        self._responder.set_view(self._node.view)
        self.gc.set_view(self._node.view, self._node.coordinator.time.wall_ms)
        self._sessions.clear()

    def peer_changed(self, name: str) -> None:
        self._sessions.pop(name, None)

    def compare(self, peer: NodeHost) -> None:
        node = self._node
        if shared := self._responder.shared(peer.name):
            self._sessions[peer.name] = session = RepairSession(
                peer.name, peer.boot, queries.Geometry(shared, node.view.shift, node.view.digest),
                node.network.new_id, now=node.coordinator.time.now,
                wall_ms=node.coordinator.time.wall_ms,
                ages=self._ages,
            )  # fmt: skip
            self._carry_out(session, session.start())

    def tick(self) -> None:
        for session in list(self._sessions.values()):
            self._carry_out(session, session.tick(self._node.coordinator.time.now))

    def settled(self, effects: Effects | None) -> bool:
        self.gc.note_new_markers(self._node.coordinator.time.wall_ms)
        delivered = effects.delivered if effects else ()
        for done in delivered:
            for session in list(self._sessions.values()):
                reason = "failed" if done.failures else ""
                self._carry_out(session, session.on_pushed(done.request_id, 0, 0, reason))
        self.wake_at = min([inf] + [each.wake_at for each in self._sessions.values()])
        return bool(delivered)

    def _answer(self, peer: str, question: digests.Question, ring: int | None) -> digests.Answer:
        refused = self._responder.judge(peer, question, same_ring=ring == self._node.view.digest)
        self._node.table.digests.refresh(iter(range(PARTITIONS)), _WORK_MAX)
        return self._responder.answer(peer, question, refused)

    def _on_question(self, frame: QueuedFrame, question: digests.Question) -> None:
        peer = frame.sender.name
        self._node.tell(peer, self._answer(peer, question, frame.header.digest))

    def _on_answer(self, frame: QueuedFrame, answer: digests.Answer) -> None:
        if session := self._sessions.get(frame.sender.name):
            self._carry_out(session, session.on_peer(answer, self._node.coordinator.time.now))

    def _on_compared(self, frame: QueuedFrame, told: digests.Compared) -> None:
        peer, wall_ms = frame.sender, self._node.coordinator.time.wall_ms
        shared = frozenset(self._responder.shared(peer.name))
        if isinstance(peer, NodeHost) and is_plausible(told, shared, wall_ms, self._ages.offset_ms):
            self._note(peer.name, peer.boot, told)

    def _note(self, peer: str, boot: int, told: digests.Compared) -> None:
        wall_ms = self._node.coordinator.time.wall_ms
        self.gc.note_new_markers(wall_ms)
        found = min(told.at_ms, wall_ms), told.partitions, told.except_leaves
        self.gc.compared(
            peer, *found, wall_ms, boot, told.lacking_leaves, purges_early=told.purges_early
        )

    def _carry_out(self, session: RepairSession, actions: list[queries.Action]) -> None:
        node, peer, result = self._node, session.peer, session.result
        while actions and not session.has_ended:
            match actions.pop(0):
                case queries.AskPeer(request):
                    node.tell(peer, request)
                case queries.AskOwn(request):
                    actions += session.on_own(self._answer(peer, request, session.ring))
                case queries.PushThere(number, keys):
                    until = node.coordinator.time.now + 5
                    node.coordinator.pusher.deliver(number, peer, keys, None, Origin.REPAIR, until)
                case queries.MergeHere(number, keys, records):
                    try:
                        news = node.dispatcher.replica.merge_requested(keys, records)
                        actions += session.on_merged(number, news)
                    except CoreError as error:
                        session.end("refused", str(error))
        if session.has_ended:
            del self._sessions[peer]
        if result.compared and result.equal:
            leaves = result.except_leaves, result.lacking_leaves
            told = digests.Compared(
                result.at_ms, result.equal, *leaves, purges_early=result.purges_early
            )
            self._note(peer, session.boot, told)
            node.tell(peer, told)
