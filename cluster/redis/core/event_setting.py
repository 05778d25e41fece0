"""The setting `notify-keyspace-events`: a letter for each class of events, and for each channel."""

from typing import Final, TypeAlias

from cluster.core.reserved_keys import EVENT_LETTERS

EventSetting: TypeAlias = frozenset[str]

NAME: Final = b"notify-keyspace-events"
BY_KEY: Final = "K"
BY_EVENT: Final = "E"
"""The channels: that of the key, and that of the event."""
OFF: Final[EventSetting] = frozenset()

_ALL: Final = "A"
_OF_ALL: Final = frozenset("g$lshzxetd")
_BITS: Final = "g$lshzxetdnKEm"
"""The order in which Redis shows the letters. It is also that of their bits in a stored head."""


def setting_of(text: str) -> EventSetting:
    """Read a setting; raises `ValueError` for an unknown letter."""
    letters = frozenset(text)
    if not letters.issubset(EVENT_LETTERS):
        raise ValueError(f"Invalid event class character. Use '{EVENT_LETTERS}'.")
    return (letters - {_ALL}) | _OF_ALL if _ALL in letters else letters


def text_of(setting: EventSetting) -> str:
    """Write a setting as CONFIG GET shows it."""
    first, rest = (_ALL, setting - _OF_ALL) if setting >= _OF_ALL else ("", setting)
    return first + "".join(letter for letter in _BITS if letter in rest)


def is_on(setting: EventSetting) -> bool:
    """Whether a setting has both a channel and a class of events."""
    channels = setting & {BY_KEY, BY_EVENT}
    return bool(channels) and channels != setting


def bits_of(setting: EventSetting | None) -> int:
    """Write a setting as 15 bits: the lowest is set, and each other is a letter. None is 0."""
    if setting is None:
        return 0
    return 1 | sum(2 << _BITS.index(letter) for letter in setting)


def setting_in(bits: int) -> EventSetting | None:
    """Read what `bits_of` has written."""
    if not bits:
        return None
    return frozenset(letter for at, letter in enumerate(_BITS) if bits & 2 << at)
