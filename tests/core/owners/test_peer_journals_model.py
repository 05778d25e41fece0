"""A model of journal positions, under repeated restores, crash loops and arbitrary clocks.

One owner takes snapshots of its disk, and restarts from any of them. The other one, the witness,
purges. Verdicts and floors come from the product. The model checks that

* an accepted journal has no value whose tombstone was purged;
* the journal that the owner has used last is current;
* no journal is outdated as long as nothing was purged.
"""

import random

import attrs
import pytest

from cluster.core.owners.known_boots import KnownBoots, saved_rows
from cluster.core.owners.peer_journals import (
    JournalClaim,
    JournalPosition,
    JournalVerdict,
    floor_for,
)

OWNER = "n3"
STEPS = 400


@attrs.frozen
class Disk:
    values: frozenset
    position: JournalPosition
    boots: tuple


class Model:
    def __init__(self, seed, bug):
        self.rng, self.bug = random.Random(seed), bug
        self.witness = KnownBoots()
        self.live, self.purged = set(range(50)), set()
        self.tombstones = {}
        """By key: what the owner reported in the first comparison that found it, or None."""
        self.last_report = None
        self.boot, self.flushes = 1, 1
        self.memory = set(self.live)
        self.disk = Disk(frozenset(self.live), JournalPosition(1, 1), (1,))
        self.snapshots = [self.disk]
        self.flushing = None
        self.is_connected = self.is_reconciled = True
        self.is_restored = False
        self.witness.note(OWNER, self.boot)

    def delete(self):
        if self.live:
            key = self.live.pop()
            self.tombstones[key] = None
            if self.is_connected:
                self.memory.discard(key)

    def flush(self):
        """Begin a flush, or complete the one in progress."""
        if self.flushing is None:
            is_numbered = self.is_reconciled or self.bug == "numbers flushes before it has pulled"
            self.flushing = frozenset(self.memory), is_numbered
            return
        (values, is_numbered), self.flushing = self.flushing, None
        self.flushes += is_numbered
        position = JournalPosition(self.boot, self.flushes) if self.flushes else self.disk.position
        self.disk = Disk(values, position, tuple(sorted({*self.disk.boots, self.boot})))

    def snapshot(self):
        self.snapshots.append(self.disk)

    def crash(self, above=0):
        clock = self.rng.randrange(60_000)
        self.boot = max(clock, above + 1, self.disk.boots[-1] + 1)
        self.memory, self.flushes, self.flushing = set(self.disk.values), 0, None
        self.is_connected = self.is_reconciled = False

    def crash_loop(self):
        for _ in range(10):
            self.crash()
            self.connect()

    def restore(self):
        self.disk, self.is_restored = self.rng.choice(self.snapshots[-8:]), True
        self.crash()

    def connect(self):
        if self.is_connected:
            return
        if self.boot <= self.witness.latest(OWNER) and self.bug != "boot ids follow the clock":
            self.crash(above=self.witness.latest(OWNER))
        ends_ms = {boot: self.rng.randrange(1 << 42) for boot in self.disk.boots}
        claim = JournalClaim(ends_ms, self.disk.position)
        verdict = self.witness.journals.judge(OWNER, self.boot, claim)
        assert self.is_restored or verdict is JournalVerdict.CURRENT, "refused"
        if verdict is JournalVerdict.OUTDATED:
            assert self.purged, "refused"
            self.disk = Disk(frozenset(), JournalPosition(self.boot + 1, 1), (self.boot + 1,))
            self.crash()
        self.is_connected = True
        self.witness.note(OWNER, self.boot)

    def pull(self):
        if self.is_connected:
            assert self.memory.isdisjoint(self.purged), "resurrected"
            self.memory, self.is_reconciled = set(self.live), True

    def compare(self):
        if self.is_reconciled:
            self.last_report = report = JournalPosition(self.boot, self.flushes)
            self.tombstones = {key: first or report for key, first in self.tombstones.items()}
            if self.flushes:
                self.witness.journals.note_reached(OWNER, report)
                self.is_restored = False

    def purge(self):
        for key, first in list(self.tombstones.items()):
            floor = first and floor_for(first, self.last_report)
            if not floor:
                continue
            if floor.boot < self.witness.latest(OWNER) and self.bug != "a proof outlives a restart":
                continue
            if self.bug == "ignores the flush in progress":
                floor = JournalPosition(floor.boot, floor.flushes - 1)
            self.witness.journals.note_floor(OWNER, floor)
            self.purged.add(key)
            del self.tombstones[key]

    def restart_witness(self):
        before, self.witness = self.witness, KnownBoots()
        rows = before.as_rows()
        if self.bug != "floors are not saved":
            rows = saved_rows(rows, before.journals.as_rows())
        self.witness.restore(rows)
        self.tombstones = dict.fromkeys(self.tombstones)


WEIGHTS = {
    Model.delete: 4, Model.flush: 16, Model.snapshot: 4, Model.crash: 1, Model.crash_loop: 0.2,
    Model.restore: 1.5, Model.connect: 5, Model.pull: 5, Model.compare: 8, Model.purge: 3,
    Model.restart_witness: 0.5,
}  # fmt: skip


def purged_in(seeds, bug=""):
    """Run the model with each seed, and return the number of purged tombstones."""
    purged = 0
    for seed in seeds:
        model = Model(seed, bug)
        for step in model.rng.choices(list(WEIGHTS), list(WEIGHTS.values()), k=STEPS):
            step(model)
        purged += len(model.purged)
    return purged


@pytest.mark.parametrize("seeds", [100, pytest.param(20_000, marks=pytest.mark.nightly)])
def test_no_purged_key_returns_and_no_current_journal_is_refused(seeds):
    assert purged_in(range(seeds)) > 10 * seeds


@pytest.mark.parametrize(
    "bug",
    [
        "numbers flushes before it has pulled",
        "boot ids follow the clock",
        "a proof outlives a restart",
        "ignores the flush in progress",
        "floors are not saved",
    ],
)
def test_the_model_finds_a_planted_bug(bug):
    with pytest.raises(AssertionError, match=r"^resurrected"):
        purged_in(range(1000), bug)
