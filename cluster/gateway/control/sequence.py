"""The control topic `sequence`: one request on its way through all nodes, as a sequence diagram.

Every node remembers the trace records of the last requests: on a busy node, of less than a second.
This node gathers those of one request from all members, and draws them like `python -m actors
--sequence` draws trace files. The request is one that a client has made, or a read of a key that
this node makes for the purpose.

Answers have no trace records of their own, which would cost time on every request. They are drawn
from the records of the steps that send them, so the diagram shows when they left, not whether they
arrived.
"""

import itertools
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final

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
        traces = [each for each in traces if "anchor_s" in each]  # earlier releases lack it
        rounds = {row["message_id"] for body in traces for row in body["records"] if _asks(row)}
        ids = (f"{each:x}" for each in itertools.count(-1, -1))  # no message has these
        entries = sorted(
            (body["anchor_s"] + row["at"], body["node"], record_of(step))
            for body in traces
            for row in body["records"]
            for step in _with_answer(row, rounds, next(ids))
        )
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


def _asks(row: Mapping[str, Any]) -> bool:
    """Whether a coordinator has noted here that it sends a round to the owner in `outcome`."""
    return row["kind"] == "note" and row["message_id"] not in {"0", row["chain_id"]}


def _with_answer(
    row: Mapping[str, Any], rounds: Collection[str], answer_id: str
) -> Iterator[Mapping[str, Any]]:
    """A row of `trace` as it is drawn, and the answer that its step has sent.

    Args:
        row: the row.
        rounds: ids of the rounds whose coordinator is known.
        answer_id: an unused message id.
    """
    answer = {**row, "kind": "reply", "message_id": answer_id}
    is_step = row["kind"] == "note" and row["message_id"] == "0"
    if _asks(row):
        yield {**row, "outcome": f"sent to {row['outcome']}"}
    elif is_step and row["cause_id"] == row["chain_id"]:  # the request is complete
        yield answer | {"cause_id": "0"}
    elif is_step and row["cause_id"] in rounds and row["outcome"] != "expired":
        yield {**row, "outcome": ""}
        yield answer
    else:
        yield row


def record_of(row: Mapping[str, Any]) -> Record:
    """A trace record as nodes keep it, from a row of `trace`."""
    fields = {**row, **{name: int(row[name], 16) for name in _IDS}}
    record: Any = tuple(fields[name] for name in FIELDS)
    return record  # type: ignore[no-any-return]
