"""The settings of a coordinator."""

from collections.abc import Callable

import attrs

from cluster.core.commands import KeyCommands
from cluster.core.types import BootId, NodeId


@attrs.frozen
class Settings:
    """The part of the node's configuration that the coordinator needs.

    Attributes:
        node_id: this node's id.
        boot: this node's boot id.
        value_max: maximum size of a new client value, in bytes. Stored values may be larger.
        requests_max: returns the limit on pending client requests. More fail as `OVERLOADED`.
        round_bytes_max: maximum size of the keys and records in a round, at most half a frame.
            Larger batches are split; only a single key may exceed it.
        timeout_max_s: maximum timeout of a client request.
        reply_bytes_max: maximum size of the records in a reply to a node, at most half a frame.
        client_reply_bytes_max: the same limit for clients. A single record may exceed either limit.
        small_record_bytes: up to this size, every owner in a direct read sends the whole record.
        memory_max: memory limit for records in bytes, or 0 for no limit; see `MemoryLimit`.
        evicts: whether the node evicts records when that limit is reached.
        ordered_caches: the databases of `--resp-ordered-evict`, which peers are told.
        resend_first_s: delay before the first resend.
        hedging: whether a read asks an additional owner when the first ones are slow.
        hedge_max_s: maximum delay before a hedge.
        read_repair: whether stale replicas found by reads are repaired in the background.
        repair_keys: maximum number of keys per read repair batch.
        clock_doubt: returns why this node's clock cannot be trusted yet, or an empty string.
        is_clock_learned: returns whether this node's time is also based on another member's clock.
        commands: executes Redis commands. If None, they are refused.
        may_name_keys: returns whether every client may know every key.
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
    ordered_caches: tuple[int, ...] = ()
    clock_doubt: Callable[[], str] = lambda: ""
    is_clock_learned: Callable[[], bool] = lambda: False
    commands: KeyCommands | None = None
    may_name_keys: Callable[[], bool] = lambda: True
