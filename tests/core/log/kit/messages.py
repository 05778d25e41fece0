"""Real messages of a log, and malformed versions of them."""

import msgpack

from cluster.core.log.changes import CLEAR
from cluster.core.log.messages import MARK
from tests.core.log.kit.toy import Operation
from tests.core.log.kit.toy_world import ScriptedWorld

CHUNKS = CLEAR, b"\xc1", *map(msgpack.packb, (1, [], {"k": b""}, {b"k": 1}, {b"k": None}))
ODD_VALUES = None, True, -1, 0, 1, 7, 1.5, "n1", b"", [], [0], [0, 0], [[0, 0]], {}, *CHUNKS


def play_all_messages(on_message):
    """Run a world that sends every kind of message, and pass each to a function first."""
    world = ScriptedWorld(names=("n1", "n2", "n3", "n4"), has_disks=True)

    def deliver(sender, receiver, part, real=world.deliver):
        if isinstance(part, bytes):
            on_message(world, sender, receiver, part)
        real(sender, receiver, part)

    world.deliver = deliver
    world.displace("n4", None)
    for name in "n1", "n2", "n3", "n1":
        world.run_for(0.3)
        for leader in world.leaders():
            world.start_write(leader, name.encode(), bytes(500))
    for value in b"a", b"b":  # small entries and reads for members that are in step
        world.run_for(0.3)
        for leader in world.leaders():
            world.start_write(leader, b"k", value)
            world.run_for(0.5)
            world.submit(leader, Operation(b"k"))
    world.run_for(0.3)
    world.lose_disk("n3")
    world.run_for(2.5)


def all_messages():
    """Return encoded messages of every kind."""
    found = []
    play_all_messages(lambda *given: found.append(given[-1]))
    return found


def with_odd_item(rng, items):
    """Replace or remove one item of nested lists."""
    at = rng.randrange(len(items))
    if isinstance(items[at], list) and items[at] and rng.random() < 0.8:
        new = [with_odd_item(rng, items[at])]
    else:
        new = [rng.choice(ODD_VALUES)] if rng.random() < 0.9 else []
    return [*items[:at], *new, *items[at + 1 :]]


def malformed(rng, data):
    at = rng.randrange(1, len(data))
    if rng.random() < 0.8:
        return MARK + msgpack.packb(with_odd_item(rng, msgpack.unpackb(data[1:])))
    return data[:at] + rng.choice([b"", rng.randbytes(1) + data[at + 1 :]])
