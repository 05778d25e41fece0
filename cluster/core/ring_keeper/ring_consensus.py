"""Consensus on the next ring, including how a restarted node recovers its vote.

Invariant: each ring has at most one successor, and no majority relies on a forgotten vote.

Example: n1 and n2 accept a ring for epoch 5, which decides it, and then n2 restarts without a disk.
If n2 voted at once, it could decide a different ring with n3. Instead it first reads the votes of
both n1 and n3. It finds the accepted ring at n1, adopts that vote, and proposes the same ring.

The successor is decided by Paxos (Lamport, "Paxos Made Simple", 2001), starting afresh with each
ring. Only current members vote, so a joining node cannot block the cancellation of a change.

A restarted node counts in no majority until it has restored its vote. It becomes *confirmed* in
three steps:

1. With n members, it *reads* the votes of n - floor(n / 2) other members that still remember
   theirs. Every majority includes at least one of them.
2. It adopts the highest promise and the most recently accepted ring as its own vote.
3. An accepted ring may have been decided. The node proposes it until some ring is decided, and then
   starts again among the members of that ring. If no ring was accepted, the node is confirmed.

Votes from a member's earlier boots stop counting as soon as its restart is known. A node that
reports its vote to a restarted node learns of the restart, and includes the new boot in all later
answers. A majority therefore never relies on a vote that the voter has forgotten.

A member with a journal reports or counts its own vote only after saving it. It therefore remembers
its vote after a restart, and counts as one of the members in step 1.

This module reads no clock and sends nothing. `questions` lists what to send to whom, and the caller
resends until that list is empty.
"""

from collections.abc import Container, Iterable, Sequence
from typing import Any, Final, NamedTuple, TypeAlias

import attrs

from cluster.core.evidence import Field
from cluster.core.ring.messages import RingAccept, RingAccepted, RingPrepare, RingPromise
from cluster.core.ring.ring_spec import InvalidRingError, RingSpec
from cluster.core.types import BootId, NodeId
from cluster.core.values import quorum

Ballot: TypeAlias = bytes
"""A counter followed by the proposer's boot id, each 8 bytes big-endian. Compared as bytes."""

NO_BALLOT: Final[Ballot] = b""
"""Lower than any ballot. A prepare with this value only reads votes."""

Question: TypeAlias = RingPrepare | RingAccept
Answer: TypeAlias = RingPromise | RingAccepted

_FIELD_BYTES: Final = 8
_COUNT_MAX: Final = 1 << 62
"""Counters from this value up are rejected, so that a higher ballot always exists."""


def is_majority(ring: RingSpec, nodes: Container[NodeId]) -> bool:
    """Return whether `nodes` include a majority of the ring's current members."""
    voters = sum(member.id in nodes for member in ring.members)
    return voters >= quorum(len(ring.members))


def ballot_above(highest: Ballot, boot: BootId) -> Ballot:
    """Return a ballot for this boot that is higher than `highest`."""
    count = int.from_bytes(highest[:_FIELD_BYTES], "big") + 1
    return count.to_bytes(_FIELD_BYTES, "big") + boot.to_bytes(_FIELD_BYTES, "big")


def _checked(ballot: Ballot) -> Ballot:
    """Validate and return a ballot received from another node.

    Raises:
        InvalidRingError: The ballot has the wrong length, or its counter is too high.
    """
    if ballot and (
        len(ballot) != 2 * _FIELD_BYTES
        or int.from_bytes(ballot[:_FIELD_BYTES], "big") >= _COUNT_MAX
    ):
        raise InvalidRingError(f"not a ballot for a ring: {ballot!r:.80}")
    return ballot


@attrs.frozen
class Vote:
    """A member's Paxos acceptor state for the next ring: its promise and the ring it accepted."""

    promised: Ballot = NO_BALLOT
    ballot: Ballot = NO_BALLOT
    """The ballot of the ring that was accepted last."""
    ring: RingSpec | None = None

    def promise(self, ballot: Ballot) -> "Vote":
        """Return this vote with a promise to accept no ballot lower than `ballot`."""
        return self if ballot <= self.promised else attrs.evolve(self, promised=ballot)

    def accept(self, ballot: Ballot, ring: RingSpec) -> "Vote":
        """Return a vote that accepts `ring`, or this vote if it has promised a higher ballot."""
        return self if ballot < self.promised else Vote(ballot, ballot, ring)


def latest(votes: Iterable[Vote]) -> Vote:
    """Merge votes into one with the highest promise and the most recently accepted ring."""
    found = list(votes)
    last = max(found, key=lambda vote: vote.ballot, default=Vote())
    return last.promise(max((vote.promised for vote in found), default=NO_BALLOT))


class _VoteInRing(NamedTuple):
    """A vote on the successor of a ring."""

    ring: RingSpec
    vote: Vote


class OpenQuestion(NamedTuple):
    """Identifies the question that a node is currently asking."""

    epoch: int
    ballot: Ballot
    is_accept: bool


def _read_row(row: Sequence[Any]) -> _VoteInRing:
    """Parse the result of `RingConsensus.vote_row`, ignoring extra fields."""
    ring, promised, ballot, accepted, *_ = row
    vote = Vote(promised, ballot, RingSpec.from_wire(accepted) if accepted else None)
    return _VoteInRing(RingSpec.from_wire(ring), vote)


@attrs.frozen
class ReportedVote:
    """The vote that a node has reported in one of its boots."""

    boot: BootId
    votes: bool
    vote: Vote


@attrs.define
class RingProposal:
    """An attempt to get a ring decided under one ballot."""

    wanted: RingSpec
    ballot: Ballot
    ring: RingSpec | None = None
    """The ring to send in accept messages, set once a majority has promised. It may be another
    node's proposal instead of `wanted`."""
    accepted: dict[NodeId, BootId] = attrs.field(factory=dict)


class RingConsensus:
    """One node's Paxos state for the next ring, as proposer and as acceptor.

    It must survive actor restarts, because a node that forgets its vote could vote twice.
    """

    def __init__(self, own: NodeId, boot: BootId, saved: Sequence[Any] | None = None) -> None:
        """Start without a ring.

        Args:
            own: this node's id.
            boot: this node's boot id.
            saved: the `vote_row` loaded from disk; None if the node has no journal.

        Raises:
            InvalidRingError: The saved vote is malformed.
        """
        self.has_journal: Final = saved is not None
        self._loaded: Final = _read_row(saved) if saved else None
        """The vote loaded from disk at startup, with its ring; None if there was none."""
        self._saved = Vote()
        """The vote that has been saved to disk, or was restored from other members."""
        self.own: Final = own
        self.boot: Final = boot
        self.ring: RingSpec | None = None
        """The current ring, as far as this node knows."""
        self.confirmed = False
        """Whether it is certain that no earlier boot of this node used a later ring."""
        self.has_read = False
        """Whether this node has restored its vote, or has none from earlier boots to restore."""
        self.has_waited = False
        """Whether nodes that know a later ring have had time to send it."""
        self.vote = Vote()
        self.boots: dict[NodeId, BootId] = {}
        """The latest known boot of each member."""
        self.reported_votes: dict[NodeId, ReportedVote] = {}
        self.proposal: RingProposal | None = None
        self.highest: Ballot = NO_BALLOT
        """The highest ballot seen."""

    def enter(self, ring: RingSpec, *, founded: bool = False) -> None:
        """Adopt a ring, and discard all votes on the successor of the previous ring.

        Args:
            ring: the new ring; ignored unless its epoch is higher than the current one.
            founded: whether this node bootstrapped the cluster in its current boot, so that no
                earlier boot can have voted in it.
        """
        if self.ring is not None and ring.epoch <= self.ring.epoch:
            return
        self.ring = ring
        self.confirmed = self.has_read = self.confirmed or founded
        self.vote, self.proposal = Vote(), None
        if self._loaded is not None and self._loaded.ring.digest == ring.digest:
            self.vote = self._loaded.vote
            self.highest = max(self.highest, self.vote.promised)
        self._saved = self.vote
        self.reported_votes.clear()
        self.boots = {node: self.boots[node] for node in self._everyone() if node in self.boots}
        self._advance()

    def end_startup_wait(self) -> None:
        """Note that this node has run long enough for any later ring to have reached it."""
        self.has_waited = True
        self._advance()

    def mark_restarted(self) -> None:
        """Note that an earlier boot of this node may have voted in this cluster after all.

        In the next ring that it adopts, the node must restore its vote from other members again.
        """
        self.confirmed = self.has_read = False
        self.proposal = None

    # ------------------------------------------------------------------ saved votes

    @property
    def ring_found(self) -> RingSpec | None:
        """The ring that was loaded from disk with the saved vote, if any."""
        return None if self._loaded is None else self._loaded.ring

    @property
    def _saves_votes(self) -> bool:
        """Whether this node's votes must be saved to the journal before they count."""
        return self.has_journal and (self.confirmed or self._loaded is not None)

    @property
    def _reported(self) -> Vote:
        """The vote that this node may report and count."""
        return self._saved if self._saves_votes else self.vote

    @property
    def is_saving(self) -> bool:
        """Whether the latest vote still has to be saved."""
        return self._reported != self.vote

    def vote_row(self) -> Sequence[Any]:
        """Return the ring and vote to save to the journal.

        The row is empty if this node has no journal or knows no ring. It is also empty if the node
        is unconfirmed and loaded no vote from disk, because its vote may then be incomplete.
        """
        known = self._loaded if self.ring is None else (self.ring, self.vote)
        if known is None or not self._saves_votes:
            return ()
        ring, vote = known
        accepted = () if vote.ring is None else vote.ring.as_wire()
        return ring.as_wire(), vote.promised, vote.ballot, accepted

    def note_saved(self, row: Sequence[Any]) -> None:
        """Note that a `vote_row` has been saved."""
        if row and self.ring is not None:
            ring, vote = _read_row(row)
            if ring.digest == self.ring.digest:
                self._saved = latest((self._saved, vote))
                self._advance()

    def unsaved_members(self) -> list[NodeId]:
        """Return the members that have answered the proposal but not saved their promise yet."""
        ballot = NO_BALLOT if self.proposal is None else self.proposal.ballot
        told = self.reported_votes.items()
        return sorted(node for node, each in told if each.votes and each.vote.promised < ballot)

    # ------------------------------------------------------------------ members and majorities

    def _members(self) -> list[NodeId]:
        return [] if self.ring is None else [member.id for member in self.ring.members]

    def _everyone(self) -> list[NodeId]:
        return [] if self.ring is None else [member.id for member in self.ring.everyone()]

    @property
    def votes(self) -> bool:
        """Whether this node is a member and has restored its vote, so that it may vote."""
        return self.has_read and self.own in self._members()

    def is_about(self, message: Question | Answer) -> bool:
        """Return whether a message refers to this node's current ring."""
        return self.ring is not None and (message.epoch, message.digest) == (
            self.ring.epoch,
            self.ring.digest,
        )

    def note_boot(self, node: NodeId, boot: BootId) -> None:
        """Record a member's latest boot, and discard the votes from its earlier boots."""
        is_known = node in self.boots and boot <= self.boots[node]
        if is_known or node not in self._everyone():
            return
        self.boots[node] = boot
        if node in self.reported_votes and self.reported_votes[node].boot < boot:
            del self.reported_votes[node]
        if self.proposal is not None and self.proposal.accepted.get(node, boot) < boot:
            del self.proposal.accepted[node]

    # ------------------------------------------------------------------ answering

    def answer(self, sender: NodeId, boot: BootId, question: Question) -> Answer | None:
        """Answer another node's question with this node's vote.

        Returns:
            The answer, or None if the question refers to another ring. An accept also gets no
            answer if this node may not vote or has not saved its vote yet.

        Raises:
            InvalidRingError: The question is invalid.
        """
        ring = self.ring
        if ring is None or not self.is_about(question):
            return None
        self.note_boot(sender, boot)
        ballot = _checked(question.ballot)
        self.highest = max(self.highest, ballot)
        boots = sorted(self.boots.items())
        if isinstance(question, RingPrepare):
            if self.votes:
                self.vote = self.vote.promise(ballot)
            vote = self._reported
            knows_own_votes = self.votes or (
                self._loaded is not None and self.own in self._members()
            )
            accepted = [] if vote.ring is None else list(vote.ring.as_wire())
            return RingPromise(
                ring.epoch,
                ring.digest,
                asker=boot,
                boot=self.boot,
                votes=knows_own_votes,
                promised=vote.promised,
                ballot=vote.ballot,
                ring=accepted,
                boots=boots,
            )
        wanted = self._next_ring(question.ring)
        if not self.votes:
            return None
        self.vote = self.vote.accept(ballot, wanted)
        against = self.vote.promised if self.vote.promised > ballot else NO_BALLOT
        if not against and self._reported.ballot != ballot:
            return None
        return RingAccepted(ring.epoch, ring.digest, self.boot, ballot, against, boots)

    def _next_ring(self, wire: list[object]) -> RingSpec:
        """Decode a proposed ring; raise `InvalidRingError` unless it follows the current one."""
        ring = RingSpec.from_wire(wire)
        assert self.ring is not None, "a question is about a ring"
        if (ring.epoch, ring.lineage) != (self.ring.epoch + 1, self.ring.lineage):
            raise InvalidRingError(
                f"a ring of epoch {ring.epoch} does not follow {self.ring.epoch}"
            )
        return ring

    # ------------------------------------------------------------------ asking

    def propose(self, wanted: RingSpec) -> None:
        """Propose `wanted` as the next ring. A different ring may be decided instead."""
        self.highest = ballot_above(self.highest, self.boot)
        self.proposal = RingProposal(wanted, self.highest)
        self._advance()

    def abandon(self) -> None:
        """Stop proposing, if this node is confirmed. The proposal may still be decided later."""
        if self.confirmed:
            self.proposal = None

    @property
    def is_preempted(self) -> bool:
        """Whether a higher ballot has overtaken the proposal, so that it must be retried."""
        return self.proposal is not None and self.highest > self.proposal.ballot

    def retry(self) -> None:
        """Repeat the proposal with a new ballot."""
        if self.proposal is not None:
            self.propose(self.proposal.wanted)

    @property
    def decided(self) -> RingSpec | None:
        """The next ring once a majority has accepted it; None until then."""
        proposal = self.proposal
        if self.ring is None or proposal is None or not is_majority(self.ring, proposal.accepted):
            return None
        return proposal.ring

    @property
    def question(self) -> OpenQuestion | None:
        """The question to ask now; None if there is nothing to ask."""
        if self.ring is None or (self.confirmed and self.proposal is None):
            return None
        if self.proposal is None:
            return OpenQuestion(self.ring.epoch, NO_BALLOT, is_accept=False)
        is_accept = self.proposal.ring is not None
        return OpenQuestion(self.ring.epoch, self.proposal.ballot, is_accept)

    def questions(self) -> list[tuple[NodeId, Question]]:
        """Return the nodes that have not answered yet, each with the question to send."""
        ring, proposal = self.ring, self.proposal
        if ring is None or self.question is None:
            return []
        question: Question
        if proposal is None:
            question = RingPrepare(ring.epoch, ring.digest, NO_BALLOT)
            told, members = self.reported_votes, frozenset(self._members())
            # Ask a member again if it could not vote, because it may have restored its vote by now.
            unanswered = [
                node
                for node in self._everyone()
                if node not in told or (node in members and not told[node].votes)
            ]
        elif proposal.ring is None:
            question = RingPrepare(ring.epoch, ring.digest, proposal.ballot)
            promised = self._promises(proposal)
            unanswered = [node for node in self._members() if node not in promised]
        else:
            wire = list(proposal.ring.as_wire())
            question = RingAccept(ring.epoch, ring.digest, proposal.ballot, wire)
            unanswered = [node for node in self._members() if node not in proposal.accepted]
        return [(node, question) for node in unanswered if node != self.own]

    def describe(self) -> dict[str, Field]:
        """Describe the vote on the next ring, as facts of the ring keeper's snapshot."""
        question, accepted = self.question, self.vote.ring
        phase = "none"
        if question is not None:
            phase = "accept" if question.is_accept else "prepare" if question.ballot else "restore"
        return {
            "confirmed": self.confirmed,
            "vote_phase": phase,
            "vote_waits_for": tuple(node for node, _ in self.questions()),
            "promised_ballot": int.from_bytes(self.vote.promised[:_FIELD_BYTES]) or None,
            "accepted_epoch": accepted.epoch if accepted else None,
            "saving_vote": self.is_saving,
        }

    def on_answer(self, sender: NodeId, answer: Answer) -> None:
        """Record a promise or the response to an accept, and advance the proposal.

        Raises:
            InvalidRingError: The answer is invalid.
        """
        if not self.is_about(answer):
            return
        if isinstance(answer, RingPromise) and answer.asker != self.boot:
            return  # the promise is for an earlier boot, so its sender may not know of the restart
        for node, boot in (*answer.boots, (sender, answer.boot)):
            self.note_boot(node, boot)
        if answer.boot < self.boots.get(sender, answer.boot):
            return
        if isinstance(answer, RingPromise):
            ring = self._next_ring(answer.ring) if answer.ring else None
            vote = Vote(_checked(answer.promised), _checked(answer.ballot), ring)
            self.highest = max(self.highest, vote.promised)
            self.reported_votes[sender] = ReportedVote(answer.boot, answer.votes, vote)
        elif answer.against:
            self.highest = max(self.highest, _checked(answer.against))
        elif self.proposal is not None and answer.ballot == self.proposal.ballot:
            self.proposal.accepted[sender] = answer.boot
        self._advance()

    # ------------------------------------------------------------------ making progress

    def _advance(self) -> None:
        """Restore this node's vote, then promise and accept, as far as the answers allow."""
        if not self.has_read:
            self._read()
        proposal = self.proposal
        if self.ring is None or proposal is None:
            return
        if proposal.ring is None:
            if self.votes:
                self.vote = self.vote.promise(proposal.ballot)
                self.reported_votes[self.own] = ReportedVote(
                    self.boot, votes=True, vote=self._reported
                )
            promises = self._promises(proposal)
            if not is_majority(self.ring, promises):
                return
            proposal.ring = latest(promises.values()).ring or proposal.wanted
        if self.votes and proposal.ballot >= self.vote.promised:
            self.vote = self.vote.accept(proposal.ballot, proposal.ring)
        if self.votes and self._reported.ballot == proposal.ballot:
            proposal.accepted[self.own] = self.boot

    def _promises(self, proposal: RingProposal) -> dict[NodeId, Vote]:
        """Return the votes of the members whose highest promise is the proposal's ballot."""
        return {
            node: told.vote
            for node, told in self.reported_votes.items()
            if told.votes and told.vote.promised == proposal.ballot
        }

    def _read(self) -> None:
        """Restore this node's vote from the votes of other nodes, once enough have reported.

        If too many members have forgotten their votes, this node settles for the remaining votes
        once all other current and target members have answered. However, those nodes may all have
        restarted and received an outdated ring, so this node first waits until a later ring would
        have arrived (`has_waited`). It also waits that long before counting its own saved vote,
        because its disk may be a stale copy that no other node has rejected yet.
        """
        if self.ring is None:
            return
        members = self._members()
        others = [
            self.reported_votes[each]
            for each in members
            if each != self.own and each in self.reported_votes
        ]
        votes = [told.vote for told in others if told.votes]
        knows_own = self._loaded is not None and self.has_waited and self.own in members
        is_enough = len(votes) + knows_own > len(members) - quorum(len(members))
        is_all = self.reported_votes.keys() >= set(self._everyone()) - {self.own}
        if not is_enough and not (is_all and self.has_waited):
            return
        self.vote, self.has_read = latest([self.vote, *votes]), True
        if self._loaded is None:
            self._saved = self.vote
        if self.vote.ring is None:
            self.confirmed = True
        else:
            self.propose(self.vote.ring)
