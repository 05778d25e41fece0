"""Measures whether the leader answers this node much later than the other owners do.

A slow leader may not notice that it is slow, so the nodes that wait for it decide. While their
batches are slow, they time surveys of all owners. A survey needs no disk and does not wait for
commands, so slow commits do not count. A lost one counts until the next answer.

Example: n1 leads, and stalls for 200 ms at a time. n2 gets answers from n1 after 100 ms on average,
also through n3, and from n3 after 1 ms. After `LATE_FOR_S`, n2 has another owner take over. If n3
were as late as n1, or n1 were prompt through n3, the fault would not be n1's.

A leader may also be late because of its work, which only trying another one shows. So the next
leader is compared with the replaced one, too, until it has proved to be fast.
"""

from collections import deque
from collections.abc import Sequence
from math import dist, inf
from statistics import fmean
from typing import Final

import attrs

from cluster.core.evidence import Evidence, Reason, ms
from cluster.core.log.follower import SLOW_S, late_after_s
from cluster.core.log.messages import LogSurvey, LogSurveyed
from cluster.core.log.relays import DIRECT, send_by
from cluster.core.log.scheduler import FlowScheduler
from cluster.core.types import MS_PER_S, NodeId
from cluster.redis.core.ordered.runtime.host import OrderedHost

SURVEY_PAUSE_S: Final = 0.15, 0.35
"""It is random, so that surveys do not keep missing a periodic stall."""
SLACK_TRIPS: Final = 8
SURVEYS_MIN: Final = 12
SURVEYS_KEPT: Final = 32
WATCH_S: Final = 8.0
"""How long surveys continue after a slow batch."""
LEADER_WORK: Final = 2
"""A leader has more work, so on equal machines it may answer this many times later."""
LATE_FOR_S: Final = 3.0
"""The least time between the first and the last late answer. One stall is no reason to move."""
LONG_WORK_MAX_S: Final = 0.1
"""An answer may wait for some slices of a long script. So much of such work is excused."""
COMPARED_S: Final = 300.0
"""A leader is compared with the replaced one until it answers within `SLOW_S`, or for so long."""


@attrs.frozen
class _TimedSurvey:
    """One survey, and by node and way, the delay of the answer; infinite until that has come."""

    number: int
    sent_at: float
    delays_s: dict[tuple[NodeId, NodeId], float]


class LeaderLateness:
    """See the module.

    Attributes:
        due_at: when to call `judge` next.
        slack_s: `SLACK_TRIPS` round trips to the other owners; 0 unless this node is watching. If
            all nodes are overloaded, surveys pause and a silent leader is awaited that much longer.
        is_prompt: whether the leader is known to answer about as soon as the other owners.
    """

    def __init__(self, scheduler: FlowScheduler, host: OrderedHost, database: int) -> None:
        self._scheduler: Final = scheduler
        self._host: Final = host
        self._database: Final = database
        self._surveys: Final = deque[_TimedSurvey](maxlen=SURVEYS_KEPT)
        self._answers: Final[dict[NodeId, LogSurveyed]] = {}
        self._leader: NodeId | None = None
        self._leader_s = self._replaced_s = 0.0
        """The highest delay of this leader, and that of the one before."""
        self._watch_until = self._compared_until = -inf
        self.due_at, self.slack_s, self.is_prompt = inf, 0.0, False

    def note_slow_batch(self, took_s: float = 0.0) -> None:
        """Begin or continue to watch."""
        now = self._scheduler.now
        self._watch_until = now + WATCH_S
        if took_s and self._leader == self._host.node:  # it cannot survey itself
            self._leader_s = max(self._leader_s, took_s)
        if self.due_at == inf:
            self.due_at = now
            self._scheduler.nudge()

    def on_surveyed(self, node: NodeId, answer: LogSurveyed, way: NodeId) -> None:
        """Take an owner's answer, which also stands for its earlier ones that were lost."""
        if all(each.number != answer.number for each in self._surveys):
            return
        excused_s = 0.0
        if way == DIRECT:
            before, self._answers[node] = self._answers.get(node, answer), answer
            if node == self._leader and answer.long_work_ms > before.long_work_ms:
                worked_s = (answer.long_work_ms - before.long_work_ms) / MS_PER_S
                excused_s = min(worked_s, LONG_WORK_MAX_S)
        for each in self._surveys:
            if each.delays_s.get((node, way)) == inf:
                each.delays_s[node, way] = max(0.0, self._scheduler.now - each.sent_at - excused_s)
            if each.number == answer.number:
                break

    def judge(self, leader: NodeId | None) -> Evidence | None:
        """Return the evidence if the leader should be replaced, or else send the next survey."""
        now = self._scheduler.now
        pause_s = self._host.rng.uniform(*SURVEY_PAUSE_S) + self.slack_s
        self.due_at, self.is_prompt = now + pause_s, False
        if now >= self._watch_until:
            self.due_at, self._leader, self._leader_s, self.slack_s = inf, None, 0.0, 0.0
            return None
        if leader not in (None, self._leader):
            self._surveys.clear()
            self._leader, self._replaced_s, self._leader_s = leader, self._leader_s, 0.0
            self._compared_until = now + COMPARED_S
        return None if leader is None or leader == self._host.node else self._compare(leader)

    def _compare(self, leader: NodeId) -> Evidence | None:
        owners = self._host.owners(self._database).current
        relays = [each for each in owners if each in self._host.reachable and each != leader]
        usual_s = self._majority_delay_s(leader, owners)
        limit_s = late_after_s(LEADER_WORK * usual_s)
        self.slack_s = min(SLACK_TRIPS * usual_s, WATCH_S / 2) if usual_s < inf else 0.0
        late_at = [x.sent_at for x in self._surveys if self._delay_s(x, leader, DIRECT) > limit_s]
        delay_s = min(fmean(self._delays_s(leader, way)) for way in (DIRECT, *relays))
        if self._surveys:  # even if it is prompt: another node may replace it for being late
            self._leader_s = max(self._leader_s, delay_s)
        if len(self._surveys) >= SURVEYS_MIN and usual_s < inf:
            self.is_prompt = delay_s <= limit_s
            if delay_s <= SLOW_S or self._scheduler.now >= self._compared_until:
                self._replaced_s = 0.0
            is_lasting = late_at and late_at[-1] - late_at[0] >= LATE_FOR_S
            if is_lasting and delay_s > max(limit_s, late_after_s(self._replaced_s)):
                self._surveys.clear()  # if no other owner can take over, ask again only later
                return Reason.LEADER_LATE.given(
                    leader=leader, leader_ms=ms(delay_s), others_ms=ms(usual_s)
                )
        ways = [(each, DIRECT) for each in (leader, *owners)]
        self._survey(ways + [(leader, each) for each in relays if late_at])
        return None

    def _survey(self, ways: list[tuple[NodeId, NodeId]]) -> None:
        survey, delays_s = LogSurvey(self._host.rng.getrandbits(32)), dict.fromkeys(ways, inf)
        self._surveys.append(_TimedSurvey(survey.number, self._host.clock(), delays_s))
        for node, way in delays_s:
            send_by(self._host, way, node, self._database, survey)

    def _majority_delay_s(self, leader: NodeId, owners: Sequence[NodeId]) -> float:
        """Return how soon a majority of the owners answers that could do the leader's work."""
        abilities = {node: each.abilities for node, each in self._answers.items()}
        needed = abilities.get(leader, ())
        able = [x for x in owners if x != leader and abilities.get(x, needed) >= needed]
        delays_s = sorted([_mean_at_most(self._delays_s(each, DIRECT)) for each in able])
        return delays_s[len(owners) // 2] if len(able) > len(owners) // 2 else inf

    def _delays_s(self, node: NodeId, way: NodeId) -> list[float]:
        asked = [each for each in self._surveys if (node, way) in each.delays_s]
        return [self._delay_s(each, node, way) for each in asked] or [inf]

    def _delay_s(self, survey: _TimedSurvey, node: NodeId, way: NodeId) -> float:
        return min(survey.delays_s[node, way], self._scheduler.now - survey.sent_at)


def _mean_at_most(delays_s: Sequence[float]) -> float:
    """Return the mean plus two standard errors. On lossy links, an owner may just have had luck."""
    if (mean_s := fmean(delays_s)) == inf:
        return inf
    return mean_s + 2 * dist(delays_s, [mean_s] * len(delays_s)) / len(delays_s)
