"""`hypercache drain`: stops a member cleanly, once the other nodes can do without it.

The node decides immediately, each time it is asked. The waiting is done here: if the command is
aborted, nothing remains that could stop a node later. A node that has already stopped is no
failure: scripts may drain nodes that an operator has drained by hand.
"""

import argparse
from typing import Final

import trio

from cluster.cli.asking import EACH_BY_ITSELF, Question, ask_member, member_named, members_of
from cluster.cli.exits import DONE
from cluster.cli.parsing import Commands
from cluster.cli.shell import Shell
from cluster.core.messages.operations import FailureDetail
from cluster.errors import ClusterError, Timeout, Unavailable
from cluster.management.control.node_reports import SLOW_ADVICE
from cluster.management.diagnosis.answers import ALIVE, SurveyedMember
from cluster.net.dial_causes import DialCause, cause_of
from cluster.process.starting import STOPPED_WITHIN_S

AGAIN_S: Final = 0.5
"""Pause before asking a node again that is still needed."""
LOOK_S: Final = 0.1
"""Pause between two checks whether a node has stopped."""


def add_commands(commands: Commands) -> None:
    """Add the command."""
    drain = commands.add("drain", _drain, without_level=EACH_BY_ITSELF)
    drain.add_argument("node", metavar="NODE", help="the member to shut down")
    drain.add_argument(
        "--force",
        action="store_true",
        help="stop immediately, even if keys become unavailable or are lost",
    )


async def _drain(shell: Shell, arguments: argparse.Namespace) -> int:
    member = member_named(await _find_members(shell, arguments.node), arguments.node, "drain")
    try:
        boot = (await ask_member(shell, member, "status", partial=1))["boot"]
    except (Unavailable, Timeout) as error:
        if member.state != ALIVE and _is_refused(error):
            return _print_ended(shell, member, "had already stopped")
        is_late = isinstance(error, Timeout) or cause_of(error) is DialCause.NO_ANSWER
        if member.state == ALIVE and is_late:
            raise type(error)(f"{error}, but {member.id} counts as alive{SLOW_ADVICE}") from error
        raise
    await _begin(shell, member, is_forced=arguments.force)
    await _wait_for_exit(shell, member, boot)
    return _print_ended(shell, member, "has stopped")


def _print_ended(shell: Shell, member: SurveyedMember, outcome: str) -> int:
    if shell.output.as_json:
        shell.output.json({"node": member.id, "ended": True})
    else:
        shell.output.line(f"{member.id} {outcome}")
    return DONE


async def _find_members(shell: Shell, wanted: str) -> list[SurveyedMember]:
    """Return the members that the targets know: one that has just started may know none yet.

    A silent target is awaited for the whole timeout only if no other one knows the wanted member.

    Raises:
        Unavailable: no target answered.
    """
    targets = [SurveyedMember(each, each) for each in shell.options.targets]
    question = Question(shell, targets, "members")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(question.ask)
        await question.wait_for_most()
        bodies = [each.body for each in question.answers() if each.body is not None]
        if any(row["id"] == wanted for body in bodies for row in body["members"]):
            nursery.cancel_scope.cancel()
    answers = question.all_answers()
    if found := await members_of(shell, answers):
        return found
    reasons = "; ".join(each.error for each in answers)
    raise Unavailable(
        f"no node answers, so it is unknown whether {wanted} still runs: {reasons}; name another "
        "node with --target"
    )


async def _begin(shell: Shell, member: SurveyedMember, *, is_forced: bool) -> None:
    """Ask the node to stop until it agrees, until the time limit, or until waiting is in vain.

    Raises:
        Unavailable: the node is still needed, or is unreachable; the message says why.
    """
    deadline = trio.current_time() + shell.options.timeout_s
    last_reason = ""
    while True:
        try:
            await ask_member(shell, member, "drain", force=is_forced)
        except Unavailable as error:
            is_in_vain = error.detail == FailureDetail.LASTING
            if is_in_vain or _nobody_listens(error) or trio.current_time() + AGAIN_S > deadline:
                raise
            if str(error) != last_reason:
                last_reason = str(error)
                shell.output.remark(f"waiting: {last_reason}")
            await trio.sleep(AGAIN_S)
        else:
            return


async def _wait_for_exit(shell: Shell, member: SurveyedMember, boot: int) -> None:
    """Wait until this boot of the node has ended; a supervisor may have started another one.

    Raises:
        Timeout: it still runs, or that is unknown, as behind a tunnel that leads only to it.
    """
    last_seen = "it does not answer"
    with trio.move_on_after(STOPPED_WITHIN_S):
        while True:
            try:
                if (await ask_member(shell, member, "status", partial=1))["boot"] != boot:
                    return
                last_seen = "it still runs"
            except ClusterError as error:
                if _nobody_listens(error):
                    return
                last_seen = str(error)
            await trio.sleep(LOOK_S)
    raise Timeout(
        f"{member.id} is shutting down, but its exit was not confirmed within "
        f"{STOPPED_WITHIN_S:g} s ({last_seen}): see its log"
    )


def _nobody_listens(error: ClusterError) -> bool:
    """Whether the node could not be dialled; one that is stopping still listens for a while."""
    lost = error.__cause__
    return _is_refused(error) or (lost is not None and isinstance(lost.__cause__, OSError))


def _is_refused(error: ClusterError) -> bool:
    """Whether the node's machine refused the connection of this command, or that of a relay."""
    return cause_of(error) is DialCause.NOT_LISTENING or error.detail == FailureDetail.NOT_LISTENING
