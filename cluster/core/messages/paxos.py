"""Messages between proposers and acceptors, as plain data; see `core.replicator.paxos.acceptor`.

The receiver owns all keys of a message. Columns have one item per key. Ballots are stamps of level
LINEARIZABLE. Empty bytes stand for no ballot, and for no record.
"""

from typing import TypeAlias

import attrs


@attrs.define
class RegisterPrepare:
    """Asks an acceptor to refuse lower ballots, and to answer with the records that it holds.

    Attributes:
        round_id: a message id of the sender, unique over all nodes; repeated in the answer.
        deadline: seconds on the clock of the process that holds this. After it, no answer is
            needed.
        keys: the keys of the registers.
        ballots: the ballots to promise; empty bytes: promise nothing, and answer with the record
            only.
        versions: the versions that the sender holds (see `core.storage.record.version`), empty for
            absent keys. A record with the same version is not sent back.
        chains: the trace ids of the client requests that this serves.
        settles: whether this is to clear an abandoned promise
            (`replicator.upkeep.abandoned_promises`). Even an owner with as many open promises as it
            may have does not refuse that.
        traces: the span for each of these trace ids; see `operations.ReplicaWrite`.
    """

    round_id: int
    deadline: float
    keys: list[bytes]
    ballots: list[bytes]
    versions: list[bytes]
    chains: list[int]
    settles: int = 0
    traces: list[bytes] = attrs.field(factory=list)


@attrs.define
class RegisterPromise:
    """Answers `RegisterPrepare`.

    Attributes:
        round_id: the id of the request.
        boot: the boot in which this is promised.
        promised: earlier promises, to any proposer, that are above the record held; empty: there is
            none. If one is above the requested ballot, nothing was promised now.
        records: the records held; empty bytes: none; None: the version that the request named.
        ancestries: the ancestries of these records, see `ancestry`; empty if not known.
        refused: a `FailureCode`, or 0. If it is set, the other columns mean nothing.
        boots: boots of nodes that the receiver may not know: answers from older boots no longer
            count.
        warming: where this promise does not count: a set of `operations.NonVoting`.
    """

    round_id: int
    boot: int
    promised: list[bytes]
    records: list[bytes | None]
    ancestries: list[bytes]
    refused: int = 0
    boots: list[tuple[str, int]] = attrs.field(factory=list)
    warming: int = 0


@attrs.define
class RegisterAccept:
    """Asks an acceptor to store these records, unless it has promised a higher ballot.

    Attributes:
        round_id: a message id of the sender, unique over all nodes; repeated in the answer.
        deadline: the time after which no answer is needed; see `RegisterPrepare`.
        keys: the keys of the registers.
        records: the records; their stamps are the ballots.
        ancestries: the ancestries of the records, see `ancestry`.
        chains: the trace ids of the client requests that this serves.
        traces: the span for each of these trace ids; see `operations.ReplicaWrite`.
    """

    round_id: int
    deadline: float
    keys: list[bytes]
    records: list[bytes]
    ancestries: list[bytes]
    chains: list[int]
    traces: list[bytes] = attrs.field(factory=list)


@attrs.define
class RegisterAccepted:
    """Answers `RegisterAccept`.

    Attributes:
        round_id: the id of the request.
        boot: the boot in which this was accepted.
        higher: positions at which nothing was accepted, each with the ballot that blocks it.
        refused: a `FailureCode`, or 0. If it is set, nothing was accepted.
        warming: where this answer does not count, although the records are stored: a set of
            `operations.NonVoting`.
        boots: boots of nodes that the receiver may not know; see `RegisterPromise`.
    """

    round_id: int
    boot: int
    higher: list[tuple[int, bytes]]
    refused: int = 0
    warming: int = 0
    boots: list[tuple[str, int]] = attrs.field(factory=list)


RegisterRequest: TypeAlias = RegisterPrepare | RegisterAccept
RegisterReply: TypeAlias = RegisterPromise | RegisterAccepted
