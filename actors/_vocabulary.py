"""What the codes in an application's trace mean.

The application gives its `Vocabulary` to the `TraceLog`, which copies it into each file's header.
The views decide by codes, and use phrases only for their output.
"""

import enum
import json
from collections.abc import Iterable, Mapping
from typing import Final, Self

import attrs
from attrs.validators import instance_of

_IS_TEXT: Final = instance_of(str)


class Cause(enum.StrEnum):
    """The codes of causes. `docs/reference/traces.md` explains them."""

    FAULT = "fault"
    CLIENT = "client"
    CONNECTING = "connecting"
    NETWORK = "network"
    NO_ANSWER = "no_answer"
    STALL = "stall"
    BUSY = "busy"
    MAILBOX = "mailbox"
    CRASH = "crash"
    SCRIPT = "script"
    DISK = "disk"
    WAIT = "wait"
    ERROR = "error"
    UNKNOWN = "unknown"


def _names(names: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(map(str, names)))


@attrs.frozen(eq=False)
class Term:
    """The meaning of the code of a decision, problem, wait or objection.

    Attributes:
        phrase: The text to show. `{}` stands for the record's subject, or for the waiting node.
        preposition: Follows the phrase if the record has peers.
        kind: The `kind` of its lines in the story, if that is not the code.
        ends: The codes of the decisions that this one ends, for the same subject and peers.
        blip_s: If it ends a decision sooner than this, the story omits both.
        is_exclusive: Whether nodes make it in turn, so that they must not share a line.
        hides_calls: Whether clients may fail meanwhile without leaving a record.
        cause: The cause of a wait.
        is_indirect: Whether a wait may be due to a stall of any node.
    """

    phrase: str = attrs.field(validator=_IS_TEXT)
    preposition: str = attrs.field(default="", validator=_IS_TEXT)
    kind: str = attrs.field(default="", validator=_IS_TEXT)
    ends: tuple[str, ...] = attrs.field(default=(), converter=_names)
    blip_s: float = attrs.field(default=0.0, validator=instance_of(float))
    is_exclusive: bool = False
    hides_calls: bool = False
    cause: Cause = attrs.field(default=Cause.WAIT, converter=Cause)
    is_indirect: bool = False

    def text(self, subject: str, *, has_peers: bool = False) -> str:
        """Return the phrase, up to the names of the peers."""
        return f"{self.phrase.replace('{}', subject)} {self.preposition * has_peers}".rstrip()


@attrs.frozen(eq=False)
class Vocabulary:
    """An application's terms by code, and the roles of its names.

    Attributes:
        terms: The decisions, problems, waits and objections.
        entry_actors: Those whose crash can lose a request before it is recorded.
        peer_actors: Those whose decisions are about other nodes.
        requests: The messages in which a client's request reaches its coordinator.
        direct_requests: Those in which it reaches a replica without a coordinator.
        hedged_requests: Those that a client may send to a second node while it awaits the first.
        own_requests: The ends of requests that no client sent, which are not listed as calls.
        idle_waits: The waits that a caller asks for, so that they do not make its call slow.
        contention_waits: Those which show that all earlier attempts lost to competing calls.
        queue_waits: Those whose outcome, if any, is the trace id of the work that was ahead.
        resource_waits: Those for a resource of the node, which its other calls may wait for too.
        objections: The outcomes with which a peer rejects a request.
        refusals: The outcomes of calls that were refused because nodes were unreachable.
        bulk_deletes: The calls that delete keys which they do not name.
        lock_suffixes: Appended to a key, these give the keys of its locks.
        key_prefixes: Prefixes of recorded keys, each with one of `key_aliases`, which people use.
        omissions: The decisions whose amount counts failed calls that have no record.
        routine: The decisions of routine repair, which the story omits by default.
    """

    terms: Mapping[str, Term] = attrs.field(factory=dict)
    entry_actors: tuple[str, ...] = attrs.field(default=(), converter=_names)
    peer_actors: tuple[str, ...] = attrs.field(default=(), converter=_names)
    requests: tuple[str, ...] = attrs.field(default=(), converter=_names)
    direct_requests: tuple[str, ...] = attrs.field(default=(), converter=_names)
    hedged_requests: tuple[str, ...] = attrs.field(default=(), converter=_names)
    own_requests: tuple[str, ...] = attrs.field(default=(), converter=_names)
    idle_waits: tuple[str, ...] = attrs.field(default=(), converter=_names)
    contention_waits: tuple[str, ...] = attrs.field(default=(), converter=_names)
    queue_waits: tuple[str, ...] = attrs.field(default=(), converter=_names)
    resource_waits: tuple[str, ...] = attrs.field(default=(), converter=_names)
    objections: tuple[str, ...] = attrs.field(default=(), converter=_names)
    refusals: tuple[str, ...] = attrs.field(default=(), converter=_names)
    bulk_deletes: tuple[str, ...] = attrs.field(default=(), converter=_names)
    lock_suffixes: tuple[str, ...] = attrs.field(default=(), converter=_names)
    omissions: tuple[str, ...] = attrs.field(default=(), converter=_names)
    routine: tuple[str, ...] = attrs.field(default=(), converter=_names)
    key_prefixes: tuple[str, ...] = attrs.field(default=(), converter=_names)
    key_aliases: tuple[str, ...] = attrs.field(default=(), converter=_names)

    def __or__(self, other: Self) -> Self:
        """Combine two vocabularies. The second one's terms take priority."""
        roles = attrs.asdict(self, recurse=False)
        terms = {**roles.pop("terms"), **other.terms}
        return type(self)(terms, **{x: (*roles[x], *getattr(other, x)) for x in roles})

    def term(self, code: str) -> Term:
        """Return a code's term. An unknown code is its own phrase."""
        return self.terms.get(code) or Term(code, is_indirect=True)

    def end_of(self, code: str) -> str:
        """Return the code that ends a decision; empty if there is none."""
        return next((end for end, term in self.terms.items() if code in term.ends), "")

    def recorded_key(self, name: str) -> str:
        """Return a key as it is recorded, also if its name begins with an alias."""
        for prefix, alias in zip(self.key_prefixes, self.key_aliases, strict=False):
            if name.startswith(alias):
                return prefix + name.removeprefix(alias)
        return name

    def is_request(self, message: str) -> bool:
        """Whether a message brings a client's request to a node."""
        return message in self.requests or message in self.direct_requests

    def as_json(self) -> str:
        """Encode it for a file's header, without default values."""
        return json.dumps(attrs.asdict(self, filter=lambda field, value: value != field.default))

    @classmethod
    def of_json(cls, text: str) -> Self:
        """Decode the result of `as_json`. Raises `ValueError` if the text is invalid."""
        try:
            roles = json.loads(text)
            terms = {code: Term(**fields) for code, fields in roles.pop("terms", {}).items()}
            return cls(terms, **roles)
        except (AttributeError, TypeError, RecursionError) as error:
            raise ValueError(str(error)) from error
