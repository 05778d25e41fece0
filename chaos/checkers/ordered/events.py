"""Keyspace events: a subscriber hears those of all commits in order, or loses its connection.

Each **stamp** is a key that one transaction sets, and that expires. The same transaction appends
its name to a list, which thus is the committed history.

* The stamps that a connection hears of are a run of that list, without a gap or a repeat.
* That run has each stamp that was sent after the subscription began, up to the last one heard.
* A connection that lacks an acknowledged stamp is cut off within `CUT_OFF_S`.
* A stamp expires once, after it was set. A connection that lasts to the end hears of that.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final

import attrs

from chaos.checkers.channels import Publication
from chaos.checkers.phrases import moment
from chaos.history.operations import OperationOutcome
from chaos.history.violation import KEYSPACE_EVENTS, Violation

CUT_OFF_S: Final = 35.0
"""Two reads of the heads may time out, and a node without a majority closes 15 s later."""
SET, EXPIRED = "set", "expired"


@attrs.define(kw_only=True)
class EventSubscription:
    """One connection of a subscriber.

    Attributes:
        client: its name.
        since_s: when the subscription was confirmed.
        alive_s: when the last PING was sent that the node has answered.
        heard: the time, name and stamp of each event.
        lost_s: when it has ended against the will of its client; None: it has not.
    """

    client: str
    since_s: float
    alive_s: float = 0.0
    heard: list[tuple[float, str, str]] = attrs.field(factory=list)
    lost_s: float | None = None

    def stamps(self, event: str) -> list[str]:
        """Return the stamps for which it has heard an event, in that order."""
        return [stamp for _, name, stamp in self.heard if name == event]


@attrs.define
class EventHistory:
    """What has happened in one database.

    Attributes:
        sent: the transactions, by their stamps.
        subscriptions: all connections of subscribers.
        committed: the list of the stamps, once it has been read at the end.
        expired: those that were gone before the last one was set.
    """

    sent: dict[str, Publication] = attrs.field(factory=dict)
    subscriptions: list[EventSubscription] = attrs.field(factory=list)
    committed: Sequence[str] | None = None
    expired: frozenset[str] = frozenset()


def check(history: EventHistory, *, is_undisturbed: bool = False) -> list[Violation]:
    """Return the first fault of each subscription. Without faults, none may have been cut off."""
    found = []
    for each in history.subscriptions:
        faults = [*_repeated(each), *_silent(history.sent, each)]
        if history.committed is not None:
            faults += [*_out_of_order(history, each), *_not_expired(history, each)]
        if is_undisturbed and each.lost_s is not None:
            faults.append("was cut off, although nothing had failed")
        if faults:
            text = f"{each.client}, subscribed since {moment(each.since_s)}, {faults[0]}."
            found.append(Violation(KEYSPACE_EVENTS, text, at_s=each.since_s))
    return found


def _repeated(subscription: EventSubscription) -> Iterator[str]:
    counts = Counter((name, stamp) for _, name, stamp in subscription.heard)
    for (name, stamp), count in counts.items():
        if count > 1:
            yield f"heard {name} of {stamp} {count} times"
    gone = set[str]()
    for _, name, stamp in subscription.heard:
        if name == EXPIRED:
            gone.add(stamp)
        elif stamp in gone:
            yield f"heard {name} of {stamp} after it had expired"


def _silent(sent: Mapping[str, Publication], subscription: EventSubscription) -> Iterator[str]:
    heard = set(subscription.stamps(SET))
    for stamp, publication in sent.items():
        is_due = (
            publication.invoke_s > subscription.since_s
            and subscription.alive_s > publication.complete_s + CUT_OFF_S
        )
        if is_due and publication.outcome is OperationOutcome.OK and stamp not in heard:
            yield f"stayed connected, but never heard of {stamp}"


def _out_of_order(history: EventHistory, subscription: EventSubscription) -> Iterator[str]:
    """Describe where the events that a subscriber heard differ from the order of commits."""
    committed = history.committed or ()
    places = {stamp: at for at, stamp in enumerate(committed)}
    for _, name, stamp in subscription.heard:
        if stamp not in places:
            yield f"heard {name} of {stamp}, which was never committed"
            return
    heard = subscription.stamps(SET)
    for before, stamp in pairwise(heard):
        if places[stamp] != places[before] + 1:
            yield f"heard of {stamp} right after {before}, which is not the order of their commits"
    if not heard:
        return
    for stamp in committed[: places[heard[0]]]:
        if history.sent[stamp].invoke_s > subscription.since_s:
            yield f"heard of {heard[0]}, but not of the earlier {stamp}"


def _not_expired(history: EventHistory, subscription: EventSubscription) -> Iterator[str]:
    heard = subscription.stamps(SET)
    expired = set(subscription.stamps(EXPIRED))
    if history.committed and history.committed[-1] in heard:
        for stamp in heard:
            if stamp in history.expired and stamp not in expired:
                yield f"never heard that {stamp} has expired"
