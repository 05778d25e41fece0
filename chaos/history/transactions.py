"""The transactions of clients of ordered databases, and their answers.

A key is a list that only grows, or a queue. No two steps write the same element, so a read shows
which transactions came before it, and in which order. Clients translate what they really send,
such as `LMOVE`, `MSET` or `DEL`, into these steps: see `chaos.clients.ordered.keys`.
"""

import enum
import math
from typing import Final

import attrs

from chaos.history.operations import OperationOutcome

ELEMENTS_SHOWN: Final = 3


class Verb(enum.StrEnum):
    """What a step does."""

    APPEND = "append"
    READ = "read"
    PUSH = "push"
    POP = "pop"


@attrs.define
class RecordedStep:
    """What a transaction does with one key.

    Attributes:
        verb: what it does.
        key: the key, with its database.
        elements: the one that it writes, all that it has read, or the one or none that it has
            popped; None while the answer is unknown. A read of a watched key has its answer from
            the start: the transaction takes effect only if that still holds.
    """

    verb: Verb
    key: str
    elements: tuple[str, ...] | None = None

    def __str__(self) -> str:
        if self.elements is None:
            return f"{self.verb} {self.key}"
        if self.verb in (Verb.APPEND, Verb.PUSH):
            return f"{self.verb} {self.elements[0]} to {self.key}"
        cut = ["..."] if len(self.elements) > ELEMENTS_SHOWN else []
        return f"{self.verb} {self.key} = [{' '.join([*cut, *self.elements[-ELEMENTS_SHOWN:]])}]"


@attrs.define(kw_only=True, eq=False)
class RecordedTransaction:
    """Steps that take effect at one moment, or not at all.

    Attributes:
        number: position in the history, from 1: in order of invocation. A backup gets its
            number when it ends.
        client: "c1", ...
        steps: in their order. A push or pop is the only step of its transaction.
        invoke_s: when it was sent, in seconds since the start of the run.
        complete_s: when the client learnt the outcome, or gave up.
        outcome: what the client learnt.
        after: the number of the transaction before it in its pipeline; 0: none.
        blocks: whether it is a pop that waits for an element.
        chain: its id in traces; 0: unknown.
        error: why it did not succeed.
        node: to which it was sent.
        confirmed_s: for a pop that `--resp-redeliver` may undo: when the next transaction on its
            connection had succeeded, which proves that it stays.
        receipt: for a pop: the transaction by which its client has tried to record the task.
        is_dropped: for a pop: whether its client has died with it, after a recorded task.
    """

    number: int
    client: str
    steps: list[RecordedStep]
    invoke_s: float
    complete_s: float = math.inf
    outcome: OperationOutcome = OperationOutcome.UNKNOWN
    after: int = 0
    blocks: bool = False
    chain: int = attrs.field(default=0, kw_only=True)
    error: str = ""
    node: str = ""
    confirmed_s: float = -math.inf
    receipt: "RecordedTransaction | None" = None
    is_dropped: bool = False

    @property
    def is_ok(self) -> bool:
        """Whether it is known to have taken effect."""
        return self.outcome is OperationOutcome.OK

    @property
    def name(self) -> str:
        """Its name in violations."""
        return f"T{self.number}"

    def __str__(self) -> str:
        span = f"{self.invoke_s:.3f} s to {self.complete_s:.3f} s"
        outcome = f"{self.outcome}: {self.error}" if self.error else self.outcome
        steps = ", ".join(map(str, self.steps))
        chain = f" chain {self.chain:x}" if self.chain else ""
        return f"{self.name} of {self.client}, {span}: {steps} ({outcome}){chain}"
