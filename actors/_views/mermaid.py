"""Builds Mermaid sequence diagrams step by step, escaping arbitrary names.

Mermaid parses its text with patterns that fail on many characters, some of them anywhere in a line
(`%%{`, `;`, `#`). So everything except plain letters, digits and a few punctuation marks is written
as character codes, and participants get short ids. A diagram is bounded, because Mermaid refuses
more than 50,000 characters, and a thousand arrows are unreadable.
"""

import re
from collections.abc import Iterator
from typing import Final

import attrs

from actors._views.lines import printable

STEPS_MAX: Final = 400
CHARS_MAX: Final = 45_000
PARTICIPANTS_MAX: Final = 32
LINE_CHARS: Final = 64  # an upper limit for the text around the names in a line
TEXT_MAX: Final = 120  # characters of one name or text, before escaping

_RISKY: Final = re.compile(r"[^A-Za-z0-9 _./+,()=-]")


def coded(text: str) -> str:
    """Escape text for use anywhere in a diagram, truncating it to `TEXT_MAX` characters."""
    if len(text) > TEXT_MAX:
        text = text[: TEXT_MAX - 3] + "..."
    return _RISKY.sub(lambda match: f"#{ord(match[0])};", printable(text))


@attrs.define
class Diagram:
    """The steps and participants of a diagram.

    Attributes:
        left_out: How many steps did not fit.
    """

    title: str
    left_out: int = 0
    _names: dict[tuple[str, str], str] = attrs.field(factory=dict)
    _steps: list[str] = attrs.field(factory=list)
    _chars: int = 0

    def arrow(self, source: tuple[str, str], sign: str, target: tuple[str, str], text: str) -> None:
        """Add an arrow between two participants, each given as a (box, name) pair."""
        self._step([source, target], f"%s{sign}%s: {coded(text)}")

    def note(self, over: tuple[str, str], text: str) -> None:
        """Add a note over one participant."""
        self._step([over], f"Note over %s: {coded(text)}")

    def _step(self, participants: list[tuple[str, str]], form: str) -> None:
        """Add a line, or count it as left out. `form` has one `%s` for each participant."""
        new = dict.fromkeys(each for each in participants if each not in self._names)
        chars = self._chars + LINE_CHARS + len(form)
        chars += sum(LINE_CHARS + len(coded(box)) + len(coded(name)) for box, name in new)
        if (
            len(self._names) + len(new) > PARTICIPANTS_MAX
            or len(self._steps) >= STEPS_MAX
            or chars > CHARS_MAX
        ):
            self.left_out += 1
            return
        for each in new:
            self._names[each] = f"p{len(self._names) + 1}"
        self._steps.append(form % tuple(self._names[each] for each in participants))
        self._chars = chars

    def lines(self) -> Iterator[str]:
        """Yield the diagram's lines."""
        yield "sequenceDiagram"
        yield f"    title {coded(self.title)}"
        boxes: dict[str, list[tuple[str, str]]] = {"": []}  # participants without a box come first
        for (box, name), participant in self._names.items():
            boxes.setdefault(box, []).append((participant, name))
        for box, members in boxes.items():
            if box:
                yield f"    box transparent {coded(box)}"
            yield from (f"    participant {id_} as {coded(name)}" for id_, name in members)
            if box:
                yield "    end"
        yield from (f"    {step}" for step in self._steps)
        if self.left_out and self._names:
            yield f"    Note over p1: ... and {self.left_out} more steps that do not fit"
