"""Collects the answers for one client, and sends them.

Small answers wait in a buffer, so that those of a pipeline leave together. Large ones leave in
pieces, and count against the node's room for clients (`KeptBytes`) until the client has taken them.
Two tasks may write: the one that executes commands, and the one that sends messages of channels.

A client may send commands and close its connection without reading. Their answers are discarded,
so that all of these commands are executed. But if one of them fails by an outage or takes long, its
client may have timed out, and written again on a new connection. Then the later ones are dropped.
A client that has only closed its sending side is still served. The answers so far tell the two
apart, since only a client that has left resets the connection on receiving them.
"""

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from math import inf
from typing import Final

import trio

from cluster.gateway.scheduling.buffer_limit import KeptBytes, Reservation
from cluster.net.tcp.stream import UntakenError
from cluster.redis.core.commands.answers import OK, Answer, bytes_in, encoded, pieces
from cluster.redis.core.ordered.sending.pending import LATE_START_S
from cluster.redis.port.batches import LARGE_BYTES
from cluster.redis.port.command_log import RunningCall
from cluster.redis.port.parsing import bytes_max
from cluster.redis.port.pipelines import PipelineStream
from cluster.redis.port.records.repeats import (
    PipelineState,
    RepeatGuard,
    has_repeated,
    without_repeat,
)
from cluster.redis.port.reports.activity import Activity

SENT_AT_BYTES: Final = 64 * 1024
"""A buffer of this size is sent before the next commands are executed."""
SLOW: Final = "it read its replies too slowly, and other clients needed the memory"

_OK: Final = encoded(OK)
_ERROR: Final = ord("-")
_OUTAGES: Final = "overloaded", "timeout", "unavailable"
"""The outcomes of a call of which the cluster has left a command undone, or may have."""


class AnswerWriter:
    """The output of one connection.

    Methods named `write...` send only if the buffer gets full. Those named `flush...` empty it.

    Args:
        stream: takes the bytes.
        call: has the client, and learns of the errors that are sent.
        repeats: decides whether an error may make the client send its pipeline again.
        unfinished_bytes: returns 0 unless only a part of the next command has arrived.
        kept: the node's room for clients.
        value_max: most bytes of a value.
        activity: counts the bytes that are sent.
        now: the clock of `call`.

    Attributes:
        answer_bytes_max: most bytes that one answer takes of the node's room.
    """

    def __init__(
        self,
        stream: PipelineStream,
        call: RunningCall,
        repeats: RepeatGuard,
        unfinished_bytes: Callable[[], int],
        *,
        kept: KeptBytes,
        value_max: int,
        activity: Activity,
        now: Callable[[], float],
    ) -> None:
        self._stream: Final = stream
        self._call: Final = call
        self._repeats: Final = repeats
        self._unfinished_bytes: Final = unfinished_bytes
        self._kept: Final = kept
        self._value_max: Final = value_max
        self._activity: Final = activity
        self._now: Final = now
        self._checked_at = -inf
        """When `_end_if_given_up` was last called."""
        self._has_closed_in_delay = False
        self.answer_bytes_max: Final = bytes_max(value_max)
        self._buffer: list[bytes] = []
        self._buffer_bytes = 0
        self._had_more_commands = False
        """Whether further commands had arrived before the last answers left."""
        self._is_caught_up = False
        """Whether the running call has sent a reply while no further bytes were held."""
        self._reservation: Reservation | None = None
        """The room of the answer that is being sent, during a block of `reservation`."""
        self._stream_lock: Final = trio.Lock()
        """A stream takes the bytes of one task at a time."""
        self._answer_lock: Final = trio.Lock()
        """Held while an answer leaves in pieces, so that no message of a channel gets into it."""

    # ------------------------------------------------------------------ filling the buffer

    def add(self, answer: Answer) -> None:
        """Put a small answer into the buffer."""
        self.add_encoded(_OK if answer is OK else encoded(answer, self._call.client.protocol))

    def add_encoded(self, data: bytes) -> None:
        """Put encoded bytes into the buffer. An error is recognised only at their beginning."""
        self._buffer.append(data)
        self._buffer_bytes += len(data)

    def clear(self) -> None:
        """Empty the buffer without sending it."""
        self._buffer = []
        self._buffer_bytes = 0

    async def write(self, answer: Answer) -> None:
        """Write an answer of any size; raises as `reservation` does."""
        size_bytes = bytes_in(answer)
        if size_bytes < LARGE_BYTES:
            self.add(answer)
            return
        with self.reservation(size_bytes):
            await self.write_in_pieces(answer)

    async def write_small(self, answers: Sequence[Answer], size_bytes: int) -> None:
        """Write answers that have about `size_bytes` together, and need no room of the node."""
        assert size_bytes < LARGE_BYTES, "large answers count against the node's room"
        protocol = self._call.client.protocol
        self._buffer += [_OK if each is OK else encoded(each, protocol) for each in answers]
        self._buffer_bytes += size_bytes
        if self._buffer_bytes >= SENT_AT_BYTES:
            await self.flush()

    async def write_encoded(self, answers: Sequence[bytes]) -> None:
        """Write encoded answers of any size; raises as `reservation` does."""
        size_bytes = sum(map(len, answers))
        self._buffer += answers
        self._buffer_bytes += size_bytes
        if size_bytes >= LARGE_BYTES:
            with self.reservation(size_bytes):
                await self.flush()
        elif self._buffer_bytes >= SENT_AT_BYTES:
            await self.flush()

    async def write_in_pieces(self, answer: Answer) -> None:
        """Encode and write an answer piece by piece. The caller has got room for it."""
        async with self._answer_lock:
            is_partly_sent = False
            for number, piece in enumerate(pieces(answer, self._call.client.protocol)):
                if number:
                    await trio.lowlevel.checkpoint()
                self.add_encoded(piece)
                if self._buffer_bytes >= SENT_AT_BYTES:
                    await self.flush()
                    is_partly_sent = True
            if is_partly_sent:  # the client gets the rest before any message of a channel
                await self.flush()

    def between_answers(self) -> AbstractAsyncContextManager[None]:
        """Return a context during which no answer is partly written."""
        return self._answer_lock

    # ------------------------------------------------------------------ room for large answers

    def has_room(self, size_bytes: int) -> bool:
        """Whether the node has room for answers of this size now."""
        return self._kept.has_room(self._call.client.tenant(), size_bytes)

    @asynccontextmanager
    async def reserving(self, size_bytes: int) -> AsyncIterator[None]:
        """Wait until the node has room for answers of this size, and keep it during the block.

        Raises:
            trio.BrokenResourceError: the client takes them slowly, and others need the room.
        """
        piece_bytes = min(size_bytes, self._value_max)  # the piece that is being sent is a copy
        needed_bytes = min(size_bytes + piece_bytes, self.answer_bytes_max)
        async with self._kept.keeping(self._call.client.tenant(), needed_bytes) as scope:
            yield
        if scope.cancelled_caught:
            raise UntakenError(SLOW)

    @contextmanager
    def reservation(self, size_bytes: int = 0) -> Iterator[Reservation]:
        """Take room during the block for an answer that cannot be made again, and so cannot wait.

        Raises:
            trio.BrokenResourceError: the node has no room for `size_bytes`; or the client takes the
                answer slowly, and others need the room.
        """
        assert self._reservation is None, "a connection makes one answer at a time"
        tenant = self._call.client.tenant()
        with trio.CancelScope() as scope, self._kept.making(tenant, scope) as reservation:
            if size_bytes and not reservation.grow(min(size_bytes, self.answer_bytes_max)):
                raise UntakenError("other replies are using all available memory")
            self._reservation = reservation
            try:
                yield reservation
            finally:
                self._reservation = None
        if scope.cancelled_caught:
            raise UntakenError(SLOW)

    # ------------------------------------------------------------------ sending

    async def flush_within_pipeline(self) -> None:
        """Send the buffer, unless it is short and has an error that clients repeat by themselves.

        The code of such an error depends on whether the commands to come write.
        """
        if self._buffer_bytes >= SENT_AT_BYTES or not has_repeated(self._buffer):
            await self.flush()

    async def flush_after_failure(self) -> None:
        """Send the buffer once a command has failed, since each further one may take seconds.

        The waits would add up to the client's timeout, after which it repeats the whole pipeline.
        An error whose code depends on the commands to come has to wait for them.
        Raises as `end_if_left` does.
        """
        await self._end_if_given_up(self._now())
        if self._call.outcome and (self._repeats.has_written or not has_repeated(self._buffer)):
            await self.flush()

    async def _end_if_given_up(self, now: float) -> None:
        """Call `end_if_left`, and tell it whether there was an outage or a slow command."""
        call, stream = self._call, self._stream
        if (
            call.started is not None
            and now >= max(call.started, call.read_at, self._checked_at) + LATE_START_S
        ):
            stream.is_held_up = True
        self._checked_at = now
        if not call.client.is_leaving:
            await self.end_if_left(is_delayed=stream.is_held_up or call.outcome in _OUTAGES)

    async def end_if_left(self, *, is_delayed: bool) -> None:
        """Raise `trio.BrokenResourceError` if the client has left during any delay."""
        if is_delayed and await self._stream.has_closed():
            self._has_closed_in_delay = True
            await self.flush()
            await self._stream.wait_for_receipt()
        if self._has_closed_in_delay and self._stream.is_reset:
            raise trio.BrokenResourceError("the client has left while its commands waited")

    def has_stalled(self) -> bool:
        """Whether commands that arrived after the last reply of this call have been delayed."""
        return self._is_caught_up and self._stream.is_delayed()

    async def flush_last(self) -> None:
        """Send the answers up to the last command taken. The pipeline ends unless more has come."""
        await self.flush(is_answered=True)
        if self._stream.is_reset:
            self._call.fail("lost")
        now = self._now()
        if self.has_stalled() and self._stream.has_more():
            self._stream.is_held_up = True  # no reply follows that could test a close
        else:
            await self._end_if_given_up(now)
        self._is_caught_up = False
        pipeline_goes_on = self._unfinished_bytes() or (
            self._had_more_commands and self._stream.held_bytes
        )
        if not pipeline_goes_on:
            self._repeats.end_pipeline()

    async def flush(self, *, is_answered: bool = False) -> None:
        """Send the buffer. With `is_answered`, no command that was taken lacks its answer."""
        if not self._buffer:
            return
        data = self._take_buffer(is_answered=is_answered)
        await self.send(data)
        if self._reservation is not None:
            self._reservation.note_progress()
        if len(data) >= SENT_AT_BYTES:  # copying it has taken a while
            await trio.lowlevel.checkpoint()

    def _take_buffer(self, *, is_answered: bool) -> bytes:
        """Empty the buffer into bytes. Errors that invite an unsafe repeat get the code ERR."""
        answers = self._buffer
        self.clear()
        data = b"".join(answers)
        invites_repeat = False
        if _ERROR in data:  # most answers lack that byte, which saves a look at each of them
            self._call.note_errors(answers)
            invites_repeat = has_repeated(answers)
        # A look at the stream costs a system call, and the end of mere reads does not matter.
        must_look = invites_repeat or self._repeats.state is not PipelineState.UNWRITTEN
        self._had_more_commands = must_look and self._stream.has_more()
        if invites_repeat and not self._may_be_repeated(is_answered=is_answered):
            return b"".join(map(without_repeat, answers))
        return data

    def _may_be_repeated(self, *, is_answered: bool) -> bool:
        """Whether the client would do nothing twice by sending its pipeline again."""
        if self._call.client.principal is None:  # its further commands are refused, too
            return not self._repeats.has_written
        is_followed = self._had_more_commands or bool(self._unfinished_bytes())
        return self._repeats.may_be_repeated(is_answered=is_answered, is_followed=is_followed)

    async def send(self, data: bytes) -> None:
        """Send bytes past the buffer, or discard them if the client has closed the connection.

        This waits only if the client is slow.

        Raises:
            UntakenError: the client is there, and takes no bytes.
            trio.BrokenResourceError: it has left after it has taken none for a while.
        """
        self._activity.output_bytes += len(data)
        stream = self._stream
        late_at = inf
        if self._call.started is not None:  # otherwise it is a message of a channel
            self._call.replied_at, self._is_caught_up = self._now(), not stream.held_bytes
        try:
            if data and not self._stream_lock.locked() and stream.send_now(data):
                data = b""
            if data or stream.has_unsent:
                late_at = self._now() + LATE_START_S
                async with self._stream_lock:
                    await stream.send_all(data)
        except UntakenError:
            raise
        except trio.BrokenResourceError:
            stream.is_reset = True
            if self._now() >= late_at:
                raise
