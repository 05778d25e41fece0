"""Schedules and their text form: `nodes=4 skew=0,50: hold n1 n2; set n1 x; get n2 x`."""

from collections.abc import Mapping
from typing import Any, Self, TypeAlias

import attrs

Step: TypeAlias = tuple[str, ...]
"""The name of a `do_` method of the world or of a part, and its arguments."""


class ScheduleError(ValueError):
    """The text of a schedule is malformed."""


@attrs.frozen
class Setup:
    """The cluster with which a schedule begins.

    Attributes:
        nodes: number of nodes, named `n1` and so on; at most 9.
        ring: the digits of the nodes that are ring members.
        copies: the replication factor.
        skew: milliseconds by which the clock of each node is ahead, with commas; missing ones: 0.
        order: 0: the oldest free link delivers first. Other numbers pick a fixed order of links.
        batches: 1: a receiver takes all waiting frames as one batch of mail.
        ttl_ms: time to live of written values; 0: no expiry.
        timeout_ms: time until the deadline of each operation.
        parts: names of further parts that play, with commas.
        options: fields of the coordinator's `Settings`, `page_bytes`, `tombstone_ttl_ms`,
            `offset_max_ms`, `partitions` (for tests with keys of their own), and numbers for parts.
    """

    nodes: int = attrs.field(default=3, converter=int, validator=attrs.validators.in_(range(1, 10)))
    ring: str = "123"
    copies: int = attrs.field(default=3, converter=int)
    skew: str = attrs.field(default="", validator=attrs.validators.matches_re(r"(-?\d+(,|$))*"))
    order: int = attrs.field(default=0, converter=int)
    batches: int = attrs.field(default=0, converter=int)
    ttl_ms: int = attrs.field(default=0, converter=int)
    timeout_ms: int = attrs.field(default=2000, converter=int)
    parts: str = ""
    options: Mapping[str, int] = attrs.field(factory=dict)

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read words of the form `name=value`; other names than those of fields are options."""
        fields = attrs.fields_dict(cls)
        try:
            told: dict[str, Any] = dict(word.split("=") for word in text.split())
            options = {name: int(told.pop(name)) for name in list(told) if name not in fields}
            return cls(**told, options=options)
        except ValueError as error:
            raise ScheduleError(
                f"{text!r} is not a valid setup: write it as `nodes=4 ring=123`"
            ) from error

    def __str__(self) -> str:
        told = attrs.asdict(self, recurse=False, filter=lambda field, value: value != field.default)
        told |= told.pop("options")
        return " ".join(f"{name}={value}" for name, value in told.items())


def parse_steps(text: str) -> tuple[Step, ...]:
    """Read steps that semicolons or line ends separate."""
    return tuple(tuple(each.split()) for each in text.replace("\n", ";").split(";") if each.strip())


@attrs.frozen
class Schedule:
    """A setup and steps. An impossible step does nothing, so any of them may be left out."""

    setup: Setup
    steps: tuple[Step, ...] = ()

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read the text form; the setup and its colon may be missing."""
        setup, _, steps = text.rpartition(":")
        return cls(Setup.parse(setup), parse_steps(steps))

    def __str__(self) -> str:
        return f"{self.setup}: {'; '.join(map(' '.join, self.steps))}".removeprefix(": ")
