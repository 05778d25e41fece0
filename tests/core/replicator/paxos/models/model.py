"""A model of two proposals, three acceptors and a crash, which visits every reachable state.

The decisions are made by the product's `Acceptor` and `Proposal`, created again from tuples for
each step. Every message may be lost, repeated or late; replicas may be merged from owner to owner
at any time, as repair does; one owner may lose its memory, and recovers it as described in
`voting_replicas`. The second proposer may be a coordinator that writes at level QUORUM, and
continues as a proposer when an owner refuses that. Another client may then replace its write, at
that level too, and there are readers all the time: see `Seen`.

Three things keep the model small. Owners are interchangeable, so a state has three sorted
*columns*, each with the memory of an owner and what both proposers have heard from it. An answer
arrives at once or never, since a later one would find its proposer in a state that other late
messages can cause, too. And everything has a number, so that a step takes a few look-ups once the
product has computed its result.
"""

import functools
import itertools
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple, TypeAlias

from cluster.core.messages.operations import Origin
from cluster.core.owners.tally import QuorumAnswer
from cluster.core.replicator.common.request import ATOMIC, PendingRequest, RequestStage
from cluster.core.replicator.paxos.acceptor import STRIDE, Acceptor, successor
from cluster.core.replicator.paxos.ancestry import ancestry_after
from cluster.core.replicator.paxos.atomic import Act, AtomicStep
from cluster.core.replicator.paxos.proposal import Next, OwnerAnswer, Proposal
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES, ballot, boot_of, is_ballot
from cluster.core.storage.integers import integer_of_body
from cluster.core.storage.promises import Promises
from cluster.core.storage.table import RecordTable
from cluster.core.types import Level

KEY = b"k"
OWNERS = ("a", "b", "c")

PROMISES_COUNT = "accepts ask promises"
PROMISES_COME_BACK = "promises are recovered"
OLD_BOOTS_ARE_VOID = "old boots are void"
COPIES_ARE_NO_VOTES = "merged copies are no votes"
RETRIES_LOOK_BACK = "retries ask what became of the first try"
RECOVERING_HAS_NO_VOTE = "who is recovering does not vote"
WRITES_ASK_PROMISES = "ordinary writes ask promises"
RULES = frozenset(
    (
        PROMISES_COUNT,
        PROMISES_COME_BACK,
        OLD_BOOTS_ARE_VOID,
        COPIES_ARE_NO_VOTES,
        RETRIES_LOOK_BACK,
        RECOVERING_HAS_NO_VOTE,
        WRITES_ASK_PROMISES,
    )
)


class Memory(NamedTuple):
    """The memory of an owner: the key, and which owners have restarted."""

    held: bytes = b""
    promised: bytes = b""
    made: tuple[bytes, bytes] = (b"", b"")
    """The ballot of the record that was accepted last, and the ancestry of that record."""
    boot: int = 0
    warm: bool = True
    knows: bool = False
    """Whether this owner knows that an owner has restarted."""
    gave: bool = False
    """Whether it has sent its replica to the restarted owner."""


class Heard(NamedTuple):
    """The answers of one owner to a proposer in the current attempt."""

    told: tuple[Any, ...] = ()
    accepted: int = -1
    """The boot in which the owner accepted the proposed record; -1: it did not."""
    refused: bool = False


class Column(NamedTuple):
    """An owner's memory, and what both proposers have heard from it."""

    memory: Memory = Memory()
    heard: tuple[Heard, Heard] = (Heard(), Heard())


class Core(NamedTuple):
    """The state of a proposer without the answers that it has heard."""

    number: int
    begun: bool = False
    ballot: bytes = b""
    record: bytes = b""
    ancestry: bytes = b""
    results: tuple[Any, ...] = ()
    tried: tuple[Any, ...] = ()
    sent: tuple[tuple[bytes, bytes], ...] = ()
    """The records that this proposer has proposed, each with its ancestry: they may still
    arrive.
    """
    attempts: int = 0
    pauses: bool = False
    knows: bool = False
    """Whether this proposer knows that an owner has restarted."""
    before: tuple[int, ...] = ()
    """The proposers that had completed when this one began."""
    outcome: tuple[Any, ...] = ()


class Seen(NamedTuple):
    """The ordinary writes whose values readers at level QUORUM have seen.

    Attributes:
        now: the write whose value they see now; 0: none.
        before: writes whose values were replaced since. None of them may be seen again.
        is_first: whether readers saw the write that replaces the second proposer's one before the
            second proposer began.
    """

    now: int = 0
    before: frozenset[int] = frozenset()
    is_first: bool = False


State: TypeAlias = tuple[int, int, int, int, int]
"""The numbers of three columns, in order, and of two cores."""


def step_of(act: Act, body: bytes = b"") -> AtomicStep:
    return AtomicStep(
        PendingRequest(ATOMIC, 1, 1, Level.LINEARIZABLE, 1.0, 0.0, [KEY], RequestStage.PROPOSING),
        0,
        act,
        body,
    )


def value_of(record: bytes | None) -> bytes:
    """Return the body of a record, expired or not; empty if it has none."""
    return rec.body_of(record) if record and rec.flags_of(record) & rec.ENCODING_MASK else b""


def origin_of(body: bytes) -> int:
    """Return the hundreds of a value. They identify the ordinary write that the value was made
    from.
    """
    return (integer_of_body(body) or 0) // 100 if body else 0


class Numbers:
    """Numbers things, and finds each thing by its number."""

    def __init__(self) -> None:
        self.things: list[Any] = []
        self._numbers: dict[Any, int] = {}

    def of(self, thing: Any) -> int:
        number = self._numbers.setdefault(thing, len(self.things))
        if number == len(self.things):
            self.things.append(thing)
        return number


class World:
    """The operations of two proposers, the rules that apply, and the reachable states."""

    def __init__(
        self,
        steps: tuple[AtomicStep, AtomicStep],
        *,
        held: bytes = b"",
        stray: bytes = b"",
        succeeds: bool = False,
        writes: bytes = b"",
        replaces: bytes = b"",
        attempts: tuple[int, int] = (2, 1),
        crashes: bool = False,
        merges: bool = True,
        without: str = "",
    ) -> None:
        """Prepare the model.

        Args:
            steps: one for each proposer.
            held: the record that all owners hold at first.
            stray: a record that one of them holds instead: a proposal that was never completed.
            succeeds: whether the first proposer wrote `held`, and continues without a prepare.
            writes: the record that the second proposer first tries to write at level QUORUM.
            replaces: a record with a higher stamp that another client writes at that level. If the
                stamp has the same boot, this write begins later. The hundreds of a value then
                identify the write that it comes from.
            attempts: how often each of them asks for promises at most.
            crashes: whether an owner may lose its memory.
            merges: whether replicas are merged.
            without: a rule that is left out.
        """
        assert not without or without in RULES
        self.steps, self.held, self.stray, self.succeeds = steps, held, stray, succeeds
        self.writes, self.replaces = writes, replaces
        self.attempts, self.crashes, self.merges = attempts, crashes, merges
        self.rules = RULES - {without}
        self.columns, self.cores = Numbers(), Numbers()
        cached = "ask merge pull decide forget void restart readable agreed replace"
        for name in cached.split():
            setattr(self, name, functools.cache(getattr(self, name)))

    def explore(self, is_sound: Callable[[frozenset[bytes], Core, Core], bool]) -> int:
        """Visit every state and return their number.

        Args:
            is_sound: judges the values that readers may find, with the outcomes of the proposers.
        """
        judge = functools.cache(lambda found, *cores: is_sound(found, *map(self.core, cores)))
        held = [self.held, self.held, self.stray or self.held]
        columns = sorted(self.columns.of(Column(Memory(held=each))) for each in held)
        first = (*columns, self.cores.of(Core(0)), self.cores.of(Core(1)))
        found, waiting = {(first, Seen())}, [(first, Seen())]
        while waiting:
            state, seen = waiting.pop()
            for following in self.following(state):
                after = following, self._seen(seen, following) if self.replaces else seen
                if after not in found:
                    found.add(after)
                    waiting.append(after)
                    if not judge(self.readable(*following[:3]), *following[3:]):
                        raise UnsoundError(self.tell(following))
        return len(found)

    def _seen(self, seen: Seen, state: State) -> Seen:
        """Update what readers have seen; raise `UnsoundError` if they must not see this state."""
        now, other = self.agreed(*state[:3]), self.core(state[4])
        if now and now != seen.now:
            if now in seen.before:
                raise UnsoundError(f"seen again: {now}\n{self.tell(state)}")
            is_first = seen.is_first or (
                now == origin_of(value_of(self.replaces)) and not other.begun
            )
            seen = Seen(now, seen.before | {seen.now}, is_first)
        if seen.is_first and other.outcome[:2] == (Next.DONE, True):
            written = origin_of(value_of(self.writes))
            if any(origin_of(body) != written for body in self.readable(*state[:3])):
                raise UnsoundError(f"lost: {written}\n{self.tell(state)}")
        return seen

    def core(self, number: int) -> Core:
        return self.cores.things[number]

    def tell(self, state: State) -> str:
        """Return a state as text for error messages."""
        lines = [f"owner: {self.columns.things[each].memory}" for each in state[:3]]
        for core in map(self.core, state[3:]):
            told = core._replace(results=(), tried=tuple(at for at, _ in core.tried))
            lines.append(f"proposer: {told}")
        return "\n".join(lines)

    def readable(self, *columns: int) -> frozenset[bytes]:
        """Return the values that readers may find now, depending on the quorum that they ask."""
        memories = [self.columns.things[each].memory for each in columns]
        held = [each.held for each in memories if each.warm]
        return frozenset(value_of(max(pair)) for pair in itertools.combinations(held, 2))

    def agreed(self, *columns: int) -> int:
        """Return the ordinary write that the record of a majority was made from; 0: there is
        none.
        """
        memories = [self.columns.things[each].memory for each in columns]
        votes = [each.held for each in memories if each.warm and each.promised <= each.held]
        return max(
            (origin_of(value_of(each)) for each in votes if votes.count(each) > 1), default=0
        )

    # ------------------------------------------------------------------ what can come next

    def following(self, state: State) -> Iterator[State]:
        columns, cores = state[:3], state[3:]
        for at, column in enumerate(columns):
            if at and column == columns[at - 1]:
                continue  # the same steps under another name
            others = columns[:at] + columns[at + 1 :]
            for number, core in enumerate(cores):
                for changed, is_heard, knows in self.ask(column, number, core):
                    if is_heard:
                        yield self._hears((changed, *others), cores, number, knows=knows)
                    else:
                        yield (*sorted((changed, *others)), *cores)
            yield from self._replicas(column, others, cores)
            if self.replaces and self._has_begun(cores[1]):
                replaced = self.replace(column)
                if replaced != column:
                    yield (*sorted((replaced, *others)), *cores)
        for number in range(2):
            yield from self._proposes(columns, cores, number)

    def _has_begun(self, core: int) -> bool:
        """Whether the write that replaces the second proposer's one may have begun."""
        return self.core(core).begun or boot_of(self.replaces) != boot_of(self.writes)

    def _replicas(self, column, others, cores):
        """Yield the states after a replica was merged, and after an owner has restarted or
        recovered.
        """
        memory = self.columns.things[column].memory
        for at, other in enumerate(others):
            merged = self.merge(column, other)
            if merged != column:
                yield (*sorted((merged, *others)), *cores)
            if not memory.warm:
                pulled, gave = self.pull(column, other)
                yield (*sorted((pulled, gave, others[1 - at])), *cores)
        if not memory.warm and all(self.columns.things[each].memory.gave for each in others):
            warm = self._column(column, memory=memory._replace(warm=True))
            yield (*sorted((warm, *others)), *cores)
        if self.crashes and not any(
            self.columns.things[each].memory.boot for each in (column, *others)
        ):
            yield (*sorted((self.restart(column), *others)), *cores)

    def _proposes(self, columns, cores, number):
        """Let a proposer begin, continue after a pause, or stop waiting for the slowest owner."""
        core = self.core(cores[number])
        if not core.begun:
            before = tuple(n for n, each in enumerate(cores) if self.core(each).outcome)
            begun = core._replace(begun=True, before=before)
            if self.succeeds and number == 0:
                begun = self._go_on(begun)
            elif self.writes and number == 1:
                begun = begun._replace(record=self.writes, sent=((self.writes, b""),))
            elif self.steps[number].act is not Act.GET:
                begun = self._anew(begun)
            yield self._with(columns, cores, number, begun)
        elif core.pauses:
            if core.attempts < self.attempts[number]:
                yield self._with(columns, cores, number, self._anew(core))
        elif not core.outcome:
            yield self._decides(columns, cores, number, is_all=True)

    # ------------------------------------------------------------------ owners

    def _column(self, column: int, **changes: Any) -> int:
        return self.columns.of(self.columns.things[column]._replace(**changes))

    def ask(self, column: int, number: int, core: int) -> list[tuple[int, bool, bool]]:
        """Return the possible effects of a proposer's messages on an owner.

        For each: the column, whether the answer arrives, and whether it reports a restart.
        """
        memory, heard = self.columns.things[column]
        asks = self.core(core)
        listens = asks.begun and not asks.outcome and not asks.pauses
        found: list[tuple[int, bool, bool]] = []
        for record, ancestry in asks.sent:
            after, _ = self._served(memory, rec.stamp_of(record), record, ancestry)
            found.append((self._column(column, memory=after), False, False))
        if listens:
            after, answer = self._served(memory, asks.ballot, asks.record, asks.ancestry)
            found.append((self._column(column, memory=after), False, False))
            if answer is not None:
                both = (answer, heard[1]) if number == 0 else (heard[0], answer)
                found.append((self.columns.of(Column(after, both)), True, memory.knows))
        return [each for each in dict.fromkeys(found) if each[0] != column or each[1]]

    def _served(self, memory: Memory, at: bytes, record: bytes, ancestry: bytes):
        """Return an owner's memory after a message, and its answer."""
        if not memory.warm and RECOVERING_HAS_NO_VOTE in self.rules:
            return memory._replace(held=max(memory.held, record)), None
        acceptor, table = self._acceptor(memory)
        if not record:
            promised, held = acceptor.prepare(KEY, at) if at else acceptor.promise_and_record(KEY)
            if COPIES_ARE_NO_VOTES not in self.rules and (not at or promised <= at):
                promised = b""
            made = acceptor.ancestry_of(KEY, held)
            refused = bool(at) and promised > at
            told = () if refused else (memory.boot, promised, held, made)
            answer = Heard(told=told, refused=refused)
        elif not is_ballot(record) and WRITES_ASK_PROMISES in self.rules:
            higher = acceptor._all.apply([KEY], [record], Origin.CLIENT)
            refused = any(is_ballot(each) for _, each in higher)
            answer = Heard(accepted=-1 if higher else memory.boot, refused=refused)
        elif is_ballot(record) and PROMISES_COUNT in self.rules:
            refused = bool(acceptor.accept(KEY, record, ancestry))
            answer = Heard(accepted=-1 if refused else memory.boot, refused=refused)
        else:
            refused = bool(table.apply(KEY, record)) and not is_ballot(record)
            answer = Heard(accepted=-1 if refused else memory.boot, refused=refused)
        return memory._replace(
            held=table.get(KEY) or b"",
            promised=acceptor._promises.get(KEY, b""),
            made=acceptor._ancestries.get(KEY, (b"", b"")),
        ), answer

    def _acceptor(self, memory: Memory) -> tuple[Acceptor, RecordTable]:
        table = RecordTable(1)
        acceptor = Acceptor(table, Promises(table))
        if memory.held:
            table.apply(KEY, memory.held)
        if memory.promised:
            acceptor._promises[KEY] = memory.promised
        if memory.made[0]:
            acceptor._ancestries[KEY] = memory.made
        return acceptor, table

    def merge(self, column: int, other: int) -> int:
        """Merge the replica of another owner into this one."""
        memory, replica = self.columns.things[column].memory, self.columns.things[other].memory.held
        if not self.merges or replica <= memory.held:
            return column
        return self._column(column, memory=memory._replace(held=replica))

    def replace(self, column: int) -> int:
        """Deliver the write of the other client to an owner."""
        memory = self.columns.things[column].memory
        after, _ = self._served(memory, self.replaces[:STAMP_BYTES], self.replaces, b"")
        return self._column(column, memory=after)

    def restart(self, column: int) -> int:
        """Let an owner lose its memory."""
        return self._column(column, memory=Memory(boot=1, warm=False, knows=True))

    def pull(self, column: int, other: int) -> tuple[int, int]:
        """Let a restarted owner pull from another one, which learns of the restart."""
        memory, source = self.columns.things[column].memory, self.columns.things[other].memory
        acceptor, _ = self._acceptor(memory)
        if PROMISES_COME_BACK in self.rules:
            acceptor.recover(self._acceptor(source)[0].promised_in({0}).get(0, ()), ())
        promised, held = acceptor._promises.get(KEY, b""), max(memory.held, source.held)
        return (
            self._column(column, memory=memory._replace(held=held, promised=promised)),
            self._column(other, memory=source._replace(gave=True, knows=True)),
        )

    # ------------------------------------------------------------------ proposers

    def _hears(self, columns, cores, number, *, knows: bool) -> State:
        """Handle an answer; it may void answers of earlier boots."""
        core = self.core(cores[number])
        if knows and not core.knows:
            cores = self._put(cores, number, core._replace(knows=True))
        if self.core(cores[number]).knows and OLD_BOOTS_ARE_VOID in self.rules:
            columns = [self.void(each, number) for each in columns]
        return self._decides(columns, cores, number, is_all=False)

    def _put(self, cores, number, core: Core):
        changed = self.cores.of(core)
        return (changed, cores[1]) if number == 0 else (cores[0], changed)

    def _with(self, columns, cores, number, core: Core) -> State:
        """Begin another attempt, or end the last one: the answers so far no longer matter."""
        columns = [self.forget(each, number) for each in columns]
        return (*sorted(columns), *self._put(cores, number, core))

    def void(self, column: int, number: int) -> int:
        """Void an owner's answers from before its restart."""
        memory, heard = self.columns.things[column]
        each = heard[number]
        if each.told and each.told[0] < memory.boot:
            each = each._replace(told=())
        if each.accepted < memory.boot:
            each = each._replace(accepted=-1)
        return self._column(column, heard=(each, heard[1]) if number == 0 else (heard[0], each))

    def forget(self, column: int, number: int) -> int:
        """Drop what a proposer has heard from an owner."""
        heard = self.columns.things[column].heard
        both = (Heard(), heard[1]) if number == 0 else (heard[0], Heard())
        return self._column(column, heard=both)

    def _decides(self, columns, cores, number, *, is_all: bool) -> State:
        heard = sorted(self.columns.things[each].heard[number] for each in columns)
        before = cores[number]
        after = self.decide(before, tuple(heard), is_all)
        if after == before:
            return (*sorted(columns), *cores)
        return self._with(columns, cores, number, self.core(after))

    def decide(self, core: int, heard: tuple[Heard, ...], is_all: bool) -> int:
        """Return the state of a proposer after it has processed its answers."""
        was = self.core(core)
        if was.record and not is_ballot(was.record):
            return self._write(core, heard)
        proposal = self._proposal(was)
        for node, each in zip(OWNERS, heard, strict=True):
            if each.told:
                proposal.told.add(QuorumAnswer(node, each.told[0], 0, OwnerAnswer(*each.told[1:])))
            if each.accepted >= 0:
                proposal.accepted.add(QuorumAnswer(node, each.accepted, 0, None))
            if each.refused:
                proposal.refused.add(node)
        wanted = proposal.next(was.attempts, is_all=is_all)  # a clock that ticks with attempts
        if wanted is Next.WAIT:
            return core
        if wanted is Next.ACCEPT:
            return self.cores.of(self._sends(was, proposal))
        if wanted in (Next.AGAIN, Next.PREPARE, Next.LOOK):
            return self.cores.of(was._replace(pauses=True))
        outcome: tuple[Any, ...] = (wanted,)
        if wanted is Next.DONE:
            ((_, result),) = proposal.results
            outcome = (wanted, bool(result.stamp), value_of(result.record))
        return self.cores.of(was._replace(outcome=outcome, results=(), tried=()))

    def _write(self, core: int, heard: tuple[Heard, ...]) -> int:
        """Return the state of the coordinator of a write at level QUORUM after the answers so
        far.
        """
        was = self.core(core)
        if sum(each.accepted >= 0 for each in heard) >= 2:
            outcome = (Next.DONE, True, value_of(was.record))
            return self.cores.of(was._replace(outcome=outcome))
        is_refused = any(each.refused for each in heard)
        return self.cores.of(was._replace(pauses=True)) if is_refused else core

    def _proposal(self, core: Core) -> Proposal:
        proposal = Proposal(KEY, OWNERS, 2, [self.steps[core.number]])
        proposal.ballot, proposal.record, proposal.ancestry = (
            core.ballot,
            core.record,
            core.ancestry,
        )
        proposal.results = core.results
        if RETRIES_LOOK_BACK in self.rules:
            proposal._tried = dict(core.tried)
        return proposal

    def _anew(self, core: Core) -> Core:
        """Begin an attempt with a prepare. The second proposer's ballots are above the first
        one's.
        """
        reading = STRIDE * (10 + 4 * core.attempts + 2 * core.number)
        again = ballot(reading, core.number + 1)
        return core._replace(
            ballot=again, record=b"", ancestry=b"", attempts=core.attempts + 1, pauses=False
        )

    def _go_on(self, core: Core) -> Core:
        """Propose a successor of the last record, without a prepare."""
        proposal = self._proposal(core)
        assert proposal.propose(
            successor(self.held), self.held, ancestry_after(self.held[:16], b""), 0
        )
        return self._sends(core, proposal)

    def _sends(self, core: Core, proposal: Proposal) -> Core:
        return core._replace(
            ballot=proposal.ballot,
            record=proposal.record,
            ancestry=proposal.ancestry,
            results=tuple(proposal.results),
            tried=tuple((at, tuple(found)) for at, found in sorted(proposal._tried.items())),
            sent=(*core.sent, (proposal.record, proposal.ancestry)),
        )


class UnsoundError(AssertionError):
    """Raised for a state that breaks a guarantee."""
