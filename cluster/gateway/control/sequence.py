"""The control topic `sequence`: one request on its way through all nodes, as a sequence diagram.

Every node remembers the trace records of the last requests: on a busy node, of less than a second.
This node gathers those of one request from all members, and draws them like `python -m actors
--sequence` draws trace files. The request is one that a client has made, or a read of a key that
this node makes for the purpose.

The clocks of two nodes often differ by more than a message takes. So the order is that of the
coordinator, which notes when it sends a round and when each answer arrives. The step of an owner is
moved between these two if its clock says otherwise.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, TypeAlias

import attrs
import trio

from actors.tracing import FIELDS, Record, sequence_diagram
from cluster.client import connect
from cluster.client.values import PassOn
from cluster.diagnosis.answers import ALIVE
from cluster.errors import ClusterError
from cluster.gateway.arguments import Arguments
from cluster.gateway.control.forwarding import AnswerTopic, ask_member
from cluster.gateway.control.topics import Topic
from cluster.services.node_context import NodeContext

ANSWER_TIMEOUT_S: Final = 2.0
STRAGGLERS_S: Final = 0.02
"""How long owners that the answer did not need have for their part, before traces are gathered."""
_IDS: Final = ("message_id", "cause_id", "chain_id")
_Row: TypeAlias = Mapping[str, Any]
_NONE: Final[Iterator["_DiagramStep"]] = iter(())


@attrs.define
class _DiagramStep:
    """A trace record of a node, as a row of `trace` that is changed until it can be drawn."""

    order: tuple[float, int, int]
    """Wall clock, number of the record, and -1 or 1 for just before or after that record."""
    node: str
    row: dict[str, Any]

    @classmethod
    def each_of(cls, body: _Row, field: str) -> Iterator["_DiagramStep"]:
        """The rows in one field of an answer to `trace`; earlier releases have no `answers`."""
        for row in body.get(field, ()):
            yield cls((body["anchor_s"] + row["at"], row["seq"], 0), body["node"], dict(row))

    @property
    def own_id(self) -> str:
        """A message id for this step that no message has."""
        return f"{-1 - self.row['seq']:x}"

    def as_answer_to(self, send: "_DiagramStep", owner: str) -> "_DiagramStep":
        """This arrival of an answer, as an arrow from the owner to the sender of the round."""
        row = send.row | {
            "kind": "reply",
            "actor": self.row["actor"].replace(f"/{self.node}/", f"/{owner}/", 1),
            "message_id": self.own_id,
            "cause_id": self.row["cause_id"],
            "outcome": self.row.get("said", "received"),
        }
        return _DiagramStep(self.order, owner, row)


class SequenceTopic:
    """Answers this topic at one node.

    Args:
        node: this node.
        answer: answers another topic.
    """

    def __init__(self, node: NodeContext, answer: AnswerTopic) -> None:
        self._node: Final = node
        self._answer: Final = answer
        self.topics: Final[dict[str, Topic]] = {"sequence": self._sequence}

    async def _sequence(self, given: Arguments, timeout_s: float) -> Any:
        """The diagram of a request as lines of Mermaid; none if no node remembers it.

        The request is the one with the id `chain`, or a new read of `key`.
        """
        members = (await self._answer("members", {}, timeout_s))["members"]
        if given.has("key", "key_b64"):
            chain = f"{await self._read(given.key(), members, timeout_s):x}"
        else:
            chain = f"{given.ids('chain')[0]:x}"
        traces: list[Mapping[str, Any]] = []
        silent = [each["id"] for each in members if each["state"] != ALIVE]

        async def gather(node_id: str, address: str) -> None:
            try:
                if node_id == self._node.node_id:
                    body = await self._answer("trace", {"chain": chain}, timeout_s)
                else:
                    limit_s = min(timeout_s / 2, ANSWER_TIMEOUT_S)
                    found = {"chain": chain}
                    body = await ask_member(self._node, node_id, address, "trace", found, limit_s)
            except ClusterError:
                silent.append(node_id)
            else:
                traces.append(body)

        async with trio.open_nursery() as nursery:
            for each in members:
                if each["state"] == ALIVE:
                    nursery.start_soon(gather, each["id"], each["address"])
        # Nodes of earlier releases have no anchor.
        entries = steps_of([each for each in traces if "anchor_s" in each])
        # Nodes forget old trace records: a message without one may have arrived all the same. So no
        # node counts as complete.
        lines = list(sequence_diagram(entries, int(chain, 16), set()))
        return {"chain": chain, "mermaid": lines, "silent": sorted(silent)}

    async def _read(
        self, key: bytes, members: Sequence[Mapping[str, Any]], timeout_s: float
    ) -> int:
        """Read a key through a coordinator; returns the id of the request."""
        node = self._node
        addresses = [each["address"] for each in members if each["state"] == ALIVE]
        asked = connect(
            *addresses,
            timeout=timeout_s / 2,
            serializer=PassOn(),
            direct=False,
            environment=node.environment,
            token=node.token(),
        )
        async with asked as cache:
            await cache.get(key)
            await trio.sleep(STRAGGLERS_S)
            return cache.last_chain


def steps_of(traces: Sequence[_Row]) -> list[tuple[float, str, Record]]:
    """The steps of one request with their answers, in order: wall clock, node and record.

    Args:
        traces: the answers of the nodes to `trace`.
    """
    arrivals: dict[tuple[str, str], list[_DiagramStep]] = {}  # by round and owner
    sends: dict[tuple[str, str], _DiagramStep] = {}
    steps: list[_DiagramStep] = []
    for body in traces:
        for step in _DiagramStep.each_of(body, "answers"):
            arrivals.setdefault((step.row["cause_id"], step.row["outcome"]), []).append(step)
        for step in _DiagramStep.each_of(body, "records"):
            steps.append(step)
            row = step.row
            if row["kind"] != "note" or row["message_id"] == row["chain_id"]:
                continue
            if row["message_id"] != "0":
                sends.setdefault((row["message_id"], row["outcome"]), step)
                row["outcome"] = f"sent to {row['outcome']}"
            elif row["cause_id"] == row["chain_id"]:  # it is complete: the client is answered
                row |= {"kind": "reply", "message_id": step.own_id, "cause_id": "0"}
    _place_owners(steps, sends, arrivals)
    for key, found in arrivals.items():
        steps += [each.as_answer_to(sends[key], key[1]) for each in found if key in sends]
    steps.sort(key=lambda each: each.order)
    return [(each.order[0], each.node, record_of(each.row)) for each in steps]


def _place_owners(
    steps: Sequence[_DiagramStep],
    sends: Mapping[tuple[str, str], _DiagramStep],
    arrivals: Mapping[tuple[str, str], Sequence[_DiagramStep]],
) -> None:
    """Move each step of an owner between the sending of its round and the arrival of its answer.

    Its outcome goes to that answer. Both mappings are by round and owner.
    """
    unmatched = {key: iter(found) for key, found in arrivals.items()}
    for step in steps:
        key = step.row["cause_id"], step.node
        if key not in sends:
            continue
        step.order = max(step.order, (*sends[key].order[:2], 1))
        if step.row["outcome"] != "expired" and (arrival := next(unmatched.get(key, _NONE), None)):
            step.order = min(step.order, (*arrival.order[:2], -1))
            arrival.row["said"], step.row["outcome"] = step.row["outcome"], ""


def record_of(row: Mapping[str, Any]) -> Record:
    """A trace record as nodes keep it, from a row of `trace`."""
    fields = {**row, **{name: int(row[name], 16) for name in _IDS}}
    record: Any = tuple(fields[name] for name in FIELDS)
    return record  # type: ignore[no-any-return]
