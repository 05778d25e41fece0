"""A partition whose owners change (`moving_world`) keeps all guarantees, but not if a rule is left
out.

Each rule has a written schedule that needs it. A search shows that random schedules need most, too.

`without` names the rule that is left out; empty: none. `world.apart` is one side of a network
split. A write is known by its stamp, and 0 stands for no record.
"""

import attrs
import pytest

from cluster.core.owners import local_replicas, voting_replicas
from cluster.core.owners.voting_replicas import VotingReplicas, VotingRule, sources_needed
from tests.core.owners.moving_world import (
    LIFE,
    TTL,
    Node,
    Operation,
    Ring,
    ViolationError,
    World,
    play,
)

FOUNDED = Ring(1, 1, ("a", "b", "c"))


@pytest.mark.nightly
@pytest.mark.slow
@pytest.mark.parametrize(
    "seeds", [range(200), pytest.param(range(200, 2_500), marks=pytest.mark.swarm)]
)
def test_with_all_rules_no_promise_is_broken(seeds):
    found = {seed: play(seed, restarts=bool(seed % 2)) for seed in seeds}
    assert {seed: violated for seed, violated in found.items() if violated} == {}


def keep_everything(node, view, _, old):
    """A node that held a replica of the partition keeps it, whatever happened in between."""
    new = local_replicas.begin(node, view)
    kept = old.held & new.held
    return attrs.evolve(new, recovering=new.recovering & ~kept), old.held & ~new.held


def trust_common_owners(node, view):
    """A node that owns the partition in both tables counts as complete."""
    replicas = begin(node, view)
    return attrs.evolve(replicas, unpulled=replicas.unpulled & ~replicas.current)


def sync_from_some(self, partition, owners, valid):
    """Finish after pulling from as few voting owners as a restarted node needs."""
    replicas = self._replicas
    votes = sum(not each.recovering for each in valid.values())
    if votes + (replicas.current & ~replicas.recovering) < sources_needed(owners):
        return None
    self._set(attrs.evolve(replicas, unpulled=0))
    return VotingRule.QUORUM


begin = local_replicas.begin
PLANTED = {
    "a replica belongs to a table": [(voting_replicas, "carry_over", keep_everything)],
    "owners in both tables sync": [
        (local_replicas, "begin", trust_common_owners),
        (voting_replicas, "begin", trust_common_owners),
    ],
    "every owner is pulled from": [(VotingReplicas, "_sync", sync_from_some)],
}


def plant(without, monkeypatch):
    for where, name, planted in PLANTED.get(without, ()):
        monkeypatch.setattr(where, name, planted)


@pytest.mark.nightly
@pytest.mark.parametrize("without", ["own epoch only", "both tables", *PLANTED, "confirm"])
def test_without_a_rule_a_promise_is_broken(without, monkeypatch):
    plant(without, monkeypatch)
    seed = next(n for n in range(100_000) if "was done" in play(n, without, restarts=bool(n % 2)))
    monkeypatch.undo()
    assert play(seed, restarts=bool(seed % 2)) == ""


class Schedule:
    """A fixed schedule: messages arrive at once, except at nodes that are cut off."""

    def __init__(self, without, first=FOUNDED.current):
        self.world = World(0, without, restarts=False, first=first)
        self.world.lost = 0.0

    def decide(self, ring, *names):
        """Decide the next ring, and let these nodes adopt it."""
        self.world.rings.append(ring)
        self.world.reports = {}
        for name in names:
            self.world.adopt(self.world.nodes[name], ring, confirmed=True)

    def operate(self, number, ring, stamp=0, *, one=False):
        """Let a coordinator write by this ring, or read if no stamp is given."""
        coordinator = self.world.coordinators[number]
        coordinator.ring = ring
        reads, done = not stamp, self.world.done
        coordinator.operation = Operation(stamp, done, reads=reads, one=one, ring=ring)
        self.ask_again(number)

    def ask_again(self, number):
        """Let a coordinator resend to the owners that have not answered."""
        coordinator = self.world.coordinators[number]
        self.world.ask(coordinator, coordinator.operation)
        self.world.arrive()

    def restart(self, name):
        """Restart a node with empty memory."""
        world = self.world
        world.nodes[name] = Node(name, world.nodes[name].boot + 1)
        world.adopt(world.nodes[name], world.last, confirmed=True)

    def pull(self, name, *sources):
        """Let a node pull the replicas of these owners."""
        world, node = self.world, self.world.nodes[name]
        for source in sources:
            world.on_pull(name, node.boot, node.ring, source)
        world.arrive()

    def outcome(self):
        """Let the world come to its end, and read. Return the violation; empty: there is none."""
        try:
            self.world.end()
            self.operate(0, self.world.last)
        except ViolationError as violation:
            return str(violation)
        return ""


TO_D = Ring(2, 1, FOUNDED.current, ("d",))


def a_write_misses_the_new_owner(without, ring):
    """The coordinator writes by `ring`, or by the first ring if that is None."""
    schedule = Schedule(without)
    schedule.decide(TO_D, *"abcd")
    schedule.pull("d", *"abc")
    schedule.world.apart = {"d"}
    schedule.operate(0, ring or schedule.world.rings[0], stamp=200)
    schedule.world.decide()
    return schedule.outcome()


def the_remaining_owner_has_missed_a_write(without):
    schedule = Schedule(without)
    schedule.world.apart = {"c"}
    schedule.operate(0, schedule.world.last, stamp=200)
    schedule.decide(Ring(2, 1, FOUNDED.current, ("c",)), *"abc")
    schedule.world.decide()
    return schedule.outcome()


def the_last_source_alone_has_a_write(without):
    schedule = Schedule(without)
    schedule.world.apart = {"a", "b"}
    schedule.operate(0, schedule.world.last, stamp=200, one=True)
    schedule.world.apart = set()
    schedule.decide(TO_D, *"abcd")
    schedule.pull("d", "a", "b")
    schedule.world.decide()
    return schedule.outcome()


def a_restarted_owner_hears_old_rings_first(without):
    """It was the only owner once, so by the first ring it has no replica to pull."""
    schedule = Schedule(without, "a")
    world = schedule.world
    schedule.decide(Ring(2, 1, ("a",), FOUNDED.current), *"abc")
    world.end()
    world.apart = {"c"}
    schedule.operate(0, world.last, stamp=200)
    world.nodes["a"] = Node("a", 2)
    for ring in world.rings:
        world.adopt(world.nodes["a"], ring, confirmed=ring is world.last)
    world.apart = {"b"}
    try:
        schedule.operate(1, world.last)
    except ViolationError as violation:
        return str(violation)
    return schedule.outcome()


SCHEDULES = {
    "own epoch only": lambda without: a_write_misses_the_new_owner(without, None),
    "both tables": lambda without: a_write_misses_the_new_owner(without, TO_D),
    "a replica belongs to a table": a_restarted_owner_hears_old_rings_first,
    "owners in both tables sync": the_remaining_owner_has_missed_a_write,
    "every owner is pulled from": the_last_source_alone_has_a_write,
    "confirm": a_restarted_owner_hears_old_rings_first,
}


@pytest.mark.parametrize("without", SCHEDULES)
def test_a_written_schedule_loses_a_write_without_its_rule(without, monkeypatch):
    assert SCHEDULES[without]("") == ""
    plant(without, monkeypatch)
    assert SCHEDULES[without](without) == "read 0, though 200 was done"


@pytest.mark.parametrize(("without", "broken"), [("", False), ("gate", True)])
def test_a_new_owner_takes_no_write_before_it_has_heard_an_older_one(without, broken):
    """Otherwise it stores a write that is older than a delete, which the other owners purge
    meanwhile.
    """
    schedule = Schedule(without)
    world = schedule.world
    world.now = 100
    world.apart = {"d", world.coordinators[0]}
    changing = Ring(2, 1, FOUNDED.current, ("a", "b", "d"))
    schedule.decide(changing, "d")
    schedule.operate(0, changing, stamp=200)
    world.now = 101
    schedule.operate(1, world.rings[0], stamp=203)
    world.deletes.add(203)
    assert world.done == 203
    for world.now in (101 + TTL + 1, 101 + TTL + 2 * LIFE):
        for one, two in ("ab", "bc", "ca"):
            world.compare_with(world.nodes[one], world.nodes[two], world.rings[0])
    assert [world.nodes[each].held for each in "abc"] == [0, 0, 0], "it is forgotten"
    assert bool(schedule.outcome()) is broken


@pytest.mark.parametrize(("without", "broken"), [("", False), ("pulls of this epoch", True)])
def test_a_pull_for_a_cancelled_change_does_not_count_for_the_next(without, broken):
    schedule = Schedule(without)
    world = schedule.world
    world.now = 100
    schedule.decide(Ring(2, 1, FOUNDED.current, ("d",)), *"abcd")
    schedule.pull("d", "a", "b", "c")
    cancelled = Ring(3, 1, FOUNDED.current)
    schedule.decide(cancelled, *"abcd")
    world.apart = {"a"}
    schedule.operate(0, cancelled, stamp=200)
    assert world.done == 200
    assert world.nodes["a"].held == 0
    world.apart = set()
    schedule.decide(Ring(4, 1, FOUNDED.current, ("d",)), *"abcd")
    schedule.pull("d", "a")
    assert bool(world.nodes["d"].voting.unsynced) is not broken
    world.decide()
    assert bool(schedule.outcome()) is broken


@pytest.mark.parametrize(("without", "broken"), [("", False), ("pulls carry boots", True)])
def test_a_recovering_owner_learns_of_earlier_restarts_from_its_sources(without, broken):
    """With five owners it need not ask the restarted one, whose old ack would otherwise count."""
    schedule = Schedule(without, "abcde")
    world, ring = schedule.world, schedule.world.last
    world.now = 100
    writer, reader = world.coordinators
    world.apart = {writer, "a"}
    schedule.operate(0, ring, stamp=200)
    world.apart = set()
    for name, sources in (("a", "bcd"), ("b", "cde")):
        schedule.restart(name)
        schedule.pull(name, *sources)
        assert not world.nodes[name].voting.recovering_bits, "its replica counts"
    world.apart = {writer, "b", "e"}
    schedule.ask_again(0)
    assert [name for name in "abcde" if world.nodes[name].held] == ["b", "e"]
    assert bool(world.done) is broken
    world.apart = {reader, "a", "c", "d"}
    if broken:
        with pytest.raises(ViolationError, match="read 0, though 200 was done"):
            schedule.operate(1, ring)
    else:
        schedule.operate(1, ring)
