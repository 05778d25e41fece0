"""The commands that read and write keys, from `get` and `set` to `watch` and `clear`.

A key is taken from the command line byte for byte, or quoted as `hypercache keys` prints it. A
value is text unless it comes from standard input, which is stored as bytes. An unmet condition
counts as not found: exit code 1.
"""

import argparse
import os
import re
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from itertools import batched
from typing import Any, Final

from cluster.cli.commands.ordered_lookup import find_in_ordered, refuse_ordered
from cluster.cli.exits import DONE, NOT_FOUND
from cluster.cli.parsing import Command, Commands, checked
from cluster.cli.shell import Shell, seconds
from cluster.cli.terminal.output import json_text, readable
from cluster.cli.terminal.quoting import (
    is_doubtful,
    quoted,
    quoted_key,
    split_pair,
    unquoted,
    unquoted_prefix,
)
from cluster.client import Stamp
from cluster.client.methods.listing import check_clearable
from cluster.client.methods.lock_holder import holder_text
from cluster.client.values import OMITTED, Packed, PassOn
from cluster.core.globs import escaped
from cluster.core.reserved_keys import NAME_PREFIXES, OTHER_DATABASE, PREFIX, SHOWN_PREFIXES
from cluster.core.storage.record import FIXED_LEASE_PREFIX
from cluster.core.types import CoreError, Level, check_key
from cluster.errors import BatchError, ClusterError, ConfigError, Forbidden
from cluster.parsing.text_file import text_of

ONE_ORDER: Final = "it always has level LINEARIZABLE"
FROM_INPUT: Final = "-"
"""In place of a value, it means standard input; in place of keys, the lines of standard input."""
KEYS_AT_ONCE: Final = 1000
"""Keys from standard input that are requested together."""
NEVER: Final = "never"
"""Stands for a key without expiry, as a time to live and in the output of `ttl`."""
HAS_STAMP: Final = "only if the key has this stamp, as shown by `get --json`"
ORDERED_STAY: Final = (
    "the ordered Redis databases (--resp-ordered) stay as they are; to empty one, "
    "send it FLUSHDB with a Redis client"
)
IF_UNORDERED: Final = "if you mean the keys of Python clients and the cache port, add --unordered"
_DOUBTFUL_VALUE: Final = re.compile(r"""^\s|\s$|\s#\s|^(["']).*\1$""")
_WRITES: Final = (
    "set",
    "add",
    "replace",
    "incr",
    "decr",
    "del",
    "mset",
    "touch",
    "expire",
    "clear",
)
_ORDERED_PREFIXES: Final = (*NAME_PREFIXES.values(), *SHOWN_PREFIXES.values())
"""The prefixes by which a user may try to name the keys of ordered databases."""


def add_commands(commands: Commands) -> None:
    """Add the data commands."""
    get = commands.add("get", _get)
    get.add_argument("key", type=unquoted, metavar="KEY")

    put = commands.add("set", _set)
    _add_item(put)

    _add_atomic(commands)

    delete = commands.add("del", _delete)
    _add_keys(delete)
    delete.add_argument("--expected", metavar="STAMP", help=f"{HAS_STAMP}; for one key")

    mget = commands.add("mget", _mget)
    _add_keys(mget)

    mset = commands.add("mset", _mset)
    mset.add_argument(
        "pairs",
        metavar="KEY=VALUE",
        nargs="+",
        help="use - to read them from standard input, one per line",
    )
    _add_ttl(mset, "expire after this time (default: never)")

    touch = commands.add("touch", _touch)
    touch.add_argument("key", type=unquoted, metavar="KEY")
    _add_ttl(touch, "time to live from now", required=True)

    expire = commands.add("expire", _expire)
    expire.add_argument("key", type=unquoted, metavar="KEY")
    expire.add_argument(
        "--ttl",
        type=checked(_seconds_or_never),
        metavar="DURATION",
        required=True,
        help=f"time to live from now; 250ms, 60s, 3h, seconds, or {NEVER}",
    )

    ttl = commands.add("ttl", _ttl)
    ttl.add_argument("key", type=unquoted, metavar="KEY")

    watch = commands.add("watch", _watch, without_level="it always reads at QUORUM")
    watch.add_argument("key", type=unquoted, metavar="KEY")

    _add_clear(commands)

    for name in _WRITES:
        commands[name].add_argument(
            "--trace-id", action="store_true", help="print the trace id on standard error"
        )
        commands[name].add_argument(
            "--unordered",
            action="store_true",
            help="do not check whether the keys also exist in an ordered database",
        )


def _add_clear(commands: Commands) -> None:
    clear = commands.add("clear", _clear)
    clear.instead = "write --prefix TEXT, or --all"
    clear.add_argument(
        "--prefix",
        metavar="TEXT",
        help="only keys with this prefix, which ends in a separator; redis-db2: selects database 2 "
        "of the cache port",
    )
    clear.add_argument(
        "--any-prefix",
        action="store_true",
        help="accept a prefix without a separator, so that shop1 also clears shop12",
    )
    clear.add_argument(
        "--all",
        action="store_true",
        help="all keys, including cache port databases 0 to 15 but not ordered databases",
    )


def _add_atomic(commands: Commands) -> None:
    add = commands.add("add", _add, without_level=ONE_ORDER)
    _add_item(add)

    replace = commands.add("replace", _replace, without_level=ONE_ORDER)
    _add_item(replace, without_ttl="keep the expiry")
    replace.add_argument("--expected", metavar="STAMP", help=HAS_STAMP)
    replace.add_argument(
        "--expected-value", metavar="TEXT", help="only if its value is this string"
    )

    for name, run in (("incr", _incr), ("decr", _decr)):
        count = commands.add(name, run, without_level=ONE_ORDER)
        count.add_argument("key", type=unquoted, metavar="KEY")
        count.add_argument("amount", metavar="AMOUNT", nargs="?", type=int, default=1)
        _add_ttl(count, "expire after this time if the key was absent (default: never)")


def _add_keys(command: Command) -> None:
    command.add_argument(
        "keys",
        metavar="KEY",
        nargs="+",
        help="use - to read them from standard input, one per line",
    )


def _add_item(command: Command, without_ttl: str = "never") -> None:
    command.instead = "quote a value that contains spaces; --ttl 60s lets the key expire"
    command.add_argument("key", type=unquoted, metavar="KEY")
    command.add_argument(
        "value",
        metavar="VALUE",
        nargs="?",
        help="stored as a string; - stores standard input, as bytes",
    )
    command.add_argument("--stdin", action="store_true", help="the same as - for VALUE")
    _add_ttl(command, f"expire after this time (default: {without_ttl})")


def _add_ttl(command: Command, text: str, *, required: bool = False) -> None:
    command.add_argument(
        "--ttl",
        type=checked(seconds),
        metavar="DURATION",
        required=required,
        help=f"{text}; 250ms, 60s, 3h, or seconds",
    )


@asynccontextmanager
async def _cache_for(shell: Shell, keys: Iterable[bytes], **options: Any) -> AsyncIterator[Any]:
    """Connect a client for these keys.

    Raises:
        ConfigError: one names a key of an ordered database, and no ordinary key has that name.
    """
    async with shell.cache(**options) as cache:
        for key in keys:
            if key.startswith(_ORDERED_PREFIXES) and not await cache.exists(key):
                refuse_ordered(key)
        yield cache


@asynccontextmanager
async def _cache_to_write(
    shell: Shell, arguments: argparse.Namespace, keys: list[bytes], **options: Any
) -> AsyncIterator[Any]:
    """Like `_cache_for`, but also refuse keys that exist in an ordered database."""
    async with _cache_for(shell, keys, **options) as cache:
        if not arguments.unordered and (found := await find_in_ordered(shell, cache, keys)):
            raise ConfigError(f"{arguments.command}: nothing was changed: {found}; {IF_UNORDERED}")
        yield cache


@contextmanager
def _trace_id_shown(shell: Shell, arguments: argparse.Namespace, cache: Any) -> Iterator[None]:
    """With `--trace-id`, print the trace id of the call in the block, even if the call fails."""
    try:
        yield
    finally:
        if arguments.trace_id and (chain := cache.last_chain):
            if shell.output.as_json:
                shell.output.remarks.write(json_text({"chain": f"{chain:x}"}) + "\n")
            else:
                shell.output.remark(f"trace id {chain:x}")


def _decoded(value: Any) -> Any:
    """Decode a value that was read with `PassOn`. The output of a serializer stays as it is."""
    if type(value) is not Packed:
        return value
    from cluster.client.display import displayed_value  # noqa: PLC0415 - not for strings

    return displayed_value(value)


async def _get(shell: Shell, arguments: argparse.Namespace) -> int:
    async with _cache_for(shell, [arguments.key], serializer=PassOn()) as cache:
        entry = await cache.get_entry(arguments.key)
        if entry is None and (found := await find_in_ordered(shell, cache, [arguments.key])):
            shell.output.remark(found)
    if shell.output.as_json:
        shell.output.json(_entry_json(arguments.key, entry))
        return NOT_FOUND if entry is None else DONE
    if entry is None:
        return _absent(shell, arguments.key)
    shell.output.raw(_decoded(entry.value))
    return DONE


async def _watch(shell: Shell, arguments: argparse.Namespace) -> int:
    async with _cache_for(shell, [arguments.key], serializer=PassOn()) as cache:
        async for entry in cache.watch(arguments.key):
            if shell.output.as_json:
                shell.output.json(_entry_json(arguments.key, entry))
            elif entry is None:
                _absent(shell, arguments.key)
            else:
                shell.output.line(readable(_cell(_decoded(entry.value))))
    return DONE


async def _set(shell: Shell, arguments: argparse.Namespace) -> int:
    value = _value(shell, arguments)
    async with _cache_to_write(shell, arguments, [arguments.key]) as cache:
        with _trace_id_shown(shell, arguments, cache):
            stamp = await cache.set(arguments.key, value, ttl=arguments.ttl)
    _done(shell, {"key": arguments.key, "stamp": str(stamp)})
    return DONE


async def _add(shell: Shell, arguments: argparse.Namespace) -> int:
    value = _value(shell, arguments)
    async with _cache_to_write(shell, arguments, [arguments.key]) as cache:
        with _trace_id_shown(shell, arguments, cache):
            stamp = await cache.add(arguments.key, value, ttl=arguments.ttl)
    return _done_if(shell, arguments.key, stamp, "not added, the key exists")


async def _replace(shell: Shell, arguments: argparse.Namespace) -> int:
    value = _value(shell, arguments)
    condition: dict[str, Any] = {}
    ttl = OMITTED if arguments.ttl is None else arguments.ttl
    why = "no such key"
    if None not in (arguments.expected, arguments.expected_value):
        raise ConfigError("replace: give either --expected or --expected-value")
    if arguments.expected is not None:
        condition["expected"] = Stamp.parse(arguments.expected)
        why = "no such key, or it has a different stamp"
    elif arguments.expected_value is not None:
        condition["expected_value"] = _text(arguments.expected_value)
        why = "no such key, or it has a different value"
    async with _cache_to_write(shell, arguments, [arguments.key]) as cache:
        with _trace_id_shown(shell, arguments, cache):
            stamp = await cache.replace(arguments.key, value, ttl, **condition)
    return _done_if(shell, arguments.key, stamp, f"not replaced, {why}")


async def _incr(shell: Shell, arguments: argparse.Namespace) -> int:
    async with _cache_to_write(shell, arguments, [arguments.key]) as cache:
        with _trace_id_shown(shell, arguments, cache):
            total = await cache.incr(arguments.key, arguments.amount, ttl=arguments.ttl)
    if shell.output.as_json:
        shell.output.json({"key": arguments.key, "value": total})
    else:
        shell.output.line(str(total))
    return DONE


async def _decr(shell: Shell, arguments: argparse.Namespace) -> int:
    arguments.amount = -arguments.amount
    return await _incr(shell, arguments)


async def _delete(shell: Shell, arguments: argparse.Namespace) -> int:
    keys = [*dict.fromkeys(_keys(shell, arguments))]
    if arguments.expected is not None:
        return await _delete_if(shell, arguments, keys)
    async with _cache_for(shell, keys, serializer=PassOn()) as cache:
        absent = await _absent_among(shell, cache, keys)

        async def delete(portion: list[bytes]) -> None:
            with _trace_id_shown(shell, arguments, cache):
                await cache.delete_many(portion)

        if len(keys) == 1:
            with _trace_id_shown(shell, arguments, cache):
                await cache.delete(keys[0])
        else:
            await _in_portions("del", keys, delete)
        left = "" if arguments.unordered else await find_in_ordered(shell, cache, keys)
    text = "OK"
    if absent is not None and (left or arguments.keys == [FROM_INPUT]):
        text = f"deleted {len(keys) - len(absent):,} of {_keys_text(len(keys))}"
    _done(shell, {"deleted": keys, "absent": absent}, text)
    if absent and not left:
        _absent(shell, *absent)
    return _left_in_ordered(shell, left)


async def _absent_among(shell: Shell, cache: Any, keys: list[bytes]) -> list[bytes] | None:
    """Return the keys that do not exist; None if they cannot be read, which a delete survives."""
    absent = list[bytes]()
    try:
        for portion in batched(keys, KEYS_AT_ONCE, strict=False):
            found = await cache.get_many(portion)
            absent += [key for key in portion if key not in found]
    except ClusterError as error:
        shell.output.remark(f"cannot count the keys that exist: {error}")
        return None
    return absent


def _left_in_ordered(shell: Shell, found: str) -> int:
    """Report a key that a delete could not reach, if any. Returns the exit code."""
    if found:
        shell.output.remark(f"not deleted: {found}; {IF_UNORDERED}")
    return NOT_FOUND if found else DONE


async def _delete_if(shell: Shell, arguments: argparse.Namespace, keys: list[bytes]) -> int:
    if len(keys) != 1:
        raise ConfigError("del: --expected is for one key")
    if "consistency" in vars(arguments) and shell.options.consistency is not Level.LINEARIZABLE:
        raise ConfigError(f"del: --expected takes no other --consistency: {ONE_ORDER}")
    expected = Stamp.parse(arguments.expected)
    async with _cache_for(shell, keys) as cache:
        with _trace_id_shown(shell, arguments, cache):
            stamp = await cache.delete(keys[0], expected=expected)
    return _done_if(shell, keys[0], stamp, "not deleted, no such key, or it has a different stamp")


async def _clear(shell: Shell, arguments: argparse.Namespace) -> int:
    prefix = _prefix_to_clear(arguments)
    async with shell.cache() as cache:
        # The client's `clear` counts nothing: it also deletes keys that may not exist.
        total, by_database = await _count_keys(cache, prefix)
        with _trace_id_shown(shell, arguments, cache):
            if arguments.any_prefix:
                await cache.clear(b"", match=escaped(prefix) + b"*")
            else:
                await cache.clear(prefix)
        remaining, _ = await _count_keys(cache, prefix)
        is_checked = prefix and not arguments.unordered
        left = await find_in_ordered(shell, cache, prefix=prefix) if is_checked else ""
    total = max(0, total - remaining)
    shown = {"prefix": prefix, "keys": total, "redis_databases": by_database}
    _done(shell, shown, _cleared_text(prefix, total, by_database))
    if remaining:
        shell.output.remark(f"not deleted: {remaining:,} (held locks, or keys written meanwhile)")
    if arguments.all:
        shell.output.remark(ORDERED_STAY)
    return _left_in_ordered(shell, left)


def _prefix_to_clear(arguments: argparse.Namespace) -> bytes:
    """Return the prefix of the keys to delete. It is empty only with `--all`.

    Raises:
        ConfigError: the command line may not mean what it would do.
        InvalidKey: the prefix also matches the keys of a neighbouring namespace.
    """
    text: str | None = arguments.prefix
    if arguments.all == (text is not None):
        raise ConfigError("clear: give either --prefix TEXT, or --all to delete every key")
    if text is None:
        return b""
    prefix = unquoted_prefix(text)
    if not prefix:  # as from a variable of the shell that is not set
        raise ConfigError("clear: --prefix is empty; to delete every key, write --all")
    if prefix.startswith((PREFIX, *_ORDERED_PREFIXES)):
        raise ConfigError(f"clear: {ORDERED_STAY}")
    if not arguments.any_prefix:
        check_clearable(prefix, "--any-prefix")
    return prefix


async def _count_keys(cache: Any, prefix: bytes) -> tuple[int, dict[int, int]]:
    """Count the keys with a prefix: all of them, and those in each Redis database from 1 on."""
    total = 0
    by_database = Counter[int]()
    async for key in cache.keys(prefix):
        total += 1
        found = OTHER_DATABASE.match(key)
        if found and found[1]:
            by_database[int(found[1])] += 1
    return total, dict(sorted(by_database.items()))


def _keys_text(count: int) -> str:
    return "1 key" if count == 1 else f"{count:,} keys"


def _cleared_text(prefix: bytes, total: int, by_database: Mapping[int, int]) -> str:
    text = f"deleted {_keys_text(total)}"
    if prefix:
        text += f" with the prefix {quoted_key(prefix)}"
    parts = [f"{count:,} in Redis database {number}" for number, count in by_database.items()]
    return f"{text} ({', '.join(parts)})" if parts else text


async def _mget(shell: Shell, arguments: argparse.Namespace) -> int:
    keys = _keys(shell, arguments)
    async with _cache_for(shell, keys, serializer=PassOn()) as cache:
        stored = await _in_portions("mget", keys, cache.get_many)
    found = {key: _decoded(value) for key, value in stored.items()}
    if shell.output.as_json:
        shell.output.json(found)
    else:
        rows = [(quoted_key(key), _cell(found[key])) for key in keys if key in found]
        shell.output.table(["key", "value"], rows)
    missing = [key for key in keys if key not in found]
    return _absent(shell, *missing) if missing else DONE


def _cell(value: Any) -> Any:
    """Return a value for one line; text is quoted like a key, so that no two values look alike."""
    if value is None:  # a table would show it as a missing value
        return json_text(value)
    return quoted(value.encode()) if type(value) is str else value


async def _mset(shell: Shell, arguments: argparse.Namespace) -> int:
    items: dict[bytes, str | bytes]
    if is_list := arguments.pairs == [FROM_INPUT]:
        items = dict(_lines(shell, "mset", _listed_item))
    else:
        items = {unquoted(key): _text(value) for key, value in map(_pair, arguments.pairs)}
    async with _cache_to_write(shell, arguments, list(items)) as cache:

        async def put(keys: list[bytes]) -> None:
            with _trace_id_shown(shell, arguments, cache):
                await cache.set_many({key: items[key] for key in keys}, ttl=arguments.ttl)

        await _in_portions("mset", list(items), put)
    _done(shell, {"set": list(items)}, f"stored {_keys_text(len(items))}" if is_list else "OK")
    return DONE


def _pair(text: str) -> tuple[str, str]:
    if pair := split_pair(text):
        return pair
    raise ConfigError(f"{text!r:.80} is not in the form KEY=VALUE")


async def _touch(shell: Shell, arguments: argparse.Namespace) -> int:
    async with _cache_to_write(shell, arguments, [arguments.key], serializer=PassOn()) as cache:
        before = await _end_of(cache, arguments.key)
        with _trace_id_shown(shell, arguments, cache):
            found = await cache.touch(arguments.key, arguments.ttl)
        is_same = before is not None and before == await _end_of(cache, arguments.key)
    if not found:
        return _absent(shell, arguments.key)
    if is_same:
        shell.output.remark(
            "its time to live is already at least that long; hypercache expire can shorten it"
        )
    _done(shell, {"key": arguments.key, "touched": not is_same}, "unchanged" if is_same else "OK")
    return DONE


async def _end_of(cache: Any, key: bytes) -> tuple[float | None] | None:
    """Return when a key expires, (None,) if never.

    Returns None if the key is absent, or if the client may not read it.
    """
    try:
        entry = await cache.get_entry(key)
    except Forbidden:
        return None
    return None if entry is None else (entry.expires_at,)


async def _expire(shell: Shell, arguments: argparse.Namespace) -> int:
    async with _cache_to_write(shell, arguments, [arguments.key]) as cache:
        with _trace_id_shown(shell, arguments, cache):
            found = await cache.expire(arguments.key, arguments.ttl)
    if not found:
        return _absent(shell, arguments.key)
    _done(shell, {"key": arguments.key, "ttl_s": arguments.ttl})
    return DONE


def _seconds_or_never(text: str) -> float | None:
    return None if text == NEVER else seconds(text)


async def _ttl(shell: Shell, arguments: argparse.Namespace) -> int:
    async with _cache_for(shell, [arguments.key], serializer=PassOn()) as cache:
        entry = await cache.get_entry(arguments.key)
    if entry is None:
        return _absent(shell, arguments.key)
    left_s = None if entry.expires_at is None else max(0.0, entry.expires_at - shell.wall_s())
    if shell.output.as_json:
        shell.output.json({"key": arguments.key, "ttl_s": left_s, "expires_at": entry.expires_at})
    else:
        shell.output.line(NEVER if left_s is None else f"{left_s:.3f}")
    if isinstance(entry.value, bytes) and entry.value.startswith(FIXED_LEASE_PREFIX):
        holder = holder_text(entry.value, shell.wall_s())
        shell.output.remark(f"this is a lock, which its holder may renew: {holder}")
    return DONE


def _absent(shell: Shell, key: bytes, *others: bytes) -> int:
    more = f" and {len(others):,} more" if others else ""
    shell.output.remark(f"no such key: {quoted_key(key)}{more}")
    return NOT_FOUND


def _value(shell: Shell, arguments: argparse.Namespace) -> str | bytes:
    """Return the value to store, from the command line or standard input."""
    if arguments.stdin == (arguments.value is not None):
        raise ConfigError(f"{arguments.command}: give either VALUE or --stdin")
    if arguments.stdin or arguments.value == FROM_INPUT:
        return shell.open_input().read()
    return _text(arguments.value)


def _keys(shell: Shell, arguments: argparse.Namespace) -> list[bytes]:
    """Return the keys from the command line, or from the lines of standard input."""
    if arguments.keys != [FROM_INPUT]:
        return [unquoted(each) for each in arguments.keys]
    return _lines(shell, arguments.command, _listed_key)


def _lines[T](shell: Shell, command: str, parse: Callable[[str], T]) -> list[T]:
    """Parse the lines of standard input that are not blank; an error names the first bad one."""
    parsed = list[T]()
    text = text_of(shell.open_input().read(), "standard input")
    for number, line in enumerate(text.split("\n"), 1):
        try:
            if (bare := line.removeprefix("\ufeff")).strip():  # joined files have several marks
                parsed.append(parse(bare))
        except (ConfigError, CoreError) as error:
            raise ConfigError(f"{command}: line {number}: {error}") from None
    return parsed


def _listed_key(text: str) -> bytes:
    if is_doubtful(text):
        raise ConfigError(
            f"{text!r:.80} may be more than a key; remove any padding, quotes, numbering, comment "
            f"or other columns, or write {quoted_key(text.encode()):.80} if all of it is the key"
        )
    return check_key(unquoted(os.fsdecode(text.encode())))


def _listed_item(line: str) -> tuple[bytes, str]:
    key_text, value = _pair(line)
    key = _listed_key(key_text)
    if _DOUBTFUL_VALUE.search(value):
        raise ConfigError(
            f"the value {value!r:.80} has padding, quotes or a comment; remove that, or give this "
            "pair as an argument if all of it is the value"
        )
    return key, value


async def _in_portions(
    command: str, keys: list[bytes], run: Callable[[list[bytes]], Awaitable[Any]]
) -> dict[bytes, Any]:
    """Call a method for batches with `KEYS_AT_ONCE` keys at a time, and merge its results.

    Raises:
        BatchError: some keys failed, and all others are done; or all keys of one call failed, and
            the later ones were not begun.
    """
    results: dict[bytes, Any] = {}
    errors: dict[bytes, ClusterError] = {}
    tried = 0
    while tried < len(keys):
        portion = keys[tried : tried + KEYS_AT_ONCE]
        tried += len(portion)
        try:
            results |= await run(portion) or {}
        except BatchError as error:
            results |= error.results
            errors |= error.errors
            if len(error.errors) == len(portion):
                break
    if errors:
        key, first = next(iter(errors.items()))
        text = f"{command}: {len(errors)} of {tried} keys failed, the first is {quoted_key(key)}"
        raise BatchError(f"{text}: {first}", results, errors)
    return results


def _text(text: str) -> str | bytes:
    """Return a value as text, or as bytes if the command line holds something that is not UTF-8."""
    raw = os.fsencode(text)
    try:
        return raw.decode()
    except UnicodeDecodeError:
        return raw


def _entry_json(key: bytes, entry: Any) -> dict[str, Any]:
    if entry is None:
        return {"key": key, "found": False}
    return {
        "key": key,
        "found": True,
        "value": _decoded(entry.value),
        "stamp": str(entry.stamp),
        "expires_at": entry.expires_at,
        "level": entry.level.name,
        "asked": entry.asked,
        "answered": entry.answered,
        "epoch": entry.epoch,
    }


def _done_if(shell: Shell, key: bytes, stamp: Stamp | None, why_not: str) -> int:
    """Print whether a conditional command was executed. Returns its exit code."""
    if stamp is not None:
        _done(shell, {"key": key, "stamp": str(stamp)})
        return DONE
    if shell.output.as_json:
        shell.output.json({"key": key, "stamp": None})
    else:
        shell.output.remark(f"{why_not}: {quoted_key(key)}")
    return NOT_FOUND


def _done(shell: Shell, shown: dict[str, Any], text: str = "OK") -> None:
    if shell.output.as_json:
        shell.output.json(shown)
    else:
        shell.output.line(text)
