"""What has to work in an ordered database once nothing is broken.

Under faults any transaction may fail, so a database that fails always would pass otherwise. All
answers go into the history, where the checkers judge them.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Final

import trio

from chaos.checkers.ordered.queues import LEAVE_S, WAKE_S
from chaos.clients.ordered.client import OrderedClient, Sending
from chaos.clients.ordered.keys import LIST, TEXT, UNACKED, Piece
from chaos.clients.redis.client import PLAIN
from chaos.history.transactions import RecordedTransaction
from cluster.errors import Unavailable

ROOM_S: Final = 8.0
"""A node near its limit stays full until the members of deleted collections are removed, and the
leader has heard of that."""
REPEATS_MAX: Final = 10
"""A queue that repeats an element this often may never get empty. The checker reports it."""


def _require_ok(done: RecordedTransaction) -> RecordedTransaction:
    if not done.is_ok:
        raise Unavailable(str(done))
    return done


async def move_to(client: OrderedClient, node: str) -> None:
    """Connect to this node."""
    await client.link.close()
    await client.connect(node)


async def run_alone(client: OrderedClient, *command: str) -> None:
    """Run a command that means nothing to the checkers.

    Raises:
        ClusterError: it has failed; so do the other functions here.
    """
    _require_ok(await client.send(Sending([Piece([command])], PLAIN)))


async def write_watched(client: OrderedClient) -> None:
    """Append to two keys that nobody else writes meanwhile."""
    keys = [client.keys.at(TEXT, 0), client.keys.at(LIST, 0)]
    reads = await client.watch(keys)
    if reads is None:
        raise Unavailable(f"{' and '.join(keys)} cannot be read")
    appends = [client.keys.append(key, client.new_element()) for key in keys]
    _require_ok(await client.send(Sending([reads, *appends])))


async def read_everything(client: OrderedClient) -> None:
    """Read all keys in one transaction, and empty all queues."""
    _require_ok(await client.send(Sending(client.keys.read_all())))
    await empty_queues(client)


async def empty_queues(client: OrderedClient, prefix: str = "") -> None:
    """Pop all elements of the queues whose names have a prefix."""
    for queue in list(client.keys.queues):
        if not queue.startswith(prefix):
            continue
        popped = Counter[str]()
        while elements := _require_ok(await client.pop(queue)).steps[0].elements:
            popped.update(elements)
            if popped[elements[0]] > REPEATS_MAX:
                break


async def unacknowledged(client: OrderedClient) -> list[str]:
    """Return the recorded tasks that kombu would restore."""
    answers = list[list[str]]()
    _require_ok(
        await client.send(Sending([Piece([["HKEYS", UNACKED]], (), answers.extend)], PLAIN))
    )
    return answers[0]


async def push(client: OrderedClient, queue: str, count: int = 1) -> list[str]:
    """Push new elements in one pipeline, and return them. Wait for room if a node is full."""
    until = trio.current_time() + ROOM_S
    while True:
        elements = [client.new_element() for _ in range(count)]
        pushes = [Sending([client.keys.push(queue, each)], PLAIN) for each in elements]
        last = await client.send(*pushes)
        if not last.error.startswith("OOM ") or trio.current_time() >= until:
            _require_ok(last)
            return elements
        await trio.sleep(LEAVE_S)


async def serve_in_order(clients: Sequence[OrderedClient], queue: str, slowness: float) -> str:
    """Let all clients but one block, the first of them leave, and the last one push for the rest.

    Returns:
        What is wrong with the elements that they got; empty: nothing.
    """
    leaver, *waiters, pusher = clients
    got: dict[str, tuple[str, ...] | None] = {each.name: None for each in waiters}

    async def wait(client: OrderedClient) -> None:
        got[client.name] = (
            (await client.pop(queue, ROOM_S + 2 * WAKE_S * slowness)).steps[0].elements
        )

    async with trio.open_nursery() as waiting:
        async with trio.open_nursery() as leaving:
            leaving.start_soon(leaver.pop, queue, 0)
            for each in waiters:
                await trio.sleep(LEAVE_S * slowness)
                waiting.start_soon(wait, each)
            leaving.cancel_scope.cancel()
        await trio.sleep(2 * LEAVE_S * slowness)
        try:
            elements = await push(pusher, queue, len(waiters))
        except Unavailable as error:  # the nursery would wrap it in a group
            return f"nothing can be pushed for clients that block: {error}"
    if list(got.values()) == [(each,) for each in elements]:
        return ""
    return f"{', '.join(got)} blocked in this order, but got {list(got.values())} of {elements}"
