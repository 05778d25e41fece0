"""Blocking commands refuse the timeouts that Redis 7.2 refuses."""

import pytest

from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.ordered.commands.blocking import _seconds


@pytest.mark.parametrize("text", [b"\x1c1", b"1\x1f"])
def test_a_timeout_with_a_control_character_is_refused(text):
    with pytest.raises(CommandError, match="timeout is not a float or out of range"):
        _seconds(text)
