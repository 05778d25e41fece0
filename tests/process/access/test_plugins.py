"""The examples of docs/plugins.md on real nodes, and plug-ins that fail while nodes run."""

import contextlib
import json
import re
import sys
import threading
from pathlib import Path

import pytest
import trio
from loguru import logger

from chaos.history.result import Verdict
from chaos.runner.on_processes import run_processes
from chaos.runner.scenario import TRANSPORT_IGNORED, Scenario, run_simulated
from cluster import local
from cluster.client import Near, blocking, connect
from cluster.client.control.link import ask_node
from cluster.client.near import shared_file
from cluster.errors import ConfigError, InvalidValue, Timeout, Unavailable
from cluster.gateway.access import token_verifier
from cluster.launch import launch_cluster
from docs.examples.plugins.signed_tokens import SignedTokens
from docs.examples.plugins.unix_sockets import UnixSockets
from tests.process.kit.breaking import ask_http, states_at, wait_until
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process

DOCS = Path(__file__).parents[3] / "docs"
EXAMPLES = DOCS / "examples" / "plugins"
PAGE = (DOCS / "plugins.md").read_text()
WRAPPED = "tests.kit.transports:Wrapped,folder=."


@pytest.fixture(autouse=True)
def short_paths(tmp_path, monkeypatch):
    """Work in the test's folder, since the path of a socket has at most 100 bytes."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(EXAMPLES))


async def output_of(*arguments):
    with trio.fail_after(3 * PATIENCE_S):
        ended = await trio.run_process([sys.executable, *arguments], capture_stdout=True)
    return ended.stdout.decode()


async def test_all_four_examples_print_what_the_page_shows():
    assert f"all_four.py\n{await output_of(EXAMPLES / 'all_four.py')}```" in PAGE


@pytest.mark.nightly
async def test_the_program_of_the_page_tries_a_transport():
    [program] = re.findall(r"```python\n(import trio\n.*?)```", PAGE, re.DOTALL)
    assert await output_of("-c", program) == "hello\n"


async def test_nodes_outlive_a_failing_transport_and_serve_commands_and_http_by_it():
    async def has_logged(node):
        return "Pipe.send_all raised SystemExit: no settings" in node.log_path.read_text()

    async def takes_writes(cache):
        with contextlib.suppress(Unavailable, Timeout):
            await cache.set("key", "value", consistency="ALL")
            return True

    async def reaches_all(node):
        return set((await states_at(node)).values()) == {"alive"}

    async with (
        launch_cluster(2, options=[*UNHURRIED, "--transport", WRAPPED]) as cluster,
        connect(*cluster.addresses, transport=UnixSockets("."), timeout=PATIENCE_S) as cache,
    ):
        first, second = cluster.nodes
        await trio.Path("send_all").write_text("exits")  # makes that method raise SystemExit
        await wait_until(has_logged, first)
        await trio.Path("send_all").write_text("")
        await wait_until(takes_writes, cache)
        await wait_until(reaches_all, second)
        assert await ask_http(second, "/v1/cache/key") == (200, b"value")
        options = "--target", first.ws, "--transport", "unix_sockets:UnixSockets,folder=."
        assert await output_of("-m", "cluster", "get", "key", *options) == "value\n"
        assert second.ws in await output_of("-m", "cluster", "status", *options)
        for node in cluster.nodes:
            assert await node.terminate() == 0
            assert "Traceback" not in node.log_path.read_text()


async def test_injected_faults_act_on_a_transport():
    with local.nodes(2, chaos=True, membership="static", transport=WRAPPED) as cluster:
        options = {"transport": UnixSockets("."), "direct": False, "timeout": PATIENCE_S}
        async with connect(*cluster.addresses, consistency="ALL", **options) as cache:
            await cache.set("key", 1)
            with cluster.drop("n*", "n*", 1.0), pytest.raises((Timeout, Unavailable)):
                await cache.set("key", 2, ttl=None, timeout=0.3)


def test_a_tcp_client_reaches_all_nodes_only_with_also_tcp(request):
    log = []
    handler = logger.add(log.append, level="INFO")
    request.addfinalizer(lambda: logger.remove(handler))
    options = {"transport": WRAPPED, "virtual_nodes": 256, "membership": "static", "log": True}
    with local.node(**options) as node, pytest.raises(Unavailable):
        blocking.connect(node.address, timeout=0.2)
    assert "--also-tcp" in "".join(log)
    log.clear()
    with local.nodes(2, also_tcp=True, **options) as cluster:
        assert "--also-tcp" not in "".join(log)
        for count, address in enumerate(cluster.addresses, 1):
            assert Path(address).is_socket()
            with blocking.connect(address, timeout=PATIENCE_S) as cache:
                assert cache.incr("visits") == count


def test_a_scenario_uses_the_transport_on_processes_and_warns_in_a_simulation(capsys):
    async def play(world):
        world.delay("n1", "n2", 1, 2)
        async with world.cache(timeout=PATIENCE_S) as cache:
            await cache.set("key", 1, consistency="ALL")

    scenario = Scenario("plugged", play, nodes=2, options={"transport": WRAPPED})
    assert run_simulated(scenario, seed=1).verdict is Verdict.HELD
    assert TRANSPORT_IGNORED in capsys.readouterr().err
    run = run_processes(scenario, seed=1)
    assert run.verdict is Verdict.HELD, run.error
    assert sum(each.is_socket() for each in Path().iterdir()) == 2


def test_the_identity_file_of_the_page_accepts_a_signed_token(monkeypatch):
    monkeypatch.syspath_prepend(EXAMPLES)
    [rules] = re.findall(r"```toml\n(.*?)```", PAGE, re.DOTALL)
    Path("auth.toml").write_text(rules)
    for name in ("peer.secret", "token.key"):
        Path(name).write_text("0123456789abcdef" * 4 + "\n")
    token = "Bearer " + SignedTokens("token.key").issue("ada", 3600)
    with (
        local.node(auth_file="auth.toml", virtual_nodes=256) as node,
        blocking.connect(node.address, token=token, timeout=PATIENCE_S) as cache,
    ):
        assert cache.incr("ada:visits") == 1


class Moody:
    """A verifier and a serializer that do what their argument says."""

    over = threading.Event()

    def verify(self, token):
        if token == "hangs":
            self.over.wait(PATIENCE_S)
        return {"good": {"id": "ada", "scopes": ["read", "write"]}, "returns": True}[token]

    def dumps(self, value):
        return {"good": b"{", "returns": 7}[value[0]]

    loads = staticmethod(json.loads)


async def test_a_failing_verifier_or_serializer_fails_one_call(monkeypatch, request):
    log = []
    handler = logger.add(log.append)
    request.addfinalizer(lambda: logger.remove(handler))
    await trio.Path("peer.secret").write_text("0123456789abcdef" * 4)
    rules = f'peer.secret_file = "peer.secret"\nverifier.class = "{__name__}:Moody"'
    await trio.Path("auth.toml").write_text(rules)

    async def refused(how, said):
        with pytest.raises(Unavailable, match=f"the token verifier {said}"):
            async with connect(node.address, token=f"Bearer {how}", timeout=PATIENCE_S):
                pass
        assert f"audit: refused: the token verifier {said}" in "".join(log)
        status = await ask_node(node.address, "status", {}, PATIENCE_S, token="Bearer good")
        [failure] = status["plugin_failures"]
        assert (failure["plugin"], said in failure["error"]) == ("verifier", True)

    with local.node(auth_file="auth.toml", log=True) as node:
        options = {"token": "Bearer good", "serializer": Moody(), "timeout": PATIENCE_S}
        async with connect(node.address, **options) as cache:
            await refused("raises", "raised KeyError")
            assert "KeyError in verify (test_plugins.py:" in "".join(log)
            await refused("returns", "gave an invalid answer: bool, not a mapping or None")
            monkeypatch.setattr(token_verifier, "VERIFY_TIMEOUT_S", 0.01)
            await refused("hangs", "did not return within")
            Moody.over.set()
            for how, said in (("raises", "'raises'"), ("returns", "its dumps returned int")):
                with pytest.raises(InvalidValue, match=f"the serializer cannot store .*{said}"):
                    await cache.set("key", [how])
            await cache.set("key", ["good"])
            with pytest.raises(InvalidValue, match="by the serializer: JSONDecodeError: Expecting"):
                await cache.get("key")


async def test_a_transport_needs_a_named_shared_cache(tmp_path, monkeypatch):
    """One address can mean different clusters, whose clients must not share their entries."""
    monkeypatch.setattr(shared_file, "DIRECTORY", tmp_path)
    options = {"transport": UnixSockets("."), "required": False, "timeout": 0.05}
    with pytest.raises(ConfigError):
        async with connect("127.0.0.1:1", near=Near(shared=True), **options):
            pass
    async with connect("127.0.0.1:1", near=Near(shared="shop"), **options) as cache:
        assert cache.statistics().near is not None
