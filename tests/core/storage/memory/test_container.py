"""A node without a limit of its own follows what the system has left for it."""

import random

import pytest

from cluster.core.messages.operations import Origin
from cluster.core.storage import record as rec
from cluster.core.storage.clock import stamp
from cluster.core.storage.memory.container import ContainerLimit, is_filling_up
from cluster.core.storage.memory.sizing import Spare
from cluster.core.storage.table import RecordTable

SIZE = 1_000_000
RESERVE = 100_000


class Process:
    """A table whose allocator gives nothing back. New records use old gaps if they `fit`."""

    def __init__(self, seed):
        self.rng, self.table, self.keys = random.Random(seed), RecordTable(256), []
        self.resident = self.gaps = self.clock = 0
        self.limit = ContainerLimit(self.table, self.spare())

    def spare(self):
        return Spare("the container's limit", SIZE, SIZE - self.resident, RESERVE)

    def apply(self, key, make):
        """Write the record that `make` gives for a stamp. Returns the growth; None if refused."""
        self.clock += 1
        record = make(stamp(self.clock, 1))
        if not self.limit.has_room_for([key], [record], Origin.CLIENT):
            return None
        before = self.table.held_bytes
        self.table.apply(key, record)
        return self.table.held_bytes - before

    def fill(self, *, fit):
        """Write until a write is refused just after a measurement; returns the bytes."""
        written = 0
        while True:
            self.limit.follow(self.spare())
            for writes_since_measurement in range(self.rng.randrange(1, 100)):
                key, body = b"%d" % self.clock, b"\x01" + bytes(self.rng.randrange(2000, 4000))
                grown = self.apply(key, lambda at, body=body: rec.make(at, body))
                if grown is None and not writes_since_measurement:
                    return written
                if grown is not None:
                    reused = min(self.gaps, grown) if fit else 0
                    self.gaps -= reused
                    self.resident += (grown - reused) * 5 // 4  # a quarter more than records count
                    self.keys.append(key)
                    written += grown
                assert self.resident < SIZE

    def delete(self, count):
        for _ in range(count):
            self.gaps -= self.apply(self.keys.pop(), rec.tombstone)


@pytest.mark.parametrize("seed", range(5))
def test_writes_stop_at_the_reserve_and_go_on_after_deletes(seed):
    process = Process(seed)
    assert not is_filling_up(process.spare(), 0)
    process.fill(fit=True)
    assert 0 <= process.spare().above_reserve < 7000
    assert is_filling_up(process.spare(), process.table.held_bytes)
    assert "--eviction" in process.limit.why_full()
    process.resident += RESERVE // 2  # the buffers of clients
    process.delete(100)
    freed = process.gaps
    assert freed - 5000 < process.fill(fit=True) < freed + 5000


@pytest.mark.parametrize("seed", range(5))
def test_records_that_do_not_fit_the_gaps_never_take_all_memory(seed):
    process = Process(seed)
    process.fill(fit=True)
    process.delete(200)
    assert process.fill(fit=False) < RESERVE
    process.delete(10)
    process.resident -= 3 * RESERVE  # the allocator gives memory back
    assert process.fill(fit=False) > RESERVE
