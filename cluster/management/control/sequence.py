"""The control topics `trace` and `sequence`: one request at this node, and on its whole way.

Every node remembers the trace records of the last requests, and those of slow and failed ones.
This node gathers those of one request from all members, and draws them like `python -m actors
--sequence` draws trace files. The request is one that a client has made, or a read of a key that
this node makes for the purpose.
"""

import heapq
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from operator import itemgetter
from typing import Any, Final, TypeAlias

import trio

from actors.calls import (
    CallRecords,
    CallStructure,
    call_diagram,
    explain,
    holds_between,
    memory_as_source,
    records_of,
)
from actors.tracing import FIELDS, Record, TraceLog, TraceRecord
from cluster.client import connect
from cluster.client.values import PassOn
from cluster.errors import ClusterError
from cluster.gateway.arguments import Arguments
from cluster.gateway.bodies import trace_row
from cluster.gateway.topics import NUMBER_MAX, Topic
from cluster.management.control.forwarding import AnswerTopic, ask_member
from cluster.management.diagnosis.answers import ALIVE
from cluster.services.node_context import NodeContext
from cluster.services.vocabulary import VOCABULARY

STRAGGLERS_S: Final = 0.02
"""How long owners that the answer did not need have for their part, before traces are gathered."""
_IDS: Final = ("message_id", "cause_id", "chain_id")
_Row: TypeAlias = Mapping[str, Any]
LINKS_MAX: Final = 32
"""Most chains of one call for which the nodes are asked."""
ROUNDS_MAX: Final = 8
"""The same for its rounds."""
LINKS_SHARE: Final = 0.25
"""The share of the timeout after which no further chains are asked for."""
HOLDS_MAX: Final = 200
"""The longest holds by which a call is explained. The work for that grows with their square."""
TRACE_RECORDS_MAX: Final = 2000
"""Most records of a trace in one answer; the newest are kept."""
PAGE_RECORDS_MAX: Final = 10_000


def trace_body(trace: TraceLog, given: Arguments) -> dict[str, Any]:
    """Return the answer to the topic `trace`: the records of one request, without its keys.

    `holds` are the times in which this node did no work. `answers` are the arrivals of the answers
    to its rounds, which belong to no chain.
    """
    if given.has("from_seq"):
        given.allow("from_seq")
        return _page_of(trace, given.whole("from_seq", default=0, low=0, high=NUMBER_MAX))
    ids = given.ids("chain")
    source = memory_as_source(trace, ids)
    calls = records_of(source, ids)
    chain = next((each for each in ids if calls[each].entries), ids[0])
    holds = calls[chain].holds
    if given.has("since_ms", "until_ms"):
        since_ms = given.whole("since_ms", default=0, low=0, high=NUMBER_MAX)
        until_ms = given.whole("until_ms", NUMBER_MAX, 0, NUMBER_MAX)
        holds = sorted({*holds, *holds_between(source, since_ms / 1000, until_ms / 1000)})
    parts: dict[str, list[TraceRecord]] = {"records": [], "answers": [], "related": []}
    for _, _, fields in calls[chain].entries:
        record = TraceRecord(*fields)
        if record.type == "Key":
            continue
        if record.chain_id == chain:
            parts["records"].append(record)
        elif record.kind == "note" and not record.chain_id:
            parts["answers"].append(record)
        else:
            parts["related"].append(record)
    parts["holds"] = [TraceRecord(*fields) for _, _, fields in holds]
    return {
        "chain": f"{chain:x}",
        "node": trace.node,
        "anchor_s": trace.anchor_s,
        **{
            name: [*map(trace_row, records[-TRACE_RECORDS_MAX:])] for name, records in parts.items()
        },
        "left_off": max(0, len(parts["records"]) - TRACE_RECORDS_MAX),
    }


def _page_of(trace: TraceLog, from_seq: int) -> dict[str, Any]:
    """Return the oldest records from this number, as lists of their fields and without keys."""
    records = trace.raw()
    start = bisect_left(records, from_seq, key=itemgetter(FIELDS.index("seq")))
    page, type_at = records[start : start + PAGE_RECORDS_MAX], FIELDS.index("type")
    return {
        "boot": trace.boot_id,
        "anchor_s": trace.anchor_s,
        "clock": list(trace.clock_check),
        "records": [list(each) for each in page if each[type_at] != "Key"],
        "next_seq": TraceRecord(*(page or records)[-1]).seq + 1,
        "has_more": start + len(page) < len(records),
    }


class SequenceTopic:
    """Answers `sequence` at one node.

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
        time went. If it has failed, `why` begins with the `reason`.
        """
        members = (await self._answer("members", {}, timeout_s))["members"]
        if given.has("key", "key_b64"):
            ids = [await self._read(given.key(), members, timeout_s)]
        else:
            ids = list(given.ids("chain"))
        search = _TraceSearch(self._node, self._answer, members, timeout_s)
        call = await search.find_any(ids)
        await trio.lowlevel.checkpoint()
        why = explain(call) if call.end else ""
        await trio.lowlevel.checkpoint()
        return {
            "chain": f"{call.chain:x}",
            "mermaid": [*call_diagram(call)],
            "why": why,
            "reason": call.reason,
            "silent": sorted(search.silent),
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


class _TraceSearch:
    """Gathers the records of one call; `silent` has the members that did not answer."""

    def __init__(
        self, node: NodeContext, answer: AnswerTopic, members: Sequence[_Row], timeout_s: float
    ) -> None:
        self._node: Final = node
        self._answer: Final = answer
        self._timeout_s: Final = timeout_s
        self._links_until: Final = node.environment.now() + LINKS_SHARE * timeout_s
        self._addresses: Final = {each["id"]: each["address"] for each in members}
        self._traces: Final[list[_Row]] = []
        self.silent: Final = {each["id"] for each in members if each["state"] != ALIVE}

    async def find_any(self, ids: Sequence[int]) -> CallStructure:
        """Return the call of the first of these ids that a member knows; else an empty call."""
        for each in ids:
            self._traces.clear()
            call = await self._find(f"{each:x}")
            if call.events:
                return call
        return call_of(ids[0], [])

    async def _find(self, chain: str) -> CallStructure:
        """Return the call with all that the members have of it."""
        chains = [chain]
        for asked in chains:  # grows by the requests that carried the call
            if asked != chain and self._node.environment.now() > self._links_until:
                break  # the coordinator's own records already explain the call in outline
            async with trio.open_nursery() as nursery:
                for member in self._addresses:
                    nursery.start_soon(self._ask, member, {"chain": f"0x{asked}"})
            links = {
                row["message_id"]: row["outcome"] == body["node"]
                for body in self._traces
                for row in (*body["records"], *body["related"])
                if row["kind"] in {"call", "attempt"}
            }
            # A node has already sent its records of the requests that it coordinated itself.
            is_many = sum(links.values()) > ROUNDS_MAX
            wanted = {link for link, is_own in links.items() if not (is_own and is_many)}
            chains += sorted(wanted - {"0", *chains})[: LINKS_MAX - len(chains)]
        await self._ask_owners(call_of(int(chain, 16), self._traces))
        return call_of(int(chain, 16), self._traces)

    async def _ask_owners(self, call: CallStructure) -> None:
        """Ask by round and time: an owner may have kept a wait or a stall, but not the request."""
        if call.end is None:
            return
        span: dict[str, str | int] = {
            "since_ms": int(call.end.begin_s * 1000),
            "until_ms": int(call.end.end_s * 1000),
        }
        one_per_peer = {each.peer: each for each in call.exchanges}.values()
        unrecorded = [each for each in call.exchanges if each.work is None]
        # A few of very many rounds explain little, and each costs its owner a search.
        del unrecorded[ROUNDS_MAX if len(unrecorded) <= LINKS_MAX else 0 :]
        async with trio.open_nursery() as nursery:
            for each in dict.fromkeys([*one_per_peer, *unrecorded]):
                nursery.start_soon(self._ask, each.peer, {"chain": f"{each.id:#x}", **span})

    async def _ask(self, member: str, arguments: Mapping[str, str | int]) -> None:
        if member in self.silent or member not in self._addresses:
            return
        limit_s = self._timeout_s / 2
        try:
            if member == self._node.node_id:
                body = await self._answer("trace", arguments, self._timeout_s)
            else:
                address = self._addresses[member]
                body = await ask_member(self._node, member, address, "trace", arguments, limit_s)
        except ClusterError:
            self.silent.add(member)
        else:
            self._traces.append(body)


def call_of(chain: int, traces: Sequence[_Row]) -> CallStructure:
    """Put a call together from answers to `trace`."""

    def entries(*fields: str) -> list[tuple[float, str, Record]]:
        rows = [(body, row) for body in traces for field in fields for row in body[field]]
        return sorted(
            {(body["anchor_s"] + row["at"], body["node"], record_of(row)) for body, row in rows}
        )

    holds = heapq.nlargest(HOLDS_MAX, entries("holds"), key=_length_of)
    return CallStructure(
        chain, CallRecords(VOCABULARY, entries("records", "answers", "related"), holds)
    )


def _length_of(hold: tuple[float, str, Record]) -> float:
    _, _, fields = hold
    record = TraceRecord(*fields)
    return record.took or record.waited


def record_of(row: Mapping[str, Any]) -> Record:
    """A trace record as nodes keep it, from a row of `trace`."""
    fields = {**row, **{name: int(row[name], 16) for name in _IDS}}
    record: Any = tuple(fields[name] for name in FIELDS)
    return record  # type: ignore[no-any-return]
