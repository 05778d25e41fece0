"""Shows one request as a tree across all nodes, with each message below its cause.

Records are grouped by message id. Application notes about batched requests appear as messages if
they have their own message id, and otherwise as leaves below their cause.
"""

import itertools
import json
from collections.abc import Iterable, Iterator
from typing import Any, Final

import attrs

from actors._fields import MESSAGE_ID
from actors._trace_files.entries import RECORD, Entry
from actors._views.lines import printable, time_text

RECORDS_MAX: Final = 20_000  # records kept per trace id; the rest are only counted


@attrs.define
class Message:
    """One message, assembled from the records of all nodes."""

    message_id: int
    cause_id: int = 0
    type: str = ""
    actor: str = ""
    node: str = ""
    at_s: float = 0.0
    bytes: int = 0
    waited_s: float = 0.0
    took_s: float = 0.0
    ends: list[str] = attrs.field(factory=list)

    def add(self, entry: Entry) -> None:
        """Add a record. Records must be added oldest first."""
        wall_s, node, record = entry
        _, _, kind, actor, _, _, cause_id, _, type_name, _, waited, took, outcome, size = record
        if not self.node:
            self.node = node
            self.at_s = wall_s
            self.actor = actor
            self.type = type_name
        self.cause_id = self.cause_id or cause_id
        self.bytes = self.bytes or size
        if kind == "deliver":
            self.waited_s = waited
        elif kind in {"handle", "note"}:
            self.took_s = self.took_s or took
        if outcome or kind not in {"send", "deliver", "handle", "note"}:
            self.ends.append(f"{kind}:{outcome}" if outcome else kind)


@attrs.define
class ChainTree:
    """The messages with one trace id."""

    chain: int
    messages: dict[int, Message] = attrs.field(factory=dict)
    left_out: int = 0

    def walk(self) -> Iterator[tuple[int, Message]]:
        """Yield (depth, message) pairs, with causes before effects and older siblings first."""
        below: dict[int, list[int]] = {}
        roots: list[int] = []
        for key, message in self.messages.items():
            if message.cause_id in self.messages and message.cause_id != key:
                below.setdefault(message.cause_id, []).append(key)
            else:
                roots.append(key)
        seen: set[int] = set()
        # After the roots, only cycles of causes are left, which occur in broken files.
        for root in [*roots, *self.messages]:
            stack = [(0, root)]
            while stack:
                depth, key = stack.pop()
                if key in seen:
                    continue
                seen.add(key)
                yield depth, self.messages[key]
                stack.extend((depth + 1, child) for child in reversed(below.get(key, ())))


def gather(entries: Iterable[Entry], chain: int) -> ChainTree:
    """Build the tree for one trace id."""
    tree = ChainTree(chain)
    stream = iter(entries)
    for number, entry in enumerate(itertools.islice(stream, RECORDS_MAX), 1):
        message_id = entry[RECORD][MESSAGE_ID]  # a note without one is a leaf of its own
        tree.messages.setdefault(message_id or -number, Message(message_id)).add(entry)
    tree.left_out = sum(1 for _ in stream)
    return tree


def text(tree: ChainTree) -> Iterator[str]:
    """Yield the tree as indented lines, with times relative to its first record."""
    begin_s: float | None = None
    for depth, message in tree.walk():
        if begin_s is None:
            begin_s = message.at_s
            yield f"chain {tree.chain:x} at {time_text(begin_s)}"
        yield "  " * (depth + 1) + _line(message, begin_s)
    if tree.left_out:
        yield f"... and {tree.left_out} more records"


def _line(message: Message, begin_s: float) -> str:
    parts = [
        f"{(message.at_s - begin_s) * 1000:+.3f}ms",
        message.node,
        message.actor,
        message.type,
    ]
    if message.message_id:
        parts.append(f"id={message.message_id:x}")
    if message.waited_s:
        parts.append(f"waited={message.waited_s * 1000:.3f}ms")
    if message.took_s:
        parts.append(f"took={message.took_s * 1000:.3f}ms")
    if message.bytes:
        parts.append(f"size={message.bytes}")
    return printable(" ".join(parts + message.ends))


def as_json_lines(tree: ChainTree) -> Iterator[str]:
    """Yield one JSON object per message, in tree order, with its depth."""
    for depth, message in tree.walk():
        fields: dict[str, Any] = {"depth": depth, **attrs.asdict(message)}
        for name in ("message_id", "cause_id"):
            fields[name] = f"{fields[name]:x}"
        yield json.dumps(fields)
