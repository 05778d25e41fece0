"""Many connections with TLS and a password send single commands, until their node is stopped."""

import re
import ssl
from functools import partial
from pathlib import Path

import pytest
import redis
import trio

from cluster.core.identity.proofs import digest_of
from cluster.launch import launch_cluster
from tests.kit.certificates import LOCAL, Office
from tests.process.kit.raw import UNHURRIED

pytestmark = pytest.mark.process

PAGE = (Path(__file__).parents[3] / "docs" / "reference" / "redis.md").read_text()
(READ_OWN_REPLICA,) = re.findall(r"^def read_own_replica.*?\n\n", PAGE, re.MULTILINE | re.DOTALL)
TOKEN = "t" * 32
IDENTITIES = f"""
[[token]]
id = "app"
sha256 = "{digest_of(TOKEN).hex()}"
scopes = ["read", "write"]
key_prefixes = ["app:"]

[peer]
secret_file = "peer.secret"
"""
CONNECTIONS = 40


def packed(*words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in words)


async def talk(connect, number, has_talked):
    """Write and read a key until the node closes; release `has_talked` after the first turns."""
    async with await connect() as stream:

        async def is_answered(words, answer):
            await stream.send_all(packed(*words))
            found = b""
            while len(found) < len(answer) and (data := await stream.receive_some()):
                found += data
            assert found in (answer, b""), "an answer comes as a whole, or not at all"
            return bool(found)

        assert await is_answered((b"AUTH", TOKEN.encode()), b"+OK\r\n")
        assert await is_answered((b"READONLY" if number % 2 else b"READWRITE",), b"+OK\r\n")
        key = b"app:%d" % number
        for turn in range(100_000):
            value = b"%d/%d" % (number, turn) * (3000 if turn % 5 == 4 else 1)
            if not await is_answered((b"SET", key, value), b"+OK\r\n"):
                return
            if not await is_answered((b"GET", key), packed(value).partition(b"\n")[2]):
                return
            if turn == 10:
                has_talked.release()


@pytest.mark.nightly
async def test_each_connection_gets_its_own_answers_until_a_clean_end(tmp_path):
    office = Office(tmp_path / "office")
    node = office.files("node", LOCAL)
    (tmp_path / "auth.toml").write_text(IDENTITIES)
    (tmp_path / "peer.secret").write_text("s" * 64)
    options = (
        *("--tls-cert", node.cert, "--tls-key", node.key, "--tls-ca", str(office.ca)),
        *("--auth-file", str(tmp_path / "auth.toml"), "--resp", "127.0.0.1:0", *UNHURRIED),
    )
    context, has_talked = ssl.create_default_context(cafile=office.ca), trio.Semaphore(0)

    def use_redis_py():
        found = {}
        exec(READ_OWN_REPLICA, found)
        tls = {"ssl": True, "ssl_ca_certs": str(office.ca), "password": TOKEN}
        on_connect = found["read_own_replica"]
        with redis.Redis(host, port, redis_connect_func=on_connect, **tls) as client:
            assert client.client_info()["flags"] == "r"
            assert [client.incr("app:n"), client.get("app:n")] == [1, b"1"]

    async with launch_cluster(3, options=options, log_dir=tmp_path / "logs") as cluster:
        host, _, digits = cluster.nodes[0].resp.rpartition(":")
        port = int(digits)
        connect = partial(trio.open_ssl_over_tcp_stream, host, port, ssl_context=context)
        await trio.to_thread.run_sync(use_redis_py)
        async with trio.open_nursery() as nursery:
            for number in range(CONNECTIONS):
                nursery.start_soon(talk, connect, number, has_talked)
            for _ in range(CONNECTIONS):
                await has_talked.acquire()
            await cluster.nodes[0].terminate()
