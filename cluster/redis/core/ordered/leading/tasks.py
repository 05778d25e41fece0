"""Recognizes the tasks of kombu, and so of Celery, whatever its settings call the keys.

A task is a JSON object with a delivery tag. A worker pops it, and then **records** it under that
tag, so that kombu can restore it. With `no_ack`, or without `ack_emulation`, it records nothing.
"""

import json
import re
from typing import Final

from cluster.core.types import hash_of
from cluster.redis.core.ordered.transactions import Transaction, TransactionKind, Words

_RECORD: Final = ["zadd", "hset"]


def tag_of(push: list[bytes]) -> int:
    """The hash of a task's tag, given the command that undoes its pop; 0: it is no task."""
    if push[:1] != [b"rpush"] or b'"delivery_tag"' not in push[-1]:
        return 0
    try:
        return hash_of(str(json.loads(push[-1])["properties"]["delivery_tag"]).encode())
    except ValueError, LookupError, TypeError, RecursionError:
        return 0


def recorded_by(transaction: Transaction) -> int:
    """The hash of the tag of the task that a transaction records; 0: it records none."""
    match transaction.commands:
        case [[zadd, _, _, tag], [hset, _, field, _]] if transaction.kind is TransactionKind.WHOLE:
            if (zadd.lower(), hset.lower(), tag) == (b"zadd", b"hset", field):
                return hash_of(tag)
    return 0


class RecordOutline:
    """Recognizes a record as its commands arrive, and keeps none of them."""

    def __init__(self) -> None:
        self._names: list[str] = []
        self._tag = 0

    def add(self, name: str, words: Words = ()) -> None:
        """Note the next command of a transaction. One that was refused has only its name."""
        if len(self._names) <= len(_RECORD):
            self._names.append(name)
        match self._names, words:
            case ["zadd"], [_, _, _, tag]:
                self._tag = hash_of(tag)

    @property
    def tag(self) -> int:
        """The hash of the tag of the task that these commands record; 0: they are no record."""
        return self._tag if self._names == _RECORD else 0


def is_transient(task: bytes) -> bool:
    """Whether its sender accepts that it is lost with a broker, as for the replies of Celery."""
    return re.search(rb'"delivery_mode": ?1', task) is not None


def without_priority(key: bytes, popped: Words) -> bytes:
    """The name of a list's queue, given all keys of a pop. A priority is a suffix with a number."""
    return min([key, *filter(key.startswith, popped)], key=len) if key[-1:].isdigit() else key
