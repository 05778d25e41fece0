"""An absolute expiry is stored exactly, however long a write takes to reach its coordinator."""

import pytest

from actors.testing import virtual
from cluster.redis.port import batches, fast_path
from cluster.redis.port.transactions import execution
from tests.redis.port.ports import ports, say

AT_MS = 4_000_000_000_000
WRITES = (
    [f"SET key value PXAT {AT_MS}"],
    [f"SET key value exat {AT_MS // 1000}", "SET other value"],
    ["SET key value", f"PEXPIREAT key {AT_MS}"],
    ["MULTI", "SETEX key 5 value", f"GETEX key PXAT {AT_MS}", "EXEC"],
    ["MULTI", f"SET key value PXAT {AT_MS}", "SET other value", "EXEC"],
)


@pytest.mark.slow
@virtual()
async def test_the_clock_may_advance_between_the_port_and_the_coordinator(monkeypatch):
    replaced = batches.replaced

    def a_moment_earlier(step, clock, value_max):
        return replaced(step, lambda: clock() - 3, value_max)

    for module in (batches, fast_path, execution):
        monkeypatch.setattr(module, "replaced", a_moment_earlier)
    async with ports() as (_, connect):
        link = await connect("n1")
        for number, lines in enumerate(WRITES):
            await say(link, *(line.replace("key", f"key{number}") for line in lines))
            assert await say(link, f"PEXPIRETIME key{number}") == AT_MS, lines
