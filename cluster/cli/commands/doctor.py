"""`hypercache doctor`: asks every node, compares the answers, and reports problems with advice.

It asks the questions. The checks are pure functions of the answers, see
`cluster.management.diagnosis`. `hypercache acknowledge-loss` ends the one finding that no repair
can end.
"""

import argparse
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

import attrs
import trio

from cluster.cli.asking import EACH_BY_ITSELF, Question, ask_all, find_members, members_of
from cluster.cli.exits import DONE, NOT_FOUND, UNAVAILABLE
from cluster.cli.parsing import Commands
from cluster.cli.shell import Shell
from cluster.cli.terminal.quoting import harmless
from cluster.core.telemetry.history import sample_of
from cluster.errors import Forbidden
from cluster.management.control.story import story_episodes
from cluster.management.diagnosis.answers import (
    ALIVE,
    Answer,
    SurveyedMember,
    holder_of_ordered,
    incidents_in,
    span_text,
)
from cluster.management.diagnosis.causes import by_cause
from cluster.management.diagnosis.checks import diagnose
from cluster.management.diagnosis.findings import WORDS, Finding, Survey
from cluster.management.diagnosis.host_checks import may_share_hosts
from cluster.management.diagnosis.node_answers import FAILURES_TOLD_S, NodeAnswers
from cluster.services.client_failures import CODES


def add_commands(commands: Commands) -> None:
    """Add the commands."""
    doctor = commands.add("doctor", _doctor, without_level=EACH_BY_ITSELF)
    doctor.add_argument(
        "--all",
        action="store_true",
        help="in a terminal, also show consequences in full, and the checks that passed",
    )
    commands.add("acknowledge-loss", _acknowledge_loss, without_level=EACH_BY_ITSELF)


async def _doctor(shell: Shell, arguments: argparse.Namespace) -> int:
    survey = await take_survey(shell)
    findings = diagnose(survey)
    if shell.output.as_json:
        shell.output.json({"findings": [attrs.asdict(each) for each in findings]})
    elif shell.output.for_people:
        _show(shell, findings, arguments)
    else:  # scripts count columns, so new ones come last
        shell.output.table(
            ["", "check", "seen", "what to do", "finding", "caused by"],
            [_row(each) for each in findings],
        )
    if not any(answer.body for answer in survey.statuses):
        return UNAVAILABLE
    return DONE if all(each.ok for each in findings) else NOT_FOUND


def _row(finding: Finding) -> tuple[str | None, ...]:
    """Return the cells of a finding in a pipe, where the name of its check says what should be."""
    seen = finding.seen if finding.word == "ok" else f"check failed: {finding.seen}"
    advice, cause = finding.advice or None, finding.caused_by or None
    return finding.word, finding.check, seen, advice, finding.headline, cause


def _show(shell: Shell, findings: Sequence[Finding], arguments: argparse.Namespace) -> None:
    """Print a row per root cause; with `--all`, also one per consequence and passed check."""
    shown = [each for each in findings if arguments.all or each.word != "ok"]
    rows = []
    for root, consequences in by_cause(shown).items():
        word, seen = root.word, root.seen
        if consequences and not arguments.all:
            word = min(word, consequences[0].word, key=WORDS.index)
            seen += f". Likely consequences: {'; '.join(x.headline for x in consequences)}"
        rows.append((word, root.headline, seen, root.advice or None))
        if arguments.all:
            rows += [(x.word, f"Consequence: {x.headline}", x.seen, x.advice) for x in consequences]
    if rows:
        shell.output.table(["", "finding", "seen", "what to do"], rows)
    if passed := len(findings) - len(shown):
        shell.output.line(f"ok: {passed} of {len(findings)} checks have passed; --all lists them")
    first = next(iter(by_cause(findings)))
    if not first.ok and "hypercache " in first.advice:  # the table breaks commands into lines
        shell.output.line(harmless(f"first: {advice_with_target(first, arguments)}"))


def advice_with_target(finding: Finding, arguments: argparse.Namespace) -> str:
    """Return an advice, with a reminder if its commands would otherwise go to another cluster."""
    if "targets" in vars(arguments) and "--target" not in finding.advice:
        return f"with the same --target, {finding.advice}"
    return finding.advice


async def _acknowledge_loss(shell: Shell, _: argparse.Namespace) -> int:
    asked = await ask_all(shell, await find_members(shell), "acknowledge_loss")
    wanted = [each for each in asked if each.body is not None or each.member.is_owner]
    answers = [await _acknowledged_through_another(shell, each, asked) for each in wanted]
    if shell.output.as_json:
        rows = [each.body or {"node": each.member.id, "error": each.error} for each in answers]
        shell.output.json({"nodes": rows})
    else:
        shell.output.table(
            ["node", "outcome"], [(each.member.id, _outcome(each)) for each in answers]
        )
    return DONE if all(each.body for each in answers) else UNAVAILABLE


async def _acknowledged_through_another(
    shell: Shell, answer: Answer, all_answers: Sequence[Answer]
) -> Answer:
    """Have another node pass the request on to a member that only this machine cannot reach."""
    answered = [each.member for each in all_answers if each.body is not None]
    if answer.body is not None or answer.member.state != ALIVE or not answered:
        return answer
    [passed_on] = await ask_all(shell, answered[:1], "acknowledge_loss", member=answer.member.id)
    return answer if passed_on.body is None else attrs.evolve(passed_on, member=answer.member)


def _outcome(answer: Answer) -> str:
    if answer.body is not None:
        loss = answer.body["loss"]
        return (
            f"acknowledged: writes {span_text([loss])} may be lost" if loss else "reports no loss"
        )
    return answer.member.silence(answer.error)


async def take_survey(shell: Shell) -> Survey:
    """Ask the targets for the members, and then every member for all that the checks need.

    While the members answer, late targets may answer, too.
    """
    targets = [SurveyedMember(each, each) for each in shell.options.targets]
    members_question = Question(shell, targets, "members")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(members_question.ask)
        await members_question.wait_for_most()
        early = members_question.answers()
        status_question = Question(shell, await members_of(shell, early), "status")
        await status_question.ask()
    answers = members_question.all_answers()
    statuses = status_question.all_answers()
    if len(early) < len(answers):
        known = {each.member.id for each in statuses}
        late = [each for each in await members_of(shell, answers) if each.id not in known]
        statuses += await ask_all(shell, late, "status")
    reachable = [each.member for each in statuses if each.body is not None]
    members = await ask_all(shell, reachable, "members")
    rings = await ask_all(shell, reachable, "ring")
    stats = await ask_all(shell, reachable, "stats")
    holder = holder_of_ordered(statuses)
    databases = None
    if holder:
        (databases,) = await ask_all(shell, [holder], "databases")
    unreachable = [each for each in answers if each.body is None]
    reports = [each for each in await ask_all(shell, reachable, "report") if each.body is not None]
    samples = {x.member.id: [*map(sample_of, x.body["history"]["samples"])] for x in reports}
    if affected := [each.member for each in reports if each.body.get("incidents")]:
        with suppress(Forbidden):  # the findings say which permission names keys and clients
            reports += await ask_all(shell, affected, "incidents")
    partitions = None
    with_ring = [each.member for each in rings if each.body and each.body["digest"]]
    if with_ring and may_share_hosts(statuses):
        (answer,) = await ask_all(shell, with_ring[:1], "partitions")
        partitions = answer.body
    survey = Survey(unreachable, statuses, members, rings, stats, databases, samples, partitions)
    survey = attrs.evolve(survey, incidents=incidents_in(reports))
    nodes = [(each.member, NodeAnswers.of(survey, each)) for each in statuses if each.body]
    if failing := [member for member, node in nodes if node.failure_ages_s.keys() & CODES]:
        with suppress(Forbidden):  # the findings then refer to `story`
            stories = [x.body for x in await ask_all(shell, failing, "story") if x.body]
            survey = attrs.evolve(survey, failure_reasons=_failure_reasons(stories))
    if flooded := [member for member, node in nodes if node.is_flooded]:
        with suppress(Forbidden):  # the finding says which permission names the client and the key
            tops = await ask_all(shell, flooded, "large_writes")
            return attrs.evolve(survey, large_writes={x.member.id: x.body for x in tops if x.body})
    return survey


def _failure_reasons(stories: Sequence[Mapping[str, Any]]) -> dict[str, list[str]]:
    """Return the latest detail of each recent reason in these answers to `story`, by its kind."""
    recent = [
        each
        for body in stories
        for each in story_episodes(body)
        if each.until_s > body["now_s"] - FAILURES_TOLD_S
    ]
    recent.sort(key=lambda each: each.until_s)
    return {
        kind: [*{x.subject: x.detail for x in recent if x.code == problem.code}.values()][::-1]
        for kind, problem in CODES.items()
    }
