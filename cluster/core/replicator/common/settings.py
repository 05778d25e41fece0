"""The settings of a coordinator."""

from collections.abc import Callable

import attrs

from cluster.core.commands import KeyCommands
from cluster.core.types import BootId, NodeId


@attrs.frozen
class Settings:
    """The part of the node's configuration that the coordinator needs.

    Attributes:
        node_id: this node.
        boot: the boot of this node.
        value_max: longest new value of a client, in bytes; held values may be longer.
        requests_max: says how many client requests may be pending now; more fail as `OVERLOADED`.
        round_bytes_max: most bytes of keys and records in one round, at most half a frame. Larger
            batches are split; only a single key may exceed it.
        timeout_max_s: longest time until the deadline of a client's request.
        reply_bytes_max: most bytes of records in one reply to a node, at most half a frame.
        client_reply_bytes_max: the same for a client. A single record may exceed either.
        small_record_bytes: up to this size, every owner in a direct read sends the whole record.
        memory_max: most bytes that records may take, see `MemoryLimit`; 0: there is no limit.
        evicts: whether the node evicts records when that limit is reached.
        resend_first_s: pause before the first resend.
        hedging: whether a read asks one more owner when those it has asked take long.
        hedge_max_s: longest time before such a hedge.
        read_repair: whether owners that a read finds behind are repaired in the background.
        repair_keys: most keys in one batch of such repairs.
        clock_doubt: says why this node should not use its clock yet; empty: it may.
        is_clock_learned: says whether its time rests on the clock of another member, too.
        commands: executes the commands of Redis; None: they are refused.
    """

    node_id: NodeId
    boot: BootId
    value_max: int = 1 << 20
    requests_max: Callable[[], int] = lambda: 20_000
    round_bytes_max: int = 1 << 20
    timeout_max_s: float = 60.0
    reply_bytes_max: int = 1 << 21
    client_reply_bytes_max: int = attrs.Factory(lambda self: self.reply_bytes_max, takes_self=True)
    small_record_bytes: int = 512
    resend_first_s: float = 0.2
    hedging: bool = True
    hedge_max_s: float = 0.05
    read_repair: bool = True
    repair_keys: int = 200
    memory_max: int = 0
    evicts: bool = True
    clock_doubt: Callable[[], str] = lambda: ""
    is_clock_learned: Callable[[], bool] = lambda: False
    commands: KeyCommands | None = None
