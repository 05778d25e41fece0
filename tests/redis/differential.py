"""Sends the same random commands to a real Redis and to three nodes, and compares the answers.

    python tests/redis/differential.py [path of redis-server] [--seed 0] [--rounds 100]
        [--ordered | --ordered-port]

It needs Redis 8.8, which it starts itself. Each round begins with empty databases. Three clients,
one at each node, take turns with commands, pipelines, transactions and scripts. At the end the keys
and the messages of a subscriber are compared, too. A round depends on its seed alone, so a
difference is repeated by `--seed SEED --rounds 1`.

Commands are made from the syntax that `HELP` shows. They stay within the limits of docs/redis.md,
for scripts and transactions, too. `--ordered` plays in databases 16 and 17, with their further
commands and any keys. `--ordered-port` plays the same in databases 0 and 1 at `--resp-ordered`.
`comparable` leaves out what differs between two runs of Redis itself.
"""

import argparse
import random
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from hashlib import sha1
from typing import Any, TypeAlias

import trio

from cluster.launch import launch_cluster
from cluster.redis.core.commands.answers import Problem
from cluster.redis.core.commands.table import COMMANDS, Join, Trait, is_plain_write
from cluster.redis.core.refused_commands import refusal_of
from tests.kit.ports import free_port

Words: TypeAlias = Sequence[str]
Reply: TypeAlias = tuple[str, Any]
"""The first byte of an answer, and its text or items; None for nil."""

OPTIONS = (
    *("--resp", "127.0.0.1:0", "--resp-ordered", "127.0.0.1:0"),
    *("--memory-max", "256MiB", "--eviction", "none"),
    *("--request-timeout", "60s", "--probe-interval", "5s", "--probe-timeout", "5s"),
)
TIMEOUT_S = 60
TURNS = 25
"""Of the clients in one round."""
DRIFT_S = 30
"""By how much an expiry may differ, since the two sides get a command at different times."""

KEYS = {"string": "s", "list": "l", "hash": "h", "set": "e", "sorted-set": "z", "stream": "x"}
KEYS |= {"hyperloglog": "p"}
ALL_KEYS = [letter + digit for letter in KEYS.values() for digit in "12"]
KEYS |= {"bitmap": "s"}
TEXTS = ("a", "b", "c", "ab", "", "0", "1", "-7", "2.5", "4294967296", "x y\r\n")
INTEGERS = ("0", "0", "1", "1", "2", "3", "-1", "-1", "-2", "7", "-100", "x")
NUMBERS = ("0", "-0", "1", "-1", "2", "0.5", "-2.25", "1e3", "inf", "-inf", "x")
SCORE_BOUNDS = ("-inf", "+inf", "0", "1", "(1", "2", "(2", "x")
NAME_BOUNDS = ("-", "+", "[a", "(a", "[b", "(c", "x")
IDS = ("0", "1", "1-1", "2-0", "2-*", "5", "7-3", "x")
OFFSETS = ("0", "1", "7", "8", "13", "63", "100", "#0", "#1", "#3", "-1", "4294967296")
ENCODINGS = ("u1", "u4", "u8", "u16", "u63", "i1", "i5", "i8", "i32", "i64", "u64")
FIELD_NUMBERS = (
    "0",
    "1",
    "-1",
    "15",
    "127",
    "-128",
    "256",
    "-70000",
    str(2**63 - 1),
    str(-(2**63)),
)
FIELD_OPTIONS = ("FIELDS", "NX", "GT", "EX", "FXX", "KEEPTTL", "PERSIST")
FUTURE_S = 4_000_000_000

BY_CHANCE = ("hrandfield", "spop", "srandmember", "zrandmember")
"""These are asked for all members or none."""
UNORDERED = ("hkeys", "hvals", "keys", "sdiff", "sinter", "smembers", "sunion")
SCANS = ("hscan", "sscan", "zscan")
CLOCKS = {"ttl": 1, "expiretime": 1, "pttl": 1000, "pexpiretime": 1000}
CLOCKS |= {f"h{name}": units for name, units in CLOCKS.items()}
"""Commands that answer with a time, and its units in a second."""
ON_KEYS = [name for name, each in COMMANDS.items() if each.function is not None]
NEED_ORDER = [name for name, each in COMMANDS.items() if each.needs_order]
NOT_IN_SCRIPTS = (*BY_CHANCE, *UNORDERED, *SCANS, *CLOCKS, "hgetall", "xread")
NOT_IN_SCRIPTS += ("xinfo", "xpending", "xreadgroup")
ON_STREAMS = [name for name, each in COMMANDS.items() if each.group == "stream"]
IN_GROUPS = [*ON_STREAMS * 3, *["xreadgroup"] * 6, "copy", "del", "rename"]
"""The commands of each third round with `--ordered`. Others would leave no group alive for long."""
ON_FIELDS = [name for name, each in COMMANDS.items() if each.group == "hash"]
ON_FIELDS += [*["hsetex", "hexpire"] * 3, "copy", "rename", "expire"]
"""The commands of each sixth round, so that many fields have expiries."""
OF_REDIS_8 = ("idmp-", "pids-", "iids-", "nacked-")
"""How the fields begin that XINFO has since Redis 8."""
TIMES = ("idle", "inactive", "seen-time", "active-time")
LISTPACKS = ("listpack", "listpackex")
FILLING = ("set", "rpush", "hset", "sadd", "zadd")
WITHOUT_KEY = (
    *("PING", "ECHO a", "DBSIZE", "KEYS *", "KEYS [sl]?", "PUBLISH news a", "PUBLISH news b"),
    *("PUBLISH other a", "PUBSUB NUMSUB news", "SELECT {0}", "SELECT {0}", "SELECT {1}"),
    *("SPUBLISH news c", "SPUBLISH other c", "PUBSUB SHARDNUMSUB news other", "PUBSUB CHANNELS"),
    *("PUBSUB SHARDCHANNELS", "PUBSUB SHARDCHANNELS o*", "OBJECT REFCOUNT l1", "OBJECT FREQ none"),
    *("OBJECT ENCODING h1", "OBJECT ENCODING l1", "OBJECT ENCODING z1", "OBJECT ENCODING"),
    *("WAIT 0 0", "WAIT 0 -1", "WAIT x 0", "WAITAOF 0 0 0", "WAITAOF 1 0 0", "WAITAOF 2 0 0"),
    *("UNWATCH", "FLUSHDB", "GET", "NOTHING a"),
)
WITHOUT_STATISTICS = "if type(r[1]) == 'table' then r[1].ignore_error_stats_update = nil end"
"""Redis adds this field to errors; docs/redis.md says that nodes do not."""
RESULTS = (
    "r",
    "r[1]",
    "{type(r[1]), type(r[#r])}",
    "cjson.encode(r[1])",
    "cmsgpack.pack(r[1])",
    "{redis.call('PUBLISH', 'news', type(r[1])), r}",
)
"""What scripts return; `r` has the answers to their commands."""


class Dice(random.Random):
    """Makes the random commands of a round.

    Redis defines ranges of names only for equal scores, so a round has these or various scores.
    """

    def __init__(self, seed: int, *, is_ordered: bool = False, database: int = 0) -> None:
        super().__init__(seed)
        self.is_ordered = is_ordered
        self.databases = str(database), str(database + 1)
        self._commands = ON_KEYS + NEED_ORDER * is_ordered
        self._has_groups, self._last_ms = is_ordered and seed % 3 == 0, 0
        if self._has_groups:
            self._commands = IN_GROUPS
        self._has_fields = is_ordered and seed % 6 == 1
        if self._has_fields:
            self._commands = ON_FIELDS
        has_scores = self.random() < 0.75
        self._scores = NUMBERS if has_scores else ("0",)
        self._names = ("-", "+", "x") if has_scores else NAME_BOUNDS

    def command(self, names: Sequence[str] = (), key: str = "") -> list[str]:
        """One of these commands, on this key or on any."""
        if self._has_groups and self.random() < 0.3:
            return self._feeding()
        fills = self.random() < (0.01 if self._has_groups or self._has_fields else 0.2)
        name = self.choice(FILLING if fills else names or self._commands)
        tokens = iter(re.findall(r"[][()|]|[^][()|\s]+", " ".join(COMMANDS[name].syntax)))
        kinds = self._expanded(tokens)
        if "RESTORE" in kinds:  # Redis has none
            return self.command(names, key)
        words = [self._word(name, each, key) for each in kinds]
        if "numkeys" in kinds and self.random() < 0.95:
            words[kinds.index("numkeys")] = str(kinds.count("key"))
        if "numfields" in kinds and self.random() < 0.95:
            words[kinds.index("numfields")] = str(kinds.count("field"))
        if "numfields" in kinds and self.random() < 0.1:  # options may come in any place
            words.insert(self.randint(1, len(words)), self.choice(FIELD_OPTIONS))
        if name == "pfcount" and len(words) == 1:
            words *= 2  # Redis would write the count of one key into its value; see `sketches`
        if name in BY_CHANCE:
            words[1:2] = [self.choice(("99", "99", "0"))]
        elif self.random() < 0.01:
            words.append(key or "x")  # it may count as a key
        return [name, *words]

    def sketches(self) -> Iterator[Words]:
        """Commands on sparse and dense HyperLogLogs. They read all bytes but the cached count."""
        keys = "sketch1", "sketch2", "sketch3"
        for key in self.choices(keys, k=4):
            sizes = self.choices(range(20), k=self.choice((3, 100, 3000)))
            yield ["pfadd", key, *(self.randbytes(size).decode("latin-1") for size in sizes)]
            if self.is_ordered:
                yield ["pfmerge", key, self.choice(keys)]
            yield from (["pfcount", key], ["pfcount", *keys])
            yield from (["getrange", key, "0", "7"], ["getrange", key, "16", "-1"])

    def fresh_values(self) -> Iterator[Words]:
        """Commands that ask for the encodings of new values, around the sizes where they change."""
        for name in FILLING:
            prefix = self.choice(("", "", "x", "x" * 30, "x" * 62, "x" * 99))
            count = self.choice((1, 99, 128, 129, 512, 513))
            members = [f"{prefix}{number}" for number in range(count)]
            pairs = [word for member in members for word in ("1", member)]
            words = {"set": members[-1:], "zadd": pairs, "hset": pairs[::-1]}.get(name, members)
            yield from ([name, "new", *words], ["object", "encoding", "new"], ["del", "new"])

    def _feeding(self) -> list[str]:
        """A command that adds an entry or a group."""
        key = self.choice(("x1", "x2"))
        if self.random() < 0.3:
            return ["xgroup", "create", key, self.choice("gh"), self.choice("0$"), "mkstream"]
        self._last_ms += 1
        return ["xadd", key, str(self._last_ms), "f", self.choice(TEXTS)]

    def _expanded(self, tokens: Iterator[str]) -> list[str]:
        """Choose among the alternatives up to the closing bracket."""
        choices: list[list[str]] = [[]]
        for token in tokens:
            if token in "])":
                break
            if token == "|":
                choices.append([])
            elif token in "[(":
                inner = self._expanded(tokens)
                times = self.randrange(3 if "..." in inner else 2) if token == "[" else 1
                choices[-1] += [each for each in inner if each != "..."] * times
            else:
                choices[-1].append(token)
        return self.choice(choices)

    def _word(self, name: str, kind: str, key: str) -> str:
        """An argument of a command, given its name in the syntax."""
        if not kind.islower():
            return {"*": "9-*", "~": "="}.get(kind, kind)  # Redis has its own clock and blocks
        if self._has_groups and kind in ("key", "newkey", "source", "destination"):
            return self.choice(("x1", "x2") * 9 + ("x3",))
        if kind in ("key", "newkey", "source", "destination"):
            group = "hash" if self._has_fields else COMMANDS[name].group
            letter = KEYS.get(group) if self.random() < 0.9 else None
            return key or (letter + self.choice("12") if letter else self.choice(ALL_KEYS))
        if kind == "timeout" or ("xread" in name and kind in ("ms", "milliseconds")):
            return self.choice(("-1", "x", *["1" if "xread" in name else "0.01"] * 8))
        if kind in ("seconds", "ms", "milliseconds", "time", "time-ms"):
            seconds = self.randrange(1, 10**6) * 100 + FUTURE_S * kind.startswith("time")
            later = str(seconds if kind in ("seconds", "time") else seconds * 1000)
            return later if self.random() < 0.9 else self.choice(("0", "-1", "x"))
        bounds = self._names if "lex" in name else SCORE_BOUNDS
        amounts = self._scores if name == "zincrby" else NUMBERS if "float" in name else INTEGERS
        ids = (*IDS, *map(str, [*range(self._last_ms + 1)][-8:] * 3))
        choices = {
            **dict.fromkeys(("value", "element", "pivot"), TEXTS),
            **dict.fromkeys(("field", "member"), TEXTS[:5]),
            **dict.fromkeys(("min", "max"), bounds),
            "score": self._scores,
            "bit": "0011112",
            "encoding": ENCODINGS,
            "number": FIELD_NUMBERS,
            "increment": amounts,
            "pattern": ("*", "a*", "?", "[^a]"),
            "cursor": ("0",),
            "weight": NUMBERS,
            "id": (*ids, "$", *">" * 60) if name == "xreadgroup" else ids,
            "threshold": ids,
            "group": "gggh",
            "consumer": TEXTS[:2] + TEXTS[4:5],
            "idle-ms": ("0", "0", "0", "-1", "900000", "x"),
        }
        if "xread" in name and kind == "id" and self.random() < 0.1:
            return "+"
        if name.startswith("x") and kind in ("start", "end"):
            return self.choice(("-", "+", "-", "+", "(1", "(2-0", *IDS))
        if name in ("zrange", "zrangestore") and kind in ("start", "stop"):
            return self.choice(self.choice((INTEGERS, INTEGERS, SCORE_BOUNDS, self._names)))
        if COMMANDS[name].group == "bitmap" and kind == "offset":
            return self.choice(OFFSETS)
        if name == "xgroup" and kind == "count":  # unlike 7.4, Redis 8 caps it at `entries-added`
            return self.choice(("0", "0", "-1", "-2", "x"))
        if name in SCANS and kind == "count":
            return "1000"
        return self.choice(choices.get(kind, INTEGERS))

    def script(self, key: str = "") -> tuple[str, list[str]]:
        """The source of a script, and the words that follow it."""
        key = key or self.choice(ALL_KEYS)
        fitting = [
            name
            for name in self._commands
            if name not in NOT_IN_SCRIPTS
            and (self.is_ordered or COMMANDS[name].join is Join.ONE)
            and (self.is_ordered or KEYS.get(COMMANDS[name].group, key[0]) == key[0])
        ]
        lines, arguments = [f"redis.setresp({self.choice('223')}) local r = {{}}"], list[str]()
        for _ in range(self.randint(1, 4)):
            name, *rest = self.command(fitting, "" if self.is_ordered else key)
            first, rest = ("", rest) if self.is_ordered else (", KEYS[1]", rest[1:])
            named = "".join(f", ARGV[{len(arguments) + at + 1}]" for at in range(len(rest)))
            call = self.choice(("call", "pcall"))
            lines.append(f"r[#r + 1] = redis.{call}('{name}'{first}{named})")
            arguments += rest
        lines.append(WITHOUT_STATISTICS)
        result = self.choice(RESULTS)
        if self.is_ordered:  # messages are published after the commit, so their count is unknown
            result = result.replace("{redis.call(", "{0 * redis.call(")
        return "\n".join([*lines, f"return {result}"]), ["1", key, *arguments]

    def anything(self, key: str = "") -> Words:
        """A command on keys, a script, or a command without a key."""
        chance = self.random()
        if chance < 0.1:
            source, rest = self.script(key)
            name = self.choice(("eval", "eval", "eval", "eval_ro"))
            if "'pfcount'" in source:
                name = "eval"  # Redis treats it as a write, since it stores the count in the value
            return [name, source, *rest]
        if chance < 0.2:
            name, *rest = self.choice(WITHOUT_KEY).format(*self.databases).split()
            return [name.lower(), *rest]
        return self.command(key=key)

    def turn(self) -> Iterator[tuple[int, list[Words]]]:
        """Pipelines, each with the number of the client that sends it."""
        client, other = self.sample(range(3), 2)
        key = self.choice(("", self.choice(ALL_KEYS)))
        some = [self.anything(key) for _ in range(self.choice((1, 2, 3, 5, 8, 20)))]
        kind = self.choice(("command", "pipeline", "transaction", "watch", "loaded"))
        if kind == "loaded":
            source, rest = self.script()
            yield other, [["script", "load", source]]
            some = [["evalsha", sha1(source.encode(), usedforsecurity=False).hexdigest(), *rest]]
        elif kind == "watch":
            if not (key or self.is_ordered):  # the cache port refuses WATCH across keys
                key = self.choice(ALL_KEYS)
            if not self.is_ordered:
                some = [self.command(key=key) for _ in some]
            watched = [key] if key else self.sample(ALL_KEYS, 2)
            yield client, [["watch", *watched]]
            yield other, [self.command(key=self.choice(watched))]
        elif kind == "transaction" and not self.is_ordered:
            some = self._allowed_at_cache_port(some, key)
        if kind in ("transaction", "watch"):
            some = [each for each in some if each[0] != "select" or not self.is_ordered]
            some = [["multi"], *some, ["exec" if self.random() < 0.95 else "discard"]]
        yield client, some[:1] if kind == "command" else some

    def _allowed_at_cache_port(self, some: list[Words], key: str) -> list[Words]:
        """The commands of a transaction that use one key, only read, or are plain writes."""
        if key:
            return [each for each in some if _stays_on_its_key(each)]
        return [*filter(self.choice((_only_reads, _is_plain_write)), some)]


def _stays_on_its_key(words: Words) -> bool:
    command = COMMANDS.get(words[0])
    return command is None or not (command.uses_all_keys or command.name in ("select", "object"))


def _only_reads(words: Words) -> bool:
    command = COMMANDS.get(words[0])
    return command is None or not (command.is_write or Trait.PUBLISHES in command.traits)


def _is_plain_write(words: Words) -> bool:
    command = COMMANDS.get(words[0])
    return command is None or is_plain_write(command, [word.encode("latin-1") for word in words])


class Connection:
    """A client that keeps the types of answers as they are sent."""

    def __init__(self, address: str) -> None:
        host, _, port = address.rpartition(":")
        self._socket = socket.create_connection((host, int(port)), TIMEOUT_S)
        self._file = self._socket.makefile("rb")

    def close(self) -> None:
        """End the connection."""
        self._file.close()
        self._socket.close()

    def ask(self, *commands: Words) -> list[Reply]:
        """Send commands at once, and return their answers."""
        lines = [
            f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
            for words in commands
        ]
        self._socket.sendall("".join(lines).encode("latin-1"))
        return [self.read() for _ in commands]

    def read(self) -> Reply:
        """Wait for the next answer or message."""
        line = self._file.readline().decode("latin-1")
        if not line:
            raise ConnectionError("the server has closed the connection")
        kind, text = line[0], line[1:-2]
        if kind not in "$=*~>%":
            return kind, text
        if text == "-1":
            return kind, None
        if kind in "$=":
            return kind, self._file.read(int(text) + 2)[:-2].decode("latin-1")
        return kind, [self.read() for _ in range(int(text) * (2 if kind == "%" else 1))]


class Time(float):
    """Seconds that equal those of nearly the same moment."""

    __hash__ = None  # type: ignore[assignment]

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Time) and abs(self - other) <= DRIFT_S


def comparable(words: Words, reply: Reply) -> Reply:
    """An answer without what depends on the clock, or on the order of a hash table."""
    name, (kind, content) = words[0], reply
    if name == "wait" and kind == ":":  # this Redis has no replicas
        return kind, None
    if name == "object" and content in ("int", "embstr", "raw", "intset", *LISTPACKS):
        return reply if words[2] == "new" else (kind, "compact")  # Redis remembers earlier values
    if name == "object" and words[1].lower() == "refcount" and kind == ":":  # it shares integers
        return kind, None
    if name in CLOCKS and kind == ":" and int(content) > 0:
        return kind, Time(int(content) / CLOCKS[name])
    if not isinstance(content, list):
        return reply
    if name in CLOCKS:
        return kind, [comparable(words, each) for each in content]
    if name in ("xinfo", "xpending"):
        return _timeless(reply)
    if name in SCANS:
        cursor, members = content
        has_values = name != "sscan" and "NOVALUES" not in words
        return kind, [cursor, comparable(["hgetall" if has_values else "smembers"], members)]
    has_pairs = name == "hgetall" or (name in BY_CHANCE and words[3:])
    if has_pairs and content and content[0][0] != "*":
        return kind, sorted(zip(content[::2], content[1::2], strict=True))
    return (kind, sorted(content)) if has_pairs or name in (*UNORDERED, *BY_CHANCE) else reply


def _timeless(reply: Reply, label: Any = "") -> Reply:
    """A report on a stream with rough times, and without the size of Redis' own tree."""
    kind, content = reply
    if kind == ":" and label in TIMES and content != "-1":
        return kind, Time(int(content) / 1000)
    if not isinstance(content, list):
        return (kind, None) if str(label).startswith("radix-tree") else reply
    is_new = [isinstance(text, str) and text.startswith(OF_REDIS_8) for _, text in content]
    content = [x for at, x in enumerate(content) if not any(is_new[max(0, at - 1) : at + 1])]
    labels = ["", *(text for _, text in content)]
    if "".join(each for each, _ in content) in ("$$::", "$::"):  # a pending entry
        labels[-3] = "idle"
    return kind, [*map(_timeless, content, labels)]


def answers(connection: Connection, commands: Sequence[Words]) -> list[tuple[Words, Reply]]:
    """Each command with its answer, and again with the answer that EXEC has for it."""
    found, queued = list[tuple[Words, Reply]](), list[Words]()
    for words, reply in zip(commands, connection.ask(*commands), strict=True):
        if reply == ("+", "QUEUED"):
            queued.append(words)
        if words[0] == "exec" and isinstance(reply[1], list):
            found += [(words, (reply[0], len(reply[1]))), *zip(queued, reply[1], strict=False)]
        else:
            found.append((words, reply))
    return [(words, comparable(words, reply)) for words, reply in found]


def play(dice: Dice, clients: Sequence[Connection], subscriber: Connection) -> list[Any]:
    """Play a round at one side; returns each command with its answer, and the messages."""
    for client in clients:
        client.ask(["reset"], ["hello", dice.choice("23")], ["select", dice.databases[0]])
    clients[0].ask(["select", dice.databases[1]], ["flushdb"], ["select", dice.databases[0]])
    found: list[Any] = answers(clients[0], [["flushall"]])
    for _ in range(TURNS):
        for number, commands in dice.turn():
            found += answers(clients[number], commands)
    found += answers(dice.choice(clients), [*dice.sketches(), *dice.fresh_values()])
    reads = ("get", "lrange 0 -1", "hgetall", "smembers", "zrange 0 -1 WITHSCORES", "pexpiretime")
    every = [[name, key, *rest] for key in ALL_KEYS for name, *rest in map(str.split, reads)]
    every += [["xrange", key, "-", "+"] for key in ALL_KEYS if dice.is_ordered]
    every += [["xinfo", "stream", key, "full"] for key in ALL_KEYS if dice.is_ordered]
    fields = "fields", "5", *TEXTS[:5]
    every += [["hpexpiretime", key, *fields] for key in ALL_KEYS if dice.is_ordered]
    for database in dice.databases:
        found += answers(clients[0], [["select", database], *every])
    clients[0].ask(["publish", "news", "end"])
    while (message := subscriber.read())[1][-1] != ("$", "end"):
        found.append((["subscribe", "news"], message))
    return [*found, "end"]


WITH_OWN_REASON = ("unknown command '", "unknown subcommand '", "DB index is", "proto-max-bulk-len")
"""Errors of Redis that nodes give with a cause, and count on purpose."""


def is_miscounted(pair: tuple[Words, Reply]) -> bool:
    """Whether an answer of Redis is an error that nodes would take for a refusal of their own."""
    words, (kind, text) = pair
    if kind != "-" or words[0].startswith("eval"):
        return False
    refusal = refusal_of([word.encode("latin-1") for word in words], Problem(text))
    return refusal is not None and not any(each in text for each in WITH_OWN_REASON)


def compare(real: str, nodes: Sequence[str], seeds: range, dice_of: Callable[[int], Dice]) -> int:
    """Play rounds at both sides, and print the first difference of each; returns how many."""
    differences = count = 0
    with ExitStack() as stack:
        sides = []
        for addresses in ([real] * 4, [*nodes, nodes[-1]]):
            *clients, last = (stack.enter_context(closing(Connection(each))) for each in addresses)
            last.ask(["subscribe", "news"], ["ssubscribe", "news"])
            sides.append((clients, last))
        for seed in seeds:
            wanted, found = (play(dice_of(seed), *side) for side in sides)
            count += len(wanted)
            pairs = zip(wanted, found, strict=False)  # both end with a mark
            if miscounted := next(filter(is_miscounted, wanted[:-1]), None):
                differences += 1
                sys.stdout.write(f"seed {seed}\n  nodes count this error of Redis: {miscounted}\n")
            elif first := next((pair for pair in pairs if pair[0] != pair[1]), None):
                differences += 1
                sys.stdout.write(f"seed {seed}\n  Redis: {first[0]}\n  nodes: {first[1]}\n")
    sys.stdout.write(f"{len(seeds)} rounds, {count} answers: {differences} rounds differ\n")
    return differences


@contextmanager
def redis_process(program: str, port: int, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a Redis; yields when it listens."""
    command = [program, "--bind", "127.0.0.1", "--port", str(port), *options]
    command += ["--save", "", "--databases", "32"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            until = time.monotonic() + TIMEOUT_S
            while process.poll() is None and time.monotonic() < until:
                with socket.socket() as probe:
                    if not probe.connect_ex(("127.0.0.1", port)):
                        break
                time.sleep(0.05)
            else:
                raise SystemExit(f"{program} did not start")
            yield process
        finally:
            process.kill()


@contextmanager
def real_redis(program: str) -> Iterator[str]:
    """Run a Redis that saves nothing; yields its address."""
    port = free_port()
    with tempfile.TemporaryDirectory() as folder, redis_process(program, port, "--dir", folder):
        yield f"127.0.0.1:{port}"


async def main(real: str, seeds: range, database: int, at_ordered_port: bool) -> int:
    """Start the nodes and compare; returns how many rounds differ."""
    async with launch_cluster(3, options=OPTIONS) as cluster:
        nodes = [node.resp_ordered if at_ordered_port else node.resp for node in cluster.nodes]
        dice_of = partial(Dice, is_ordered=at_ordered_port or database >= 16, database=database)
        return await trio.to_thread.run_sync(compare, real, nodes, seeds, dice_of)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("server", nargs="?", default="redis-server", help="default: from PATH")
    parser.add_argument("--seed", type=int, default=0, help="of the first round")
    parser.add_argument("--rounds", type=int, default=100)
    where = parser.add_mutually_exclusive_group()
    where.add_argument("--ordered", action="store_true", help="play in databases 16 and 17")
    where.add_argument("--ordered-port", action="store_true", help="play at --resp-ordered")
    given = parser.parse_args()
    if shutil.which(given.server) is None:
        parser.error(f"{given.server} was not found: install Redis 8.8, or give its path")
    with real_redis(given.server) as address:
        seeds = range(given.seed, given.seed + given.rounds)
        sys.exit(trio.run(main, address, seeds, 16 if given.ordered else 0, given.ordered_port) > 0)
