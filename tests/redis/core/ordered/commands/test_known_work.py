"""A command whose work is known to exceed a limit is refused before it does that work."""

from unittest.mock import patch

import pytest

from cluster.redis.core.commands.table import COMMANDS
from cluster.redis.core.ordered.rows import TooManyRowsError
from tests.redis.core.ordered.commands.run import Store

MEMBERS = 300
PLENTY = 10**12


@pytest.fixture(scope="module")
def store():
    made, names = Store(), [b"%d" % each for each in range(MEMBERS)]
    pairs = [word for name in names for word in (name, name)]
    for key in "s", "s2":
        made(f"SADD {key}", *names)
    made("SADD other x")
    made("RPUSH l", *names)
    made("ZADD z", *pairs)
    made("HSET h", *pairs)
    made("HSET large a", bytes(10_000))
    made("HSET mixed a 1 b", bytes(10_000))
    made("SADD names a", bytes(10_000))
    return made


def work_of(store, line, steps_max=PLENTY, bytes_max=PLENTY):
    """Execute and undo a command; returns its answer, None if refused, and the steps it made."""
    words, rows = line.encode().split(), store.rows
    store.seed = 0
    rows.allow(steps_max, bytes_max)
    with patch.object(rows, "spend", wraps=rows.spend) as spend:
        try:
            answer = store.view().call(COMMANDS[words[0].lower().decode()], words)
        except TooManyRowsError:
            answer = None
    rows.undo(0)
    done = spend.call_args_list[: -1 if answer is None else None]  # the last one has raised
    return answer, sum(call.args[0] for call in done)


ON_ALL_MEMBERS = [
    *("SUNION s s2 s", "SUNIONSTORE d s s2 s", "ZUNION 3 z s z", "ZUNIONSTORE d 3 z s z"),
    *("SINTER s s2", "SINTERSTORE d s s2", "SINTERCARD 2 s s2", "SINTERCARD 2 s s2 LIMIT 299"),
    *("ZINTER 4 z z z s", "ZINTERSTORE d 2 z s", "ZINTERCARD 2 z s"),
    *("SDIFF s other", "SDIFFSTORE d s other", "ZDIFF 2 z other", "ZDIFFSTORE d 2 z other"),
    *("SMEMBERS s", "HGETALL h", "HKEYS h", "HVALS h", "LRANGE l 0 -1", "COPY l d"),
    *("SRANDMEMBER s -300", "ZRANDMEMBER z -300 WITHSCORES", "HRANDFIELD h -300 WITHVALUES"),
    *("PFCOUNT a b c", "PFMERGE a b c"),
]


@pytest.mark.parametrize("line", ON_ALL_MEMBERS)
def test_too_many_steps_are_refused_at_once(store, line):
    answer, steps = work_of(store, line, steps_max=MEMBERS - 1)
    assert answer is None
    assert steps < 10


@pytest.mark.parametrize(
    "line",
    [*ON_ALL_MEMBERS, "SDIFF s none", "SDIFF other s", "SINTER s none", "ZINTER 3 z other z"],
)
def test_a_command_that_just_fits_is_not_refused(store, line):
    assert work_of(store, line)[0] is not None
    needed = PLENTY - store.rows.steps_left
    assert work_of(store, line, steps_max=needed)[0] is not None


def test_a_limit_ends_an_intersection_that_is_too_large_as_a_whole():
    large = Store()
    large("SADD s", *[b"%d" % each for each in range(3000)])
    assert work_of(large, "SINTERCARD 1 s LIMIT 5", steps_max=2000)[0] == 5


@pytest.mark.parametrize("line", ["SINTERCARD 20" + " s s2" * 10, "SDIFFSTORE d s" + " other" * 20])
def test_a_repeated_set_is_read_once(store, line):
    assert work_of(store, line, steps_max=5 * MEMBERS)[0] == MEMBERS


@pytest.mark.parametrize(
    "line",
    [
        "HRANDFIELD large -2000000 WITHVALUES",
        "HRANDFIELD mixed -900000 WITHVALUES",
        "SRANDMEMBER names -900000",
    ],
)
def test_picks_stop_when_their_reply_is_too_large(store, line):
    answer, steps = work_of(store, line, bytes_max=10**6)
    assert answer is None
    assert steps < 10


def test_a_reply_that_fits_is_complete(store):
    answer, _ = work_of(store, "HRANDFIELD large -600 WITHVALUES", bytes_max=600 * 10_001)
    assert answer == [[b"a", bytes(10_000)]] * 600


def test_a_result_that_is_too_large_to_store_is_not_written(store):
    answer, steps = work_of(store, "SUNIONSTORE d s", bytes_max=MEMBERS * 100)
    assert answer is None
    assert steps < MEMBERS + 10
