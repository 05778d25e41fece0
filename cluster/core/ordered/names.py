"""The keys of the store in which ordered databases lie."""

from typing import Final

DATABASES: Final = range(16, 32)

PREFIX: Final = b"\xffordered:"
"""All of these keys begin with it. No key that is a text can: it is no UTF-8."""
ROOM_PREFIX: Final = PREFIX + b"room:"
"""Keys that a leader writes only to learn whether the owners have room."""


def register_key(database: int) -> bytes:
    """The key of the register that holds the head of a database."""
    return PREFIX + b"%d:head" % database


def page_prefix(database: int) -> bytes:
    """The prefix of the keys that hold the pages of a database."""
    return PREFIX + b"%d:page:" % database
