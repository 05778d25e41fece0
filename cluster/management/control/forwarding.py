"""Passes a control request on to the member that it names.

So browsers and programs that reach only one node can ask it about all others. That node checks the
permission itself, since it forwards the request with its own credentials.
"""

import base64
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, TypeAlias

import attrs

from cluster.client.control.answers import ask_any_release
from cluster.client.control.link import ask_node, is_stranger
from cluster.core.failure_detector.members import ObservedState
from cluster.core.identity.identity import Identity, Scope
from cluster.core.messages.operations import FailureDetail
from cluster.errors import Forbidden, InvalidValue, Unavailable
from cluster.gateway.access.permissions import Keys, permission_of_topic
from cluster.gateway.arguments import Arguments
from cluster.gateway.topics import ROWS_DEFAULT, ROWS_MAX
from cluster.net.dial_causes import DialCause, cause_of
from cluster.services.asking import ask
from cluster.services.messages.link import GetIntroduction
from cluster.services.messages.peers import STATE_ALIVE, GetMembers
from cluster.services.node_context import NodeContext

MEMBER: Final = "member"
"""The argument that names a member."""
WITHIN: Final = "within_b64"
"""The argument that limits an answer to some key prefixes, in base64 and separated by commas."""
NARROWED: Final = frozenset(("keys", "record", "evictions", "ordered_export"))
"""Topics that take `WITHIN`."""
ROWS: Final[Mapping[str, str]] = {
    "hot_keys": "keys",
    "large_keys": "keys",
    "queues": "queues",
    "slow_requests": "requests",
}
"""Topics whose answers are rows about keys, and the field with these rows."""


AnswerTopic: TypeAlias = Callable[[str, Mapping[str, Any], float], Awaitable[Any]]
"""Answers a topic at this node, given its name, arguments and a timeout in seconds."""


async def ask_member(
    node: NodeContext,
    wanted: str,
    address: str,
    topic: str,
    arguments: Mapping[str, str | int],
    timeout_s: float,
) -> Any:
    """The answer of another member, which this node asks with its own credentials."""
    cluster_ids = (await ask(node.refs.peers, GetIntroduction(address), timeout_s)).cluster_ids
    try:
        return await ask_node(
            address,
            topic,
            arguments,
            timeout_s,
            node.environment,
            token=node.token(),
            node_id=wanted,
            accepts=lambda found: not is_stranger(found, cluster_ids),
        )
    except Unavailable as error:
        if cause_of(error) is DialCause.NOT_LISTENING:
            error.with_detail(FailureDetail.NOT_LISTENING)
        raise


async def local_status(node: NodeContext, wanted: str, address: str, timeout_s: float) -> Any:
    """The `status` of another member, for which that asks no further nodes."""
    return await ask_any_release(
        lambda **more: ask_member(node, wanted, address, "status", more, timeout_s), local=1
    )


async def pass_on(
    node: NodeContext,
    topic: str,
    arguments: Mapping[str, Any],
    timeout_s: float,
    asker: Identity,
) -> Any:
    """The answer of another member, for a request whose permission was checked.

    Args:
        node: this node.
        topic: the topic.
        arguments: with the name of the member.
        timeout_s: longest time for the answer.
        asker: the identity that makes the request.

    Raises:
        InvalidValue: there is no such member, or it refuses the request.
        Forbidden: the identity may see some keys only, which the other node would not know.
        ClusterError: the member cannot be reached, or does not answer.
    """
    given = Arguments(topic, arguments, asker)
    member_id = given.text(MEMBER)
    is_limited = bool(asker.key_prefixes) and permission_of_topic(topic).keys is not Keys.NONE
    if is_limited and topic not in ROWS and topic not in NARROWED:
        raise Forbidden(f"{asker.name} may access only some keys: ask {member_id} directly")
    members = await ask(node.refs.peers, GetMembers(), timeout_s)
    member = next((each for each in members if each.id == member_id), None)
    if member is None:
        raise InvalidValue(f"{topic}: there is no member {member_id!r:.80}")
    address = member.address
    if member.state not in (STATE_ALIVE, ObservedState.LEFT):  # the latter may still be stopping
        raise Unavailable(
            f"{topic}: {node.node_id} sees {member_id} as {member.state}; if it runs, ask it at "
            f"{address}"
        )
    forwarded = {name: each for name, each in given.as_scalars().items() if name != MEMBER}
    hides_clients = topic == "slow_requests" and Scope.ADMIN not in asker.scopes
    if is_limited and topic in NARROWED:
        forwarded[WITHIN] = b",".join(map(base64.b64encode, asker.key_prefixes)).decode()
    if topic in NARROWED or not (is_limited or hides_clients):
        return await ask_member(node, member_id, address, topic, forwarded, timeout_s)
    limit = given.whole("limit", ROWS_DEFAULT, 1, ROWS_MAX)
    forwarded["limit"] = ROWS_MAX  # most rows may be about other keys
    body = await ask_member(node, member_id, address, topic, forwarded, timeout_s)
    return permitted(topic, body, asker, limit)


def as_own(topic: str, arguments: Mapping[str, Any], asker: Identity) -> Arguments:
    """Return a request that this node answers itself, without the arguments for forwarding.

    `WITHIN` applies only to an identity that may see all keys, so it can never widen access.
    """
    own = {name: each for name, each in arguments.items() if name != MEMBER}
    if WITHIN in own and topic in NARROWED and not asker.key_prefixes:
        encoded = Arguments(topic, {WITHIN: own.pop(WITHIN)}).text(WITHIN).split(",")
        prefixes = (Arguments(topic, {WITHIN: each}).raw("within") for each in encoded)
        asker = attrs.evolve(asker, key_prefixes=tuple(prefixes))
    return Arguments(topic, own, asker)


def permitted(topic: str, body: Mapping[str, Any], asker: Identity, limit: int) -> dict[str, Any]:
    """The answer with the first rows about keys that an identity may see."""
    field = ROWS[topic]
    prefixes = asker.key_prefixes or (b"",)
    rows = []
    for row in body[field]:
        keys = row.get("keys") or [row.get("key", "")]
        if all(_bytes_of(key).startswith(prefixes) for key in keys):
            hides_client = "client" in row and Scope.ADMIN not in asker.scopes
            rows.append(row | {"client": ""} if hides_client else row)
    return {**body, field: rows[:limit]}


def _bytes_of(key: str | Mapping[str, str]) -> bytes:
    """A key from its form in answers; see `bodies.text_or_b64`."""
    return key.encode() if isinstance(key, str) else base64.b64decode(key["b64"])
