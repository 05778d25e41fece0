"""The coordinator's mixed reads, which send one message per node for keys with different owners.

`shares.MixedRead` chooses the owners and compares their answers. This module sends, resends and
hedges. If a key's replicas differ, it returns the key to `reads` for an unmixed round. It does the
same with all unanswered keys when an owner refuses or becomes unreachable.

Requests are answered together when the round completes. Once a hedge is due, each request is
answered as soon as its own keys are complete, so slow owners delay only the keys that need them.

A write that must not guess its stamp also uses these rounds (`stamps_only`). It reads the owners'
highest stamps, and continues as `WriteFinal` once the clock has observed them.
"""

from collections.abc import Sequence
from math import inf

import attrs

from cluster.core.messages.operations import FailureCode, ReplicaRead, ReplicaReadReply
from cluster.core.replicator.common.output import NodeReply, Output
from cluster.core.replicator.common.request import RequestPart
from cluster.core.replicator.replication.follow_ups import ReadApart, WriteFinal
from cluster.core.replicator.replication.hedging import Hedging
from cluster.core.replicator.replication.quorum import ReadRound, RequestRound
from cluster.core.replicator.replication.rounds import RequestHandler, why_late
from cluster.core.replicator.replication.shares import MixedRead
from cluster.core.storage.memory.watermarks import without_watermarks
from cluster.core.storage.record import NO_VERSION, version
from cluster.core.types import BootId, NodeId


@attrs.define(eq=False)
class MixedReadRound(RequestRound):
    """A read of keys with different owners. Each key needs answers from `need` of its owners."""

    read: MixedRead
    replicas: list[bytes | None]
    """The local record of each key, or None if it is absent or this node does not own it."""
    stamps_only: bool
    """Whether the round serves writes, which need only the highest stamp."""
    waits: dict[NodeId, float] = attrs.field(factory=dict)
    """The nodes that have yet to answer, and when each was asked."""
    boots: dict[NodeId, BootId] = attrs.field(factory=dict)
    """The boot id in each node's first answer."""
    hedges: list[NodeId] = attrs.field(factory=list)
    """Nodes that were asked for additional keys because other owners were slow."""
    is_late: bool = False
    """Whether a hedge or resend has become due."""
    left: set[int] = attrs.field(factory=set)
    """Positions of the keys that have left the round, either completed or to be reread."""

    def answered_at(self, position: int) -> int:
        """Return how many owners of a key have answered."""
        return self.read.votes[position]

    def awaits(self, node: NodeId) -> bool:
        """Return whether `node` has keys left to answer."""
        return node in self.waits

    def asked_at(self, node: NodeId) -> float:
        """Return when `node` was asked for the keys that it has yet to answer."""
        return self.waits.get(node, self.opened_at)

    def message(self, node: NodeId = "") -> ReplicaRead:
        """Build the message that asks `node` for its remaining keys."""
        positions = self.read.rest(node)
        keys = [self.keys[position] for position in positions]
        versions = [
            version(replica) if (replica := self.replicas[at]) else NO_VERSION for at in positions
        ]
        answered_count = self.read.covered.get(node, 0)
        return ReplicaRead(
            self.round_id, self.deadline, keys, versions, self.chains(positions), answered_count,
            stamps_only=self.stamps_only,
        )  # fmt: skip

    def void(self, node: NodeId, boot: BootId) -> bool:  # noqa: ARG002 - see the docstring
        """Do nothing. Answers are merged on arrival, and `MixedReads` checks their boots."""
        return False


@attrs.define(eq=False, repr=False, kw_only=True)
class MixedReads(RequestHandler[MixedReadRound]):
    """Handles the mixed read rounds of one node."""

    _output: Output
    _hedging: Hedging
    """Shared with unmixed reads."""
    _turn: int = attrs.field(default=0, init=False)

    def begin(self, gathered: ReadRound) -> None:
        """Convert a gathered round into a mixed round, and start it."""
        keys = gathered.keys
        read = MixedRead(self._routes.owners_of(keys), gathered.need)
        no_replicas: list[bytes | None] = [None] * len(keys)
        round_ = MixedReadRound(
            gathered.round_id, read.shares.nodes, gathered.need, read, no_replicas,
            gathered.stamps_only, keys=keys, parts=gathered.parts, deadline=gathered.deadline,
        )  # fmt: skip
        round_.shares = read.shares
        self.start(round_)

    def start(self, round_: MixedReadRound) -> None:
        """Read the local replicas, and ask as few other nodes as possible."""
        read = round_.read
        own = self._settings.node_id
        if own in round_.owners:
            self._read_own(round_)
        # `_read_own` records the boot only if the local replicas vote.
        has_lost_vote = own in round_.owners and own not in round_.boots
        if read.is_complete or has_lost_vote:
            self._finish(round_)
            return
        self._turn += 1
        order = self._order(round_)
        chosen = read.choose(order)
        # Occasionally ask a slow node as well, to see whether it has recovered.
        if self._rounds.peer_latency.any_slow:
            spared = [node for node in order if node not in read.asked]
            if (slow := self._rounds.peer_latency.to_try(spared, self._time.now)) is not None:
                self._counters.reads_timing += 1
                read.add(slow)
                chosen.append(slow)
        self._ask(round_, chosen)
        self._hedging.begun()
        round_.early_at = self._hedging.due_at(self._time.now)
        self._rounds.open(round_)

    def _read_own(self, round_: MixedReadRound) -> None:
        """Count the local replicas as the first answer, unless they cannot vote now."""
        read = round_.read
        own = self._settings.node_id
        keys = round_.share(own, round_.keys)
        if self._replicas.non_voting_in(keys):  # the ring changed after the round was gathered
            return
        disk = self._replicas.disk
        if disk is not None and disk.is_unsaved(keys):  # only unmixed rounds wait for the disk
            return
        read.choose((own,))
        replicas = self._replicas.table.read_many(keys)
        for position, replica in zip(read.asked[own], replicas, strict=True):
            round_.replicas[position] = replica
        promised = (
            self._replicas.promises.with_open_promise(keys) if self._replicas.promises.open else ()
        )
        read.answer(own, replicas, promised)
        round_.boots[own] = self._settings.boot

    def _order(self, round_: MixedReadRound) -> Sequence[NodeId]:
        """Return the other reachable owners in order of preference."""
        return self._rounds.peer_latency.order(self._routes.reached(round_.owners), self._turn)

    def _ask(self, round_: MixedReadRound, nodes: Sequence[NodeId]) -> None:
        """Ask nodes for their keys. A node that still owes an answer is asked after it arrives."""
        for node in nodes:
            if node not in round_.waits:
                round_.waits[node] = self._time.now
                self._output.send((node,), round_.message(node))

    # ------------------------------------------------------------------ answers

    def on_answer(self, round_: MixedReadRound, sender: NodeId, reply: NodeReply) -> bool:
        """Count a node's answer, and answer completed requests. Return False if it is invalid."""
        read = round_.read
        if not isinstance(reply, ReplicaReadReply) or sender not in read.asked:
            return False
        if sender not in round_.waits or reply.after != read.covered.get(sender, 0):
            self._counters.answers_late += 1
            return True
        rest = read.rest(sender)
        if not reply.fits(len(rest)):
            return False
        found = [record for record in reply.records if record is not None]
        is_same_boot = round_.boots.setdefault(sender, reply.boot) == reply.boot
        if reply.warming or not is_same_boot or (found and not self._believes(found)):
            self._finish(round_)  # the answer cannot count, so reread the open keys unmixed
            return True
        took_s = self._time.now - round_.waits.pop(sender)
        self._rounds.peer_latency.answered(sender, took_s)
        self._hedging.answered(took_s)
        # The reply has only the records that differ from the local replicas.
        records = [round_.replicas[position] for position in rest[: reply.covered]]
        for index, record in zip(reply.indices, reply.records, strict=True):
            records[index] = record
        read.answer(sender, records, reply.promised)
        if read.is_complete:
            if round_.hedges and round_.waits:  # completed before every node had answered
                self._counters.read_hedges_won += 1
            self._finish(round_)
            return True
        if reply.covered < len(rest):  # the reply was full
            self._ask(round_, (sender,))
        if round_.is_late:
            self._answer_complete(round_)
        return True

    def refused(self, round_: MixedReadRound) -> None:
        """End the round, because the refusal may apply to only some of the node's keys."""
        self._finish(round_)

    def _finish(self, round_: MixedReadRound) -> None:
        """End a round, and reread the keys that it has not settled."""
        self._rounds.close(round_)
        for node, asked_at in round_.waits.items():
            self._rounds.peer_latency.note_unanswered(
                node, round_.round_id, asked_at, self._time.now
            )
        self._release_keys(round_, self._unsettled(round_), waiting=set())

    def _answer_complete(self, round_: MixedReadRound) -> None:
        """Release the keys that have enough answers, and answer the completed requests."""
        self._release_keys(round_, self._unsettled(round_), waiting=round_.read.unanswered())

    def _release_keys(self, round_: MixedReadRound, unsettled: set[int], waiting: set[int]) -> None:
        """Remove all keys from a round, except those in `waiting`.

        Unsettled keys are reread. For the other keys, reads get their records, and writes that
        asked only for stamps continue.
        """
        skipped = waiting | round_.left
        found = without_watermarks(round_.read.found)
        for part in round_.parts:
            if not part.open:
                continue
            records = found if part.request.kind is None else round_.read.found  # see `fills`
            to_read: list[int] = []
            to_write: list[int] = []
            for position, index in enumerate(part.indices, part.start):
                if position in skipped:
                    continue
                if position in unsettled:
                    to_read.append(index)
                elif round_.stamps_only:
                    to_write.append(index)
                else:
                    part.request.records[index] = records[position]
            if to_write:
                self._agenda.append(WriteFinal(part.request, to_write))
            if to_read:
                self._counters.reads_apart += len(to_read)
                self._agenda.append(ReadApart(part.request, to_read))
        parts = round_.parts
        if waiting:  # the round stays open for the parts that contain waiting keys
            round_.left = set(range(len(found))) - waiting
            parts = [part for part in parts if waiting.isdisjoint(part.positions)]
        self._settle(round_, parts=parts)

    def _unsettled(self, round_: MixedReadRound) -> set[int]:
        """Return the keys to reread: those that are undecided or answered by an earlier boot.

        For a write that asks only for stamps, it does not matter whether the replicas differ.
        """
        read = round_.read
        unsettled = read.unanswered() if round_.stamps_only else read.unsettled()
        for node, boot in round_.boots.items():
            if not self._routes.is_current(node, boot):
                self._counters.answers_void += 1
                unsettled.update(round_.read.asked[node])
        return unsettled

    # ------------------------------------------------------------------ timers and peers

    def early(self, round_: MixedReadRound) -> None:
        """Ask one more owner for each unanswered key, if the hedge budget allows."""
        next_at = self._hedging.due_at(self._time.now)
        if self._time.now > round_.early_at + self._hedging.delay_s:
            round_.early_at = next_at  # this node was busy, so check its mailbox first
            return
        round_.early_at = inf
        round_.is_late = True
        self._note_missed(round_)
        self._answer_complete(round_)
        if round_.need == round_.owners_per_key:
            return  # all owners were asked already
        if not self._hedging.take():
            self._counters.read_hedges_refused += 1
            return
        more = round_.read.choose_more(self._order(round_))
        if more:
            self._counters.read_hedges += 1
            round_.hedges += more
            round_.early_at = next_at
            self._ask(round_, more)

    def _note_missed(self, round_: MixedReadRound) -> None:
        """Mark owners that have not answered as slow, so that others are asked first."""
        for node, asked_at in round_.waits.items():
            self._rounds.peer_latency.missed(node, self._time.now - asked_at)

    def repeat(self, round_: MixedReadRound) -> None:
        """Resend to overdue nodes, and ask one more owner for their keys."""
        round_.is_late = True
        # If this node itself was busy, the delay is not the fault of its peers.
        if self._time.now <= round_.repeat_at + self._hedging.delay_s:
            self._note_missed(round_)
        self._answer_complete(round_)
        has_late_owner = self._rounds.repeat(round_, list(round_.waits))
        order = self._order(round_)
        if round_.waits and not has_late_owner:  # ask only owners that would have answered by now
            order = [node for node in order if self._rounds.is_past_timeout(round_, node)]
        self._ask(round_, round_.read.choose_more(order))

    def peer_down(self, node: NodeId) -> None:
        """End the rounds that are waiting for an unreachable peer."""
        for round_ in self._rounds.of(MixedReadRound):
            if node in round_.waits:
                self._finish(round_)

    def restart(self, round_: MixedReadRound) -> None:
        """Close a round, and reread its keys from the owners in the current ring."""
        self._rounds.close(round_)
        self._release_keys(round_, unsettled=set(range(len(round_.keys))), waiting=set())

    def expire(self, round_: MixedReadRound) -> None:
        """Time out the unanswered keys of overdue requests; see `RequestHandler`."""
        self._answer_complete(round_)
        super().expire(round_)

    def _time_out(self, round_: MixedReadRound, part: RequestPart) -> None:
        """Fail the keys of a part that did not get enough answers in time."""
        late = [at for at in part.positions if round_.read.votes[at] < round_.need]
        text = f"{why_late(round_, part.request, late[0])}: try again"
        part.request.fail([part.indices[at - part.start] for at in late], FailureCode.TIMEOUT, text)

    def _end(self, round_: MixedReadRound) -> None:
        self._rounds.close(round_)
