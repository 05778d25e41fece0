"""Parses Redis commands and replies, and describes them as fault points."""

import re
import time
import zlib
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

import attrs

from chaos.simulated.workers.descriptions import key_text, redis_text
from chaos.simulated.workers.points import AFTER_REQUEST, SUBJECTS_MAX, Point, RequestExecution
from cluster.redis.core.commands.answers import Problem, Push, encoded
from cluster.redis.core.commands.table import COMMANDS, Trait, plan_of
from cluster.redis.core.redis_errors import is_error_of_redis

REDIS_REPLY: Final = ("Redis",)
"""The `Point.replies` of a Redis command."""
WORDS_SHOWN: Final = 8
_CLIENT_SETUP: Final = (b"setinfo", b"setname", b"maint_notifications")
_TTL_COMMANDS: Final = {
    "setex": b"ex", "psetex": b"px", "expire": b"ex", "pexpire": b"px", "expireat": b"exat",
    "pexpireat": b"pxat",
}  # fmt: skip
"""The option of SET that corresponds to each command's second argument."""
_TTL_OPTIONS_AT: Final = {"set": 3, "getex": 2}
_UNITS_S: Final = {b"ex": 1.0, b"px": 0.001, b"exat": 1.0, b"pxat": 0.001}
_PROVOKED: Final = re.compile(
    r"(NOSCRIPT|BUSYGROUP|NOGROUP|NOTBUSY|EXECABORT) "
    r"|ERR (no such key|No such client|index out of range|The XGROUP subcommand requires"
    r"|The ID specified in XADD is equal or smaller|CONFIG SET failed)"
)
"""Correct code uses these errors to find out what exists. EXECABORT repeats an earlier error."""
_PROVOKED_IN_SCRIPTS: Final = ("ERR value is not an integer", "ERR increment or decrement would")
"""django-redis tries INCRBY in a script, and falls back to GET and SET."""
_RAISED_IN_SCRIPT: Final = re.compile(r" script: \w+, on @user_script:\d+\.$")


def take_values(buffer: bytearray) -> list[tuple[Any, bytes]]:
    """Remove the complete RESP2 or RESP3 values from a buffer; return each with its bytes."""
    values, at = [], 0
    with suppress(EOFError):
        while True:
            value, end = _parse(buffer, at)
            values.append((value, bytes(buffer[at:end])))
            at = end
    del buffer[:at]
    return values


def _parse(data: bytearray, at: int) -> tuple[Any, int]:
    """Return a value and its end. Maps are flat lists, and floats are strings."""
    if (end := data.find(b"\r\n", at)) < 0:
        raise EOFError
    kind, line, end = chr(data[at]), data[at + 1 : end].decode(errors="replace"), end + 2
    if kind == "_" or (kind in "$*" and line == "-1"):
        return None, end
    if kind in "$=":
        if len(data) < (stop := end + int(line)) + 2:
            raise EOFError
        return bytes(data[end:stop]), stop + 2
    if kind not in "*~%>":
        return {":": int, "-": Problem}.get(kind, str)(line), end
    items = Push() if kind == ">" else []
    for _ in range(int(line) * (2 if kind == "%" else 1)):
        item, end = _parse(data, end)
        items.append(item)
    return items, end


class SentCommand:
    """A command on its way to Redis and back.

    Attributes:
        data: what the server gets. It accepts every password, so credentials are removed.
        is_handshake: whether redis-py sends it when it connects. Then it is not a fault point.
        is_queued: whether it is part of a transaction.
        is_lost: whether a fault resets the connection before the command arrives.
        silence_s: if a fault loses the reply, the time until the connection is reset.
        result: describes the reply; empty until there is one.
        error: the code of the reply if it is an error, such as `WRONGTYPE`.
        mistake: the message of that error if it shows a bug in the application.
        ttl_s: see `Point.ttl_s`.
    """

    def __init__(self, words: Sequence[bytes]) -> None:
        self.words: Final = words
        self.name: Final = words[0].decode(errors="replace").lower()
        row = COMMANDS.get(self.name)
        self.traits: Final = row.traits if row else ()
        self.keys: Final = plan_of(row, words).keys if row and row.takes(len(words)) else ()
        self.is_script: Final = self.name in ("eval", "evalsha")
        self.is_write: Final = self.is_script or bool(row and row.is_write)
        self.data: Final = encoded(_without_credentials(self.name, list(words)))
        is_setup = self.name != "client" or b"".join(words[1:2]).lower() in _CLIENT_SETUP
        self.is_handshake: Final = Trait.GREETS in self.traits and is_setup
        self.sent_s = 0.0
        self.execution: Final = RequestExecution()
        self.is_queued = self.is_lost = False
        self.silence_s: float | None = None
        self.result = self.error = self.mistake = ""
        self._point: Point | None = None
        self.ttl_s: float | None = None

    def locate(self, here: Point) -> Point:
        """Return the fault point before the command, given the application's line."""
        options = [word.lower() for word in self.words[3:]] if self.name == "set" else []
        shown = [self.name.upper(), *map(redis_text, self.words[1:WORDS_SHOWN])]
        more = len(self.words) - WORDS_SHOWN
        is_publish = Trait.PUBLISHES in self.traits
        subjects = self.words[1:2] if is_publish or self.name == "message" else self.keys
        self._point = attrs.evolve(
            here,
            request="add" if self.name == "setnx" or b"nx" in options else self.name,
            key=b"".join(subjects[:1]) if self.is_write or is_publish else b"",
            replies=() if Trait.SUBSCRIBES in self.traits else REDIS_REPLY,
            content=zlib.crc32(self.data),
            call=" ".join(shown) + (f" and {more} more" if more > 0 else ""),
            subjects=tuple(map(key_text, subjects[:SUBJECTS_MAX])),
            execution=self.execution,
        )
        return self._point

    def answer(self, reply: Any) -> None:
        """Note the reply, and the TTL that the command has set or removed."""
        self.result = redis_text(reply)
        if isinstance(reply, Problem):
            self.error = reply.code if reply.code != "NOSCRIPT" else ""  # redis-py then loads it
            self.mistake = reply.removeprefix("ERR ") if self._is_mistake(reply) else ""
        elif self.is_write and not self.is_script and reply not in (None, 0):
            self.ttl_s = self._ttl_s()

    def _is_mistake(self, error: str) -> bool:
        if self.name.startswith("eval") and not error.startswith("ERR Error compiling script"):
            is_own_reply = not _RAISED_IN_SCRIPT.search(error)
            if is_own_reply or error.startswith(_PROVOKED_IN_SCRIPTS):
                return False
        return is_error_of_redis(error) and not _PROVOKED.match(error)

    def _ttl_s(self) -> float | None:
        if self.name in _TTL_COMMANDS:
            options = [_TTL_COMMANDS[self.name], self.words[2]]
        elif self.name in _TTL_OPTIONS_AT:
            options = [word.lower() for word in self.words[_TTL_OPTIONS_AT[self.name] :]]
        else:
            return 0.0 if self.name in ("del", "unlink", "getdel", "persist", "setnx") else None
        for option, number in zip(options, options[1:], strict=False):  # noqa: RUF007
            if option in _UNITS_S:
                start_s = time.time() if option.endswith(b"at") else 0.0  # noqa: TID251 - simulated
                return max(int(number) * _UNITS_S[option] - start_s, 0.0)
        return 0.0 if self.name == "set" and b"keepttl" not in options else None

    def after(self, here: Point, error: str) -> Point:
        """Return the fault point after the command. An error means that no reply has arrived."""
        point, result = self._point or self.locate(here), self.result
        if error:
            result = f"{error} (the lost reply was {result})" if result else error
        return attrs.evolve(point, moment=AFTER_REQUEST, result=result, ttl_s=self.ttl_s)


def _without_credentials(name: str, words: list[bytes]) -> list[bytes]:
    if name == "auth":
        return [b"READWRITE"]  # it has no effect, and also returns OK
    if name == "hello" and words[2:3] == [b"AUTH"]:
        del words[2:5]
    return words
