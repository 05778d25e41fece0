"""The port of `--resp-ordered`: its database n is database 16 + n of the other one."""

import pytest

from actors.testing import virtual
from cluster.config import load
from cluster.config.redis_ports import PortKind
from cluster.core.identity.proofs import digest_of
from cluster.errors import ConfigError
from tests.gateway.kit.identities import rules
from tests.redis.port.talk import ORDERED_PORT, redis_cluster, talker


@pytest.mark.slow
@virtual()
async def test_each_port_has_its_own_numbers():
    async with redis_cluster(1, **ORDERED_PORT) as cluster:
        general = await talker(cluster)
        say = await talker(cluster, port=PortKind.ORDERED)
        await say("RPUSH jobs a")
        await say("SELECT 15")
        await say("MSET a 1 b 2")
        for number in (-1, 16):
            assert await say(f"SELECT {number}") == "-ERR DB index is out of range"
        assert b" db=15 " in await say("CLIENT INFO")
        assert await say("CONFIG GET databases") == {b"databases": b"16"}
        assert await general("CONFIG GET databases") == {b"databases": b"32"}
        await general("SET cached 1")
        _, first, last, _ = (await say("INFO keyspace")).split(b"\r\n")
        assert (first[:10], last[:11]) == (b"db0:keys=1", b"db15:keys=2")
        assert b"db31:keys=2" in await general("INFO keyspace")
        await say("MULTI")
        assert await say("SELECT 15") == "QUEUED"
        assert (await say("SELECT 31")).startswith("-ERR")
        await say("RESET")
        assert await say("LLEN jobs") == 1
        await general("SELECT 16")
        assert await general("BRPOP jobs 1") == [b"jobs", b"a"]


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("lines", [["FLUSHALL"], ["MULTI", "FLUSHALL", "EXEC"]])
async def test_flushall_spares_the_keys_that_the_port_does_not_have(lines):
    async with redis_cluster(1, **ORDERED_PORT) as cluster:
        general = await talker(cluster)
        say = await talker(cluster, port=PortKind.ORDERED)
        await general("SET cached 1")
        for line in ("SET a 1", "SELECT 2", "SET b 1", *lines):
            await say(line)
        assert await general("INFO keyspace") == b"# Keyspace\r\ndb0:keys=1,expires=0,avg_ttl=0\r\n"


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("spreads", [False, True])
async def test_a_sentinel_names_a_port_of_its_own_kind(spreads):
    async with redis_cluster(2, resp_spread=spreads, **ORDERED_PORT) as cluster:
        for kind, number in ((PortKind.ALL, b"6379"), (PortKind.ORDERED, b"6380")):
            for node in cluster.names:
                say = await talker(cluster, node, kind)
                assert (await say("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"))[1] == number


@pytest.mark.slow
@virtual()
async def test_an_identity_has_the_same_keys_at_both_ports():
    shop = (
        f'[[token]]\nid = "shop"\nsha256 = "{digest_of("shop").hex()}"\n'
        'scopes = ["read", "write"]\nkey_prefixes = ["own:", "redis-db17:"]'
    )
    async with redis_cluster(1, rules(more=shop), **ORDERED_PORT) as cluster:
        say = await talker(cluster, port=PortKind.ORDERED)
        assert (await say("GET own:a")).startswith("-NOAUTH")
        await say("AUTH shop")
        refusal = await say("SET own:a 1")
        assert refusal.startswith("-NOPERM")
        assert "redis-db16:" in refusal.partition("database 0 begin with")[2]
        await say("SELECT 1")
        assert await say("SET a 1") == "OK"


def test_its_address_is_checked_as_those_of_other_ports():
    with pytest.raises(ConfigError, match=r"--resp-ordered: .* is the address of --resp;"):
        load(["--resp", "7000", "--resp-ordered", "7000"], {})
