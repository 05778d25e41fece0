"""The events of commands. `tests/redis/events_differential.py` compares many more with Redis."""

import pytest

from cluster.redis.core.event_setting import setting_of
from cluster.redis.core.ordered.events import log
from cluster.redis.core.ordered.events.log import KeyEventLog
from cluster.redis.core.ordered.events.noting import NotingDatabase
from tests.redis.core.ordered.commands.run import Store


class NotingStore(Store):
    def __init__(self, letters="KAnm"):
        self.log = KeyEventLog()
        self.log.follow(setting_of(letters))
        super().__init__()

    def view(self):
        return NotingDatabase(self.keys(), self.log, notes_misses=True)

    def events(self, line):
        """Execute a command, and return its events as "event key, event key"."""
        self.log.take()
        self(line)
        return ", ".join(f"{each.name} {each.key.decode()}" for each in self.log.take())


@pytest.mark.parametrize(
    ("lines", "events"),
    [
        ("set a 1 ex 5", "new a, set a, expire a"),
        ("set a 1; set a 2 nx", ""),
        ("set a 1 get", "keymiss a, new a, set a"),
        ("set a 1 pxat 1", "new a, set a, expire a, expired a"),
        ("mset a 1 b 2 a 3", "new a, set a, new b, set b, set a"),
        ("set a 1; decr a", "incrby a"),
        ("set a 1; expire a -1", "del a"),
        ("set a 1; getex a persist", ""),
        ("set a 1 ex 5; persist a", "persist a"),
        ("mset a 1 b 2; del b c a", "del b, del a"),
        ("mset a 1 b 2; rename a b", "new b, rename_from a, rename_to b"),
        ("set a 1; copy a b", "new b, copy_to b"),
        ("set a 1; flushdb", ""),
        ("set a 1; mget a b c", "keymiss b, keymiss c"),
        ("set a 1; lpush a x", ""),
        ("rpush a x; ltrim a 0 -1", "ltrim a"),
        ("rpush a x; lmove a b left right", "new b, rpush b, lpop a, del a"),
        ("rpush b x y; blmpop 0 2 a b right count 5", "rpop b, del b"),
        ("sadd a x; sadd a x", ""),
        ("sadd a x; smove a b x", "srem a, del a, new b, sadd b"),
        ("set b 1; sinterstore b a", "keymiss a, del b"),
        ("zadd a 1 x; zadd a xx incr 1 x", "zincr a"),
        ("xadd a 1 f v; xadd a maxlen 1 2 f v", "xadd a, xtrim a"),
        ("xgroup create a g 0 mkstream", "new a, xgroup-create a"),
        (
            "xgroup create a g 0 mkstream; xreadgroup group g c streams a >",
            "xgroup-createconsumer a",
        ),
        ("xgroup create a g 0 mkstream; xgroup delconsumer a g c", ""),
        ("setbit a 1 1; bitfield a set u8 0 3", "setbit a"),
        ("bitfield set", "keymiss set"),
        ("bitfield a overflow sat get u8 0", "keymiss a"),
        ("bitfield a get u8 0 set u8 0 1", "new a, setbit a"),
        ("bitfield a incrby u8 0 1", "new a, setbit a"),
        ("setbit a 1 1; bitop or b a c", "keymiss c, new b, set b"),
    ],
)
def test_the_last_command_has_the_events_that_it_has_in_redis(lines, events):
    store = NotingStore()
    assert [*map(store.events, lines.split("; "))][-1] == events


@pytest.mark.parametrize(
    ("line", "events"),
    [
        ("get a", "expired a, keymiss a"),
        ("append a x", "expired a, new a, append a"),
        ("del a", "expired a"),
        ("rename a b", "expired a"),
        ("keys *", "expired a"),
    ],
)
def test_a_key_expires_once_before_the_command_that_finds_it(line, events):
    store = NotingStore()
    store("set a 1 px 10")
    store.wall_ms += 10
    assert store.events(line) == events


def test_only_the_classes_of_the_setting_are_noted():
    assert NotingStore("Eg").events("set a 1 ex 5") == "expire a"


def test_a_log_beyond_its_limit_gives_no_events_unless_the_excess_is_undone(monkeypatch):
    monkeypatch.setattr(log, "COMMIT_BYTES_MAX", 2 * (log.EVENT_BYTES + 1))
    store = NotingStore("K$")
    store("mset a 1 b 2 c 3")
    assert store.log.take() is None
    store("set a 1")
    size_bytes = store.log.size_bytes
    store("mset b 2 c 3")
    store.log.undo(size_bytes)
    assert store.log.take() == (("K", "set", b"a"),)
