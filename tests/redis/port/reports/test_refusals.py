"""Refused commands are counted by name on every way, and log and doctor say what to change."""

import itertools
import string

from actors.testing import virtual
from cluster.redis.core.commands.calls import TOO_MUCH
from cluster.redis.core.refused_commands import refusal_of
from cluster.redis.port.reports.refusals import UNKNOWN_NAMES_MAX
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.gateway.kit.identities import rules
from tests.redis.port.talk import redis_cluster, talker

HALF = "v" * 1500
APPEND = f"APPEND half {HALF}"
EVERYWHERE = {
    "GEOADD k 1 2 m": ("geoadd", "unknown"),
    "CLIENT TRACKING on": ("client|tracking", "unknown"),
    "EVAL return(redis.call('nope')) 0": ("eval", "unknown"),
    "EVAL return(redis.call('select',1)) 0": ("eval", "unknown"),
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
        "BRPOP jobs 1": ("brpop", "wrong_database"),
        "MULTI; RENAME a b; EXEC": ("rename", "wrong_database"),
        "EVAL return(1) 2 a b": ("eval", "wrong_database"),
        "EVAL return(redis.call('get','b')) 1 a": ("eval", "wrong_database"),
        "MULTI; EVAL return(1) 2 a b; EXEC": ("exec", "wrong_database"),
        "MULTI; EVAL return(redis.call('xlen','a')) 1 a; EXEC": ("eval", "wrong_database"),
        f"MULTI; {APPEND}; EXEC": ("exec", "too_large"),
    },
    16: {
        "EVAL return(1) 2 a b": None,
        f"MULTI; {APPEND}; EXEC": ("exec", "too_large"),
        "COPY a b DB 1": ("copy", "unknown"),
    },
}


def taken_counts(cluster):
    series = cluster["n1"].node.registry.find("hypercache_dist_resp_refused_total").series
    counts = {labels: each.value for labels, each in series.items()}
    series.clear()
    return counts


@virtual()
async def test_each_refusal_counts_once():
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


def test_too_much_work_on_one_key_needs_an_ordered_database():
    assert refusal_of([b"EXEC"], TOO_MUCH) == ("wrong_database", "exec", "")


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
