"""Answers leave together, whole, and with errors that invite only a safe repeat."""

import pytest
import trio

from cluster.redis.core.commands.answers import OK, Problem, encoded
from cluster.redis.port.connection.writer import SENT_AT_BYTES, SLOW
from tests.redis.port.connection.kit import Wire


async def test_small_answers_leave_together():
    wire = Wire()
    await wire.writer.write(OK)
    await wire.writer.write_small([1], size_bytes=4)
    await wire.writer.write_encoded([b":2\r\n"])
    await wire.writer.flush_last()
    assert wire.sent == [b"+OK\r\n:1\r\n:2\r\n"]


@pytest.mark.parametrize(("writes", "code"), [(False, b"-TRYAGAIN "), (True, b"-ERR ")])
async def test_the_code_of_an_error_waits_for_the_rest_of_its_pipeline(writes, code):
    """TRYAGAIN invites a repeat of the whole pipeline, so a later write turns it into ERR."""
    wire = Wire()
    wire.repeats.note_commands([[b"GET", b"k"], [b"INCR", b"n"]])
    wire.writer.add(Problem("TRYAGAIN later"))
    await wire.writer.flush_within_pipeline()
    if writes:
        wire.repeats.note_write()
    await wire.writer.flush_last()
    assert wire.sent[0].startswith(code)
    assert not wire.repeats.has_written, "the next pipeline begins"


async def test_no_message_gets_into_a_large_answer(nursery):
    wire = Wire()
    answer = [bytes(4 * SENT_AT_BYTES)] * 8 + [b"end"]
    nursery.start_soon(wire.writer.write, answer)
    while not wire.sent:
        await trio.lowlevel.checkpoint()
    assert b"".join(wire.sent) != encoded(answer)
    async with wire.writer.between_answers():
        assert b"".join(wire.sent) == encoded(answer)


async def test_an_answer_that_loses_its_room_ends_the_connection():
    async def lose_room():
        with Wire().writer.reservation(100) as reservation:
            reservation.end()
            await trio.lowlevel.checkpoint()

    with pytest.raises(trio.BrokenResourceError, match=SLOW):
        await lose_room()
