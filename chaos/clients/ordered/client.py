"""A client of an ordered database, which sends transactions and records their outcomes.

It concludes from an error what `chaos.clients.redis.client` does, and never sends a command again.
"""

import math
import random
from collections.abc import Sequence
from itertools import islice
from typing import Any, Final

import attrs
import trio

from chaos.clients.ordered.keys import TASKS, UNACKED, OrderedKeys, Piece, watched_for
from chaos.clients.recorder import Recorder
from chaos.clients.redis.client import PLAIN, SCRIPT, TRANSACTION, error_of
from chaos.clients.redis.link import Command, ErrorReply, RedisLink
from chaos.history.operations import OperationOutcome
from chaos.history.transactions import RecordedTransaction
from chaos.history.violation import REDIS_ANSWERS, Violation
from cluster.config.redis_ports import PortKind
from cluster.errors import ClusterError, Timeout, Unavailable

FIRST_ORDERED: Final = 16
"""The database that is number 0 at the port of `--resp-ordered`."""
PING_S: Final = 2.0
"""How often a client that waits for ever sends something, so that a broken connection ends."""

LOST: Final = "ERR this database is damaged"
"""How the error begins after which nothing was done, since all owners have lost the rows."""

_RUN: Final = (
    "local r, i = {}, 1 while ARGV[i] do local n = ARGV[i] + 0 "
    "r[#r + 1] = redis.call(unpack(ARGV, i + 1, i + n)) i = i + n + 1 end return r"
)
"""A script that runs commands, each given by its number of words and these. It declares no key."""
_ABSENT: Final = ("ERR no such key", "NOGROUP ")


@attrs.frozen
class Sending:
    """A transaction, and the way in which it is sent: `PLAIN`, `TRANSACTION` or `SCRIPT`."""

    pieces: Sequence[Piece]
    way: str = TRANSACTION

    def commands_for(self, link: RedisLink) -> list[Command]:
        """The commands of all pieces: in a script, alone, or between MULTI and EXEC."""
        commands = [command for piece in self.pieces for command in piece.commands]
        if self.way == SCRIPT:
            arguments = [word for each in commands for word in (len(each), *link.confined(each))]
            return [["EVAL", _RUN, 0, *arguments]]
        if self.way == PLAIN:
            assert len(commands) == 1, "only one command is atomic by itself"
            return commands
        return [["MULTI"], *commands, ["EXEC"]]


class OrderedClient:
    """One connection after the other to a database, each at any port that the nodes have.

    Attributes:
        name: its name in the history.
        link: its connection.
        keys: of its database.
        rng: for all its choices.
        timeout_s: for each round of commands.
        successes: how many of its transactions have succeeded.
    """

    def __init__(
        self,
        name: str,
        link: RedisLink,
        keys: OrderedKeys,
        recorder: Recorder,
        rng: random.Random,
        timeout_s: float,
    ) -> None:
        self.name: Final = name
        self.link: Final = link
        self.keys: Final = keys
        self.rng: Final = rng
        self.timeout_s: Final = timeout_s
        self._recorder: Final = recorder
        self._greeted_connection = 0
        self._elements = 0
        self._popped: RecordedTransaction | None = None
        """The last transaction on this connection, if it is a pop that may be undone."""
        self._served: Final = set[str]()
        """The queues from which this connection has had a task. The first needs a record, or the
        word of all nodes, since nothing tells yet whether the client records its tasks."""
        self.successes = 0
        self._error: ClusterError | None = None
        """The error of the last failed transaction, until it is raised."""

    def new_element(self) -> str:
        """Return an element that no other step writes."""
        self._elements += 1
        return f"{self.name}-{self._elements}"

    def raise_error(self) -> None:
        """Raise the error of a transaction that has failed since the last call of this method."""
        error = self._error
        self._error = None
        if error is not None:
            raise error

    async def connect(self, node: str = "") -> None:
        """Connect to this node or a random one, unless it is connected.

        Raises:
            ClusterError: that has failed.
        """
        await self.link.open(node, self.link.ports)
        if self._greeted_connection != self.link.count:
            self._popped = None
            self._served.clear()
            await self._prepare(self._greeting())
            self._greeted_connection = self.link.count

    def _greeting(self) -> Command:
        """The first command of a connection. Like libraries, it does not select database 0."""
        first = FIRST_ORDERED if self.link.port is PortKind.ORDERED else 0
        number = self.keys.database - first
        return ["SELECT", number] if number else ["CLIENT", "SETINFO", "LIB-NAME", "chaos"]

    async def _prepare(self, command: Command) -> None:
        """Send a command; unless it is answered with OK, close the connection and raise."""
        (answer,) = await self.link.ask([command], self.timeout_s)
        if answer != "OK":
            await self.link.close()
            raise self._error_of(answer, command)

    async def send(self, *pipeline: Sending, wait_s: float = 0.0) -> RecordedTransaction:
        """Send transactions at once, wait this much longer than usual, and return the last one."""
        records = self._begin(pipeline)
        popped = self._popped  # the next command that succeeds confirms this pop
        self._popped = None
        commands = [each.commands_for(self.link) for each in pipeline]
        try:
            sent = [command for batch in commands for command in batch]
            received = await self.link.ask(sent, self.timeout_s + wait_s)
            if reason := self.link.reason_to_repeat(received):
                raise self._error_of(reason, sent)
        except ClusterError as error:
            for record in records:
                self._fail(record, error)
        else:
            answers = iter(received)
            for sending, record, its_commands in zip(pipeline, records, commands, strict=True):
                self._end(sending, record, list(islice(answers, len(its_commands))))
        if popped and popped.is_ok and records[0].is_ok:
            popped.confirmed_s = records[0].complete_s
        return records[-1]

    async def watch(self, keys: Sequence[str]) -> Piece | None:
        """Watch keys and read them. Returns the reads, which the next `EXEC` repeats, or None."""
        await self._prepare(["WATCH", *map(watched_for, keys)])
        read = await self.send(Sending([self.keys.read(key) for key in keys], SCRIPT))
        if read.is_ok:
            return Piece([], read.steps)
        await self.link.close()  # so that later transactions watch nothing
        return None

    async def pop(self, key: str, wait_s: float | None = None) -> RecordedTransaction:
        """Pop from a queue; see `OrderedKeys.pop`."""
        sending = Sending([self.keys.pop(key, wait_s)], PLAIN)
        if wait_s == 0:
            return await self._wait_for_ever(sending)
        record = await self.send(sending, wait_s=wait_s or 0.0)
        record.blocks = wait_s is not None
        may_have_one = record.outcome is OperationOutcome.UNKNOWN or record.steps[0].elements
        if key.startswith(TASKS) and may_have_one:
            record.confirmed_s = math.inf
            if record.blocks and record.is_ok:
                self._popped = record if key in self._served else None
                self._served.add(key)
        return record

    async def consume(
        self, key: str, wait_s: float | None, node: str, slow_s: float = 0.0
    ) -> RecordedTransaction:
        """Take a task as kombu does. After a pop that blocks, record it by a link to this node."""
        link = self.link.second()
        pooled = OrderedClient(self.name, link, self.keys, self._recorder, self.rng, self.timeout_s)
        try:
            if wait_s is not None:
                await pooled.connect(node)
            pop = await self.pop(key, wait_s)
            self._popped = None
            await trio.sleep(slow_s)
            await (pooled if pop.blocks else self).acknowledge(pop)
        finally:
            await link.close()
        return pop

    async def drop(self, key: str, wait_s: float) -> None:
        """After a recorded task, take one more, and leave as if killed."""
        pop = await self.pop(key, wait_s)
        pop.is_dropped = pop.is_ok and bool(pop.steps[0].elements)
        await self.link.close()

    async def acknowledge(self, pop: RecordedTransaction) -> None:
        """Record a task and acknowledge it, as kombu does. After an error, drop it."""
        for tag in pop.steps[0].elements or ():
            record = Piece([["ZADD", "index", 1, tag], ["HSET", UNACKED, tag, "[]"]])
            pop.receipt = await self.send(Sending([record]))
            if pop.receipt.is_ok:
                await self.send(Sending([Piece([["ZREM", "index", tag], ["HDEL", UNACKED, tag]])]))

    async def finish_entry(self, key: str, wait_s: float | None) -> None:
        """Read an entry in a group. It has to be pending until it is acknowledged."""
        pop = await self.pop(key, wait_s)
        for element in pop.steps[0].elements or ():
            entry = self.keys.entry_ids[element]
            dialogue = [
                (f"XCLAIM {key} g {self.name} 0 {entry} JUSTID", [entry]),
                (f"XACK {key} g {entry}", 1),
                (f"XACK {key} g {entry}", 0),
                (f"XDEL {key} {entry}", 1),
            ]
            commands = [command.split() for command, _ in dialogue]
            expected = [answer for _, answer in dialogue]
            answers: list[Any] = []
            if not self.keys.may_lose:
                await self.send(Sending([Piece(commands, (), answers.extend)]))
            if answers and answers != expected:
                raise self._error_of(answers, commands)

    async def _wait_for_ever(self, sending: Sending) -> RecordedTransaction:
        """Wait for the answer to a pop, and close the connection, also if cancelled."""
        (record,) = self._begin([sending])
        record.blocks = True
        answers: list[Any] = []
        try:
            await self.link.send(*sending.commands_for(self.link))
            while not answers:
                with trio.move_on_after(PING_S):
                    answers.append(await self.link.receive())
                if not answers:
                    await self.link.send(["PING"])
            self._end(sending, record, answers)
        except ClusterError as error:
            self._fail(record, error)
        finally:
            record.complete_s = self._now_s()
            with trio.CancelScope(shield=True):
                await self.link.close()
        return record

    def _now_s(self) -> float:
        return self._recorder.history.moment(self._recorder.now_s())

    def _begin(self, pipeline: Sequence[Sending]) -> list[RecordedTransaction]:
        history = self._recorder.transactions
        records: list[RecordedTransaction] = []
        for sending in pipeline:
            record = RecordedTransaction(
                number=len(history) + 1,
                client=self.name,
                steps=[step for piece in sending.pieces for step in piece.steps],
                invoke_s=self._now_s(),
                after=records[-1].number if records else 0,
                node=self.link.node,
            )
            records.append(record)
            history.append(record)
        return records

    def _end(self, sending: Sending, record: RecordedTransaction, answers: list[Any]) -> None:
        """Record the outcome of a transaction, and give each of its pieces its answers."""
        *queued, last = answers
        commands = sending.commands_for(self.link)
        record.complete_s = self._now_s()
        record.chain = self.link.chain
        results = [last] if sending.way == PLAIN else last
        if isinstance(last, ErrorReply) and not (
            sending.way == PLAIN and last.text.startswith(_ABSENT)
        ):
            self._fail(record, self._error_of(last, commands))
        elif queued and queued != ["OK", *["QUEUED"] * (len(queued) - 1)]:
            self._fail(record, self._error_of(answers, commands))
        elif results is None and not sending.pieces[0].commands:  # it has watched
            record.outcome = OperationOutcome.FAILED
        elif results is None or (queued and any(isinstance(each, ErrorReply) for each in results)):
            self._fail(record, self._error_of(results, commands))
        else:
            record.outcome = OperationOutcome.OK
            unread = iter(results)
            self.successes += 1
            for piece in sending.pieces:
                piece.learn(list(islice(unread, len(piece.commands))))

    def _fail(self, record: RecordedTransaction, error: ClusterError) -> None:
        self._error = error
        record.complete_s = self._now_s()
        record.error = str(error)
        record.chain = self.link.chain
        if error.executed is False:
            record.outcome = OperationOutcome.FAILED

    def _error_of(self, answer: Any, sent: object) -> ClusterError:
        """Return an error that says whether it may have been executed; record a wrong answer."""
        if isinstance(answer, ErrorReply) and (error := error_of(answer)):
            return error
        if isinstance(answer, ErrorReply) and answer.text.startswith(LOST):
            return Unavailable(answer.text)
        text = f"{self.name} got {answer!r:.300} for {sent!r:.200}."
        self._recorder.wrong.append(Violation(REDIS_ANSWERS, text, at_s=self._recorder.now_s()))
        return Timeout(text)
