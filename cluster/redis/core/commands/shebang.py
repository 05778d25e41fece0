"""The first line of a script, if that is like `#!lua flags=no-writes,allow-oom`."""

from typing import Final

from cluster.redis.core.commands.cell import CommandError

_FLAGS: Final = ("no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys")


def flags_of(source: bytes, *, may_write: bool = True) -> list[str] | None:
    """The flags of a script; None without such a line. Raises `CommandError` as Redis does."""
    if not source.startswith(b"#!"):
        return None
    end = source.find(b"\n")
    if end < 0:
        raise CommandError("ERR Invalid script shebang")
    line = source[:end]
    engine, *options = line.decode(errors="surrogateescape").split()
    flags = list[str]()
    if engine != "#!lua":
        raise CommandError(f"ERR Unexpected engine in script shebang: {engine}")
    for option in options:
        if not option.startswith("flags="):
            raise CommandError(f"ERR Unknown lua shebang option: {option}")
        flags += filter(None, option.removeprefix("flags=").split(","))
    if unknown := [each for each in flags if each not in _FLAGS]:
        raise CommandError(f"ERR Unexpected flag in script shebang: {unknown[0]}")
    if not may_write and "no-writes" not in flags:
        raise CommandError("ERR Can not execute a script with write flag using *_ro command.")
    return flags
