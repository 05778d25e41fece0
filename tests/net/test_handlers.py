"""The log of connections that ended: one line, whatever others do."""

import pytest
import trio
from loguru import logger

from cluster.errors import HandshakeRefused, ProtocolError
from cluster.net.handlers import ErrorLog


@pytest.fixture
def lines():
    said = []
    handler = logger.add(lambda line: said.append(str(line)), format="{level} {message} {extra}")
    yield said
    logger.remove(handler)


async def test_the_same_from_the_same_host_is_said_once_a_minute(autojump_clock, lines):
    log = ErrorLog()
    for port in range(100):
        remote = f"10.0.0.1:{port + 50_000}"
        log(remote, HandshakeRefused(f"refused a client at {remote}: of another cluster"))
    assert len(lines) == 1
    assert "WARNING connection of 10.0.0.1:50000 ended: refused a client" in lines[0]
    assert "{'peer': '10.0.0.1:50000'}" in lines[0]
    log("10.0.0.2:50000", HandshakeRefused("refused a client at 10.0.0.2:50000: no"))
    log("10.0.0.1:50000", ProtocolError("no msgpack"))
    assert len(lines) == 3, "another host, another reason"
    await trio.sleep(60)
    log("10.0.0.1:9", HandshakeRefused("refused a client at 10.0.0.1:9: of another cluster"))
    assert "(99 more like this" in lines[3]


async def test_a_mistake_of_ours_has_its_traceback_once(autojump_clock, lines):
    log = ErrorLog()
    for port in range(100):
        try:
            divmod(port, 0)
        except ZeroDivisionError as error:
            log(f"10.0.0.1:{port}", error)
    assert len(lines) == 1
    assert lines[0].startswith("ERROR connection of 10.0.0.1:0 ended by an error")
    assert lines[0].count("Traceback") == 1
