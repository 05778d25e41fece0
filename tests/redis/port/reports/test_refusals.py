"""Refused commands are counted by name on every way, and log and doctor say what to change."""

import itertools
import string

import pytest

from actors.testing import virtual
from cluster.errors import StoreFull, Timeout, Unavailable
from cluster.redis.core.commands.answers import Problem
from cluster.redis.core.commands.calls import TOO_MUCH, discarded
from cluster.redis.core.refused_commands import RefusedCommand, refusal_of
from cluster.redis.port.records.store import problem_of
from cluster.redis.port.reports.refusals import UNKNOWN_NAMES_MAX
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.gateway.kit.identities import rules
from tests.redis.port.talk import redis_cluster, talker

HALF = "v" * 1500
APPEND = f"APPEND half {HALF}"
EVERYWHERE = {
    "GEOADD k 1 2 m": ("geoadd", "unknown"),
    "CLIENT TRACKING on": ("client|tracking", "unknown"),
    "CONFIG SET maxmemory 1": ("config|set", "unsupported"),
    "MULTI; CONFIG SET maxmemory 1; EXEC": ("config|set", "unsupported"),
    "CLIENT NO-EVICT on": ("client|no-evict", "unsupported"),
    "CLIENT KILL LADDR here:1": ("client|kill", "unsupported"),
    "COMMAND LIST FILTERBY PATTERN *": ("command|list", "unsupported"),
    "OBJECT IDLETIME half": ("object|idletime", "unsupported"),
    "PUBSUB NUMPAT x; PUBSUB CHANNELS a b": None,
    "SET k v IFEQ a": ("set|ifeq", "unsupported"),
    "MULTI; SET k v EX 9 ifdne 1; EXEC": ("set|ifdne", "unsupported"),
    "EVAL redis.pcall('set','k','v','IFNE','a') 1 k": ("set|ifne", "unsupported"),
    "CONFIG SET notify-keyspace-events Eo": ("config|set", "unsupported"),
    "SET k v IF a; SET k IFEQ; SCAN 0 NOVALUES; CLIENT KILL MAXAGE 0; HGETDEL h FIELDS 2 a": None,
    "SCAN -1": ("scan", "unsupported"),
    "ZADD z 0x10 a": ("zadd", "unsupported"),
    "INCRBYFLOAT f 1e300": ("incrbyfloat", "unsupported"),
    f"KEYS {HALF}": ("keys", "unsupported"),
    "SETBIT k 99999 1": ("setbit", "too_large"),
    "SET k v EX 9 EX 9; SET k v EX 9 PX 9; LPOP k; GET; EXEC; EVALSHA 0 0; ZADD z x a": None,
    "EVAL error('mine') 0; MULTI; EVAL return{err='MINE'} 0; EXEC; EVAL return(nil+1) 0": None,
    "EVAL error('--value-max') 0; EVAL return{err='proto-max-bulk-len'} 0": None,
    "MULTI; SELECT 17; EXEC": ("select", "unknown"),
    "MULTI; SUBSCRIBE news; EXEC": ("subscribe", "unknown"),
    "s3cr3t --value-max": ("other", "unknown"),
    "SELECT 32": ("select", "no_such_database"),
    f"SET k {HALF}{HALF}": ("set", "too_large"),
    APPEND: ("append", "too_large"),
    f"GET k; {APPEND}; GET k": ("append", "too_large"),
    "CLIENT MAINT_NOTIFICATIONS on; LATENCY LATEST; INCR half; ECHO --value-max": None,
}
BY_DATABASE = {
    0: {
        "HEXPIRE h 1 FIELDS 1 a": ("hexpire", "wrong_database"),
        "BRPOP jobs 1": ("brpop", "wrong_database"),
        "MULTI; RENAME a b; EXEC": ("rename", "wrong_database"),
        "EVAL return(1) 2 a b": ("eval", "wrong_database"),
        "MULTI; SREM a x; SADD b x; EXEC": ("exec", "wrong_database"),
        f"SET {HALF} v": ("set", "wrong_database"),
        f"GET {HALF}": ("get", "wrong_database"),
        f"INCR {HALF}": ("incr", "wrong_database"),
        f"MULTI; INCR {HALF}; EXEC": ("exec", "wrong_database"),
        "SADD s a; SRANDMEMBER s -10001": ("srandmember", "wrong_database"),
        "MULTI; EVAL return(1) 2 a b; EXEC": ("exec", "wrong_database"),
        "MULTI; EVAL redis.pcall('xlen','a') 1 a; EXEC": ("xlen", "wrong_database"),
        f"MULTI; {APPEND}; EXEC": ("exec", "too_large"),
    },
    16: {
        "EVAL return(1) 2 a b": None,
        f"SET {HALF} v; WATCH {HALF}; UNWATCH; SADD s a; SRANDMEMBER s -10001": None,
        "BLPOP jobs 0x1": ("blpop", "unsupported"),
        f"MULTI; {APPEND}; EXEC": ("exec", "too_large"),
        "BITOP DIFF1 a b c": ("bitop|diff1", "unsupported"),
        "ZUNION 1 z AGGREGATE COUNT": ("zunion|count", "unsupported"),
        "XADD x IDMPAUTO me * f v": ("xadd|idmpauto", "unsupported"),
        "XTRIM x MAXLEN 5 ACKED": ("xtrim|acked", "unsupported"),
        "XREADGROUP GROUP g c BLOCK 1 CLAIM 1 STREAMS x >": ("xreadgroup|claim", "unsupported"),
        "XREAD MAXCOUNT 1 STREAMS x 0": ("xread|maxcount", "unsupported"),
        "HEXPIRE h -1 FIELDS 1 a; HGETEX h EX 1 PERSIST FIELDS 1 a; XREAD STREAMS x +": None,
        "COPY a b DB 1": ("copy", "unknown"),
    },
}


def taken_counts(cluster, node="n1"):
    """Return the refusals since the last call, by command and reason, and reset their counters."""
    series = cluster[node].node.registry.find("hypercache_dist_resp_refused_total").series
    counts = {labels: each.value for labels, each in series.items()}
    series.clear()
    return counts


@pytest.mark.slow
@virtual()
async def test_each_refusal_counts_once():
    """The tables give the command and reason under which a pipeline counts; None: it does not."""
    async with redis_cluster(1, value_max_bytes=2048) as cluster:
        say = await talker(cluster)
        for database, own in BY_DATABASE.items():
            await say(f"SELECT {database}")
            await say(APPEND)
            for lines, labels in (EVERYWHERE | own).items():
                answers = await say.many(*(each.encode().split() for each in lines.split(";")))
                assert taken_counts(cluster) == ({labels: 1} if labels else {}), answers
        assert cluster.logged("SET of talker1", "raise --value-max")
        assert not cluster.logged("S3CR3T")


@pytest.mark.slow
@virtual()
async def test_the_cause_comes_from_the_leader_to_every_node():
    async with redis_cluster(2, value_max_bytes=2048) as cluster:
        for node in ("n1", "n2"):
            say = await talker(cluster, node)
            for line in "SELECT 16", f"SET half {HALF}", APPEND:
                await say(line)
            await say.many([b"GET", b"a"], b"COPY a b DB 1".split())
            counts = taken_counts(cluster, node)
            assert counts == {("append", "too_large"): 1, ("copy", "unknown"): 1}


IN_SCRIPTS = {
    "redis.call('geoadd', 'k')": {("geoadd", "unknown"): 1, ("eval", "unknown"): 1},
    "redis.pcall('geoadd', 'k') redis.pcall('geoadd', 'k')": {("geoadd", "unknown"): 1},
    "pcall(redis.call, 'select', 1) error('mine')": {("select", "unknown"): 1},
    "pcall(string.rep, 'x', 1e9)": {("eval", "too_large"): 1},
    "pcall(function() return loadstring end)": {("eval", "unsupported"): 1},
    "return redis.acl_check_cmd('get', 'k')": {("eval", "unsupported"): 1},
    "pcall(cjson.decode, string.rep('[', 200))": {("eval", "unsupported"): 1},
    "redis.pcall('get') pcall(cjson.decode, '[') return redis.nothing, nothing": {},
}


@pytest.mark.slow
@pytest.mark.parametrize("database", [0, 16])
@virtual()
async def test_a_script_cannot_hide_a_refusal(database):
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        await say(f"SELECT {database}")
        for source, counts in IN_SCRIPTS.items():
            await say("EVAL", source.encode(), b"0")
            assert taken_counts(cluster) == counts, source


def test_an_error_in_new_words_is_a_refusal_unless_it_reports_an_outage():
    new = Problem("ERR a limit of tomorrow")
    assert refusal_of([b"GET", b"k"], new) == RefusedCommand("unsupported", "get")
    assert refusal_of([b"EXEC"], discarded(new)) == RefusedCommand("unsupported", "exec")
    for error in Timeout("no answer"), Unavailable("no quorum"), StoreFull("no room"):
        assert refusal_of([b"GET", b"k"], problem_of(error)) is None
        assert refusal_of([b"EXEC"], discarded(problem_of(error))) is None


@virtual()
async def test_a_leader_of_an_earlier_release_refuses_a_new_command(monkeypatch):
    monkeypatch.setattr("cluster.redis.core.ordered.leading.calls.command_of", lambda _: None)
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        await say("SELECT 16")
        assert "does not know the command" in await say("SETBIT k 1 1")
        assert taken_counts(cluster) == {("setbit", "unsupported"): 1}
        assert cluster.logged("SETBIT of talker1", "does not know the command")


@pytest.mark.slow
@virtual()
async def test_outages_do_not_count():
    async with redis_cluster(3) as cluster:
        say = await talker(cluster)
        cluster.kill("n2")
        cluster.kill("n3")
        for line in "SET k v", "INCR n", "GET k", "EVAL return(1) 1 k", "FLUSHDB", "PUBLISH a b":
            assert (await say(line)).startswith("-")
        await say("SELECT 16")
        assert (await say("INCR n")).startswith("-")
        assert not taken_counts(cluster)


def test_too_much_work_on_one_key_needs_an_ordered_database():
    assert refusal_of([b"EXEC"], TOO_MUCH) == RefusedCommand("wrong_database", "exec")


@pytest.mark.slow
@virtual()
async def test_strangers_do_not_count_and_names_are_limited():
    names = ["".join(x).encode() for x in itertools.product(string.ascii_lowercase, repeat=2)]
    async with redis_cluster(1, rules()) as cluster:
        say = await talker(cluster)
        await say("NOPE")
        assert not taken_counts(cluster)
        await say("AUTH all")
        await say.many(*([name] for name in names), [b"XLEN", b"k"])
        counts = taken_counts(cluster)
        assert counts["other", "unknown"] == len(names) - UNKNOWN_NAMES_MAX
        assert counts["xlen", "wrong_database"] == 1


@pytest.mark.slow
@virtual()
async def test_log_doctor_and_console_name_the_other_port():
    async with redis_cluster(2) as cluster:
        for node in ("n1", "n1", "n2"):
            await (await talker(cluster, node))("BRPOP jobs 1")
        assert sum("BRPOP" in line and "--resp-ordered" in line for line in cluster.log) == 2
        ran = await SimulatedShell(cluster).run("doctor")
        (line,) = [each for each in ran.out.decode().splitlines() if "3 BRPOP" in each]
        assert line.startswith("LOOK")
        assert "--resp-ordered" in line
        findings = (await cluster.ask("n1", "overview"))["findings"]
        assert any("3 BRPOP" in each["seen"] for each in findings)
