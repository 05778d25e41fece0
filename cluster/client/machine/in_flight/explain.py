"""Builds the errors for unanswered requests: what happened, at which level, and what to do.

Messages never contain keys, because programs log these errors and a key may contain a secret such
as a user's session ID. The caller already knows the key, and a `BatchError` maps keys to errors.
"""

from collections.abc import Collection, Sequence
from itertools import chain
from typing import Final

from cluster.client.machine.in_flight.refusals import RefusedKey
from cluster.client.machine.links import NotAccepted
from cluster.client.machine.operation import (
    AtomicOperation,
    BatchOperation,
    ControlOperation,
    NodePart,
)
from cluster.core.messages.operations import FailureCode
from cluster.errors import ClusterError, Overloaded, Timeout, Unauthorized, Unavailable

_VERBS: Final = {"read": "get", "write": "set"}
"""Maps message names to client method names, where they differ."""

_UNKNOWN: Final = "whether it took effect is unknown: read it back before you retry"

_SILENCE: Final = ("connection refused", "no answer", "timed out")
"""Substrings of failure reasons that suggest that no node is running at an address."""


def no_answer(part: NodePart, why: str, failures: str, owners: Collection[str] = ()) -> Timeout:
    """Return the error for a request that was sent but not answered. It may not have arrived.

    If the node no longer accepts this client, the message includes the reason. `owners` are the
    replicas that are not answering this client either: the node may have been waiting for them.
    """
    operation = part.operation
    unknown = "" if operation.moves_freely else f"; {_UNKNOWN}"
    unanswered = f"after the request was sent to node {part.link.node_id}, which gave no answer"
    if not part.link.is_up:
        unanswered += " before the connection was lost"
    elif others := _silent_nodes(operation, owners, but=part.link.node_id):
        unanswered += f" and may have been waiting for {others}, which did not answer either"
    if type(failures) is NotAccepted:
        unanswered += f" ({failures})"
    return Timeout(f"{_shown(operation, part.all_indices())}: {why} {unanswered}{unknown}")


def lost_with_boot(part: NodePart) -> Timeout:
    """Return the error for a node that restarted or may have forgotten the request."""
    what = _shown(part.operation, part.all_indices())
    why = "restarted while handling it, or was unreachable for too long"
    return Timeout(f"{what}: node {part.link.node_id} {why} ({part.link.reason}); {_UNKNOWN}")


def refused_repeat(part: NodePart, said: str) -> Timeout:
    """Return the error for a node that may have executed a request and refuses the retry."""
    what = _shown(part.operation, part.all_indices())
    silence = f"node {part.link.node_id} gave no answer and refused the retry"
    return Timeout(_with_advice(f"{what}: {silence} ({said})"))


def may_be_done(operation: BatchOperation, indices: Sequence[int], why: str) -> Timeout:
    """Return the error for a direct write whose outcome no coordinator can determine."""
    asked = f"owners were asked{_silent(operation)}"
    return Timeout(_with_advice(f"{_shown(operation, indices)}: {asked}, then {why}"))


def _with_advice(text: str) -> str:
    """Append the advice for an unknown outcome, unless the text already contains it."""
    return text if "read it back" in text else f"{text}; {_UNKNOWN}"


def error_of(operation: BatchOperation, refusal: RefusedKey) -> ClusterError:
    """Return the error for a key that was refused and will not be retried."""
    if refusal.index in operation.tried:
        return may_be_done(operation, (refusal.index,), refusal.message)
    if refusal.code is not FailureCode.UNAVAILABLE or refusal.index not in operation.at_quorum:
        return refusal.error()
    return Unavailable(
        f"{_shown(operation, (refusal.index,))}: an owner returned an older version than this "
        f"session has seen, so a majority has to answer: {refusal.message}"
    )


def nowhere_to_ask(
    operation: BatchOperation,
    indices: Sequence[int],
    why: str,
    failures: str,
    missing: Collection[str] = (),
) -> ClusterError:
    """Return the error for keys that are not currently in flight to any node.

    `missing` lists late or unreachable nodes, for which a write may have been held back.
    """
    if indices[0] in operation.tried:
        return may_be_done(operation, indices, why)
    what = _shown(operation, indices)
    if operation.silent_node and type(failures) is not NotAccepted:
        others = _silent(operation, but=operation.silent_node)
        return Timeout(f"{what}: {why}; node {operation.silent_node} gave no answer before{others}")
    if isinstance(operation, ControlOperation) and operation.node is not None:
        return Unavailable(f"{what}: {why}, and no node {operation.node!r:.80} was connected")
    why += _silent(operation)
    if missing and not failures:
        silence = f"{', '.join(sorted(missing))} did not respond"
        return Unavailable(f"{what}: {why} before it could be sent: {silence}; nothing was done")
    if not failures:
        return Unavailable(f"{what}: {why} before it could be sent: too many calls at once")
    return _unreachable(f"{what}: {why} before a node could be asked; {failures}", failures)


def all_away(operation: BatchOperation, indices: Sequence[int], failures: str) -> ClusterError:
    """Return the error for keys that are not in flight when no node is reachable."""
    if indices[0] in operation.tried:
        return may_be_done(operation, indices, f"no node could be reached: {failures}")
    what = _shown(operation, indices)
    if operation.silent_node and type(failures) is not NotAccepted:
        return Timeout(f"{what}: node {operation.silent_node} gave no answer; no other: {failures}")
    return _unreachable(f"{what}: no node can be reached: {failures}", failures)


def known_absent(
    operation: BatchOperation, indices: Sequence[int], nodes: Sequence[str]
) -> ClusterError:
    """Return the error for an embedded client whose node cannot reach the required nodes."""
    why = f"this node cannot reach {', '.join(nodes)}"
    if indices[0] in operation.tried:
        return may_be_done(operation, indices, why)
    return Unavailable(f"{_shown(operation, indices)}: {why}; nothing was done")


def too_silent(
    operation: BatchOperation, indices: Sequence[int], silent_s: float, nodes: Sequence[str] = ()
) -> ClusterError:
    """Return the error for required nodes that have not answered earlier calls either."""
    why = f"too few nodes have responded for {silent_s:.1f} s"
    if nodes:
        why += f" ({', '.join(nodes)} did not)"
    if indices[0] in operation.tried:
        return may_be_done(operation, indices, why)
    return Unavailable(f"{_shown(operation, indices)}: {why}; nothing was done")


def too_many(in_flight: int) -> Overloaded:
    """Return the error for exceeding the client's limit on operations in flight."""
    return Overloaded(
        f"{in_flight} operations are in flight, the maximum for this client: make fewer "
        "concurrent calls, or use get_many and set_many"
    )


def no_budget() -> Overloaded:
    """Return the error for an exhausted retry budget."""
    return Overloaded("this client has retried too often recently: nothing was sent")


def _silent(operation: BatchOperation, but: str = "") -> str:
    """Format a message suffix naming the nodes that owe an answer, except `but`."""
    nodes = _silent_nodes(operation, (), but)
    return f" ({nodes} did not answer)" if nodes else ""


def _silent_nodes(operation: BatchOperation, owners: Collection[str], but: str) -> str:
    """Name `owners` and the nodes that owe an answer, except `but`."""
    awaited = set()
    for _, kind, name, node, request, _ in chain.from_iterable(operation.steps):
        if kind == "attempt":
            awaited.add((node, request))
        elif name != "lost":
            awaited.discard((node, request))
    return ", ".join(sorted({node for node, _ in awaited}.union(owners) - {but}))


def _shown(operation: BatchOperation, indices: Sequence[int]) -> str:
    name = type(operation).__name__.removesuffix("Operation").lower()
    verb = _VERBS.get(name, name)
    if isinstance(operation, AtomicOperation):
        verb = operation.kind.verb
    several = f" of {len(indices)} keys" if len(indices) > 1 else ""
    return f"{verb}{several} at {operation.level.name}"


def no_node(failures: str, waited_s: float | None) -> ClusterError:
    """Return the error for failing to connect. `waited_s` is None if all nodes refused."""
    within = "" if waited_s is None else f" within {waited_s:g} s"
    check = "; check that a node is running there" if is_silence(failures) else ""
    return _unreachable(f"no node accepted this client{within}; {failures}{check}", failures)


def is_silence(failures: str) -> bool:
    """Whether the failures suggest that no node is running at one of the addresses."""
    return any(reason in failures.lower() for reason in _SILENCE)


def _unreachable(text: str, failures: str) -> ClusterError:
    """Make the error for an unreachable cluster, or for nodes that do not accept the client."""
    return (Unauthorized if type(failures) is NotAccepted else Unavailable)(text)
