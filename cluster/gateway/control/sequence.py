"""The control topic `sequence`: one request on its way through all nodes, as a sequence diagram.

Every node remembers the trace records of the last requests: on a busy node, of less than a second.
This node gathers those of one request from all members, and draws them like `python -m actors
--sequence` draws trace files. The request is one that a client has made, or a read of a key that
this node makes for the purpose.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final, TypeAlias

import trio

from actors.calls import CallRecords, CallStructure, call_diagram, explain
from actors.tracing import FIELDS, Record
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
LINKS_MAX: Final = 32
"""Most chains of one call for which the nodes are asked."""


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

        The request is the one with the id `chain`, or a new read of `key`. `why` says where its
        time went.
        """
        members = (await self._answer("members", {}, timeout_s))["members"]
        if given.has("key", "key_b64"):
            chain = f"{await self._read(given.key(), members, timeout_s):x}"
        else:
            chain = f"{given.ids('chain')[0]:x}"
        traces: list[Mapping[str, Any]] = []
        silent = {each["id"] for each in members if each["state"] != ALIVE}

        async def gather(node_id: str, address: str, chain: str) -> None:
            try:
                if node_id == self._node.node_id:
                    body = await self._answer("trace", {"chain": chain}, timeout_s)
                else:
                    limit_s = min(timeout_s / 2, ANSWER_TIMEOUT_S)
                    found = {"chain": chain}
                    body = await ask_member(self._node, node_id, address, "trace", found, limit_s)
            except ClusterError:
                silent.add(node_id)
            else:
                traces.append(body)

        chains = [chain]
        for asked in chains:  # grows by the requests that carried the call
            async with trio.open_nursery() as nursery:
                for each in members:
                    if each["id"] not in silent:
                        nursery.start_soon(gather, each["id"], each["address"], asked)
            rows = [row for body in traces for row in body["records"]]
            links = {row["message_id"] for row in rows if row["kind"] in {"call", "attempt"}}
            chains += sorted(links - {"0", *chains})[: LINKS_MAX - len(chains)]
        call = call_of(int(chain, 16), traces)
        why = explain(call) if call.end else ""
        return {
            "chain": chain,
            "mermaid": [*call_diagram(call)],
            "why": why,
            "silent": sorted(silent),
        }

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


def call_of(chain: int, traces: Sequence[_Row]) -> CallStructure:
    """Put a call together from answers to `trace`; those of earlier releases lack some fields."""

    def entries(*fields: str) -> list[tuple[float, str, Record]]:
        rows = [
            (body, row)
            for body in traces
            if "anchor_s" in body
            for field in fields
            for row in body.get(field, ())
        ]
        return sorted(
            {(it["anchor_s"] + row["at"], it["node"], record_of(row)) for it, row in rows}
        )

    return CallStructure(
        chain, CallRecords(entries("records", "answers", "related"), entries("holds"))
    )


def record_of(row: Mapping[str, Any]) -> Record:
    """A trace record as nodes keep it, from a row of `trace`."""
    fields = {**row, **{name: int(row[name], 16) for name in _IDS}}
    record: Any = tuple(fields[name] for name in FIELDS)
    return record  # type: ignore[no-any-return]
