"""Redis clients take turns: a single command that has waited too long is refused, and not done."""

from types import SimpleNamespace

import pytest
import trio

from actors.testing import virtual
from chaos.clients.redis import stream as streams
from cluster.core.scheduling.fair_queue import FairLine
from cluster.gateway.scheduling.turns import SHED_TOTAL, ClientTurns
from cluster.redis.port.actor import RedisActor
from tests.redis.port.ports import ports, say


@pytest.fixture(autouse=True)
def whole_commands(monkeypatch):
    monkeypatch.setattr(streams, "CUT_RATE", 0.0)


def keep_waiting(monkeypatch, cluster, wait_s):
    """Let the next commands at n1 wait in the line of a node that has long been behind."""
    line = cluster["n1"].node._wiring.access_control.turns.line
    enter = FairLine.enter

    async def wait_until_idle(_):
        await trio.sleep(wait_s)

    monkeypatch.setattr(ClientTurns, "_wait_until_idle", wait_until_idle)
    monkeypatch.setattr(FairLine, "enter", lambda *given, **_: enter(*given, is_again=True))
    monkeypatch.setattr(FairLine, "note_pass", lambda _: None)  # as if others waited, too
    line.room = 0


@pytest.mark.slow
@pytest.mark.parametrize(("database", "code"), [(0, "TRYAGAIN"), (16, "LOADING")])
@virtual()
async def test_a_single_command_is_refused_after_half_of_its_time(monkeypatch, database, code):
    async with ports(1) as (cluster, connect):
        link = await connect("n1")
        await say(link, f"SELECT {database}")
        await trio.sleep(3)
        keep_waiting(monkeypatch, cluster, 1.1)
        answer = await say(link, "INCR n")
        assert answer.text.startswith(f"{code} n1 is overloaded")
        assert cluster["n1"].counter(SHED_TOTAL, port="redis") == 1
        keep_waiting(monkeypatch, cluster, 0.4)  # this counts twice: as a wait, and as a slow cycle
        assert await say(link, "INCR n") == 1


@pytest.mark.slow
@virtual()
async def test_no_part_of_a_pipeline_is_refused(monkeypatch):
    async with ports(1) as (cluster, connect):
        link = await connect("n1")
        await say(link, "PING")
        await trio.sleep(3)
        keep_waiting(monkeypatch, cluster, 1.1)
        assert await say(link, *["INCR n"] * 1000) == 1000


@pytest.mark.parametrize(
    ("data", "kind"),
    [
        (b"", "GREETING"),
        (b"\x16\x03\x01 hello", "GREETING"),
        (b"*2\r\n$6\r\nSELECT\r\n$1\r\n1\r\nclient setname a\r\n", "GREETING"),
        (b"SELECT 1\r\nINCR n\r\n", "COMMAND"),
        (b"PING\r\n", "COMMAND"),
        (b"INCR n\r\nINCR n\r\n", "PIPELINE"),
    ],
)
def test_a_greeting_is_told_from_commands(data, kind):
    port = SimpleNamespace(_services=SimpleNamespace(value_max=1000, request_max=10_000))
    assert RedisActor._classify(port, data).name == kind
