"""A model of one partition whose owners have journals, for docs/protocol/full-stop.md.

The decisions are made by the real `decide` and `LoadedReplicas`. A run is a list of steps, each the
name of a method of `Model` with its arguments. A step that is not possible does nothing, so a run
that breaks a promise can be shortened by leaving steps out.

Records are numbers that are never overwritten. Coordinators are owners. Ring changes, hints and
clocks are left out. Real boots are even, fences are odd.
"""

import enum
import functools
import itertools
import random
from collections.abc import Iterator, Sequence
from typing import Any, TypeAlias

import attrs

from cluster.core.journal.saved_state import SavedReplicas
from cluster.core.messages.replicas import DiskNews, DiskReport, ReplicaState
from cluster.core.owners.voting_replicas import sources_needed
from cluster.core.replicator.recovery.loaded_replicas import LoadedReplicas
from cluster.core.replicator.recovery.majority import (
    MayVote,
    MustWait,
    PresentOwner,
    decide,
    may_have_forgotten,
    superseded_by,
)
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.values import quorum

Step: TypeAlias = tuple[Any, ...]
Boots: TypeAlias = dict[str, int]
FIRST_BOOT = 2


class Faults(enum.Enum):
    """What may happen to the nodes; the network may always fail."""

    CRASHES = "any nodes crash"
    LOST_DISKS = "any nodes crash, and some come back with empty disks"
    MINORITY = "nodes crash or lose their disks, but a majority always votes"
    CLEAN = "nodes only stop cleanly"
    SYNCED = "any nodes crash, but they save before each answer"


class Bug(enum.Enum):
    """A rule that is left out."""

    NO_FENCE = enum.auto()
    UNSAVED_FENCE_COUNTS = enum.auto()
    NO_DISCARD = enum.auto()
    NO_HOLDING_BACK = enum.auto()
    EMPTY_REPLICAS_COUNT = enum.auto()
    MINORITY_FENCES = enum.auto()
    VOTE_BEFORE_SAVE = enum.auto()
    """A replica votes before the disk says which owners it supersedes."""
    RETURN_BEFORE_SAVE = enum.auto()
    """A replica that was superseded votes while its disk still says that it is."""
    UNSAVED_BOOT_COUNTS = enum.auto()
    """A voting replica gives pages before its node has saved the boot of the asking one."""
    PAGES_NOT_CHECKED = enum.auto()
    """A loaded replica votes although a page says that it is superseded."""
    PARTIAL_REPLICAS_KEPT = enum.auto()
    """A replica that is not whole is never discarded."""


class BrokenPromiseError(AssertionError):
    """The first word of the message names the promise."""


@attrs.frozen
class Disk:
    records: frozenset[int] = frozenset()
    replicas: SavedReplicas = attrs.field(factory=SavedReplicas)
    boots: Boots = attrs.field(factory=dict)
    fences: Boots = attrs.field(factory=dict)
    is_clean: bool = False


@attrs.frozen
class Page:
    boot: int
    records: frozenset[int]
    owner: PresentOwner
    boots: Boots
    fences: Boots


@attrs.define
class Operation:
    """A write, or a read. A read becomes a write of what it has found."""

    records: set[int]
    is_reading: bool = False
    expected: frozenset[int] = frozenset()
    """The writes that were acknowledged before it began."""
    missed: frozenset[int] = frozenset()
    """The writes that other reads had missed before it began."""
    answers: Boots = attrs.field(factory=dict)


@attrs.define
class Promise:
    """An acknowledged write, and which of the owners that acknowledged it still stand for it."""

    keepers: set[str]
    losses_before: int


class Node:
    """One boot of an owner."""

    def __init__(self, name: str, boot: int, disk: Disk, view: RingView) -> None:
        self.name, self.boot, self.disk = name, boot, attrs.evolve(disk, is_clean=False)
        self.records = set(disk.records)
        self.boots, self.fences = {**disk.boots, name: boot}, dict(disk.fences)
        self.replicas = LoadedReplicas(name, boot)
        self.replicas.enter_ring(view)
        self.replicas.load(disk.replicas, disk.replicas.doubt_ms or int(not disk.is_clean))
        self.replicas.loaded &= 1  # the other partitions are not played
        self.is_complete = self.votes = False
        self.heard_in: Boots = {}
        self.arriving: dict[str, Page] = {}
        self.pulled: dict[str, Page] = {}
        self.operation: Operation | None = None

    def latest(self, name: str) -> int:
        return max(self.boots.get(name, 0), self.fences.get(name, 0))

    def is_fenced(self, name: str) -> bool:
        return self.fences.get(name, 0) > self.boots.get(name, 0)

    def save(self) -> None:
        saved = self.replicas.saved()
        self.disk = Disk(frozenset(self.records), saved, dict(self.boots), dict(self.fences))
        self.votes = self.is_complete

    @property
    def is_saving(self) -> bool:
        return self.replicas.state_of(0).supersedes != tuple(self.disk.replicas.supersedes())


@functools.cache
def ring_of(owners: int) -> RingView:
    members = tuple(RingMember(name, f"{name}:7000") for name in "ABCDE"[:owners])
    return RingView(1, members, 256, owners)


class Model:
    """The owners of partition 0, their network, and what clients were told."""

    def __init__(self, owners: int, faults: Faults, bugs: Sequence[Bug] = ()) -> None:
        self.names, self.needed = "ABCDE"[:owners], quorum(owners)
        self.faults, self.bugs, self.view = faults, bugs, ring_of(owners)
        disk = Disk(boots=dict.fromkeys(self.names, FIRST_BOOT))
        self.nodes = {name: Node(name, FIRST_BOOT, disk, self.view) for name in self.names}
        for node in self.nodes.values():
            node.replicas.vote(0, ())
            node.is_complete = True
            node.save()
        self.up = dict(self.nodes)
        self.cut_links: set[tuple[str, str]] = set()
        self.write_ids = itertools.count(1)
        self.promises: dict[int, Promise] = {}
        self.missed: dict[int, set[str]] = {}
        """Acknowledged writes that a read has missed, with the owners that lost disks since."""
        self.losses = 0

    # ------------------------------------------------------------------ faults

    def crash(self, name: str) -> None:
        if name not in self.up:
            return
        voting = sum(each.votes for each in self.up.values() if each.name != name)
        if self.faults is Faults.MINORITY and voting < self.needed:
            return
        if self.faults is Faults.CLEAN:
            self.stop(name)
            return
        node = self.up.pop(name)
        if self.faults is Faults.SYNCED:
            node.disk = attrs.evolve(node.disk, is_clean=True)
        self._release(name, node.records - node.disk.records)

    def stop(self, name: str) -> None:
        if self.faults is Faults.MINORITY:
            self.crash(name)
        elif node := self.up.pop(name, None):
            node.save()
            node.disk = attrs.evolve(node.disk, is_clean=True)

    def lose_disk(self, name: str) -> None:
        if name in self.up or self.faults not in (Faults.LOST_DISKS, Faults.MINORITY):
            return
        self._release(name, set(self.promises))
        self.nodes[name].disk = Disk()
        for write, without_disk in list(self.missed.items()):
            without_disk.add(name)
            if len(without_disk) >= self.needed:
                del self.missed[write]  # no witness is left

    def start(self, name: str, later: int) -> None:
        if name not in self.up:
            old = self.nodes[name]
            boot = old.latest(name) // 2 * 2 + 2 * later
            self.up[name] = self.nodes[name] = Node(name, boot, old.disk, self.view)

    def split(self, side: str) -> None:
        pairs = itertools.permutations(self.names, 2)
        self.cut_links = {(a, b) for a, b in pairs if (a in side) != (b in side)}

    def cut(self, sender: str, receiver: str) -> None:
        self.cut_links.add((sender, receiver))

    def save(self, name: str) -> None:
        if name in self.up:
            self.up[name].save()

    def _release(self, name: str, writes: set[int]) -> None:
        for write in writes & self.promises.keys():
            self.promises[write].keepers.discard(name)

    # ------------------------------------------------------------------ messages

    def _carries(self, sender: str, receiver: str) -> bool:
        return (
            sender in self.up and receiver in self.up and (sender, receiver) not in self.cut_links
        )

    def _reaches(self, one: str, other: str) -> bool:
        return self._carries(one, other) and self._carries(other, one)

    def _learn(self, node: Node, boots: Boots, fences: Boots) -> bool:
        """Merge known boots. Returns False if the node has heard of its fence, and has stopped."""
        for known, told in (node.boots, boots), (node.fences, fences):
            for name, boot in told.items():
                known[name] = max(boot, known.get(name, 0))
        if node.is_fenced(node.name):
            self.stop(node.name)
            return False
        return True

    def _request(self, sender: str, receiver: str) -> bool:
        """Deliver a request, which names only the boot of its sender; False if it is ignored."""
        if not self._reaches(sender, receiver):
            return False
        boot, node = self.up[sender].boot, self.up[receiver]
        return self._learn(node, {sender: boot}, {}) and node.latest(sender) == boot

    # ------------------------------------------------------------------ clients

    def write(self, name: str) -> None:
        if name in self.up:
            self.up[name].operation = Operation({next(self.write_ids)})

    def read(self, name: str) -> None:
        if name in self.up:
            expected, missed = frozenset(self.promises), frozenset(self.missed)
            self.up[name].operation = Operation(set(), True, expected, missed)

    def ask(self, name: str, owner: str) -> None:
        """Let an owner answer the operation that a node coordinates."""
        node, asked = self.nodes[name], self.nodes[owner]
        if (operation := node.operation) is None or not self._request(name, owner):
            return
        if not operation.is_reading:
            asked.records |= operation.records
        if self.faults is Faults.SYNCED:
            asked.save()
        if not self._learn(node, asked.boots, asked.fences):
            return
        if asked.votes and node.latest(owner) == asked.boot:
            operation.answers[owner] = asked.boot
            if operation.is_reading:
                operation.records |= asked.records
        counted = {each for each, boot in operation.answers.items() if node.latest(each) == boot}
        if len(counted) < self.needed:
            return
        if operation.is_reading:
            self._check_read(operation)
            operation.is_reading, operation.answers = False, {}
            return
        node.operation = None
        for write in operation.records - self.promises.keys():
            keepers = {each for each in counted if self._holds(each, write)}
            losses = self.losses if keepers == counted and self._all_vote(counted) else 0
            self.promises[write] = Promise(keepers, losses)

    def _all_vote(self, names: set[str]) -> bool:
        return all(each in self.up and self.up[each].votes for each in names)

    def _holds(self, name: str, write: int) -> bool:
        return write in (self.up[name] if name in self.up else self.nodes[name].disk).records

    def _check_read(self, read: Operation) -> None:
        if back := read.records & read.missed & self.missed.keys():
            raise BrokenPromiseError(f"returned: {back} after a read had missed it")
        on_the_way = [each.operation.records for each in self.up.values() if each.operation]
        for write in read.expected - read.records:
            promise = self.promises[write]
            if promise.keepers or self.faults not in (Faults.CRASHES, Faults.LOST_DISKS):
                raise BrokenPromiseError(f"lost: {write}, kept by {sorted(promise.keepers)}")
            if self.losses == promise.losses_before:
                raise BrokenPromiseError(f"unreported: loss of {write}")
            if not any(write in records for records in on_the_way):
                self.missed.setdefault(write, set())

    def repair(self, sender: str, receiver: str) -> None:
        source, node = self.nodes[sender], self.nodes[receiver]
        if source.votes and node.votes and self._request(sender, receiver):
            node.records |= source.records

    # ------------------------------------------------------------------ recovery

    def announce(self, sender: str, receiver: str) -> None:
        source, node = self.nodes[sender], self.nodes[receiver]
        if not self._carries(sender, receiver) or not self._learn(
            node, source.boots, source.fences
        ):
            return
        if node.latest(sender) != source.boot:
            return
        saved = source.disk.replicas
        news = DiskNews(
            [(*pair, b"\1") for pair in saved.supersedes()],
            lacking=bytes([not saved.states]),
            is_saving=source.is_saving,
        )
        node.heard_in[sender] = source.boot
        node.replicas.hear(sender, news)
        if node.replicas.superseded and self._may_discard(node):
            self._discard(node)

    def _discard(self, node: Node) -> None:
        dropped, node.records = node.records, set()
        node.replicas.discard(1)
        node.pulled.clear()
        node.arriving.clear()
        for write in dropped & self.promises.keys():
            is_kept = any(self._holds(each, write) for each in self.names)
            if self.promises[write].keepers and not is_kept:
                raise BrokenPromiseError(f"discarded: the last replica of {write}")

    def _may_discard(self, node: Node) -> bool:
        is_kept = Bug.PARTIAL_REPLICAS_KEPT in self.bugs and not node.replicas.whole
        return not is_kept and Bug.NO_DISCARD not in self.bugs

    def wait(self, name: str) -> None:
        self.nodes[name].replicas.has_waited = True

    def _is_held_back(self, node: Node) -> bool:
        for name, boot in node.heard_in.items():
            if node.latest(name) > boot:
                node.replicas.forget_peer(name)
        return Bug.NO_HOLDING_BACK not in self.bugs and node.replicas.is_held_back(0)

    def _is_absent(self, node: Node, other: str) -> bool:
        return not self._reaches(node.name, other) or node.is_fenced(other)

    def _report(self, node: Node) -> PresentOwner:
        fences = node.fences if Bug.UNSAVED_FENCE_COUNTS in self.bugs else node.disk.fences
        absent = [
            (each, node.boots.get(each, 0), fences.get(each, 0))
            for each in self.names
            if self._is_absent(node, each)
        ]
        disk = DiskReport(node.replicas.doubt_ms, absent=absent)
        return PresentOwner(node.votes, node.replicas.state_of(0), disk)

    def pull(self, name: str, owner: str) -> None:
        """Let an owner make a page."""
        node, source = self.nodes[name], self.nodes[owner]
        if node.is_complete or not self._request(name, owner) or self._is_held_back(source):
            return
        if self.faults is Faults.SYNCED:
            source.save()
        has_to_save = source.replicas.loaded or Bug.UNSAVED_BOOT_COUNTS not in self.bugs
        if has_to_save and source.disk.boots != source.boots:
            return
        known = dict(source.boots), dict(source.fences)
        records = frozenset(source.records)
        node.arriving[owner] = Page(source.boot, records, self._report(source), *known)

    def merge(self, name: str, owner: str) -> None:
        node = self.nodes[name]
        page = node.arriving.pop(owner, None)
        if name not in self.up or page is None or node.is_complete:
            return
        if self._learn(node, page.boots, page.fences) and node.latest(owner) == page.boot:
            node.records |= page.records
            node.pulled[owner] = page

    def vote(self, name: str, later: int) -> None:
        """Give a replica its vote if it may have one, or fence the absent owners."""
        node = self.up.get(name)
        if node is None or node.is_complete:
            return
        pulled = {n: page.owner for n, page in node.pulled.items() if node.latest(n) == page.boot}
        fence = superseded_by(pulled.values()).get(name)
        is_checked = Bug.PAGES_NOT_CHECKED not in self.bugs and self._may_discard(node)
        if fence and is_checked and node.replicas.superseded_at(fence):
            return
        present = {**pulled, name: self._report(node)}
        absent = [each for each in self.names if each not in present]
        outcome: MayVote | MustWait
        if sum(each.votes for each in pulled.values()) >= sources_needed(len(self.names)):
            outcome = MayVote()
        elif not absent:
            outcome = MayVote(sum(map(may_have_forgotten, present.values())) >= self.needed)
        elif node.replicas.has_waited:
            outcome = self._decide(present, absent)
        else:
            return
        if isinstance(outcome, MustWait):
            self._fence(node, outcome, later)
            return
        self.losses += outcome.is_lossy
        for each, _ in outcome.supersedes:
            self._release(each, set(self.promises))
        supersedes = (*superseded_by(pulled.values()).items(), *outcome.supersedes)
        was_superseded = node.replicas.vote(0, supersedes)
        node.is_complete = True
        node.votes = (Bug.VOTE_BEFORE_SAVE in self.bugs or not node.is_saving) and (
            Bug.RETURN_BEFORE_SAVE in self.bugs or not was_superseded
        )

    def _fence(self, node: Node, outcome: MustWait, later: int) -> None:
        for each, boot in outcome.to_fence:
            if self.faults not in (Faults.CRASHES, Faults.LOST_DISKS):
                raise BrokenPromiseError(f"fenced: {each} without need")
            if node.fences.get(each, 0) < boot:
                node.fences[each] = boot + 2 * later - 1

    def _decide(self, present: dict[str, PresentOwner], absent: list[str]) -> MayVote | MustWait:
        """Call `decide`; a planted bug changes what it is told, or its result."""
        for name, each in present.items():
            if Bug.EMPTY_REPLICAS_COUNT in self.bugs:
                whole = ReplicaState(each.replica.voted_in, True, each.replica.supersedes)
                present[name] = attrs.evolve(each, replica=whole)
            if Bug.MINORITY_FENCES in self.bugs and each.votes:
                present[name] = PresentOwner(
                    False, each.replica, attrs.evolve(each.disk, doubt_ms=0)
                )
        outcome = decide(present, absent)
        if Bug.NO_FENCE in self.bugs and isinstance(outcome, MustWait) and outcome.to_fence:
            return MayVote(True, tuple((each, boot + 1) for each, boot in outcome.to_fence))
        return outcome

    def settle(self, side: str) -> None:
        """Cut the power, and check that these owners get their votes without the others."""
        if self.faults in (Faults.LOST_DISKS, Faults.MINORITY):
            return
        for name in self.names:
            self.crash(name)
        disks = [self.nodes[name].disk.replicas for name in side]
        covered = {name for disk in disks for name, _ in disk.supersedes()}
        for name, disk in zip(side, disks, strict=True):
            if not disk.states[0][0].is_whole and name not in covered:
                return  # it has discarded its replica on the word of an owner that stays away
        self.split(side)
        for _ in range(12):
            self.play(("start", name, 1) for name in side)
            self.play(recovery(side))
            if self._all_vote(set(side)):
                return
        raise BrokenPromiseError(f"stuck: {side} do not vote")

    def play(self, steps: Any) -> None:
        for method, *arguments in steps:
            getattr(self, method)(*arguments)


def recovery(side: Sequence[str], later: int = 1) -> Iterator[Step]:
    """One round in which these owners do all that recovery asks of them."""
    for pair in itertools.permutations(side, 2):
        yield "announce", *pair
    for name in side:
        yield "wait", name
    for name in side:
        yield "save", name
    for name in side:
        for owner in side:
            if owner != name:
                yield "pull", name, owner
                yield "merge", name, owner
        yield "vote", name, later


class Script:
    """Makes a run of episodes, in which some steps come late and some are missing."""

    def __init__(self, owners: int, seed: int) -> None:
        self.rng, self.names, self.needed = random.Random(seed), "ABCDE"[:owners], quorum(owners)
        self.dropped = self.rng.choice((0, 0.03, 0.15))
        self.delayed = self.rng.choice((0, 0.03, 0.2))
        self.timed: list[tuple[float, Step]] = []

    def some(self, least: int) -> list[str]:
        rng = self.rng
        return rng.sample(self.names, rng.choice((least, rng.randint(least, len(self.names)))))

    def add(self, *steps: Step) -> None:
        for step in steps:
            if self.rng.random() >= self.dropped:
                is_late = self.rng.random() < self.delayed
                delay = self.rng.expovariate(0.1 / len(self.names)) if is_late else 0
                self.timed.append((len(self.timed) + delay, step))

    def serve(self, kind: str, asked: Sequence[str]) -> None:
        name = self.rng.choice(asked[: self.needed])
        self.add((kind, name), *(("ask", name, n) for n in (*asked, *asked)))

    def episode(self) -> None:
        """Add a write, a power cut, and reads at one or more majorities."""
        rng, names, add = self.rng, self.names, self.add
        side = self.some(self.needed)
        away = [name for name in names if name not in side]
        self.serve("write", away + side)
        add(*(("save", n) for n in names if rng.random() < (0.2 if n in side else 0.8)))
        for name in rng.choice((names, names, side, self.some(1))):
            add((rng.choice(("crash", "crash", "crash", "stop")), name))
            if rng.random() < 0.1:
                add(("lose_disk", name))
        if rng.random() < 0.2:
            add(*(("start", n, 3) for n in away))
            add(*(("announce", n, other) for n in side for other in away))
        for _ in range(rng.choice((1, 1, 2, 3))):
            self.recover(side)
            self.serve("read", rng.sample(side, len(side)))
            side = self.some(self.needed)

    def recover(self, side: list[str]) -> None:
        rng, names, add = self.rng, self.names, self.add
        add(("split", rng.choice(("", "".join(side), "".join(side)))))
        add(*(("start", n, rng.randint(1, 3)) for n in names if n in side or rng.random() < 0.2))
        if rng.random() < 0.3:
            add(("cut", *rng.sample(names, 2)))
        for _ in range(rng.choice((1, 2, 3, 4, 4))):
            add(*recovery(rng.sample(side, len(side)), rng.randint(1, 3)))
            if rng.random() < 0.3:
                add((rng.choice(("cut", "repair", "announce")), *rng.sample(names, 2)))
            if rng.random() < 0.1:
                add(("start", rng.choice(names), 3), ("announce", *rng.sample(names, 2)))


def random_run(owners: int, seed: int) -> list[Step]:
    """Make a run of a few episodes. It ends with the check that a majority gets its votes."""
    script = Script(owners, seed)
    for _ in range(script.rng.randint(2, 5)):
        script.episode()
    steps = [step for _, step in sorted(script.timed, key=lambda each: each[0])]
    return [*steps, ("settle", "".join(script.some(script.needed)))]


def broken_by(steps: Sequence[Step], owners: int, faults: Faults, bugs: Sequence[Bug] = ()) -> str:
    """Return the name of the promise that a run breaks; empty: none."""
    try:
        Model(owners, faults, bugs).play(steps)
    except BrokenPromiseError as error:
        return str(error).partition(":")[0]
    return ""


def shortened(
    steps: list[Step], owners: int, faults: Faults, bugs: Sequence[Bug] = ()
) -> list[Step]:
    """Leave out steps as long as the run breaks the same promise."""
    promise = broken_by(steps, owners, faults, bugs)
    for size in 64, 16, 4, 2, 1, 2, 1, 1:
        for at in reversed(range(0, len(steps), size)):
            shorter = steps[:at] + steps[at + size :]
            if broken_by(shorter, owners, faults, bugs) == promise:
                steps = shorter
    return steps
