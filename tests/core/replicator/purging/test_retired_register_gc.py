"""All owners retire an expired register before one of them removes it."""

import pytest

from cluster.core.messages.operations import Origin
from cluster.core.storage import record as r
from cluster.core.storage.clock import ballot, stamp
from tests.core.replicator.purging.purge_world import NAMES, ReturnedError
from tests.core.replicator.purging.register_world import RegisterWorld, Rules


class Stage:
    """An expired register that `n3` has missed and the two other owners hold."""

    def __init__(self, **rules):
        self.world = world = RegisterWorld(1, Rules(**rules))
        self.key = world.keys[0]
        expiry_ms = world.wall_ms + 1_000
        self.over = r.expiry_marker(r.make(ballot(world.reading(), 1), b"\x01v", expiry_ms))
        world.registers[self.key].numbers[self.over[:16]] = world.count
        for name in NAMES[:2]:
            assert world.bring(name, self.key, self.over, Origin.REPAIR)
            world.owners[name].look(world.wall_ms)
        world.wall_ms += 2_000

    def held(self):
        return [self.world.owners[name].table.get(self.key) for name in NAMES]

    def given_up(self):
        tables = [self.world.owners[name].table for name in NAMES]
        return [table.retired_registers.of(self.key) == self.over[:16] for table in tables]

    def compare(self, after_ms):
        self.world.wall_ms += after_ms
        self.world.compare_all()

    def work(self, *names):
        self.world.wall_ms += 1
        for name in names or NAMES:
            self.world.owners[name].look(self.world.wall_ms)
            while self.world.owners[name].purge.work(self.world.wall_ms, 1):
                pass

    def prove(self):
        """Compare until all owners could remove it."""
        for after_ms in (0, 70_000):
            self.compare(after_ms)

    def write(self):
        """Send an ordinary write to all owners; return which of them accept it."""
        world, record = self.world, r.make(stamp(self.world.reading(), 1), b"\x01w")
        world.registers[self.key].numbers[record[:16]] = world.count
        taken = [world.bring(name, self.key, record, Origin.CLIENT) for name in NAMES]
        if sum(taken) > 1:
            world.answered(self.key, record)
        return taken


def test_it_is_given_up_by_one_after_the_other_and_then_forgotten():
    stage = Stage()
    stage.prove()
    stage.work("n1")
    assert stage.held() == [None, stage.over, None]
    assert stage.given_up() == [True, False, False]
    stage.compare(10_000)
    assert stage.held() == [None, stage.over, None], "nobody brings it back"
    stage.work()
    for _ in range(7):
        stage.compare(10_000)
        stage.work()
        assert (stage.held(), stage.given_up()) == ([None] * 3, [True, True, False])
    stage.compare(6_000)
    stage.work()
    assert stage.given_up() == [False] * 3
    assert all(owner.purge.idle for owner in stage.world.owners.values())
    assert stage.write() == [True] * 3


def test_until_then_a_majority_refuses_ordinary_writes():
    stage = Stage()
    assert stage.write() == [False, False, True]
    stage = Stage()
    stage.prove()
    stage.work("n1")
    assert stage.write() == [False, False, True]
    stage = Stage()
    stage.prove()
    stage.work()
    assert stage.write() == [False, False, True]


def test_it_waits_for_an_owner_that_is_away():
    stage = Stage()
    stage.prove()
    stage.work("n1")
    for _ in range(9):
        stage.compare(70_000)
        stage.work("n1")
    assert stage.given_up() == [True, False, False], "n2 still holds it"


def test_a_reader_cannot_bring_it_back():
    stage = Stage()
    stage.prove()
    stage.work("n1")
    for origin in (Origin.WRITE_BACK, Origin.REPAIR):
        assert stage.world.bring("n1", stage.key, stage.over, origin), "it is held, in a way"
    assert stage.held()[0] is None


def test_a_copy_that_came_late_to_who_never_had_it_is_found_by_the_second_comparison():
    stage = Stage()
    stage.prove()
    stage.work()
    stage.compare(1_000)
    stage.world.wall_ms += 59_000
    stage.world.bring("n3", stage.key, stage.over, Origin.REPAIR)
    for _ in range(6):
        stage.compare(10_000)
        stage.work()
    assert stage.given_up() == [True, True, False], "n3 holds it"
    assert stage.held() == [None, None, stage.over]
    for _ in range(20):
        stage.compare(10_000)
        stage.work()
    assert (stage.held(), stage.given_up()) == ([None] * 3, [False] * 3)


def test_a_restarted_owner_is_compared_again_before_registers_are_removed():
    stage = Stage()
    stage.prove()
    stage.work()
    stage.compare(1_000)
    world = stage.world
    world.rng.choice = lambda _: "n2"
    world.restart()
    assert stage.given_up() == [True, True, False], "it has recovered what was given up"
    del world.rng.choice
    for after_ms in (67_000, 1_000):
        stage.compare(after_ms)
        stage.work()
        assert stage.given_up()[:2] == [True, True]
    for after_ms in (67_000, 1_000):
        stage.compare(after_ms)
        stage.work()
    assert stage.given_up() == [False] * 3


def test_an_owner_of_an_older_release_does_not_say_who_lacks_it():
    stage = Stage()
    stage.prove()
    stage.work()
    purge = stage.world.owners["n1"].purge
    for _ in range(5):
        stage.world.wall_ms += 70_000
        for other in NAMES[1:]:
            purge.compared(other, stage.world.wall_ms, range(256), [], stage.world.wall_ms)
        stage.work("n1")
    assert stage.given_up()[0]


# --------------------------------------------------------------------------- the model


@pytest.mark.parametrize("seed", range(40))
def test_no_answered_write_is_lost_and_all_is_forgotten(seed):
    world = RegisterWorld(seed)
    world.run(300)
    world.settle()
    for owner in world.owners.values():
        statistics = owner.table.statistics()
        assert (statistics.records, owner.table.retired_registers.count) == (0, 0)
        assert owner.purge.idle


@pytest.mark.parametrize(
    ("rules", "first"),
    [(Rules(gives_up=False), 0), (Rules(bars=False), 130)],
    ids=["one by one", "lower ballots"],
)
def test_the_model_finds_what_is_left_out(rules, first):
    """The search starts at a seed that is close to a failing one."""
    for seed in range(first, first + 400):
        world = RegisterWorld(seed, rules)
        try:
            world.run(300)
        except ReturnedError:
            return
    pytest.fail("nothing was lost")


def test_without_a_second_wait_a_write_is_lost_to_a_copy_that_comes_late():
    def play(stage):
        """Bring `n3` a late copy, which a reader sent just before `n2` retired the register."""
        stage.prove()
        stage.work()
        for after_ms in (1_000, 1_000, 50_000):
            stage.compare(after_ms)
            stage.work()
        stage.world.bring("n3", stage.key, stage.over, Origin.REPAIR)
        taken = stage.write()
        stage.compare(1_000)
        stage.world.check()
        return taken

    assert play(Stage()) == [False] * 3
    with pytest.raises(ReturnedError):
        play(Stage(settles=False))
