"""Looks at the pages of ordered databases inside simulated nodes, and hastens their sweeps."""

from math import inf
from typing import Any, Final

from actors import AskError, NoSuchActor
from chaos.simulated.cluster import ASK_TIMEOUT_S, Life
from chaos.simulated.watch import behaviour_of
from chaos.world.base import HeldPages
from cluster.core.reserved_keys import DATABASES
from cluster.core.storage import record as records
from cluster.errors import InternalError
from cluster.redis.core.ordered.leading.leader import _Term
from cluster.redis.core.ordered.storing import page_prefix
from cluster.redis.core.ordered.tree import EMPTY, PageCache
from cluster.redis.messages import ReadHead, ReadPages
from cluster.redis.ordered.actor import OrderedActor
from cluster.services.replicator.replicator import Replicator

PAGES_AT_ONCE: Final = 32
"""With buggify's small replies each page takes a round, and a whole level would miss a deadline."""


def hasten_sweeps(life: Life, *, ends_waits: bool) -> None:
    """Make the sweeps that a node has planned due at its next message, as if an hour had passed.

    With `ends_waits`, the waits for delivered pops and the time for which backups keep pages end,
    too.
    """
    actor = behaviour_of(life, "ordered", OrderedActor)
    if actor is None:
        return
    for sender in actor._used.values():  # noqa: SLF001
        space = sender.route._space  # noqa: SLF001 - a run is far shorter than the time between two sweeps
        if space is not None and space._sweep_at < inf:  # noqa: SLF001
            space.sweep_soon(0.0)
        if ends_waits:
            actor._wary_until.clear()  # noqa: SLF001
            for pop in sender.confirmations._delivered.values():  # noqa: SLF001
                pop.record_until = -inf
        if ends_waits and sender.leader and (term := sender.leader._term):  # noqa: SLF001
            for backup in term._tree.kept._backups.values():  # noqa: SLF001
                backup.until_ms = 0


async def held_pages(lives: list[Life], database: int) -> HeldPages:
    """Find the pages that the last commit lacks, and those that these nodes hold needlessly.

    Every node is asked for the head, since a hastened sweep begins only at a message.
    """
    head, *_ = [await _ask(life, ReadHead(database)) for life in lives]
    cache = PageCache()
    level = [] if head.root == EMPTY else [head.root]
    used, missing = set[bytes](), list[str]()
    while level:
        pages = dict[bytes, bytes]()
        for at in range(0, len(level), PAGES_AT_ONCE):
            pages |= await _ask(lives[0], ReadPages(database, level[at : at + PAGES_AT_ONCE]))
        used.update(level)
        missing += [each.hex() for each in level if each not in pages]
        for page_id, data in pages.items():
            cache.load(page_id, data)
        loaded = map(cache.page, pages)
        level = [child for page in loaded if page.height for child in page.values]
    if missing and (await _ask(lives[0], ReadHead(database))).root != head.root:
        return await held_pages(lives, database)  # a checkpoint has freed them meanwhile
    prefix = page_prefix(database)
    page_id_bytes = len(head.root)
    unused = [
        f"{key.removeprefix(prefix).hex()} at {life.host}"
        for life in lives
        for key in _page_keys(life, prefix)
        if key.removeprefix(prefix)[:page_id_bytes] not in used
    ]
    terms = [term for life in lives if (term := _term_of(life, database))]
    # Changes that the tree still lacks do not imply a checkpoint. They stay indefinitely if they
    # are only answers to polls, or if the database has no leader.
    trees = [term._tree for term in terms]  # noqa: SLF001
    has_checkpoint_ahead = any(x.is_running or x._changed_at < inf for x in trees)  # noqa: SLF001
    upkeep_at_s = min((term._upkeep_at for term in terms), default=inf)  # noqa: SLF001
    return HeldPages(missing, unused, has_checkpoint_ahead, upkeep_at_s)


def led_databases(lives: list[Life]) -> list[int]:
    """Return the databases that one of these nodes leads."""
    return [each for each in DATABASES if any(_term_of(life, each) for life in lives)]


def _term_of(life: Life, database: int) -> _Term | None:
    """Return the node's current term as the leader of a database, or None if it does not lead."""
    actor = behaviour_of(life, "ordered", OrderedActor)
    sender = None if actor is None else actor._used.get(database)  # noqa: SLF001
    leader = None if sender is None else sender.leader
    return None if leader is None or leader.has_ended else leader._term  # noqa: SLF001


async def _ask(life: Life, request: ReadHead | ReadPages) -> Any:
    try:
        return await life.node.system.ref("ordered").ask(request, timeout_s=ASK_TIMEOUT_S)
    except (AskError, NoSuchActor) as error:
        raise InternalError(f"{life.host} does not answer {request}: {error}") from error


def _page_keys(life: Life, prefix: bytes) -> list[bytes]:
    """Return the keys of the pages that a node holds and has not removed.

    A page with an expiry counts as removed: it may expire late if clocks were set back.
    """
    replicator = behaviour_of(life, "replicator", Replicator)
    assert replicator is not None, "it has just answered"
    table = replicator._table  # noqa: SLF001 - its own replicas
    return [
        key
        for partition in range(table.partitions)
        for key, record in table.partition(partition).items()
        if key.startswith(prefix)
        and not (records.expiry_of(record) or records.is_tombstone(record))
    ]
