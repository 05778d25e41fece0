"""The keys of a database. To the checker each is a list that only grows; to Redis they differ.

* A **text** grows by `APPEND`, or by `MSET` after `WATCH`.
* A **guarded** text has a second key, which each append creates and deletes again. Only that one is
  watched, so `WATCH` has to notice a change that leaves nothing behind.
* A **list** grows by `RPUSH`. Its elements move to a second list, by `LMOVE`, `BLMOVE`, `RENAMENX`
  or a script with `DEL`, and a read joins both. So a move changes nothing for the checker, unless
  it loses an element, or leaves one behind.
* **Members** lie in a hash, set, sorted set, stream or bitmap, and move as well, also by `SMOVE`,
  `BITOP` and the `STORE` commands. Each append also notes its element in a text, by which a read
  sorts the members. In a bitmap, each has a byte that `SETBIT` or `BITFIELD INCRBY` turns to 1.
* The keys of a **group** have one writer, which overwrites them by `MSET` and deletes them in the
  end. It never writes them again after an error. So the order of the writes is known, and each
  value stands for all writes up to it. A group of one ends by its expiry. Half of these are fields
  of the hash `FIELDS`, whose earlier writes set expiries that must never take effect.
"""

import json
import random
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import attrs

from chaos.clients.redis.link import Command, ErrorReply
from chaos.history.transactions import RecordedStep, Verb
from cluster.redis.core.ordered.commands.layout import SHORT_STRING_BYTES

TEXT, GUARDED, LIST, MEMBERS = "text", "guarded", "list", "members"
TASKS: Final = "tasks"
"""How the names of queues begin whose elements are messages of kombu."""
ENTRIES: Final = "entries"
"""The same for streams that a consumer group reads. The first push creates the group."""
UNACKED: Final = "unacked"
FIELDS: Final = "fields"
FAR_S: Final = 10**8
APPENDS_MAX: Final = 16
"""Appends after which a new key takes the place of an old one, so that reads stay short."""
GROUPS_READ: Final = 4
"""How many of the newest groups are read while clients work."""
PADDING: Final = "."
GONE: Final = "gone"
"""The element that stands for the deletion of a group."""

_UNUSED_BYTES: Final = ("unused",) * (SHORT_STRING_BYTES - 1)
"""How a bitmap begins. Its second element makes it a long text, which is patched in place."""
_READS: Final[Mapping[str, Command]] = {
    "hash": ["HVALS"],
    "set": ["SMEMBERS"],
    "zset": ["ZRANGE", 0, -1],
    "stream": ["XRANGE", "-", "+"],
    "bitmap": ["GET"],
}
"""The types of members, and how each is read; the key follows the first word."""
_MOVE_ALL: Final = (
    "for _, e in ipairs(redis.call('lrange', KEYS[1], 0, -1)) do "
    "redis.call('rpush', KEYS[1] .. ':old', e) end return redis.call('del', KEYS[1])"
)
_ADD_ENTRY: Final = (
    "redis.call('xadd', KEYS[1], '*', 'element', ARGV[1]) "
    "redis.pcall('xgroup', 'create', KEYS[1], 'g', 0) return 1"
)


@attrs.frozen
class Piece:
    """Some commands of a transaction, and what they mean.

    Attributes:
        commands: in their order.
        steps: for the history.
        learn: gets the answers to the commands, and fills in the steps.
    """

    commands: Sequence[Command]
    steps: Sequence[RecordedStep] = ()
    learn: Callable[[Sequence[Any]], None] = lambda _: None


@attrs.define
class KeyGroup:
    """Keys that are written together, and the values that were sent so far; see the module."""

    keys: list[str]
    is_field: bool = False
    written: list[str] = attrs.field(factory=list)

    def expiring(self, ms: int) -> Command:
        """Return the command that lets its only key or field expire."""
        if self.is_field:
            return ["HPEXPIRE", FIELDS, ms, "FIELDS", 1, *self.keys]
        return ["PEXPIRE", *self.keys, ms]

    def elements_of(self, key: str, value: str | None) -> tuple[str, ...]:
        """Return the writes that a value stands for. Nobody reads before the first has ended."""
        last = GONE if value is None else value.rstrip(PADDING)
        if last not in self.written:
            return () if value is None else (last,)
        return tuple(f"{each}/{key}" for each in self.written[: self.written.index(last) + 1])


class OrderedKeys:
    """The keys that all clients of one database share.

    Attributes:
        database: its number.
        growing: all texts, lists and keys with members so far, and how many appends each has had.
        groups: those whose first write was acknowledged.
        queues: the names of all queues so far.
        entry_ids: of the elements that were read from `ENTRIES`.
    """

    def __init__(self, database: int, *, may_lose: bool = False) -> None:
        """If commits may be lost, an absent group does not prove that it was deleted."""
        self.may_lose: Final = may_lose
        self.database: Final = database
        self.growing: Final[dict[str, int]] = {}
        self.groups: Final[list[KeyGroup]] = []
        self.queues: Final[dict[str, None]] = {}
        self.entry_ids: Final[dict[str, str]] = {}
        self._places: Final[dict[tuple[str, int], str]] = {}
        self._groups_made = 0
        self._newest: Final[dict[str, str]] = {}
        """The member that was last sent for each key."""
        self._in_bytes: Final[dict[str, list[str]]] = {}
        """For each bitmap, the elements that its bytes stand for."""

    def step(self, verb: Verb, key: str, *elements: str) -> RecordedStep:
        """Return a step on a key of this database; without elements its answer is unknown."""
        return RecordedStep(verb, f"db{self.database}:{key}", elements or None)

    def at(self, kind: str, place: int) -> str:
        """Return the key of this kind that is in use at a place."""
        key = self._places.get((kind, place))
        if key is None or self.growing[key] >= APPENDS_MAX:
            name = [*_READS][len(self.growing) % len(_READS)] if kind == MEMBERS else kind
            key = self._places[kind, place] = f"{name}-{len(self.growing) + 1}"
            self.growing[key] = 0
        return key

    # ------------------------------------------------------------------ keys that grow

    def append(self, key: str, element: str, padding: int = 0) -> Piece:
        """Append to a key; texts are not padded."""
        self.growing[key] += 1
        commands: list[Command] = [["APPEND", key, f"{element} "]]
        if key.startswith(LIST):
            commands = [["RPUSH", key, element + PADDING * padding]]
        elif key.startswith(GUARDED):
            commands = [["SET", watched_for(key), 1], *commands, ["DEL", watched_for(key)]]
        elif _type_of(key) == "bitmap":
            commands = [self._raise_byte(key, element), ["APPEND", f"{key}:order", f"{element} "]]
        elif _type_of(key) in _READS:
            member = self._newest[key] = element + PADDING * padding
            adds: dict[str, Command] = {
                "hash": ["HSET", key, element, member],
                "set": ["SADD", key, member],
                "zset": ["ZADD", key, padding, member],
                "stream": ["XADD", key, "*", "element", member],
            }
            commands = [adds[_type_of(key)], ["APPEND", f"{key}:order", f"{element} "]]
        return Piece(commands, [self.step(Verb.APPEND, key, element)])

    def _raise_byte(self, key: str, element: str) -> Command:
        """Give an element the next byte of a bitmap; returns the command that turns it to 1."""
        elements = self._in_bytes.setdefault(key, [*_UNUSED_BYTES])
        at = len(elements)
        elements.append(element)
        if at % 2:
            return ["BITFIELD", key, "INCRBY", "u8", f"#{at}", 1]
        return ["SETBIT", key, 8 * at + 7, 1]

    def _members_of_bitmap(self, key: str, text: str | None) -> list[str]:
        """Return each element as often as its byte says."""
        counted = zip(self._in_bytes.get(key, ()), (text or "").encode(), strict=False)
        return [element for element, count in counted for _ in range(count)]

    def rewrite(self, found: dict[str, tuple[str, ...]], elements: Sequence[str]) -> Piece:
        """Append to watched texts by `MSET`, given what they hold."""
        words: list[str] = []
        steps: list[RecordedStep] = []
        for (key, held), element in zip(found.items(), elements, strict=True):
            words += [key, "".join(f"{each} " for each in (*held, element))]
            steps += self.append(key, element).steps
        return Piece([["MSET", *words]], steps)

    def read(self, key: str) -> Piece:
        """Read a key that grows."""
        if _type_of(key) in _READS:
            return self._read_members(key)
        if not key.startswith(LIST):
            return self.read_texts([key])
        step = self.step(Verb.READ, key)

        def learn(answers: Sequence[Any]) -> None:
            step.elements = tuple(each.rstrip(PADDING) for part in answers for each in part)

        return Piece([["LRANGE", f"{key}:old", 0, -1], ["LRANGE", key, 0, -1]], [step], learn)

    def _read_members(self, key: str) -> Piece:
        """Read a collection, with the elements that were moved out of it, in order of addition."""
        step = self.step(Verb.READ, key)
        name, *rest = _READS[_type_of(key)]

        def learn(answers: Sequence[Any]) -> None:
            order, old, new = answers
            if _type_of(key) == "bitmap":
                old = self._members_of_bitmap(key, old)
                new = self._members_of_bitmap(key, new)
            members = [*old, *new]
            if name == "XRANGE":  # a stream has an order of its own
                elements = [value.rstrip(PADDING) for _id, (_field, value) in members]
            else:
                elements = [member.rstrip(PADDING) for member in members]
                elements.sort(key=lambda each: (order or "").find(f"{each} "))
            step.elements = tuple(elements)

        reads = [[name, each, *rest] for each in (f"{key}:old", key)]
        return Piece([["GET", f"{key}:order"], *reads], [step], learn)

    def read_texts(self, keys: Sequence[str]) -> Piece:
        """Read texts by one command."""
        return self._read_values(keys, lambda _, value: tuple((value or "").split()))

    def _read_values(
        self, keys: Sequence[str], elements_of: Callable[[str, str | None], tuple[str, ...]]
    ) -> Piece:
        steps = [self.step(Verb.READ, key) for key in keys]

        def learn(answers: Sequence[Any]) -> None:
            values = answers[0] if len(keys) > 1 else answers
            for key, step, value in zip(keys, steps, values, strict=True):
                step.elements = elements_of(key, value)

        return Piece([["MGET" if len(keys) > 1 else "GET", *keys]], steps, learn)

    def move(self, key: str, rng: random.Random, *, is_alone: bool) -> Piece:
        """Move elements to the second key, if its type can. Some commands do that only alone."""
        old = f"{key}:old"
        ways: list[list[Command]] = []
        match _type_of(key):
            case "list":
                ways = [[["LMOVE", key, old, "LEFT", "RIGHT"]]]
                if is_alone:
                    ways += [[["BLMOVE", key, old, "LEFT", "RIGHT", "0.2"]]]
                    ways += [[["EVAL", _MOVE_ALL, 1, key]]]
            case "set":
                ways = [[["SMOVE", key, old, self._newest.get(key, "")]]]
                ways += [[["SUNIONSTORE", old, old, key], ["DEL", key]]]
            case "zset":
                ways = [[["ZUNIONSTORE", old, 2, old, key], ["DEL", key]]]
            case "bitmap":
                ways = [[["BITOP", "OR", old, old, key], ["DEL", key]]]
        if is_alone:
            ways += [[["RENAMENX", key, old]]]
        return Piece(rng.choice(ways)) if ways else self.read(key)

    def read_all(self, *, may_expire: bool = True) -> list[Piece]:
        """Read all keys but queues, or of these only the ones that never expire."""
        groups = [each for each in self.groups if may_expire or len(each.keys) > 1]
        return [*map(self.read, self.growing), *map(self.read_group, groups)]

    # ------------------------------------------------------------------ groups

    def new_group(self, size: int) -> KeyGroup:
        """Return keys that were never used."""
        self._groups_made += 1
        keys = [f"{letter}-group-{self._groups_made}" for letter in "amz"[:size]]
        return KeyGroup(keys, is_field=size == 1 and self._groups_made % 2 == 1)

    def overwrite(self, group: KeyGroup, value: str, padding: int = 0) -> Piece:
        """Write all keys of a group; `GONE` deletes them."""
        group.written.append(value)
        words = [word for key in group.keys for word in (key, value + PADDING * padding)]
        commands: list[Command] = [["DEL", *group.keys] if value == GONE else ["MSET", *words]]
        if group.is_field:
            plain: Command = ["HSET", FIELDS, *words, "kept", 1]  # so the hash outlives its groups
            ways: list[list[Command]] = [
                [plain, group.expiring(1), plain],
                [["HSETEX", FIELDS, "EX", FAR_S, "FIELDS", 1, *words]],
                [plain, group.expiring(1), ["HPERSIST", FIELDS, "FIELDS", 1, *group.keys]],
            ]
            commands = ways[len(group.written) % len(ways)]
        return Piece(commands, [self.step(Verb.APPEND, k, f"{value}/{k}") for k in group.keys])

    def read_group(self, group: KeyGroup) -> Piece:
        """Read all keys of a group."""

        def elements_of(key: str, value: str | None) -> tuple[str, ...]:
            return () if value is None and self.may_lose else group.elements_of(key, value)

        read = self._read_values(group.keys, elements_of)
        if group.is_field:
            return attrs.evolve(read, commands=[["HGET", FIELDS, *group.keys]])
        return read

    # ------------------------------------------------------------------ queues

    def push(self, key: str, element: str, padding: int = 0) -> Piece:
        """Push to a queue."""
        self.queues[key] = None
        body = element + PADDING * padding
        if key.startswith(TASKS):
            body = json.dumps({"body": body, "properties": {"delivery_tag": element}})
        command = ["LPUSH" if _is_mirrored(key) else "RPUSH", key, body]
        command = ["EVAL", _ADD_ENTRY, "1", key, body] if key.startswith(ENTRIES) else command
        return Piece([command], [self.step(Verb.PUSH, key, element)])

    def pop(self, key: str, wait_s: float | None = None) -> Piece:
        """Pop from a queue. It waits so long, with 0 for ever, and also for a key that is empty."""
        self.queues[key] = None
        if key.startswith(ENTRIES):
            return self._next_entry(key, wait_s)
        name = "RPOP" if _is_mirrored(key) else "LPOP"
        step = self.step(Verb.POP, key)

        def learn(answers: Sequence[Any]) -> None:
            element = answers[0]
            if element and wait_s is not None:
                _key, element = element  # a blocking pop also names the queue
            if element and key.startswith(TASKS):
                element = json.loads(element)["body"]
            step.elements = () if element is None else (element.rstrip(PADDING),)

        command = [name, key] if wait_s is None else [f"B{name}", "empty", key, f"{wait_s:g}"]
        return Piece([command], [step], learn)

    def _next_entry(self, key: str, wait_s: float | None) -> Piece:
        """Read the next entry of a stream in a consumer group, which counts as a pop."""
        step = self.step(Verb.POP, key)
        block = f"BLOCK {1000 * wait_s:.0f}" if wait_s else ""

        def learn(answers: Sequence[Any]) -> None:
            streams = answers[0]
            found = {}
            if streams is not None and not isinstance(streams, ErrorReply):
                _key, entries = streams[0]
                found = {value.rstrip(PADDING): entry_id for entry_id, (_field, value) in entries}
            step.elements = tuple(found)
            self.entry_ids.update(found)

        command = f"XREADGROUP GROUP g reader COUNT 1 {block} STREAMS {key} >".split()
        return Piece([command], [step], learn)


def watched_for(key: str) -> str:
    """Return the key that changes with each append to this one."""
    return f"{key}:guard" if key.startswith(GUARDED) else key


def _type_of(key: str) -> str:
    return key.partition("-")[0]


def _is_mirrored(queue: str) -> bool:
    """Whether a queue is pushed on the left: those of tasks, and those with an even number."""
    return queue.startswith(TASKS) or queue.endswith(tuple("02468"))
