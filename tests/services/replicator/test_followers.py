"""Which clients get invalidations, and what happens to one that does not read."""

from types import SimpleNamespace

from cluster.core.messages.invalidations import Changed
from cluster.core.storage import record as rec
from cluster.core.storage.table import RecordTable
from cluster.core.telemetry.metrics import Registry
from cluster.services.messages.front_door import SendInvalidations
from cluster.services.messages.replicator import Followed
from cluster.services.replicator.followers import FOLLOWERS_PER_SLICE, Followers

ALL_PARTITIONS = b"\xff\xff"


class Session:
    """Accepts a limited number of messages."""

    def __init__(self, room):
        self.room = room
        self.told, self.notices = [], []

    def tell(self, message):
        if len(self.told) >= self.room:
            return False
        self.told.append(message.message)
        return True

    def tell_control(self, message):
        self.notices.append(message)


class Shell:
    """A minimal replicator with followers, whose timer is fired by `tick`."""

    def __init__(self):
        self.table = RecordTable(16)
        self.followers = Followers(self.table, Registry())
        self.timers, self.watched = {}, []
        self.ctx = SimpleNamespace(
            now=lambda: 0.0,
            set_timer=lambda key, delay_s, message: self.timers.update({key: (delay_s, message)}),
            watch=lambda ref, message: self.watched.append((ref, message)),
        )
        self.written = 0

    def follow(self, message):
        self.followers.follow(self.ctx, message)

    def write(self):
        self.written += 1
        stamp = self.written.to_bytes(8, "big") + bytes(8)
        self.table.apply(b"key", rec.make(stamp, b"\x01v"))

    def tick(self):
        self.timers.popitem()
        self.followers.send_next(self.ctx)


def test_a_follower_that_does_not_read_is_dropped_and_delays_no_others():
    shell, slow, quick = Shell(), Session(room=2), Session(room=100)
    for session in (slow, quick):
        shell.follow(Followed(session, ALL_PARTITIONS))
    for _ in range(5):
        shell.write()
        shell.tick()
    assert [message.number for message in slow.told] == [1, 2]
    assert slow.notices == [SendInvalidations(Changed(0, b""))], "number 0: no more will come"
    assert [message.number for message in quick.told] == [1, 2, 3, 4, 5]
    shell.follow(Followed(slow, ALL_PARTITIONS))
    assert len(shell.watched) == 2, "each session is watched only once"


def test_many_are_told_in_turns_so_that_requests_have_theirs():
    shell, sessions = Shell(), [Session(room=100) for _ in range(250)]
    for session in sessions:
        shell.follow(Followed(session, ALL_PARTITIONS))
    shell.write()
    waited_s = 0.0
    for turn in range(1, 14):
        delay_s, _ = shell.timers["_Tell"]
        waited_s += delay_s
        shell.tick()
        assert sum(len(session.told) for session in sessions) == min(
            250, turn * FOLLOWERS_PER_SLICE
        )
    assert waited_s >= 0.2, "more clients, longer pauses"
    shell.write()
    shell.tick()
    assert sum(len(session.told) for session in sessions) == 250 + FOLLOWERS_PER_SLICE


def test_while_nobody_follows_there_is_neither_a_timer_nor_a_note():
    shell, session = Shell(), Session(room=100)
    shell.write()
    assert (shell.table.changes, shell.timers) == (None, {})
    shell.follow(Followed(session, ALL_PARTITIONS))
    ((_, gone),) = shell.watched
    shell.followers.on_gone(gone)
    shell.tick()
    assert (shell.table.changes, shell.timers) == (None, {})
    shell.follow(Followed(session, b""))
    shell.tick()
    assert (shell.table.changes, shell.timers) == (None, {})
    shell.write()
    assert session.told == []
