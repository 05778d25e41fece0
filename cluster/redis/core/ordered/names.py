"""The keys of the store in which ordered databases lie."""

from typing import Final

from cluster.core.reserved_keys import PREFIX

EVENT_SETTING_KEY: Final = PREFIX + b"events"
"""The register that holds what CONFIG SET has said about keyspace events."""


def register_key(database: int) -> bytes:
    """The key of the register that holds the head of a database."""
    return PREFIX + b"%d:head" % database


def page_prefix(database: int) -> bytes:
    """The prefix of the keys that hold the pages of a database."""
    return PREFIX + b"%d:page:" % database
