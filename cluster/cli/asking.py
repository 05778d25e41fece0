"""Asks the members of a cluster one by one, for commands that inspect or change it.

These commands need the answer of each node, not one answer of the cluster. Each node is asked at
the address that it advertises to others. Some machines cannot dial that, for instance behind
`kubectl port-forward`. Then a target that leads to the node is used, or one that relays to it.
"""

import base64
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, Final

import attrs
import trio

from cluster.cli.shell import Shell
from cluster.client.control.answers import ask_any_release
from cluster.client.control.link import OtherNode
from cluster.client.machine.in_flight.explain import is_silence
from cluster.errors import (
    ClusterError,
    Forbidden,
    InvalidKey,
    InvalidValue,
    Unauthorized,
    Unavailable,
)
from cluster.management.diagnosis.answers import Answer, SurveyedMember, ask_or_partial

EACH_BY_ITSELF: Final = "it queries each node for its own state"
"""Why these commands take no consistency level."""
PATIENCE_S: Final = 0.5
"""How long a node holds up a question that another node can answer, too."""


async def find_members(shell: Shell) -> list[SurveyedMember]:
    """Return the members that the first answering target knows.

    Raises:
        Unavailable: no target answered; the message names each with its reason.
    """
    target, body = await first_answer(shell, "members", {})
    remaining = shell.options.targets[shell.options.targets.index(target) :]
    return await _with_targets(shell, [_surveyed(each) for each in body["members"]], remaining)


async def members_of(shell: Shell, answers: Sequence[Answer]) -> list[SurveyedMember]:
    """Return all members that these targets name in their answers to `members`, sorted by id.

    The first answer that names a member counts.
    """
    known: dict[str, SurveyedMember] = {}
    answered = [each for each in answers if each.body is not None]
    for answer in answered:
        for each in answer.body["members"]:
            known.setdefault(each["id"], _surveyed(each))
    members = [known[node_id] for node_id in sorted(known)]
    return await _with_targets(shell, members, [each.member.address for each in answered])


async def _with_targets(
    shell: Shell, members: Sequence[SurveyedMember], targets: Iterable[str]
) -> list[SurveyedMember]:
    """Return the members, each with the target that leads to it, if that is not its address.

    Targets that are no member's address are asked for the id of their node.
    """
    addresses = {each.address for each in members}
    others = [SurveyedMember(each, each) for each in targets if each not in addresses]
    async with trio.open_nursery() as nursery:
        question = Question(shell, others, "status")
        nursery.start_soon(question.ask)
        await question.wait_for_most()
        nursery.cancel_scope.cancel()
    found = {
        each.body["node"]: each.member.address
        for each in question.answers()
        if each.body is not None
    }
    return [attrs.evolve(each, target=found.get(each.id, "")) for each in members]


def _surveyed(row: Mapping[str, Any]) -> SurveyedMember:
    return SurveyedMember(row["id"], row["address"], row.get("role") != "coordinator", row["state"])


def member_named(members: Sequence[SurveyedMember], wanted: str, command: str) -> SurveyedMember:
    """Return the member with the id that a command was given.

    Raises:
        InvalidValue: there is no member with this id.
    """
    for each in members:
        if each.id == wanted:
            return each
    known = ", ".join(each.id for each in members)
    raise InvalidValue(f"{command}: there is no member {wanted!r:.80}; known: {known}")


async def ask_member(
    shell: Shell, member: SurveyedMember, topic: str, /, **arguments: str | int
) -> Any:
    """Ask one member a control question within the time limit of the options.

    Raises:
        OtherNode: another node has taken the address of the member, and got no question.
        ClusterError: the member cannot be reached, does not answer in time, or refuses.
    """
    timeout_s = shell.options.timeout_s
    if member.target:
        with suppress(OtherNode):
            return await shell.ask_node(
                member.target, topic, arguments, timeout_s, node_id=member.id
            )
    is_only_an_address = member.id == member.address and not member.state
    node_id = "" if is_only_an_address else member.id
    return await shell.ask_node(member.address, topic, arguments, timeout_s, node_id=node_id)


async def ask_all(
    shell: Shell, members: Sequence[SurveyedMember], topic: str, **arguments: str | int
) -> list[Answer]:
    """Ask every member at the same time. Returns the answers in the order of the members.

    Raises:
        Unauthorized: no member answers, and the first refusal was for an unknown identity.
        Forbidden: no member answers, and the first refusal was for a missing permission.
    """
    question = Question(shell, members, topic, arguments)
    await question.ask()
    return question.all_answers()


class Question:
    """A question to several members at the same time. The caller may go on before all answer."""

    def __init__(
        self,
        shell: Shell,
        members: Sequence[SurveyedMember],
        topic: str,
        arguments: Mapping[str, str | int] | None = None,
    ) -> None:
        self._shell: Final = shell
        self._members: Final = members
        self._topic: Final = topic
        self._arguments: Final = arguments or {}
        self._refusals: Final[list[ClusterError]] = []
        self._arrived, self._arrivals = trio.open_memory_channel[Answer](inf)
        self._answers: Final[dict[str, Answer]] = {}

    async def ask(self) -> None:
        """Ask, and wait for all answers."""
        async with trio.open_nursery() as nursery:
            for member in self._members:
                nursery.start_soon(self._ask, member)

    async def wait_for_most(self) -> None:
        """Wait for the answers, but once there is one, for the others only `PATIENCE_S`."""
        with trio.CancelScope() as scope:
            for _ in self._members:
                answer = await self._arrivals.receive()
                if answer.body is not None:
                    scope.deadline = min(scope.deadline, trio.current_time() + PATIENCE_S)

    def answers(self) -> list[Answer]:
        """Return the answers so far, in the order of the members."""
        found = (self._answers.get(member.id) for member in self._members)
        return [answer for answer in found if answer is not None]

    def all_answers(self) -> list[Answer]:
        """Return the answers of all members, in their order. Raises as `ask_all`."""
        if self._refusals and all(each.body is None for each in self._answers.values()):
            raise self._refusals[0]
        return self.answers()

    async def _ask(self, member: SurveyedMember) -> None:
        sent_s = self._shell.wall_s()
        start = trio.current_time()
        ask = partial(ask_member, self._shell, member, self._topic, **self._arguments)
        if self._topic == "status":  # else each member would ask all others
            ask = partial(_ask_locally, ask)
        try:
            body = await ask_or_partial(self._topic, ask)
        except ClusterError as error:
            answer = Answer.failed(member, error)
            if isinstance(error, Unauthorized | Forbidden):
                self._refusals.append(error)
        else:
            took_s = trio.current_time() - start
            answer = Answer.of(member, self._topic, body, sent_s, took_s)
        self._answers[member.id] = answer
        self._arrived.send_nowait(answer)


async def _ask_locally(ask: Callable[..., Awaitable[Any]], **more: int) -> Any:
    return await ask_any_release(partial(ask, **more), local=1)


async def find_ring(shell: Shell, **arguments: str) -> Any:
    """Return the answer to `ring` of the first target that has a ring.

    Raises:
        Unavailable: none has; the message names each with its reason.
    """
    _, body = await first_answer(shell, "ring", arguments, lambda body: bool(body["digest"]))
    return body


async def first_answer(
    shell: Shell,
    topic: str,
    arguments: Mapping[str, str],
    serves: Callable[[Any], bool] = lambda _: True,
) -> tuple[str, Any]:
    """Return the first target whose answer `serves` accepts, and that answer."""
    outcomes = await _ask_in_turn(shell, topic, arguments, serves)
    for target, outcome in outcomes.items():
        if isinstance(outcome, _FINAL):
            raise outcome
        if not isinstance(outcome, ClusterError) and serves(outcome):
            return target, outcome
    refusals = [_refusal(target, outcomes[target]) for target in shell.options.targets]
    reasons = "; ".join(refusals)
    if any(not isinstance(each, ClusterError) for each in outcomes.values()):
        raise Unavailable(
            f"no node serves keys; {reasons}; hypercache status says what it waits for"
        )
    message = f"no node answers; {reasons}"
    if is_silence(reasons):
        message += "; start one (hypercache dev), or specify a running one with --target"
    raise Unavailable(message)


_FINAL: Final = (InvalidKey, InvalidValue, Unauthorized, Forbidden)
"""Errors that other nodes would answer with, too."""


async def _ask_in_turn(
    shell: Shell, topic: str, arguments: Mapping[str, str], serves: Callable[[Any], bool]
) -> dict[str, Any]:
    """Ask the targets in turn until one serves; returns the answer or error of each.

    One that takes longer than `PATIENCE_S` does not hold up the next one.
    """
    outcomes: dict[str, Any] = {}

    async def ask(target: str, done: trio.Event) -> None:
        try:
            outcome = await shell.ask(target, topic, **arguments)
        except ClusterError as error:
            outcome = error
        outcomes[target] = outcome
        is_error = isinstance(outcome, ClusterError)
        if isinstance(outcome, _FINAL) or (not is_error and serves(outcome)):
            nursery.cancel_scope.cancel()
        done.set()

    async with trio.open_nursery() as nursery:
        for target in shell.options.targets:
            done = trio.Event()
            nursery.start_soon(ask, target, done)
            with trio.move_on_after(PATIENCE_S):
                await done.wait()
    return outcomes


def _refusal(target: str, outcome: Any) -> str:
    """Say why a target is of no use."""
    if not isinstance(outcome, ClusterError):
        return f"{target} has no ring yet"
    return str(outcome) if target in str(outcome) else f"{target}: {outcome}"


def bytes_argument(name: str, value: bytes) -> dict[str, str]:
    """Return the control argument for bytes: as text if they are UTF-8, else as `<name>_b64`."""
    try:
        return {name: value.decode()}
    except UnicodeDecodeError:
        return {f"{name}_b64": base64.b64encode(value).decode()}
