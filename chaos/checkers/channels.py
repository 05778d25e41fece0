"""Channels of the Redis port: a subscriber gets every message in order, or loses its connection.

* A message is heard at most once, and only if it was published. If its command was answered as not
  executed, it is never heard.
* The messages of one connection are heard in their order, without a gap.
* No message is heard after one that was sent when it had been acknowledged, by whichever client.
* A subscriber that lacks an acknowledged message is cut off within `CUT_OFF_S`.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import attrs

from chaos.checkers.phrases import moment
from chaos.history.operations import OperationOutcome
from chaos.history.violation import CHANNELS, Violation

CUT_OFF_S: Final = 15.0
"""A node without a majority needs longest: two questions that time out, and the pause between."""


@attrs.define(kw_only=True)
class Publication:
    """A message, whose text no other one has.

    Attributes:
        connection: the client, and the number of its connection.
        invoke_s: when it was sent.
        complete_s: when its outcome was known.
        outcome: what the client has learnt.
    """

    connection: tuple[str, int]
    invoke_s: float
    complete_s: float = math.inf
    outcome: OperationOutcome = OperationOutcome.UNKNOWN


@attrs.define(kw_only=True)
class Subscription:
    """One connection of a subscriber.

    Attributes:
        client: its name.
        since_s: when the subscription was confirmed.
        alive_s: when the last PING was sent that the node has answered.
        heard: the time and text of each message.
    """

    client: str
    since_s: float
    alive_s: float = 0.0
    heard: list[tuple[float, str]] = attrs.field(factory=list)

    def lacks(self, published: Mapping[str, Publication]) -> list[str]:
        """Return the messages that were acknowledged since it began, and that it has not heard."""
        heard = {text for _, text in self.heard}
        return [
            text
            for text, each in published.items()
            if each.outcome is OperationOutcome.OK and each.invoke_s > self.since_s
            if text not in heard
        ]


def check(
    published: Mapping[str, Publication], subscriptions: Sequence[Subscription]
) -> list[Violation]:
    """Return the first violation of each subscription; `published` is in the order of sending."""
    found = []
    for each in subscriptions:
        if faults := [*_wrongly_heard(published, each), *_missed(published, each)]:
            at_s, text = min(faults)
            text = f"{each.client}, subscribed since {moment(each.since_s)}, {text}."
            found.append(Violation(CHANNELS, text, at_s=at_s))
    return found


def _wrongly_heard(
    published: Mapping[str, Publication], subscription: Subscription
) -> Iterator[tuple[float, str]]:
    """Yield when and how a subscriber heard a message that is invented, repeated or late."""
    last_by_connection: dict[tuple[str, int], str] = {}
    newest_s = -math.inf
    newest_text = ""
    for at_s, text in subscription.heard:
        publication = published.get(text)
        if publication is None:
            yield at_s, f"heard {text!r}, which nobody published"
            continue
        if publication.outcome is OperationOutcome.FAILED:
            yield at_s, f"heard {text!r}, whose command was reported as not executed"
        before = last_by_connection.get(publication.connection)
        if before == text:
            yield at_s, f"heard {text!r} twice"
        elif before is not None and published[before].invoke_s > publication.invoke_s:
            yield at_s, f"heard {text!r} after the later message {before!r}"
        elif publication.outcome is OperationOutcome.OK and publication.complete_s < newest_s:
            yield at_s, f"heard {text!r} after the later message {newest_text!r}"
        last_by_connection[publication.connection] = text
        newest_s, newest_text = max((newest_s, newest_text), (publication.invoke_s, text))


def _missed(
    published: Mapping[str, Publication], subscription: Subscription
) -> Iterator[tuple[float, str]]:
    for text in subscription.lacks(published):
        missed = published[text]
        if subscription.alive_s > missed.complete_s + CUT_OFF_S:
            yield subscription.alive_s, f"stayed connected, but never heard {text!r}"
        for at_s, other in subscription.heard:
            later = published.get(other, missed)
            if later.connection == missed.connection and later.invoke_s > missed.invoke_s:
                yield at_s, f"heard {other!r}, but not the earlier message {text!r}"
                break
