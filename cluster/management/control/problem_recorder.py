"""Records a node's current problems in its story; `story_problems` selects them.

Every review records each problem again. The story merges these records, so a problem's line ends
when they do, even if the node is killed.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

import attrs
import trio

from cluster.core.telemetry.history import STEP_S, Sample
from cluster.errors import ClusterError
from cluster.gateway.topics import NUMBER_MAX
from cluster.management.control.actor_health import STUCK_S
from cluster.management.control.forwarding import AnswerTopic, local_status
from cluster.management.control.overview import survey_of
from cluster.management.control.story_problems import problems_of, record_fault
from cluster.management.diagnosis.answers import ALIVE, Answer, SurveyedMember, ask_or_partial
from cluster.management.diagnosis.node_answers import NodeAnswers
from cluster.management.diagnosis.situation import Situation
from cluster.services.decisions import record_problem
from cluster.services.node_context import NodeContext

TIMEOUT_S: Final = 2.0
PEERS_AT_ONCE: Final = 4
"""The most peers that one review asks for their options. Each is asked once per boot."""


class ProblemRecorder:
    """Reviews one node. `answer` must answer its topics even if the actor `control` is stuck."""

    def __init__(self, node: NodeContext, answer: AnswerTopic) -> None:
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
