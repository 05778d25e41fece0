"""Messages between proposers and acceptors, as plain data; see `core.replicator.paxos.acceptor`.

The receiver owns all keys in a message. Columns have one item per key. Ballots are LINEARIZABLE
stamps. Empty bytes mean no ballot or no record.
"""

from typing import TypeAlias

import attrs


@attrs.define
class RegisterPrepare:
    """Asks an acceptor to refuse lower ballots, and to return its records.

    Attributes:
        round_id: a cluster-wide unique message id, echoed in the reply.
        deadline: when a reply is no longer needed, in seconds on the local process's clock.
        keys: the register keys.
        ballots: the ballots to promise. Empty bytes request only the record, without a promise.
        versions: the sender's versions (see `core.storage.record.version`), empty for absent keys.
            Records with matching versions are not returned.
        chains: the trace ids of the client requests being served.
        settles: whether this clears an abandoned promise (`replicator.upkeep.abandoned_promises`).
            Owners accept such a request even at their limit of open promises.
        traces: the span for each trace id; see `operations.ReplicaWrite`.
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
        round_id: the request's id.
        boot: the acceptor's boot.
        promised: each key's earlier promise, to any proposer, if it is above the held record;
            otherwise empty. If it exceeds the requested ballot, no new promise was made.
        records: the held records; empty bytes if absent, or None if the request's version matches.
        ancestries: the records' ancestries (see `ancestry`); empty if unknown.
        refused: a `FailureCode`, or 0. If it is set, the other columns are meaningless.
        boots: node boots that the receiver may not know yet. They invalidate answers from older
            boots.
        warming: `operations.NonVoting` flags for the tables in which this promise does not count.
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
        round_id: a cluster-wide unique message id, echoed in the reply.
        deadline: when a reply is no longer needed; see `RegisterPrepare`.
        keys: the register keys.
        records: the records, whose stamps are the ballots.
        ancestries: the records' ancestries; see `ancestry`.
        chains: the trace ids of the client requests being served.
        traces: the span for each trace id; see `operations.ReplicaWrite`.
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
        round_id: the request's id.
        boot: the acceptor's boot.
        higher: indices of rejected records, each with the ballot that blocks it.
        refused: a `FailureCode`, or 0. If it is set, nothing was accepted.
        warming: `operations.NonVoting` flags for the tables in which this answer does not count,
            although the records are stored.
        boots: node boots that the receiver may not know yet; see `RegisterPromise`.
    """

    round_id: int
    boot: int
    higher: list[tuple[int, bytes]]
    refused: int = 0
    warming: int = 0
    boots: list[tuple[str, int]] = attrs.field(factory=list)


RegisterRequest: TypeAlias = RegisterPrepare | RegisterAccept
RegisterReply: TypeAlias = RegisterPromise | RegisterAccepted
