"""In databases 0 to 15, an error that clients repeat means that its pipeline has done nothing."""

from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from cluster.redis.core.commands.answers import Problem
from cluster.redis.port.connection import checks
from tests.gateway.kit.identities import rules
from tests.redis.port.ordered.test_clients import words
from tests.redis.port.ports import key_with
from tests.redis.port.talk import redis_cluster, talker

CODES = {
    "GET lost": "CLUSTERDOWN",
    "MGET " + "lost " * 300: "CLUSTERDOWN",
    "GET lost; GET well; PING": "CLUSTERDOWN",
    "INCR lost; SET lost 1; GET well": "CLUSTERDOWN",
    "MULTI; " + "INCR lost; " * 100 + "EXEC": "CLUSTERDOWN",
    "GET lost; INCR well": "ERR",
    "INCR well; GET lost": "ERR",
    "SET lost 1; SET well 1": "ERR",
    "GET lost; PING; INCR well": "ERR",
    "GET lost; MULTI; INCR well; EXEC": "ERR",
    "GET lost; EVAL return(redis.call('incr',KEYS[1])) 1 well": "ERR",
    "GET lost; PUBLISH news a": "ERR",
    "GET lost; " * 100 + "GET well": "ERR",
}


def codes_in(answers):
    return {each.code for each in answers if isinstance(each, Problem)}


@pytest.mark.slow
@virtual()
async def test_a_key_without_a_majority_invites_a_repeat_only_if_nothing_is_written():
    """In `CODES`, the key `lost` has lost two of its three owners, and `well` has all.

    Clients repeat a pipeline after CLUSTERDOWN, and not after ERR.
    """
    async with redis_cluster(5) as cluster:
        lost = await key_with(cluster, lambda owners: {"n4", "n5"} <= {*owners})
        well = await key_with(cluster, {"n4", "n5"}.isdisjoint)
        client = await talker(cluster)
        cluster.kill("n4")
        cluster.kill("n5")
        await trio.sleep(1)
        for lines, code in CODES.items():
            answers = await client.many(*words(lines.replace("lost", lost).replace("well", well)))
            assert codes_in(answers) == {code}, lines
        await client.stream.send_all(f"GET {lost}\r\nINC".encode())
        assert (await client.receive()).code == "ERR", "the unfinished command may be a write"


@virtual()
async def test_a_token_that_ends_within_a_pipeline_invites_no_repeat():
    async with redis_cluster(1, rules()) as cluster:
        client = await talker(cluster)
        assert codes_in(await client.many(*words("INCR n; " * 100 + "PING"))) == {"NOAUTH"}
        await client("AUTH all")
        ended = Problem("NOAUTH the token has ended")
        with patch.object(checks, "_lack_of_rights", return_value=ended):
            assert (await client("PING")).startswith("-NOAUTH")
            count, error = await client.many(*words("INCR n; PING"))
        assert (count, error.code) == (1, "ERR")
