"""The commands that only ordered databases have. Each answer is that of Redis 7.2, in RESP 2."""

import pytest

from cluster.redis.core.commands.answers import BETWEEN_NODES, RESP2, RESP3, decoded, encoded
from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.commands.table import COMMANDS
from cluster.redis.core.ordered.commands.blocking import wait_of
from tests.redis.core.ordered.commands.run import Store

TALKS = {
    "a computed zero has a sign, and a stored one has none": """
        ZINCRBY a -0 x                      -0
        ZSCORE a x                          0
        ZUNION 1 a WEIGHTS -1 WITHSCORES    *2 x -0
        ZINTER 1 a WEIGHTS -1 WITHSCORES    *2 x -0
        ZUNIONSTORE b 1 a WEIGHTS -1        :1
        ZSCORE b x                          0
        ZRANGE b 0 -1 WITHSCORES            *2 x 0
    """,
    "rename and copy": """
        RENAME a b                          -ERR no such key
        RPUSH a x y                         :2
        EXPIRE a 100                        :1
        SET b old                           +OK
        RENAMENX a b                        :0
        RENAME a a                          +OK
        RENAME a b                          +OK
        EXISTS a                            :0
        COPY b c                            :1
        LPOP b                              x
        COPY b c                            :0
        LRANGE c 0 -1                       *2 x y
        TTL c                               :100
        SETRANGE t 300 x                    :301
        RENAMENX t u                        :1
        COPY u c REPLACE                    :1
        STRLEN c                            :301
        TTL c                               :-1
        COPY c c                            -ERR source and destination objects are the same
        MSETNX n 1 c 2                      :0
        MSETNX n 1 m 2                      :1
        MGET n b m                          *3 1 $-1 2
    """,
    "moves": """
        RPUSH a x                           :1
        EXPIRE a 100                        :1
        RPOPLPUSH a a                       x
        TTL a                               :100
        SADD s m n                          :2
        LMOVE a s LEFT LEFT                 -WRONGTYPE
        LMOVE none s LEFT LEFT              $-1
        RPUSH a y z                         :3
        LMOVE a b LEFT RIGHT                x
        BLMOVE a b RIGHT LEFT 0             z
        BRPOPLPUSH a b 0                    y
        BRPOPLPUSH a b 0                    $-1
        LRANGE b 0 -1                       *3 y z x
        SMOVE s b m                         -WRONGTYPE
        SMOVE s s m                         :1
        SMOVE s t o                         :0
        SMOVE s t m                         :1
        SDIFF s t                           *1 n
    """,
    "pops": """
        BLPOP a b 0                         *-1
        RPUSH b 1 2 3 4 5                   :5
        BLPOP a b -1                        -ERR timeout is negative
        BLPOP a b 0.5                       *2 b 1
        BRPOP a b 0                         *2 b 5
        LMPOP 2 a b RIGHT COUNT 2           *2 b *2 4 3
        BLMPOP 0 2 a b LEFT                 *2 b *1 2
        LMPOP 2 a b LEFT                    *-1
        LMPOP 3 a b LEFT                    -ERR syntax error
        LMPOP 1 a LEFT COUNT 0              -ERR count should be greater than 0
        ZADD z 1 a 2 b 3 c 4 d 5 e          :5
        BLPOP a z 0                         -WRONGTYPE
        BZPOPMIN a z 0                      *3 z a 1
        BZPOPMAX z 0                        *3 z e 5
        ZMPOP 1 z MAX                       *2 z *1 *2 d 4
        BZMPOP 0 1 z MIN COUNT 9            *2 z *2 *2 b 2 *2 c 3
        DBSIZE                              :0
    """,
    "combinations": """
        SADD s a b c                        :3
        SADD t b c d                        :3
        SINTERCARD 2 s t                    :2
        SINTERCARD 2 s t LIMIT 1            :1
        SET u text EX 100                   +OK
        SUNIONSTORE u s t                   :4
        TTL u                               :-1
        SDIFFSTORE u u s                    :1
        SMEMBERS u                          *1 d
        SINTERSTORE u u s                   :0
        EXISTS u                            :0
        ZADD z 2 a inf b 5 e                :3
        ZUNION 2 z s WITHSCORES             *8 c 1 a 3 e 5 b inf
        ZINTER 2 z s WEIGHTS 0 4 WITHSCORES     *4 a 4 b 4
        ZINTER 2 z s AGGREGATE MAX WITHSCORES   *4 a 2 b inf
        ZDIFF 2 z s                         *1 e
        ZDIFF 2 z s WEIGHTS 1 1             -ERR syntax error
        ZINTERCARD 2 z s                    :2
        ZUNIONSTORE y 0 z                   -ERR at least 1 input key
        ZUNIONSTORE y 2 z t AGGREGATE MIN   :5
        ZINTERSTORE y 2 y z                 :3
        ZDIFFSTORE x 2 y t                  :2
        ZRANGESTORE z x 0 (10 BYSCORE       :1
        ZRANGE z 0 -1 WITHSCORES            *2 a 4
    """,
    "streams": """
        XADD x NOMKSTREAM * f v             $-1
        XADD x 0-0 f v                      -ERR The ID specified in XADD must be greater
        XADD x 0-* f v                      0-1
        XADD x 5 f v                        5-0
        XADD x 5-* g w                      5-1
        XADD x 5-1 f v                      -ERR The ID specified in XADD is equal or smaller
        XADD x MAXLEN 3 7-2 f v             7-2
        XRANGE x - 5                        *2 *2 5-0 *2 f v *2 5-1 *2 g w
        XREVRANGE x (7-2 - COUNT 1          *1 *2 5-1 *2 g w
        XREAD COUNT 1 STREAMS y x 0 5       *1 *2 x *1 *2 5-1 *2 g w
        XREAD STREAMS x $                   *-1
        XREAD COUNT 1 STREAMS x             -ERR Unbalanced
        XDEL x 5-1 5-1 6                    :1
        XTRIM x MINID 7                     :1
        XTRIM x MAXLEN 0 LIMIT 1            -ERR syntax error, LIMIT cannot be used without
        XTRIM x MAXLEN 0                    :1
        XLEN x                              :0
        TYPE x                              +stream
        XADD x 6 f v                        -ERR The ID specified in XADD is equal or smaller
    """,
}


def steps_of(talk):
    """Yield the words of each command of a talk, and the expected answer that stands beside it."""
    for line in talk.strip().splitlines():
        command, _, answer = line.strip().partition("  ")
        yield command.encode().split(), answer.strip()


def shown(data):
    """RESP in one line, without the lengths of texts."""
    return " ".join(each for each in data.decode().split() if each[0] != "$" or each == "$-1")


@pytest.mark.parametrize("name", TALKS)
def test_answers_are_those_of_redis(name):
    """Of an error, which begins with "-", only the beginning is compared."""
    store = Store()
    for words, wanted in steps_of(TALKS[name]):
        found = shown(encoded(store.call(words), RESP2))
        assert found.startswith(wanted) if wanted[0] == "-" else found == wanted, (words, found)


def test_ids_of_entries_grow_when_the_clock_goes_back():
    store = Store()
    first = store("XADD x * f v")
    store.wall_ms -= 5
    assert (first, store("XADD x MAXLEN ~ 1 * f v")) == (b"1700000000000-0", b"1700000000000-1")
    assert store("XLEN x") == 1


def test_streams_that_are_read_are_a_map_in_resp_3():
    store = Store()
    store("XADD x 1 f v")
    answer = store("XREAD STREAMS x 0")
    assert shown(encoded(answer, RESP3)) == "%1 x *1 *2 1-0 *2 f v"
    assert encoded(decoded(encoded(answer, BETWEEN_NODES))) == encoded(answer)


def waits(line):
    words = line.encode().split()
    return wait_of(COMMANDS[words[0].lower().decode()], words)


@pytest.mark.parametrize(
    ("line", "keys", "seconds"),
    [
        ("BLPOP a b 0", b"a b", 0),
        ("BZPOPMIN a 0.25", b"a", 0.25),
        ("BLMOVE a b LEFT RIGHT 2", b"a", 2),
        ("BRPOPLPUSH a b 2", b"a", 2),
        ("BLMPOP 3 2 a b LEFT COUNT 5", b"a b", 3),
        ("XREAD COUNT 1 BLOCK 1500 STREAMS a b 0 0", b"a b", 1.5),
        ("XREAD STREAMS a $", b"", 0),
    ],
)
def test_a_blocking_command_names_its_keys_and_its_time(line, keys, seconds):
    assert waits(line) == (keys.split(), seconds)


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("BLPOP a soon", "timeout is not a float"),
        ("BLPOP a 1e30", "timeout is out of range"),
        ("BLPOP a 1e999", "timeout is out of range"),
        ("BLPOP a 1e5000", "timeout is not a float"),
        ("BLPOP a 1e-5000", "timeout is not a float"),
        ("BLMOVE a b UP LEFT -1", "syntax error"),
        ("BZMPOP 0 0 a MIN", "numkeys should be greater than 0"),
        ("XREAD BLOCK -1 STREAMS a 0", "timeout is negative"),
    ],
)
def test_a_wrong_command_does_not_wait(line, error):
    with pytest.raises(CommandError, match=error):
        waits(line)


def test_length_counts_what_a_pop_could_take():
    store = Store()
    store("RPUSH l a b")
    store("ZADD z 1 a")
    length = store.view().length
    found = [length(key, group) for key in (b"l", b"z", b"n") for group in ("list", "sorted-set")]
    assert found == [2, 0, 0, 1, 0, 0]


@pytest.mark.parametrize(("timeout", "seconds"), [(b"1e-999", 0.001), (b"-0.0001", 0)])
def test_a_timeout_is_rounded_up_to_milliseconds(timeout, seconds):
    assert wait_of(COMMANDS["blpop"], [b"blpop", b"a", timeout]) == ([b"a"], seconds)


def test_a_weight_beyond_a_double_is_refused():
    assert Store()("ZUNION 1 a WEIGHTS 1e999") == "-ERR weight value is not a float"
