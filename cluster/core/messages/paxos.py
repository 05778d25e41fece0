"""Messages between proposers and acceptors, as plain data; see `core.replicator.paxos.acceptor`.

The receiver owns all keys in a message. Columns have one item per key. Ballots are LINEARIZABLE
stamps. Empty bytes mean no ballot or no record.

Fields that are not described here are as in `operations.ReplicaWrite` and `ReplicaWriteReply`.
"""

from typing import TypeAlias

import attrs


@attrs.define
class RegisterPrepare:
    """Asks an acceptor to refuse lower ballots, and to return its records.

    Attributes:
        ballots: the ballots to promise. Empty bytes request only the record, without a promise.
        versions: the sender's versions (see `core.storage.record.version`), empty for absent keys.
            Records with matching versions are not returned.
        settles: whether this clears an abandoned promise (`replicator.upkeep.abandoned_promises`).
            Owners accept such a request even at their limit of open promises.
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
        promised: each key's earlier promise, to any proposer, if it is above the held record;
            otherwise empty. If it exceeds the requested ballot, no new promise was made.
        records: the held records; empty bytes if absent, or None if the request's version matches.
        ancestries: the records' ancestries (see `ancestry`); empty if unknown.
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
        records: the records, whose stamps are the ballots.
        ancestries: the records' ancestries; see `ancestry`.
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
        higher: indices of rejected records, each with the ballot that blocks it.
    """

    round_id: int
    boot: int
    higher: list[tuple[int, bytes]]
    refused: int = 0
    warming: int = 0
    boots: list[tuple[str, int]] = attrs.field(factory=list)


RegisterRequest: TypeAlias = RegisterPrepare | RegisterAccept
RegisterReply: TypeAlias = RegisterPromise | RegisterAccepted
