"""The memory that a node keeps for clients has a limit; slow clients and large parties make
room.
"""

import pytest
import trio
import trio.lowlevel

from actors.testing import virtual
from cluster.gateway.access.buffer_limit import KEPT_BYTES_MAX, LEAST_S, USUAL_S, KeptBytes

MB = 1 << 20


async def keep_for_ever(kept, party, size_bytes, log):
    async with kept.keeping(party, size_bytes) as scope:
        log.append((party, "came", trio.current_time()))
        await trio.sleep_forever()
    assert scope.cancelled_caught
    log.append((party, "left", trio.current_time()))


@virtual()
async def test_the_buffers_of_one_party_are_limited_and_others_get_room():
    kept, log = KeptBytes(MB), []
    async with trio.open_nursery() as nursery:
        for _ in range(150):
            nursery.start_soon(keep_for_ever, kept, "flood", 4 * MB, log)
        await trio.sleep(LEAST_S)
        assert len(log) == KEPT_BYTES_MAX // (4 * MB)
        began = trio.current_time()
        async with kept.keeping("web", 4 * MB):
            assert trio.current_time() - began <= LEAST_S
            assert kept.size <= KEPT_BYTES_MAX
        nursery.cancel_scope.cancel()


@virtual()
async def test_slow_ones_make_room_for_others_of_their_party():
    kept, log = KeptBytes(MB), []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_for_ever, kept, "web", KEPT_BYTES_MAX, log)
        await trio.lowlevel.checkpoint()
        began = trio.current_time()
        async with kept.keeping("web", 1):
            waited_s = trio.current_time() - began
        assert waited_s == pytest.approx(USUAL_S + KEPT_BYTES_MAX / MB, abs=1)


@virtual()
async def test_a_waiting_task_continues_as_soon_as_there_is_room():
    kept, done = KeptBytes(MB), []

    async def work(number):
        async with kept.keeping("web", KEPT_BYTES_MAX // 2):
            await trio.sleep(0.01)
        done.append(number)

    async with trio.open_nursery() as nursery:
        for number in range(20):
            nursery.start_soon(work, number)
    assert trio.current_time() < 0.2
    assert len(done) == 20
    assert kept.size == 0
