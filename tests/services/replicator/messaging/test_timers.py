"""When the replicator schedules the coordinator's tick and expiry sweeps."""

from types import SimpleNamespace

from cluster.services.replicator.messaging.timers import EXPIRE_INTERVAL_S, ReplicatorTimers


class World:
    """Acts as the actor context and the record table for the timers."""

    def __init__(self, *, expiring):
        self.expiring = expiring
        self.waits = []
        self.due = {}
        time = SimpleNamespace(now=0.0, wall_ms=0)
        replicas = SimpleNamespace(table=self)
        self.coordinator = SimpleNamespace(time=time, replicas=replicas, wake_at=None)
        self.clock = SimpleNamespace(is_trusted=False)
        node = SimpleNamespace(environment=SimpleNamespace(buggify=lambda _: False))
        memory = SimpleNamespace(evictor=None, expired=lambda _: None)
        self.timers = ReplicatorTimers(node, self.coordinator, memory, None, self.clock)

    def set_timer(self, name, wait_s, message):
        self.waits.append(wait_s)
        self.due[name] = message

    def now(self):
        return 0.0

    def sweep(self):
        del self.due["_Expire"]
        self.timers.sweep_expired(self)
        self.timers.arm(self)

    def expire(self, _wall_ms, _limit):
        self.expiring -= 1
        return 1

    def next_sweep_ms(self):
        return 0 if self.expiring else None


def test_a_tick_is_only_moved_to_an_earlier_time():
    world = World(expiring=0)
    for wanted in (None, 2.0, 3.0, 1.0):
        world.coordinator.wake_at = wanted
        world.timers.arm(world)
    assert world.waits == [2.0, 1.0]


def test_sweeps_wait_for_a_trusted_clock_and_end_with_the_last_value():
    world = World(expiring=2)
    world.timers.arm(world)
    world.sweep()
    assert world.expiring == 2
    world.clock.is_trusted = True
    world.sweep()
    world.sweep()
    assert world.waits == [EXPIRE_INTERVAL_S, EXPIRE_INTERVAL_S, 0.0]
    assert not world.due
