"""A model of the ring consensus, which visits every state that a few nodes can reach.

The decisions are made by the product's `RingConsensus`. Questions and answers may be lost, accepts
may arrive late, and nodes may restart, after which they hear of the oldest ring first. A step of
one node is computed once and remembered by number, as in the model of registers
(`paxos.models.model`); the model then combines such steps.
"""

import copy
import functools
from typing import NamedTuple

from cluster.core.ring.decisions import begin
from cluster.core.ring.messages import RingAccept
from cluster.core.ring.ring_spec import RingMember, RingSpec
from cluster.core.ring_keeper.ring_consensus import RingConsensus
from cluster.core.values import quorum


def member(name):
    return RingMember(name, f"{name}:1")


def founded(names):
    return RingSpec(1, tuple(map(member, names)), 256, 3)


class UnsoundError(AssertionError):
    """Raised for a state that breaks a guarantee."""


class Life(NamedTuple):
    """One boot of a node, and the steps that it may still take."""

    register: int
    wish: int = -1
    """The number of the ring that it will propose; -1: none."""
    attempts: int = 0
    """Ballots that it may still begin."""
    past: int = 0
    """The latest epoch that it used in earlier boots."""


class State(NamedTuple):
    lives: tuple[Life, ...]
    sent: frozenset[int] = frozenset()
    """Accepts of proposers that have given up: they may arrive at any time."""
    decided: int = -1
    """The number of the ring that was decided for epoch 2; -1: none yet."""
    restarts: str = ""
    """Nodes that may still restart."""


def copied(register):
    """Return a copy of a register that can be changed."""
    new = copy.copy(register)
    new.boots, new.reported_votes = dict(register.boots), dict(register.reported_votes)
    new.proposal = copy.copy(register.proposal)
    if new.proposal is not None:
        new.proposal.accepted = dict(register.proposal.accepted)
    return new


def key_of(register):
    """Return a key that is equal for registers that behave the same."""
    proposal = register.proposal
    return (
        *(register.own, register.boot, register.ring.digest),
        *(register.confirmed, register.has_read, _flat(register.vote), register.highest),
        tuple(sorted(register.boots.items())),
        tuple(
            (node, t.boot, t.votes, _flat(t.vote))
            for node, t in sorted(register.reported_votes.items())
        ),
        proposal
        and (
            *(proposal.wanted.digest, proposal.ballot, proposal.ring and proposal.ring.digest),
            tuple(sorted(proposal.accepted.items())),
        ),
    )


def tidied(register):
    """Drop what can no longer make a difference, and return the register."""
    proposal = register.proposal
    if register.has_read:
        ballot = proposal.ballot if proposal is not None and proposal.ring is None else None
        register.reported_votes = {
            node: told
            for node, told in register.reported_votes.items()
            if told.vote.promised == ballot
        }
    if register.ring.epoch == 2:
        register.boots, register.highest = {}, b""
    return register


def _flat(vote):
    return vote.promised, vote.ballot, vote.ring and vote.ring.digest


class Numbers:
    """Numbers things, and finds each thing by its number."""

    def __init__(self, key):
        self.things, self._key, self._numbers = [], key, {}

    def of(self, thing):
        number = self._numbers.setdefault(self._key(thing), len(self.things))
        if number == len(self.things):
            self.things.append(thing)
        return number


class World:
    """The members of a ring, some of which propose the next ring."""

    def __init__(
        self, names="abc", wishes=(("a", "ab"), ("b", "abcd")), attempts=1, restarts="", guests=""
    ):
        """Prepare the model.

        Args:
            names: names of the members.
            wishes: proposers, with the members that each of them proposes.
            attempts: ballots that each node may begin in each boot.
            restarts: nodes that may restart, each as often as it is named.
            guests: nodes that are no members.
        """
        self.names, self.attempts, self.restarts = names + guests, attempts, restarts
        self.first = founded(names)
        self.rings = Numbers(lambda ring: ring.digest)
        self.registers = Numbers(key_of)
        """States refer to these by number, so they are never changed."""
        self.messages = Numbers(repr)
        self.wishes = {
            name: self.rings.of(begin(self.first, map(member, target))) for name, target in wishes
        }
        for name in ("ask", "late", "enter", "propose", "again", "born", "accepts"):
            setattr(self, name, functools.cache(getattr(self, name)))

    def explore(self):
        """Visit every state and return their number."""
        first = State(
            tuple(
                Life(self.born(at, at, True), self.wishes.get(name, -1), self.attempts)
                for at, name in enumerate(self.names)
            ),
            restarts=self.restarts,
        )
        seen, waiting = {first}, [first]
        while waiting:
            # Last in, first out: what `following` gives first is followed first.
            for following in reversed([*self.following(waiting.pop())]):
                if following not in seen:
                    seen.add(following)
                    waiting.append(following)
                    self.judge(following)
        return len(seen)

    def judge(self, state):
        for life in state.lives:
            register = self.registers.things[life.register]
            if register.confirmed and register.ring.epoch < life.past:
                raise UnsoundError(f"{register.own} works by a ring from before its restart")

    # ------------------------------------------------------------------ what can come next

    def following(self, state):
        for at, life in enumerate(state.lives):
            register = self.registers.things[life.register]
            yield from self._asks(state, at, life)
            yield from self._decides(state, at, register)
            if register.ring.epoch == 1:
                for message in state.sent:
                    yield self._with(state, at, self.late(life.register, message))
            if life.attempts:
                is_free = register.confirmed and register.proposal is None
                if life.wish >= 0 and is_free and register.ring.epoch == 1:
                    new = self.propose(life.register, life.wish)
                    yield self._with(state, at, new, wish=-1, attempts=life.attempts - 1)
                if register.is_preempted:
                    new = self.again(life.register)
                    after = self._with(state, at, new, attempts=life.attempts - 1)
                    yield self._leaves(after, life.register)
            if register.own in state.restarts and self._is_remembered(state, at):
                past = max(life.past, register.ring.epoch if register.confirmed else 0)
                new = self.born(at, register.boot + len(self.names), False)
                after = self._with(state, at, new, wish=-1, attempts=self.attempts, past=past)
                after = after._replace(restarts=state.restarts.replace(register.own, "", 1))
                yield self._leaves(after, life.register)

    def _with(self, state, at, register, **changes):
        life = Life(register, *state.lives[at][1:])
        if changes:
            life = life._replace(**changes)
        return State((*state.lives[:at], life, *state.lives[at + 1 :]), *state[1:])

    def _is_remembered(self, state, without):
        """Whether enough other members know their votes. If too many forget, no rule can help."""
        members = len(self.first.members)
        knows = [self.registers.things[life.register].has_read for life in state.lives[:members]]
        return sum(knows) - knows[without] > members - quorum(members)

    def _leaves(self, state, register):
        """End a proposal whose accepts may still be on their way."""
        return state._replace(sent=state.sent | self.accepts(register))

    def _asks(self, state, at, life):
        """Yield the states after a question has arrived, with its answer lost or received."""
        for to, other in enumerate(state.lives):
            if to != at:
                for asked, answered in self.ask(life.register, other.register):
                    yield self._with(self._with(state, at, asked), to, answered)

    def _decides(self, state, at, register):
        """Yield the states after a ring was decided, or after a node has received it."""
        if register.decided is not None and register.ring.epoch == 1:
            ring = self.rings.of(register.decided)
            if state.decided not in (-1, ring):
                raise UnsoundError("two rings are decided for one epoch")
            new = self.enter(state.lives[at].register, ring)
            after = self._with(state, at, new)._replace(decided=ring)
            yield self._leaves(after, state.lives[at].register)
        if register.ring.epoch == 1 and any(
            self.registers.things[life.register].ring.epoch == 2 for life in state.lives
        ):
            yield self._with(state, at, self.enter(state.lives[at].register, state.decided))

    # ------------------------------------------------------------------ steps of single nodes

    def _kept(self, register):
        return self.registers.of(tidied(register))

    def born(self, at, boot, is_founder):
        register = RingConsensus(self.names[at], boot)
        register.enter(self.first, founded=is_founder)
        return self._kept(register)

    def enter(self, number, ring):
        """Adopt a ring.

        There is no proposal for a third ring, so the second needs no further reads.
        """
        register = copied(self.registers.things[number])
        register.enter(self.rings.things[ring], founded=True)
        return self._kept(register)

    def propose(self, number, ring):
        register = copied(self.registers.things[number])
        register.propose(self.rings.things[ring])
        return self._kept(register)

    def again(self, number):
        register = copied(self.registers.things[number])
        register.retry()
        return self._kept(register)

    def accepts(self, number):
        """Return the accepts that this node has sent."""
        asked = (question for _, question in self.registers.things[number].questions())
        return frozenset(self.messages.of(each) for each in asked if isinstance(each, RingAccept))

    def late(self, number, message):
        """Deliver an accept from a proposer that no longer waits for it."""
        register = copied(self.registers.things[number])
        register.answer("", 0, self.messages.things[message])
        return self._kept(register)

    def ask(self, number, other):
        """Return both nodes after a question, with the answer lost or received."""
        asks = self.registers.things[number]
        answers = copied(self.registers.things[other])
        question = dict(asks.questions()).get(answers.own)
        if question is None:
            return []
        answer = answers.answer(asks.own, asks.boot, question)
        answered = self._kept(answers)
        if answer is None:
            return [(number, answered)]
        hears = copied(asks)
        hears.on_answer(answers.own, answer)
        return [(self._kept(hears), answered), (number, answered)]
