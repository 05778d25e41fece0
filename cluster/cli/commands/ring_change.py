"""Requests a ring change from a cluster, and follows it until it is finished.

Any node can be asked. A node that leaves the ring may exit meanwhile; then others are asked.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import trio

from cluster.cli.asking import find_members
from cluster.cli.commands.survey import progress_of, waiting_line
from cluster.cli.shell import Shell
from cluster.cli.terminal.progress import shown_progress
from cluster.errors import ClusterError, Timeout, Unavailable

LOOK_S: Final = 0.5
"""Pause between two checks of a ring change."""
SILENCE_S: Final = 30.0
"""How long all nodes may be silent before the command gives up."""


async def ask_any(
    shell: Shell,
    addresses: Sequence[str],
    topic: str,
    arguments: Mapping[str, str | int],
    timeout_s: float,
) -> Any:
    """Return the answer of the first node that gives one, or raise its refusal.

    The next node is asked only after a connection failure, which is an error with a cause.

    Raises:
        Unavailable: a node refuses for now; or, with a cause, no node is reachable.
        Timeout: a node got the request but did not answer, or the only node is silent.
    """
    lost: list[ClusterError] = []
    for address in addresses:
        try:
            return await shell.ask_node(address, topic, arguments, timeout_s)
        except (Unavailable, Timeout) as error:
            if error.__cause__ is None or len(addresses) == 1:
                raise
            lost.append(error)
    raise Unavailable("; ".join(map(str, lost))) from lost[0]


async def follow(shell: Shell, made: Mapping[str, Any]) -> None:
    """Show the progress of a ring change until it is finished.

    Args:
        shell: the shell of the command.
        made: the answer to the topic `change`.

    Raises:
        Unavailable: the change was cancelled, or no node answers any more.
    """
    known = {each.address for each in await find_members(shell)}
    addresses = [*shell.options.targets, *sorted(known.difference(shell.options.targets))]
    with shown_progress(shell.output, made["text"]) as show:
        ring = await _look(shell, addresses)
        while ring["change"] is not None or ring["epoch"] <= made["epoch"]:
            if ring["change"] is not None:
                change = ring["change"]
                show(*progress_of(change), waiting_line(change))
            await trio.sleep(LOOK_S)
            ring = await _look(shell, addresses)
    replicas = {each["id"]: each["copies"] for each in ring["nodes"]}
    if any(replicas.get(each["id"], 0) != each["copies_after"] for each in made["nodes"]):
        raise Unavailable(
            f"it was cancelled ({made['text']}); the ring is as it was before: run the command "
            "again to retry, or to see what prevents the change"
        )


async def _look(shell: Shell, addresses: Sequence[str]) -> Any:
    """Return the ring as any of the nodes has it; they may all be silent for a while.

    Raises:
        Unavailable: all nodes were silent for longer than `SILENCE_S`.
    """
    give_up_at = trio.current_time() + SILENCE_S
    while True:
        for address in addresses:
            try:
                return await shell.ask(address, "ring")
            except ClusterError as error:
                lost = error
        if trio.current_time() > give_up_at:
            raise Unavailable(
                f"the ring change continues, but no node reports its progress: {lost}; try "
                "hypercache ring"
            ) from lost
        await trio.sleep(LOOK_S)
