"""Which commands a client may execute, without a connection or a node."""

from types import SimpleNamespace

import pytest

from actors.testing import virtual
from cluster.config.redis_ports import PortKind
from cluster.core.telemetry.metrics import Registry
from cluster.gateway.access.access_control import AccessControl
from cluster.redis.core.commands.table import COMMANDS
from cluster.redis.port.client import RespClient
from cluster.redis.port.connection.checks import WORDS_MAX, refusal_of, unknown
from cluster.redis.port.handlers import TEXT_CHARS_MAX
from tests.gateway.kit.identities import known, rules


class Caller:
    """A client of a node that has the identities of the kit."""

    def __init__(self, port):
        clock = SimpleNamespace(now=lambda: 0.0, wall_ms=lambda: 0)
        self.access = AccessControl("n1", known(), clock, Registry(), threads=False)
        self.client = RespClient(self.access, 1, "host:1", port=port)

    def refusal(self, line, *, is_subscribed=False):
        words = line.encode().split()
        command = COMMANDS[words[0].decode().lower()]
        return refusal_of(command, words, self.client, self.access, is_subscribed=is_subscribed)


async def caller_as(token, port=PortKind.ALL):
    caller = Caller(port)
    await caller.client.authenticate(b"default", token.encode())
    return caller


@virtual()
async def test_a_stranger_may_authenticate_but_not_read():
    stranger = Caller(PortKind.ALL)
    assert stranger.refusal("AUTH all") is None
    assert stranger.refusal("GET k") == "NOAUTH Authentication required."


@virtual()
async def test_a_command_with_too_few_or_too_many_words_is_refused():
    caller = await caller_as("all")
    assert caller.refusal("GET") == "ERR wrong number of arguments for 'get' command"
    longest = "INFO" + " a" * (WORDS_MAX - 1)
    assert caller.refusal(longest) is None
    assert caller.refusal(longest + " a") == f"ERR 'info' has at most {WORDS_MAX} words here"
    assert caller.refusal("MGET" + " k" * WORDS_MAX) is None


@virtual()
async def test_a_subscriber_may_ping_and_subscribe_but_not_read():
    caller = await caller_as("all")
    assert caller.refusal("PING", is_subscribed=True) is None
    assert caller.refusal("SUBSCRIBE news", is_subscribed=True) is None
    assert caller.refusal("GET k", is_subscribed=True).startswith("ERR Can't execute 'get'")


@virtual()
async def test_a_command_that_needs_order_runs_only_in_an_ordered_database():
    caller = await caller_as("all")
    caller.client.database = 15
    assert caller.refusal("XLEN k").startswith("ERR 'xlen' needs")
    caller.client.database = 16
    assert caller.refusal("XLEN k") is None


@virtual()
async def test_a_reader_may_not_write():
    reader = await caller_as("reader", PortKind.ORDERED)
    assert reader.refusal("GET k") is None
    assert reader.refusal("SET k v") == (
        "NOPERM reader lacks the write scope for this operation; ask the cluster "
        "administrator for access"
    )


@pytest.mark.parametrize(
    ("port", "line", "hint"),
    [
        (PortKind.ALL, "MGET own:a other", ""),
        (PortKind.ALL, "PUBLISH news text", "; the channel 'news' does not"),
        (
            PortKind.ORDERED,
            "GET own:a",
            "; at this port, the keys of database 0 begin with 'redis-db16:'",
        ),
    ],
    ids=["key", "channel", "database"],
)
@virtual()
async def test_a_name_outside_of_the_own_prefixes_is_refused_with_the_reason(port, line, hint):
    caller = await caller_as("some", port)
    assert caller.refusal(line) == f"NOPERM some may only use keys that begin with 'own:'{hint}"


@virtual()
async def test_a_revoked_identity_can_only_authenticate_anew():
    caller = await caller_as("all")
    assert caller.refusal("GET k") is None
    caller.access.authority.put_in_force(rules("reader"))
    assert caller.refusal("GET k").startswith("NOAUTH ")
    assert caller.refusal("AUTH reader") is None


def test_the_error_for_an_unknown_command_repeats_only_its_beginning():
    name, argument = "n" * TEXT_CHARS_MAX, "a" * (TEXT_CHARS_MAX - len("'k' "))
    assert unknown([b"n" * 1000, b"k", b"a" * 1000, b"last"]) == (
        f"ERR unknown command '{name}', with args beginning with: 'k' '{argument}' "
    )
