"""Tells from a command and its effects which events it has, and in which order, as Redis 7.4 does.

As a rule, each key that a command writes has `new` if it was absent, then the name of the command,
and then `del` if it is gone. `_SHARED` has other names, and `_EXCEPTIONS` other rules.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple, TypeAlias

import attrs

from cluster.redis.core.commands.expiry import expiry_option
from cluster.redis.core.commands.table import RedisCommand


class NamedEvent(NamedTuple):
    """An event, with the letter of its class."""

    letter: str
    name: str
    key: bytes


class KeyPresence(NamedTuple):
    """Whether a key exists, and whether it expires."""

    exists: bool
    expires: bool


@attrs.frozen
class CommandEffects:
    """What a command has done that has succeeded.

    Attributes:
        command: its row.
        words: as it was called.
        before: the state of each key that it has looked up.
        after: that of each key that it has written, in the order of their first writes.
        noted: the names and keys of the events that it has noted itself.
    """

    command: RedisCommand
    words: Sequence[bytes]
    before: Mapping[bytes, KeyPresence]
    after: Mapping[bytes, KeyPresence]
    noted: Sequence[tuple[str, bytes]]


Events: TypeAlias = Iterator[NamedEvent]

_LETTERS: Final = {
    "string": "$", "bitmap": "$", "hyperloglog": "$", "generic": "g", "list": "l", "set": "s",
    "hash": "h", "sorted-set": "z", "stream": "t",
}  # fmt: skip
"""The class of events for each group of commands."""
_SHARED: Final = {
    "set": "setnx getset",
    "incrby": "incr decr decrby",
    "setbit": "bitfield",
    "pfadd": "pfmerge",
    "lpush": "lpushx",
    "rpush": "rpushx",
    "lpop": "blpop",
    "rpop": "brpop",
    "hset": "hmset hsetnx",
    "hdel": "hgetdel",
    "zincr": "zincrby",
    "zpopmin": "bzpopmin",
    "zpopmax": "bzpopmax",
}
_NAMES: Final = {each: event for event, commands in _SHARED.items() for each in commands.split()}
"""The events of the commands whose own names they do not have."""

_STORES: Final = frozenset(
    f"{kind}{operation}store" for kind in "sz" for operation in ("union", "inter", "diff")
) | {"zrangestore", "bitop"}
_READ_AND_WRITE: Final = frozenset(
    ("getset", "getdel", "getex", "pfmerge", "xreadgroup", "xack", "xclaim", "xautoclaim")
)
_MISS_NOTHING: Final = frozenset(("memory", "object"))
_ZADD_OPTIONS: Final = frozenset((b"NX", b"XX", b"GT", b"LT", b"CH"))


def read_keys(command: RedisCommand, words: Sequence[bytes]) -> Sequence[bytes]:
    """The keys of a call for which a failed lookup is the event `keymiss`."""
    name = command.name
    if name in _MISS_NOTHING:
        return ()
    keys = command.keys_of(words)
    if name in _STORES:
        return keys[1:]
    if name == "copy":
        return keys[:1]
    if name == "set":
        return keys if b"GET" in map(bytes.upper, words[3:]) else ()
    if name == "bitfield":
        return keys if {b"SET", b"INCRBY"}.isdisjoint(map(bytes.upper, words[2:])) else ()
    if name == "xread":  # Redis looks each key up twice
        return [*keys, *keys]
    is_read = not command.is_write or name in _READ_AND_WRITE
    return keys if is_read else ()


def events_of(done: CommandEffects) -> Events:
    """The events of a command, except `keymiss` and those of expiries."""
    name = done.command.name
    yield from _SPECIAL[name](done) if name in _SPECIAL else _usual(done, _NAMES.get(name, name))
    if done.command.group == "stream":
        yield from (NamedEvent("t", *each) for each in done.noted)


def _usual(done: CommandEffects, name: str) -> Events:
    for key in done.after:
        yield from _changed(done, name, key)


def _changed(done: CommandEffects, name: str, key: bytes) -> Events:
    yield from _if_new(done, key)
    yield NamedEvent(_LETTERS[done.command.group], name, key)
    if not done.after.get(key, done.before[key]).exists:
        yield NamedEvent("g", "del", key)


def _if_new(done: CommandEffects, key: bytes) -> Events:
    if not done.before[key].exists:
        yield NamedEvent("n", "new", key)


def _nothing(_: CommandEffects) -> Events:
    yield from ()


def _only_new(done: CommandEffects) -> Events:
    for key in done.after:
        yield from _if_new(done, key)


def _deleted(done: CommandEffects) -> Events:
    for key in done.after:
        yield NamedEvent("g", "del", key)


def _expiry_changed(done: CommandEffects) -> Events:
    for key, after in done.after.items():
        if not after.exists:
            yield NamedEvent("g", "del", key)
        elif after.expires:
            yield NamedEvent("g", "expire", key)
        elif done.before[key].expires:
            yield NamedEvent("g", "persist", key)


def _fields_changed(done: CommandEffects) -> Events:
    for key, after in done.after.items():
        yield from _if_new(done, key)
        yield from (NamedEvent("h", *each) for each in done.noted)
        if not after.exists:
            yield NamedEvent("g", "del", key)


def _set(done: CommandEffects) -> Events:
    options = map(bytes.upper, done.words[3:])
    has_time = done.command.name != "set" or any(map(expiry_option, options))
    for key, after in done.after.items():
        yield from _if_new(done, key)
        yield NamedEvent("$", "set", key)
        if has_time:
            yield NamedEvent("g", "expire", key)
        if not after.exists:
            yield NamedEvent("x", "expired", key)


def _set_many(done: CommandEffects) -> Events:
    earlier = set[bytes]()
    if not done.after:  # MSETNX has found a key
        return
    for key in done.words[1::2]:
        if key not in earlier:
            yield from _if_new(done, key)
        earlier.add(key)
        yield NamedEvent("$", "set", key)


def _stored(done: CommandEffects) -> Events:
    name = "set" if done.command.name == "bitop" else done.command.name
    for key, after in done.after.items():
        if after.exists:
            yield from _changed(done, name, key)
        elif done.before[key].exists:
            yield NamedEvent("g", "del", key)


def _renamed(done: CommandEffects) -> Events:
    """The target is `new` even if it has replaced a key."""
    _, source, target = done.words
    if done.after:
        yield NamedEvent("n", "new", target)
        yield NamedEvent("g", "rename_from", source)
        yield NamedEvent("g", "rename_to", target)


def _copied(done: CommandEffects) -> Events:
    for key in done.after:
        yield NamedEvent("n", "new", key)
        yield NamedEvent("g", "copy_to", key)


def _trimmed(done: CommandEffects) -> Events:
    """LTRIM has its event even if it removes nothing."""
    key = done.words[1]
    if done.before[key].exists:
        yield from _changed(done, "ltrim", key)


def _element_moved(done: CommandEffects) -> Events:
    _, source, target, *options = done.words
    has_sides = done.command.name in ("lmove", "blmove")
    from_left, to_left = [x.upper() == b"LEFT" for x in options[:2]] if has_sides else (False, True)
    if done.after:
        yield from _changed(done, "lpush" if to_left else "rpush", target)
        yield from _changed(done, "lpop" if from_left else "rpop", source)


def _member_moved(done: CommandEffects) -> Events:
    source = done.words[1]
    for key in done.after:
        yield from _changed(done, "srem" if key == source else "sadd", key)


def _popped_many(done: CommandEffects) -> Events:
    """LMPOP and its kin: the event depends on LEFT, RIGHT, MIN or MAX, which follows the keys."""
    has_count = done.words[-2].upper() == b"COUNT" and done.words[-1].isdigit()
    end = done.words[-3 if has_count else -1].upper()
    names = {b"LEFT": "lpop", b"RIGHT": "rpop", b"MIN": "zpopmin", b"MAX": "zpopmax"}
    return _usual(done, names[end])


def _scored(done: CommandEffects) -> Events:
    options = (word for word in map(bytes.upper, done.words[2:]) if word not in _ZADD_OPTIONS)
    return _usual(done, "zincr" if next(options) == b"INCR" else "zadd")


_EXCEPTIONS: Final[Mapping[Callable[[CommandEffects], Events], str]] = {
    _nothing: "flushdb",
    _only_new: "xgroup",
    _deleted: "del unlink getdel",
    _expiry_changed: "expire pexpire expireat pexpireat persist getex",
    _fields_changed: "hexpire hpexpire hexpireat hpexpireat hpersist hgetex hsetex",
    _set: "set setex psetex",
    _set_many: "mset msetnx",
    _stored: " ".join(_STORES),
    _renamed: "rename renamenx",
    _copied: "copy",
    _trimmed: "ltrim",
    _element_moved: "lmove blmove rpoplpush brpoplpush",
    _member_moved: "smove",
    _popped_many: "lmpop blmpop zmpop bzmpop",
    _scored: "zadd",
}
_SPECIAL: Final = {name: rule for rule, names in _EXCEPTIONS.items() for name in names.split()}
