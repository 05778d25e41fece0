"""With `--target`, Redis commands stay within the run's prefix."""

import pytest

from chaos.clients.redis.key_prefix import with_prefix
from chaos.errors import NotPossible


@pytest.mark.parametrize(
    "sent",
    [
        "MSET p:a a p:b a",
        "BRPOP p:empty p:1 1",
        "BLMOVE p:a p:a:old LEFT RIGHT 0.2",
        "ZUNIONSTORE p:old 2 p:old p:2",
        "BITOP OR p:old p:old p:OR",
        "XREADGROUP GROUP g reader COUNT 1 STREAMS p:g >",
        "EVAL script 1 p:1 1",
        "WATCH p:a p:b",
        "PUBLISH p:news news",
        "PSUBSCRIBE p:n*",
        "CLIENT SETINFO LIB-NAME chaos",
    ],
)
def test_only_keys_and_channels_get_the_prefix(sent):
    assert with_prefix("p:", sent.replace("p:", "").split()) == sent.split()


@pytest.mark.parametrize(
    "command",
    ["FLUSHDB", "flushall", "KEYS *", "SCAN 0", "DBSIZE", "SCRIPT FLUSH", "CONFIG SET a b",
     "CLIENT KILL ID 1", "SWAPDB 0 1", "RANDOMKEY"],
)  # fmt: skip
def test_commands_on_all_keys_or_clients_are_refused(command):
    assert with_prefix("", command.split()) == command.split()
    with pytest.raises(NotPossible):
        with_prefix("p:", command.split())
