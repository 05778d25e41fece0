"""Answers the polls of shared near caches from the local replicas and their change log."""

from collections.abc import Callable, Iterable, Sequence

from cluster.core.messages.operations import Poll, PollReply
from cluster.core.reserved_keys import PREFIX
from cluster.core.ring.ring import RingView
from cluster.core.storage.change_log import NO_VOTE, POLL_KEYS_MAX, REPORT, ChangeLog, fingerprint
from cluster.core.storage.memory.watermarks import is_watermark
from cluster.core.storage.record import as_seen, head_of
from cluster.core.storage.table import RecordTable
from cluster.core.types import KEY_BYTES_MAX, BootId, NodeId, hash_of


def answer_poll(
    poll: Poll,
    table: RecordTable,
    view: RingView,
    *,
    node: NodeId,
    boot: BootId,
    wall_ms: int,
    non_voting_in: Callable[[Sequence[bytes]], int],
) -> PollReply:
    """Report the current version of each changed or requested key. The rings must match."""
    owners = view.table.rows
    log = table.log
    # Clients ignore former owners, so a dropped partition matters only once it is owned again.
    if log is None or any(node in owners[partition] for partition in log.dropped):
        log = table.log = ChangeLog(hash_of(b"%d %d" % (boot, wall_ms), log.id if log else 0))
    # Different prefixes select different changes, so a change of permissions must cause a gap.
    log_id = hash_of(repr(poll.prefixes).encode(), log.id) | 1
    changed = log.since(poll.position) if poll.log == log_id else None
    position = log.end if changed is None else poll.position + len(changed)

    table.get_many(_visible(poll, poll.used[:POLL_KEYS_MAX]))  # record the accesses, for eviction
    keys = _visible(poll, dict.fromkeys(poll.keys[:POLL_KEYS_MAX] + (changed or [])))
    is_recovering = non_voting_in(keys)
    reports = []
    for key, record in zip(keys, table.peek_many(keys), strict=True):
        hashed = hash_of(key)
        if node not in owners[hashed >> view.shift] or (is_recovering and non_voting_in([key])):
            held = NO_VOTE
        elif record is None or is_watermark(record):
            held = fingerprint(key, b"")
        else:
            held = fingerprint(key, as_seen(head_of(record), wall_ms))
        reports.append(REPORT.pack(hashed, held))
    has_gap, has_more = changed is None, position < log.end
    return PollReply(poll.request_id, log_id, position, has_gap, has_more, b"".join(reports))


def _visible(poll: Poll, keys: Iterable[bytes]) -> list[bytes]:
    prefixes = tuple(poll.prefixes) or b""
    return [
        key
        for key in keys
        if key.startswith(prefixes) and not key.startswith(PREFIX) and len(key) <= KEY_BYTES_MAX
    ]
