"""Keys of more than 1,024 bytes work as all others, and leaders of 0.4.0 never see their length."""

from cluster.core.types import KEY_BYTES_MAX
from cluster.redis.core.ordered.commands import layout
from cluster.redis.core.ordered.commands.keys import NAMES_MIN, key_in
from tests.redis.core.ordered.commands.run import Store

START = b"k" * 2000
FIRST, SECOND = START + b"1", START + b"2"


def test_keys_with_the_same_beginning_stay_apart():
    store = Store()
    store("MSET", *(b"%d" % (number // 2) for number in range(2 * NAMES_MIN)))
    store("SET", FIRST, b"v" * 999)
    store("RPUSH", SECOND, b"a")
    assert store("GET", FIRST) == b"v" * 999
    assert sorted(store("KEYS", START[:1020] + b"*")) == [FIRST, SECOND]
    assert store("SCAN 0 COUNT 999 MATCH k*2")[1] == [SECOND]
    store("RENAME", SECOND, FIRST)
    assert [*store.last.changed] == [FIRST, SECOND]
    assert store("KEYS k*") == [FIRST]
    assert store("LPOP", FIRST) == b"a"
    assert not [*layout.below(store.rows, layout.LONG_KEY)]


def test_a_long_key_expires_and_leaves_no_rows():
    store = Store()
    store("SET", FIRST, b"v", b"PX", b"10")
    ((_, row),) = layout.below(store.rows, layout.KEY)
    assert len(key_in(row)) == KEY_BYTES_MAX
    store.wall_ms += 10
    view = store.view()
    view.upkeep(100, [])
    assert [*view.changed] == [FIRST]
    assert store.dump() == {}
