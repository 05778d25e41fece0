"""The journal without a disk: after any crash, the table is as it was last saved."""

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from cluster.core.journal.replay import Moment, Replay
from cluster.core.journal.upkeep import Upkeep
from cluster.core.storage import record as r
from cluster.core.storage.clock import ballot, is_ballot, stamp
from cluster.core.storage.table import RecordTable
from cluster.core.storage.unsaved import Portion, Unsaved
from tests.core.journal.test_upkeep import go_on

PARTITIONS = 4
KEYS = [b"key %d" % number for number in range(10)]


def contents(table):
    """Return the records and the retired registers of a table, each by key."""
    held = {key: table.get(key) for key in KEYS if table.get(key) is not None}
    retired = {
        key: table.retired_registers.of(key) for key in KEYS if table.retired_registers.of(key)
    }
    return held, retired


def replayed(segments):
    """Load these segments as after a crash, and return the same pair as `contents`."""
    replay = Replay(PARTITIONS)
    for number in sorted(segments):
        for moment, portion in segments[number]:
            replay.apply(moment, portion)
    table = RecordTable(PARTITIONS)
    assert list(replay.restore_into(table)) == []
    return {key: table.get(key) for key in KEYS if table.get(key)}, replay.retired


class Journalled(RuleBasedStateMachine):
    """A table that changes while it is saved, compared with the table at the last saved flush."""

    def __init__(self):
        super().__init__()
        self.table = RecordTable(PARTITIONS)
        self.table.unsaved = Unsaved(PARTITIONS)
        self.upkeep = Upkeep({})
        self.segments = {1: []}
        self.upkeep.sizes[1] = 0
        self.obsolete = []
        self.is_torn = False
        self.expected = ({}, {})
        self.hlc = 0

    @rule(
        key=st.sampled_from(KEYS),
        kind=st.sampled_from(["value", "delete", "register", "deleted register"]),
    )
    def write(self, key, kind):
        self.hlc += 1
        made = {
            "value": r.make(stamp(self.hlc, 1), b"\x01v"),
            "delete": r.tombstone(stamp(self.hlc, 1)),
            "register": r.make(ballot(self.hlc, 1), b"\x01v"),
            "deleted register": r.tombstone(ballot(self.hlc, 1)),
        }
        self.table.apply(key, made[kind])

    @rule(key=st.sampled_from(KEYS))
    def purge(self, key):
        held = self.table.get(key)
        if held is not None and r.is_tombstone(held):
            if is_ballot(held):
                self.table.retire_record(key)
            else:
                self.table.remove(key)

    @rule(partition=st.integers(0, PARTITIONS - 1))
    def drop(self, partition):
        self.table.drop(partition)

    @rule(is_new=st.booleans(), again=st.booleans())
    def save(self, is_new, again):
        """Flush the changes. `is_new` begins a segment, `again` a pass that saves all anew."""
        last = max(self.segments)
        if is_new or again or self.is_torn:
            self.is_torn = False
            last += 1
            self.segments[last], self.upkeep.sizes[last] = [], 0
        if again and self.upkeep.again_from is None:
            self.upkeep.again_from, self.upkeep.again_in = 0, last
        unsaved = self.table.unsaved
        unsaved.note_partitions(go_on(self.upkeep, self.table, 1))
        unsaved.begin()
        self.segments[last] += self.frames()
        self.segments[last].append((Moment(), Portion()))
        unsaved.saved()
        self.expected = contents(self.table)
        self.obsolete += [
            each for each in self.upkeep.obsolete(PARTITIONS) if each not in self.obsolete
        ]

    def frames(self):
        return [(Moment(goes_on=True), each) for each in self.table.unsaved.portions(self.table)]

    @rule(data=st.data())
    def fail_to_save(self, data):
        """Write only some frames of a flush, without the frame that ends it."""
        unsaved = self.table.unsaved
        unsaved.begin()
        frames = self.frames()
        if not self.is_torn:
            self.segments[max(self.segments)] += frames[: data.draw(st.integers(0, len(frames)))]
        self.is_torn = True
        unsaved.failed()

    @precondition(lambda self: self.obsolete)
    @rule(data=st.data())
    def delete_a_segment(self, data):
        number = self.obsolete.pop(data.draw(st.integers(0, len(self.obsolete) - 1)))
        del self.segments[number]
        del self.upkeep.sizes[number]

    @invariant()
    def a_crash_now_gives_the_table_of_the_last_flush(self):
        assert replayed(self.segments) == self.expected


TestJournalled = Journalled.TestCase
TestJournalled = pytest.mark.slow(TestJournalled)
TestJournalled.settings = settings(max_examples=150, stateful_step_count=40, deadline=None)
