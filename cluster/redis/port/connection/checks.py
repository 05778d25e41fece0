"""Decides whether a client may execute a command, and words the error if it may not."""

from collections.abc import Sequence
from typing import Final

from cluster.core.identity.identity import shown
from cluster.core.reserved_keys import DATABASES
from cluster.errors import Forbidden, Unauthorized
from cluster.gateway.access.access_control import AccessControl, Principal
from cluster.gateway.access.permissions import Keys, Permission
from cluster.redis.core.commands.answers import ErrorCause, Problem
from cluster.redis.core.commands.syntax import misuse_of
from cluster.redis.core.commands.table import NEEDS_ORDER, CommandPlan, RedisCommand, Trait, plan_of
from cluster.redis.port.client import RespClient
from cluster.redis.port.handlers import HANDLERS, TEXT_CHARS_MAX, wrong_number
from cluster.redis.port.keyspace import prefix_of
from cluster.redis.port.records.store import problem_of

WORDS_MAX: Final = 10_000
"""Most words of a question about the server."""


def refusal_of(
    command: RedisCommand,
    words: Sequence[bytes],
    client: RespClient,
    access_control: AccessControl,
    *,
    is_subscribed: bool,
) -> Problem | None:
    """Return why a client may not execute a command; None if it may.

    With `is_subscribed`, the client listens to channels by RESP2, which allows it few commands.
    """
    if not command.takes(len(words)):
        return wrong_number(command.name)
    if len(words) > WORDS_MAX and command.name in HANDLERS:
        return Problem(f"ERR '{command.name}' has at most {WORDS_MAX} words here")
    if client.principal is None:
        is_open = Trait.NO_AUTH in command.traits
        return None if is_open else Problem("NOAUTH Authentication required.")
    if is_subscribed and {Trait.SUBSCRIBES, Trait.WHILE_SUBSCRIBED}.isdisjoint(command.traits):
        return Problem(
            f"ERR Can't execute '{command.name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / "
            "PING / QUIT / RESET are allowed in this context"
        )
    if command.needs_order and client.database not in DATABASES:
        return Problem(NEEDS_ORDER.format(command.name), cause=ErrorCause.NEEDS_ORDER)
    misuse = misuse_of(command.name, words, 1)
    return misuse or _lack_of_rights(command, words, client, access_control)


def _lack_of_rights(
    command: RedisCommand, words: Sequence[bytes], client: RespClient, access_control: AccessControl
) -> Problem | None:
    """Return an error if the client's identity is revoked, or lacks a scope, key or channel."""
    principal = client.principal
    assert principal is not None, "only a client that has authenticated has rights"
    if Trait.NO_AUTH in command.traits:
        return None
    try:
        if principal.identity.is_free:
            return None
        plan = plan_of(command, words)
        prefix = prefix_of(client.database)
        names = [*plan.channels, *(prefix + key for key in plan.keys)]
        permission = Permission(plan.scopes, Keys.ONE)
        access_control.check(principal, command.name.upper(), permission, names)
    except Unauthorized as error:
        return problem_of(error)
    except Forbidden as error:
        return Problem(problem_of(error) + _hint_on_prefixes(client, principal, plan))
    return None


def _hint_on_prefixes(client: RespClient, principal: Principal, plan: CommandPlan) -> str:
    """Return the end of an error that lists the prefixes of an identity; it may be empty."""
    if not principal.may(plan.scopes):  # the error is about a scope
        return ""
    for name in plan.channels:
        if not principal.may((), [name]):
            return f"; the channel {shown([name[:TEXT_CHARS_MAX]])} does not"
    if client.selected == client.database:
        return ""
    prefix = shown([prefix_of(client.database)])
    return f"; at this port, the keys of database {client.selected} begin with {prefix}"


def unknown(words: Sequence[bytes]) -> Problem:
    """The answer to a command that is not supported."""
    name = words[0][:TEXT_CHARS_MAX].decode(errors="replace")
    quoted = ""
    for word in words[1:]:
        if len(quoted) >= TEXT_CHARS_MAX:
            break
        quoted += f"'{word[: TEXT_CHARS_MAX - len(quoted)].decode(errors='replace')}' "
    return Problem(
        f"ERR unknown command '{name}', with args beginning with: {quoted}",
        cause=ErrorCause.UNKNOWN_COMMAND,
    )
