"""Records a node's current problems in its story; `story_problems` selects them.

Every review records each problem again. The story merges these records, so a problem's line ends
when they do, even if the node is killed.

Reviews would be a fifth of an idle node's work. So while a node has no requests, no problem and no
sign of one, it makes only every `CALM_STEPS`th review.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

import attrs
import trio

from cluster.core.telemetry.history import STEP_S, Sample, percentile, total_of
from cluster.errors import ClusterError
from cluster.gateway.topics import NUMBER_MAX
from cluster.management.control.actor_health import STUCK_S
from cluster.management.control.forwarding import AnswerTopic, local_status
from cluster.management.control.overview import survey_of
from cluster.management.control.story_problems import problems_of, record_fault
from cluster.management.diagnosis.answers import ALIVE, Answer, SurveyedMember, ask_or_partial
from cluster.management.diagnosis.node_answers import BUSY_SHARE, NodeAnswers
from cluster.management.diagnosis.situation import SYNC_S_MAX, Situation
from cluster.services.decisions import record_problem
from cluster.services.node_context import NodeContext

TIMEOUT_S: Final = 2.0
PEERS_AT_ONCE: Final = 4
"""The most peers that one review asks for their options. Each is asked once per boot."""
CALM_STEPS: Final = 6
_SIGNS: Final = (
    *("operations_total", "resp_commands_total", "client_failures_total"),
    *("member_transitions_total", "member_recent_late_probes", "member_recent_queued_probes"),
)
"""A node is not calm while any of these metrics changes."""


class ProblemRecorder:
    """Reviews one node. `answer` must answer its topics even if the actor `control` is stuck."""

    def __init__(
        self, node: NodeContext, answer: AnswerTopic, actor_problems: Callable[[], object]
    ) -> None:
        self._actor_problems: Final = actor_problems
        self._signs: list[int] = []
        self._calm_steps = 0
        self._node: Final = node
        self._answer: Final = answer
        self._rng: Final = node.environment.random("problems")
        self._seen_at: dict[tuple[str, ...], float] = {}
        """The problems that the last review found, and its time."""
        self._before = NodeAnswers(node.node_id, {}, {}, {}, {})
        self._peers: dict[tuple[str, int], NodeAnswers] = {}
        """The `status` of running peers, by id and boot."""

    async def review(self, samples: Sequence[Sample]) -> None:
        """Run the checks on this node's report and its recent samples, and record the problems."""
        self._node.client_failures.flush()
        if samples[-1].seconds >= STEP_S + STUCK_S:
            return  # the whole process has just stalled, which makes its actors seem stuck
        self._calm_steps = self._calm_steps + 1 if self._is_calm(samples[-1]) else 0
        if self._calm_steps > 1 and self._calm_steps % CALM_STEPS:  # some checks need two reports
            return
        node_id = self._node.node_id
        try:
            body = await ask_or_partial("report", self._report)
        except ClusterError as error:  # the next review will see an actor that has just stalled
            self._node.log("info", f"cannot check this node for problems now: {error}")
            return
        report = Answer.of(SurveyedMember(node_id, ""), "report", body, 0.0, 0.0)
        own = Situation.of(survey_of([report], None, {node_id: samples}))
        for fault in own.faults:
            record_fault(self._node.trace, fault["text"], fault["age_s"], is_active=True)
            self._calm_steps = 0
        if any(each.is_flooded for each in own.nodes):
            with suppress(ClusterError):  # then the problem is recorded without the client
                top = await self._answer("large_writes", {}, TIMEOUT_S)
                del top["key"]  # readers of the story may lack the permission to see keys
                own = Situation.of(attrs.evolve(own.survey, large_writes={node_id: top}))
        if own.nodes:
            await self._ask_new_peers(own.nodes[0].members["members"])
        now, seen_at = self._node.environment.now(), {}
        for each in problems_of(own, self._before, [*self._peers.values()]):
            subject = each.problem.code, each.actor, *each.peers
            seen_at[subject] = now
            lasted_s = each.lasted_s or now - self._seen_at.get(subject, now)
            record_problem(self._node.trace, attrs.evolve(each, lasted_s=lasted_s))
        self._seen_at = seen_at
        self._before = next(iter(own.nodes), self._before)

    def _is_calm(self, latest: Sample) -> bool:
        """Whether nothing suggests a problem. This asks no actor."""
        before, self._signs = self._signs, [total_of(self._node.registry, x) for x in _SIGNS]
        is_used = latest.direct_reads or latest.direct_writes or (latest.busy or 0) >= BUSY_SHARE
        is_disk_slow = latest.disk_behind_s or (percentile(latest.syncs, 0.5) or 0) > SYNC_S_MAX
        has_problems = (
            self._seen_at or latest.hints or latest.failed_accepts or self._actor_problems()
        )
        return self._signs == before and not (is_used or is_disk_slow or has_problems)

    async def _report(self, **more: int) -> Any:
        return await self._answer("report", {"after": NUMBER_MAX, **more}, TIMEOUT_S)

    async def _ask_new_peers(self, members: Sequence[Any]) -> None:
        """Forget the boots that no longer run, and ask some new ones for their `status`."""
        running = {
            (each["id"], each["incarnation"][0]): each["address"]
            for each in members
            if each["state"] == ALIVE and each["id"] != self._node.node_id
        }
        self._peers = {boot: each for boot, each in self._peers.items() if boot in running}
        new = [boot for boot in running if boot not in self._peers]

        async def ask(boot: tuple[str, int]) -> None:
            with suppress(ClusterError):  # it is asked again at a later review
                status = await local_status(self._node, boot[0], running[boot], TIMEOUT_S)
                self._peers[boot] = NodeAnswers(boot[0], status, {}, {}, {})

        async with trio.open_nursery() as nursery:
            for boot in self._rng.sample(new, min(len(new), PEERS_AT_ONCE)):
                nursery.start_soon(ask, boot)
