"""Records which keys are queues, and measures their backlogs.

A key is a queue because of what clients do with it: a blocking pop has asked for it, other pops
have polled it, or it has a consumer group. A log, a set of delayed tasks or a list of dead tasks is
therefore no queue, even if an operator empties it once. Nor is a key that expires, such as a reply
whose reader has given up.
"""

from heapq import nlargest
from itertools import islice
from typing import Final

from cluster.redis.core.ordered.commands import layout
from cluster.redis.core.ordered.commands.keys import KeyRows, key_in
from cluster.redis.core.ordered.commands.stream_notes import ID_BYTES, SEQUENCES, StreamNotes
from cluster.redis.core.ordered.consumer_activity import NO_GROUP_NAME, Consumption
from cluster.redis.core.ordered.rows import Rows

QUEUES_MAX: Final = 100
"""Of twice as many keys, those with a backlog or with recent consumers are remembered."""
NAME_BYTES_MAX: Final = 256
"""A queue is not followed if its key and its group have a longer name together."""
POLL_MS: Final = 2_000
POLL_GAP_MS: Final = 30_000
"""Pops poll a list if they go on for `POLL_MS`, with shorter gaps than this."""
SEARCHED_MAX: Final = 2_000
"""The number of keys that a flush looks at, besides the known queues."""


def note_pop(
    keys: KeyRows, key: bytes, group: bytes = NO_GROUP_NAME, *, took: object, waits: bool = True
) -> None:
    """Note that a client has asked for members of a key, and whether it took any."""
    rows, wall_ms = keys.rows, keys.wall_ms
    found = rows.consumed.get((key, group)) or follow(rows, key, group)
    if not found.is_queue:
        if wall_ms - found.asked_ms >= POLL_GAP_MS:
            found.polled_since_ms = wall_ms
        found.is_queue = waits or wall_ms - found.polled_since_ms >= POLL_MS
    found.asked_ms = wall_ms
    if took:
        found.taken_ms, found.row_left = wall_ms, rows.table.get(found.row_key) or b""


def follow(rows: Rows, key: bytes, group: bytes) -> Consumption:
    """Begin to follow a key, and forget others if there are too many."""
    if len(rows.consumed) >= 2 * QUEUES_MAX:
        ranked = rows.consumed.items()
        rows.consumed = dict(nlargest(QUEUES_MAX, ranked, key=lambda each: each[1].rank))
    row_key = layout.KEY + layout.digest_of(key)
    found = Consumption(row_key, rows.table.get(row_key) or b"")
    if len(key) + len(group) <= NAME_BYTES_MAX:
        rows.consumed[key, group] = found
    return found


def backlog_of(rows: Rows, row: bytes | None, group: bytes = NO_GROUP_NAME) -> int:
    """Return the length of the key with this row, or how many entries a group has not read."""
    if not row or row[:1] not in b"lzx" or (group and row[:1] != b"x"):
        return 0
    number, length, *last_id = layout.CONTENT.unpack_from(row, -layout.CONTENT.size)
    if not group:
        return 0 if layout.HEAD.unpack_from(row)[1] else int(length)
    if (found := StreamNotes(rows, 0, number).group(group)) is None:
        return 0
    ends = found.last_id, last_id[0] * SEQUENCES + last_id[1]
    prefix = layout.MEMBER + layout.number_bytes(number)
    start, stop = (prefix + each.to_bytes(ID_BYTES) + b"\0" for each in ends)
    return rows.count(start, stop) if start < stop else 0


def queued(keys: KeyRows) -> dict[bytes, int]:
    """Return the length of each key that a flush would destroy, and that no cache would hold.

    These are the lists and streams without an expiry. In a database with consumers, sorted sets
    count too, since they may hold delayed tasks. In a declared cache, only known queues count.
    """
    rows = Rows(keys.rows.table)  # this work does not count against the client's limits
    known = [rows.get(each.row_key) for each in keys.rows.consumed.values() if each.is_queue]
    searched = 0 if keys.rows.is_cache else SEARCHED_MAX
    some = (row for _, row in islice(layout.below(rows, layout.KEY), searched))
    return {
        key_in(row): length
        for row in filter(None, (*known, *some))
        if row[:1] in (b"lzx" if known else b"lx")
        if key_in(row).startswith(keys.prefixes or b"") and (length := backlog_of(rows, row))
    }
