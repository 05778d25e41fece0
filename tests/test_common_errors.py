"""The errors that users meet most: their class, exit code or status, and the values they name.

Run `pytest -m process -s tests/test_common_errors.py` to read the messages.
"""

import asyncio
import hashlib
import io
import json
import logging
import socket
import subprocess
import sys
from contextlib import ExitStack, closing, redirect_stderr
from functools import cached_property
from http.client import HTTPConnection
from logging.handlers import BufferingHandler

import pytest

from cluster import local
from cluster.cli.main import main
from cluster.client import asyncio as on_asyncio
from cluster.client.blocking import connect
from cluster.client.caching import cached
from tests.kit.certificates import Office
from tests.kit.waiting import block_until

pytestmark = pytest.mark.process

PATIENCE_S = 30
TOKEN = "7f3a9c1e5b8d2046"
KEY = "session:5f2b"
"""Programs log messages, so none may contain this key."""
AUTH_FILE = f"""
[peer]
secret_file = "secret"

[[token]]
id = "reports"
sha256 = "{hashlib.sha256(TOKEN.encode()).hexdigest()}"
scopes = ["read"]
key_prefixes = ["report:"]
"""


class Site:
    """The nodes that the cases need, each started on first use."""

    def __init__(self, folder, stack):
        self.folder = folder
        self.keep = stack.enter_context

    def start(self, **options):
        return self.keep(local.node(virtual_nodes=256, http=True, **options))

    def client(self, *nodes, **options):
        return self.keep(connect(*(each.address for each in nodes), timeout=PATIENCE_S, **options))

    @cached_property
    def node(self):
        return self.start(value_max="4KiB", resp=True, data_dir=self.folder / "data")

    @cached_property
    def cache(self):
        cache = self.client(self.node)
        cache.set(KEY, "Ada")
        return cache

    @cached_property
    def secured(self):
        for name, text in (("secret", "0123456789abcdef" * 4), ("auth.toml", AUTH_FILE)):
            (self.folder / name).touch(0o600)
            (self.folder / name).write_text(text)
        return self.start(auth_file=self.folder / "auth.toml")

    @cached_property
    def reader(self):
        return self.client(self.secured, token=TOKEN)

    @cached_property
    def encrypted(self):
        files = Office(self.folder / "tls").files()
        return self.start(tls_cert=files.cert, tls_key=files.key, tls_ca=files.ca)

    @cached_property
    def other_ca(self):
        return str(Office(self.folder / "other").ca)

    @cached_property
    def nowhere(self):
        """An address that is reserved for this test, where nothing listens."""
        closed = self.keep(socket.socket())
        closed.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{closed.getsockname()[1]}"

    @cached_property
    def survivor(self):
        """The only running node of three."""
        cluster = self.keep(local.nodes(3, virtual_nodes=256, http=True))
        for each in cluster.nodes[1:]:
            each.stop()
        block_until(lambda: http(cluster.nodes[0], "GET", "/v1/cache/k")[0] == 503)
        return cluster.nodes[0]

    @cached_property
    def file(self):
        (self.folder / "file").touch()
        return str(self.folder / "file")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with ExitStack() as stack:
        yield Site(tmp_path_factory.mktemp("site"), stack)


def http(node, method, path, body=None, **headers):
    with closing(HTTPConnection(node.http_address, timeout=PATIENCE_S)) as connection:
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        return response.status, json.load(response)["message"]


def command(target, *words):
    with redirect_stderr(io.StringIO()) as output:
        return main(["--target", target, *words]), output.getvalue()


def node_program(*words, bind="127.0.0.1:0"):
    line = [sys.executable, "-m", "cluster", "node", f"--bind={bind}", "--http=127.0.0.1:0", *words]
    ended = subprocess.run(line, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    return ended.returncode, ended.stderr.splitlines()[-1]


def dial(address, **options):
    connect(address, timeout=1, **options).close()


def time_out(call):
    with (
        local.nodes(1, virtual_nodes=256, chaos=True) as cluster,
        connect(*cluster.addresses, timeout=PATIENCE_S) as cache,
    ):
        cache.get(KEY)
        with cluster.delay("n1", "c*", 30_000, 30_000):
            call(cache)


def fill(site):
    cache = site.client(site.start(memory_max="1MiB", value_max="32KiB", eviction="none"))
    for number in range(100):
        cache.set(f"{KEY}{number}", bytes(30_000))


def use_closed(site):
    with connect(site.node.address, timeout=PATIENCE_S) as cache:
        pass
    cache.get(KEY)


def on_loop(site, use):
    async def run():
        async with on_asyncio.connect(site.node.address, timeout=PATIENCE_S) as cache:
            await use(cache)

    asyncio.run(run())


async def flood(cache):
    await asyncio.gather(*(cache.get(KEY) for _ in range(10_001)))


async def use_in_other_loop(cache):
    await asyncio.to_thread(lambda: asyncio.run(cache.get(KEY)))


async def store_unawaited(cache):
    with closing(asyncio.sleep(0)) as coroutine:
        await cache.set(KEY, coroutine)


def wait_for_lock(site):
    with site.cache.lock("held"), site.client(site.node).lock("held", timeout=1):
        pass


def lose_lock(site):
    async def use(cache):
        async with cache.lock("lost", ttl=1):
            await cache.delete("lost:lock")
            await asyncio.sleep(PATIENCE_S)

    on_loop(site, use)


def call_cached(site, argument, result):
    @cached(site.cache, ttl=60, name="report")
    def report(source):
        return result

    with closing(BufferingHandler(10)) as handler:
        logging.getLogger("cluster.client").addHandler(handler)
        report(argument)
        logging.getLogger("cluster.client").removeHandler(handler)
        (record,) = handler.buffer
        return record.levelname, record.getMessage()


def django_cache(location, **options):
    backend = pytest.importorskip("cluster.client.django")
    backend.Cache(location, {"OPTIONS": options}).get(KEY)


# Each row: what the user does, the exception's class name, and the values that the message names.
RAISED = {
    "no node": (lambda s: dial(s.nowhere), "Unavailable", "{s.nowhere}"),
    "HTTP port": (lambda s: dial(s.node.http_address), "Unavailable", "{s.node.http_address}"),
    "Redis port": (lambda s: dial(s.node.resp_address), "Unavailable", "{s.node.resp_address}"),
    "no port": (lambda _: dial("localhost"), "ConfigError", "localhost"),
    "Redis URL": (lambda s: dial(f"redis://{s.nowhere}"), "ConfigError", "hypercache://"),
    "list of seeds": (lambda s: dial([s.nowhere]), "ConfigError", "list"),
    "no quorum": (lambda s: s.client(s.survivor).get(KEY), "Unavailable", "QUORUM", "n2, n3"),
    "no quorum to write": (lambda s: s.client(s.survivor).incr(KEY), "Unavailable", "n2, n3"),
    "read timeout": (lambda _: time_out(lambda c: c.get(KEY, timeout=0.5)), "Timeout", "n1"),
    "write timeout": (
        lambda _: time_out(lambda c: c.incr(KEY, ttl=None, timeout=0.5)),
        "Timeout",
        "n1",
    ),
    "overload": (lambda s: on_loop(s, flood), "Overloaded", "10000"),
    "full store": (fill, "StoreFull", "--memory-max"),
    "long key": (lambda s: s.cache.get("k" * 1800), "InvalidKey", "1,800", "1,024"),
    "empty key": (lambda s: s.cache.get(""), "InvalidKey", "empty"),
    "key type": (lambda s: s.cache.get(42), "InvalidKey", "int"),
    "one key for many": (lambda s: s.cache.get_many(KEY), "InvalidKey", "get_many", "str"),
    "failed batch": (lambda s: s.reader.get_many(["report:1", KEY]), "BatchError", "1 of 2"),
    "large value": (lambda s: s.cache.set(KEY, bytes(5000)), "ValueTooLarge", "5,000", "4,096"),
    "tuple": (lambda s: s.cache.set(KEY, (1, 2)), "InvalidValue", "tuple", "list"),
    "object": (lambda s: s.cache.set(KEY, {"a": object()}), "InvalidValue", "object", "dict"),
    "incr of a string": (lambda s: s.cache.incr(KEY), "WrongValue", "string"),
    "bad ttl": (lambda s: s.cache.set(KEY, 1, ttl=-5), "InvalidValue", "ttl", "-5"),
    "bad level": (lambda s: s.cache.get(KEY, consistency="most"), "InvalidValue", "most"),
    "level conflict": (lambda s: dial(s.nowhere, near=5, consistency="ONE"), "ConfigError", "ONE"),
    "no token": (lambda s: dial(s.secured.address), "Unauthorized", "HYPERCACHE_TOKEN"),
    "wrong token": (lambda s: dial(s.secured.address, token=KEY), "Unauthorized", "token"),
    "scope": (lambda s: s.reader.set("report:1", 1), "Forbidden", "reports", "write"),
    "prefix": (lambda s: s.reader.get(KEY), "Forbidden", "reports", "report:"),
    "TLS missing": (lambda s: dial(s.encrypted.address), "Unavailable", "TLS"),
    "TLS not offered": (lambda s: dial(s.node.address, tls=s.other_ca), "Unavailable", "TLS"),
    "other CA": (lambda s: dial(s.encrypted.address, tls=s.other_ca), "Unavailable", "CA"),
    "closed client": (use_closed, "Unavailable", "closed"),
    "other loop": (lambda s: on_loop(s, use_in_other_loop), "WrongContext", "event loop"),
    "no async with": (lambda s: on_asyncio.connect(s.nowhere).get, "AttributeError", "'get'"),
    "plain with": (lambda s: s.keep(on_asyncio.connect(s.nowhere)), "WrongContext", "blocking"),
    "no await": (lambda s: on_loop(s, store_unawaited), "InvalidValue", "coroutine", "await"),
    "lock timeout": (wait_for_lock, "Contended", "timeout"),
    "lost lock": (lose_lock, "LockLost", "deleted"),
    "Django location": (lambda _: django_cache("cache"), "ImproperlyConfigured", "'cache'"),
    "Django option": (lambda s: django_cache(s.nowhere, db=1), "ImproperlyConfigured", "db"),
}

# Each row: what the user does, the log level, exit code or HTTP status, and the values.
RETURNED = {
    "cached argument": (lambda s: call_cached(s, object(), 1), "WARNING", "source", "object"),
    "cached result": (lambda s: call_cached(s, 1, object()), "WARNING", "report", "object"),
    "cli: no node": (lambda s: command(s.nowhere, "--timeout=1s", "status"), 3, "{s.nowhere}"),
    "cli: no quorum": (lambda s: command(s.survivor.address, "set", KEY, "v"), 3, "n2, n3"),
    "cli: no token": (lambda s: command(s.secured.address, "get", KEY), 4, "--token"),
    "cli: no key": (lambda s: command(s.node.address, "get", "absent"), 1, "absent"),
    "cli: command": (lambda s: command(s.nowhere, "stauts"), 2, "stauts", "status"),
    "cli: option": (lambda s: command(s.nowhere, "set", KEY, "v", "--tttl=5"), 2, "--tttl"),
    "cli: argument": (lambda s: command(s.nowhere, "set", KEY), 2, "VALUE"),
    "cli: duration": (lambda s: command(s.nowhere, "set", KEY, "v", "--ttl=soon"), 2, "soon"),
    "cli: node": (lambda s: command(s.node.address, "drain", "n9"), 2, "n9"),
    "node: port": (lambda s: node_program(bind=s.node.address), 1, "{s.node.address}"),
    "node: size": (lambda _: node_program("--memory-max=lots"), 2, "--memory-max", "lots"),
    "node: option": (lambda _: node_program("--memory=1GiB"), 2, "--memory-max"),
    "node: data is a file": (lambda s: node_program("--data-dir", s.file), 2, "{s.file}"),
    "node: data in use": (lambda s: node_program(f"--data-dir={s.folder}/data"), 2, "{s.folder}"),
    "http: route": (lambda s: http(s.node, "GET", "/v1/cash/k"), 404, "/v1/cash/k"),
    "http: method": (lambda s: http(s.node, "PUT", "/healthz"), 405, "PUT", "GET"),
    "http: no key": (lambda s: http(s.node, "GET", "/v1/cache/absent"), 404),
    "http: query": (lambda s: http(s.node, "GET", "/v1/cache/k?level=ONE"), 400, "level"),
    "http: ttl": (lambda s: http(s.node, "PUT", "/v1/cache/k?ttl=soon", "v"), 400, "ttl", "soon"),
    "http: level": (lambda s: http(s.node, "GET", "/v1/cache/k?consistency=most"), 400, "ONE"),
    "http: body": (
        lambda s: http(s.node, "POST", "/v1/incr/k", "{", content_type="application/json"),
        400,
        "JSON",
    ),
    "http: large value": (lambda s: http(s.node, "PUT", "/v1/cache/k", bytes(5000)), 413, "4096"),
    "http: long key": (lambda s: http(s.node, "GET", f"/v1/cache/{'k' * 1800}"), 400, "1,800"),
    "http: no token": (lambda s: http(s.secured, "GET", "/v1/cache/k"), 401, "Bearer"),
    "http: no quorum": (lambda s: http(s.survivor, "GET", "/v1/cache/k"), 503, "n2, n3"),
}


@pytest.mark.parametrize("name", RAISED | RETURNED)
def test_an_error_has_its_code_and_names_the_values(site, name):
    provoke, expected, *values = (RAISED | RETURNED)[name]
    site.cache.get(KEY)
    if name in RETURNED:
        code, message = provoke(site)
    else:
        with pytest.raises(Exception) as raised:  # noqa: PT011 - the class is compared below
            provoke(site)
        code, message = raised.type.__name__, str(raised.value)
    print(f"\n{name} | {code} | {message.strip()}")  # noqa: T201 - for whoever edits a message
    assert code == expected
    assert [each for each in values if each.format(s=site) not in message] == []
    assert KEY not in message
