"""Known bugs, planted into the product one at a time: the checkers must find each.

Each function is a context manager that patches the product for the length of a block, in this
process. Its docstring says what the patched product does wrong.
"""

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

import attrs

from cluster.client.machine.operation import BatchOperation
from cluster.client.machine.seen_stamps import SeenStamps
from cluster.core.messages.operations import Origin
from cluster.core.owners import routes
from cluster.core.owners.voting_replicas import VotingReplicas
from cluster.core.replicator.common.request import TOUCH
from cluster.core.replicator.paxos import acceptor, intake
from cluster.core.replicator.paxos.acceptor import Acceptor
from cluster.core.replicator.paxos.proposal import Next, Proposal
from cluster.core.replicator.replication import quorum, reads
from cluster.core.replicator.requests import fills
from cluster.core.replicator.requests.expiries import Expiries
from cluster.core.replicator.upkeep.registers import RegisterUpkeep
from cluster.core.storage import record
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.promises import Promises
from cluster.core.storage.table import RecordTable
from cluster.core.types import Level
from cluster.services.messages.replicator import Deliver
from cluster.services.replicator.replicator import Replicator

FORGETS_AFTER = 1500
"""The average number of messages after which a replicator loses its table."""

UNSTORED_SHARE = 0.03
"""The fraction of writes that a replica acknowledges without storing them."""


@contextmanager
def a_restarted_node_votes() -> Iterator[None]:
    """A restarted node treats its empty replicas as complete as soon as it knows the ring.

    It has forgotten which records of registers it accepted and which ballots it promised, and votes
    all the same. (To forget just the promises: `tests/core/replicator/paxos/test_recovery.py`.)
    """
    original = VotingReplicas.enter_ring

    def own(
        self: VotingReplicas, view: Any, boot: Any, founding: Any, *, confirmed: bool
    ) -> list[int]:
        dropped = original(self, view, boot, founding, confirmed=confirmed)
        self._set(attrs.evolve(self._replicas, recovering=0, unpulled=0))
        return dropped

    with patch.object(VotingReplicas, "enter_ring", own):
        yield


@contextmanager
def stamps_the_wrong_way_in_tables() -> Iterator[None]:
    """A replica keeps the record with the lower stamp, and acknowledges the write."""
    original = RecordTable.apply_many

    def apply_many(self: RecordTable, keys: Any, records: Any) -> list[Any]:
        for key, new in zip(keys, records, strict=True):
            held = self.get(key)
            if held is None or held[:STAMP_BYTES] == new[:STAMP_BYTES]:
                original(self, [key], [new])
            elif new < held:
                self._partitions[record_partition(self, key)][key] = new
        return []

    with patch.object(RecordTable, "apply_many", apply_many):
        yield


def record_partition(table: RecordTable, key: bytes) -> int:
    """Return the partition of a table that contains a key."""
    return next(i for i, each in enumerate(table._partitions) if key in each)


@contextmanager
def stamps_the_wrong_way_in_reads() -> Iterator[None]:
    """If replicas differ, a read returns the older one."""

    def older(replicas: Any) -> bytes:
        return min(filter(None, replicas), default=b"")

    with patch.object(quorum, "max", older, create=True):
        yield


@contextmanager
def a_quorum_of_one() -> Iterator[None]:
    """One owner is enough for a quorum at every level."""
    with (
        patch.object(routes, "quorum", lambda _: 1),
        patch.object(Level, "needed", lambda *_: 1),
    ):
        yield


@contextmanager
def tombstones_ignored() -> Iterator[None]:
    """Reads treat a deleted key as one that was never written."""
    original = RecordTable.get_many

    def get_many(self: RecordTable, keys: Any) -> list[bytes | None]:
        found = original(self, keys)
        return [None if held and record.is_tombstone(held) else held for held in found]

    with patch.multiple(RecordTable, get_many=get_many, read_many=get_many):
        yield


@contextmanager
def a_replicator_that_forgets(after: int = FORGETS_AFTER) -> Iterator[None]:
    """A replicator loses all records, as if it had been restarted without a new boot of its
    node.
    """
    original: Callable[..., None] = Replicator.receive

    def receive(self: Replicator, ctx: Any, message: Any) -> None:
        rng = self.__dict__.setdefault("_planted", self._node.environment.random("planted"))
        if rng.randrange(after) == 0:
            RecordTable.__init__(self._table, len(self._table._partitions))
        original(self, ctx, message)

    with patch.object(Replicator, "receive", receive):
        yield


@contextmanager
def writes_repeated_elsewhere() -> Iterator[None]:
    """If the outcome of a write is unknown, the client retries it at another node."""
    with patch.object(BatchOperation, "moves_freely", new=True):
        yield


@contextmanager
def reads_without_write_back() -> Iterator[None]:
    """A read answers the newest record it has seen, without writing it back if only a minority
    has it.
    """
    with patch.object(reads, "write_backs", lambda *_: []):
        yield


@contextmanager
def sessions_that_forget() -> Iterator[None]:
    """A session at level ONE returns records that are older than those it has seen."""
    with patch.object(SeenStamps, "is_stale", lambda *_: False):
        yield


@contextmanager
def touches_that_do_nothing() -> Iterator[None]:
    """A touch is acknowledged, but the key keeps its old expiry."""
    original = Expiries.write

    def write(self: Expiries, request: Any) -> None:
        if request.op != TOUCH:
            original(self, request)

    with patch.object(Expiries, "write", write):
        yield


@contextmanager
def repair_removes_what_the_peer_lacks() -> Iterator[None]:
    """A record that the other owner lacks is taken for deleted there, and removed here."""
    original = Replicator.receive

    def receive(self: Replicator, ctx: Any, message: Any) -> None:
        if isinstance(message, Deliver) and message.origin == Origin.REPAIR:
            for key in message.keys:
                if self._table.get(key) is not None:
                    self._table.remove(key)
        original(self, ctx, message)

    with patch.object(Replicator, "receive", receive):
        yield


@contextmanager
def acknowledged_but_not_stored() -> Iterator[None]:
    """A replica loses some acknowledged writes. Reads repair most; clients never notice the
    others.
    """
    original = RecordTable.apply_many
    rng = random.Random(1)

    def apply_many(self: RecordTable, keys: Any, records: Any) -> list[Any]:
        if rng.random() < UNSTORED_SHARE:
            return []
        return original(self, keys, records)

    with patch.object(RecordTable, "apply_many", apply_many):
        yield


@contextmanager
def accepts_without_a_look_at_promises() -> Iterator[None]:
    """An owner accepts any record above its own, although it has promised not to."""
    original = Acceptor.accept_many

    def accept_many(self: Acceptor, keys: Any, records: Any, ancestries: Any) -> list[Any]:
        with patch.object(acceptor, "successor", lambda _: b""):
            self._promises.clear()
            self._floors.clear()
            original(self, keys, records, ancestries)
        return []

    with patch.object(Acceptor, "accept_many", accept_many):
        yield


@contextmanager
def reads_without_agreement() -> Iterator[None]:
    """A read answers the record of the first owner that replies, whether or not others have it."""
    patient = Proposal.next

    def hasty(self: Proposal, wall_ms: int, *, is_all: bool) -> Next:
        if self.listens and not self.ballot and self.told:
            newest = max(told.content.record for told in self.told.values())
            return self._looked(newest, wall_ms, is_all=is_all)
        return patient(self, wall_ms, is_all=is_all)

    with (
        patch.object(Proposal, "next", hasty),
        patch.object(Proposal, "_voted", lambda _, newest: newest),
    ):
        yield


@contextmanager
def ordinary_writes_pass_promises() -> Iterator[None]:
    """An owner accepts writes at other levels, although it has promised a ballot."""

    def apply(self: Promises, keys: Any, records: Any, _origin: int) -> list[Any]:
        return self._table.apply_many(keys, records)

    with patch.object(Promises, "apply", apply):
        yield


@contextmanager
def what_was_tried_is_forgotten() -> Iterator[None]:
    """A write that meets a register is executed again, although its first attempt took effect."""
    original = intake.step_of

    def step_of(request: Any, index: int, record: bytes, _tried: Any) -> Any:
        return original(request, index, record, ())

    with patch.object(intake, "step_of", step_of):
        yield


@contextmanager
def late_writes_are_left_behind() -> Iterator[None]:
    """A write at ONE that meets a register after it was answered is dropped."""
    with patch.object(RegisterUpkeep, "propose_late_write", lambda *_: None):
        yield


@contextmanager
def fills_with_current_stamps() -> Iterator[None]:
    """A fill does not backdate its stamp, so it overwrites a write that it has not read."""
    with patch.object(fills, "MESSAGE_LIFETIME_MS", 0):
        yield


@contextmanager
def fills_that_create_registers() -> Iterator[None]:
    """Every fill continues as an atomic `add`."""
    with patch.object(fills, "_needs_register", lambda *_: True):
        yield
