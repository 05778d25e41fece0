"""Sends the same random commands to a real Redis and to three nodes, and compares their events.

    python tests/redis/events_differential.py [path of redis-server] [--seed 0] [--rounds 100]

The commands are those of `differential.py`, at `--resp-ordered`. Each round has its own setting of
`notify-keyspace-events`. A subscriber at one node hears the events of clients at all nodes. All
stay in database 0, since the events of different databases have no common order.
"""

import argparse
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from typing import Any

import trio
from differential import OPTIONS, TURNS, Connection, Dice, Words, real_redis

from cluster.launch import launch_cluster

SETTING = "notify-keyspace-events"
CLASSES = "g$lshzxetdn"
END = "end"
"""The key that is written after each pipeline, so that its events are known to be complete."""


def setting_for(dice: Dice) -> str:
    """All events in most rounds; otherwise some classes, and maybe one channel only."""
    if dice.random() < 0.7:
        return dice.choice(("KEAn", "KEAnm"))
    return dice.choice(("K", "E", "KE")) + "$" + "".join(dice.sample(CLASSES, 5))


def pipelines(dice: Dice, setting: str) -> Iterator[tuple[int, list[Words]]]:
    """The pipelines of a round, each with its client. Single commands if misses are events."""
    for _ in range(TURNS):
        if "m" in setting:
            yield from ((number, [dice.command()]) for number in range(3))
            continue
        for number, commands in dice.turn():
            yield number, [each for each in commands if each[0] != "select"]


def heard(subscriber: Connection, marker: Connection, setting: str) -> list[Any]:
    """Return the channels and messages of all events so far."""
    marker.ask(["append", END, ""])
    last = ("__keyevent@0__:append", END) if "E" in setting else (f"__keyspace@0__:{END}", "append")
    events = []
    while (event := tuple(text for _, text in subscriber.read()[1][2:])) != last:
        events.append(event)
    return events


def play(seed: int, connections: Sequence[Connection], *, is_redis: bool) -> list[Any]:
    """Play a round at one side; returns each pipeline with its events."""
    *clients, marker, subscriber = connections
    dice = Dice(seed, is_ordered=True)
    setting = setting_for(dice)
    for client in clients:
        client.ask(["reset"])
    dice.choice(clients).ask(["flushall"], ["config", "set", SETTING, setting])
    found: list[Any] = [setting]
    for number, commands in pipelines(dice, setting):
        kinds = [kind for kind, _ in clients[number].ask(*commands)]
        events = heard(subscriber, marker, setting)
        if kinds == ["-"] and is_redis:  # at nodes, a command that fails misses no key
            events = [each for each in events if "keymiss" not in "".join(each)]
        found.append((commands, events))
    return found


def compare(real: str, nodes: Sequence[str], seeds: range) -> int:
    """Play rounds at both sides, and print the first difference of each; returns how many."""
    differences = count = 0
    with ExitStack() as stack:
        sides = []
        for addresses in ([real] * 5, [*nodes, *nodes[:2]]):
            sides.append([stack.enter_context(closing(Connection(each))) for each in addresses])
            sides[-1][-1].ask(["psubscribe", "__key*"])
        for seed in seeds:
            setting, *wanted = play(seed, sides[0], is_redis=True)
            _, *found = play(seed, sides[1], is_redis=False)
            count += sum(len(events) for _, events in wanted)
            pairs = zip(wanted, found, strict=True)
            if first := next((pair for pair in pairs if pair[0] != pair[1]), None):
                differences += 1
                (commands, of_redis), (_, of_nodes) = first
                sys.stdout.write(f"seed {seed}, {setting}: {commands}\n")
                sys.stdout.write(f"  Redis: {of_redis}\n  nodes: {of_nodes}\n")
    sys.stdout.write(f"{len(seeds)} rounds, {count} messages: {differences} rounds differ\n")
    return differences


async def main(real: str, seeds: range) -> int:
    """Start the nodes and compare; returns how many rounds differ."""
    async with launch_cluster(3, options=OPTIONS) as cluster:
        nodes = [node.resp_ordered for node in cluster.nodes]
        return await trio.to_thread.run_sync(compare, real, nodes, seeds)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("server", nargs="?", default="redis-server", help="default: from PATH")
    parser.add_argument("--seed", type=int, default=0, help="of the first round")
    parser.add_argument("--rounds", type=int, default=100)
    given = parser.parse_args()
    with real_redis(given.server) as address:
        sys.exit(trio.run(main, address, range(given.seed, given.seed + given.rounds)) > 0)
