"""`hypercache fault`: adds, lists and clears faults in a running cluster.

A fault has the name and the arguments of its method in a scenario. Each node that it concerns gets
the same order, and ends the fault by itself. If a node does not take the order, the fault is
removed from the others again. A fault of a single node is also noted at the other nodes.
"""

import argparse
import inspect
import math
import os
from collections.abc import Callable, Iterable, Mapping
from fnmatch import fnmatchcase
from functools import partial
from typing import Any, Final

import attrs

from cluster.cli.asking import ask_all, first_answer
from cluster.cli.exits import DONE, NOT_FOUND, UNAVAILABLE
from cluster.cli.parsing import Commands, checked
from cluster.cli.shell import Shell, seconds
from cluster.core.messages.operations import FailureDetail
from cluster.errors import ConfigError, Unavailable
from cluster.management.active_faults import NOT_RESTARTED, NOTE, NOTE_TIMEOUT_S, fault_text, merged
from cluster.management.control.fault_topic import fields_of
from cluster.management.diagnosis.answers import Answer, SurveyedMember
from cluster.net.dial_causes import DialCause
from cluster.net.simulation.fault_rules import FaultRule
from cluster.net.simulation.network_faults import Names, NetworkFaults

FOR_S_DEFAULT: Final = 60.0
TIMEOUT_S_DEFAULT: Final = 15.0
"""Longer than for other commands, because a node that lags needs many passes of its event loop."""
ID_BYTES: Final = 3
FLAGS: Final = ("both", "message", "distribution", "for_s")


@attrs.frozen
class Order:
    """A fault's description, its nodes, and the arguments of the topic `faults` for each."""

    text: str
    nodes: frozenset[str]
    arguments: Mapping[str, Any]


@attrs.frozen
class Orders(NetworkFaults[Order]):
    """Each public method is a fault of the command, and returns its order for these members."""

    _members: Iterable[str]

    def isolate(self, node: str) -> Order:
        """Cut a node off from the other nodes."""
        order = self.partition(self._one(node), self._without(node, "*"))
        return attrs.evolve(order, text=f"isolate {node}")

    def bridge(self, node: str, left: Names, right: Names) -> Order:
        """Partition two sides, except for one node that both can reach."""
        order = self.partition(self._without(node, left), self._without(node, right))
        return attrs.evolve(order, text=f"bridge {left} <-> {self._one(node)} <-> {right}")

    def lag(self, node: str, ms: int) -> Order:
        """Block a node's event loop again and again."""
        return self._at(node, f"lag {node} by {ms} ms", action="lag", ms=ms)

    def skew(self, node: str, ms: int) -> Order:
        """Set a node's wall clock ahead."""
        return self._at(node, f"skew {node} by {ms:+} ms", action="skew", ms=ms)

    def freeze_actor(self, node: str, path: str) -> Order:
        """Stop one actor from handling messages."""
        return self._at(node, f"freeze {node}/{path}", action="freeze", actor=path)

    def fill_mailbox(self, node: str, path: str) -> Order:
        """Make one actor's mailbox refuse messages."""
        return self._at(node, f"full mailbox {node}/{path}", action="squeeze", actor=path)

    def crash_actor(self, node: str, path: str) -> Order:
        """Crash an actor that its supervisor restarts."""
        if path.rpartition("/")[2] in NOT_RESTARTED:
            raise ValueError(f"{path} is never restarted, so its crash would end the node")
        return self._at(node, f"crash {node}/{path}", action="crash", actor=path)

    def _at(self, node: str, text: str, **arguments: Any) -> Order:
        if arguments.get("ms") == 0:
            raise ValueError("MS must not be 0; hypercache fault clear ends a fault")
        return Order(text, frozenset([self._one(node)]), arguments)

    def _on_wire(self, text: str, sources: Names, targets: Names, both: bool, **rule: Any) -> Order:
        rule.pop("times", None)  # nodes cannot share a count of frames
        made = FaultRule(sources=self._select(sources), targets=self._select(targets), **rule)
        if len(made.sources | made.targets) == 1:
            raise ValueError(f"both sides are {min(made.sources)}; name two different nodes")
        text = f"{text} {sources} {'<->' if both else '->'} {targets}"
        arguments = fields_of("", made) | {"action": "add", "both": both}
        return Order(text, made.sources | made.targets, arguments)

    def _one(self, node: str) -> str:
        if node not in self._members:
            raise ValueError(f"unknown node {node!r:.80}; choose from {', '.join(self._members)}")
        return node

    def _without(self, node: str, names: Names) -> str:
        if rest := self._select(names) - {node}:
            return ",".join(sorted(rest))
        raise ValueError(f"{names} includes no node other than {node}")

    def _select(self, names: Names) -> frozenset[str]:
        """Return the members that match these comma-separated patterns; `n*` matches all."""
        found: set[str] = set()
        for each in str(names).split(","):
            matches = [x for x in self._members if each == "n*" or fnmatchcase(x, each)]
            if not matches and each == "c*":
                raise ValueError("only a scenario can name clients: use chaos run --target")
            found.update(matches or [self._one(each)])
        return frozenset(found)


FAULTS: Final[Mapping[str, Callable[..., Order]]] = {
    name.replace("_", "-"): method
    for name, method in inspect.getmembers(Orders, inspect.isfunction)
    if not name.startswith("_")
}


def add_commands(commands: Commands) -> None:
    """Add the command."""
    fault = commands.add("fault", _fault, without_level="it sends orders to single nodes")
    usages = "; ".join(map(_usage, FAULTS))
    fault.add_argument("name", metavar="FAULT", help=f"list; clear [ID]; or one of: {usages}")
    fault.add_argument(
        "words", metavar="ARGUMENT", nargs="*",
        help="a number, an actor, or nodes such as n1, n2,n3 or 'n*' (all)",
    )  # fmt: skip
    fault.add_argument(
        "--for", dest="for_s", type=checked(seconds), metavar="DURATION",
        help=f"the fault ends by itself after this time (default: {FOR_S_DEFAULT:g}s)",
    )  # fmt: skip
    fault.add_argument("--both", action="store_true", help="apply a one-way fault both ways")
    fault.add_argument("--message", metavar="TYPE", help="affect only messages of this type")
    fault.add_argument("--distribution", metavar="NAME", help="uniform, exponential or pareto")


def _operands(name: str) -> list[inspect.Parameter]:
    _, *parameters = inspect.signature(FAULTS[name]).parameters.values()
    return [each for each in parameters if each.kind is not each.KEYWORD_ONLY]


def _usage(name: str) -> str:
    return " ".join([name, *(each.name.upper() for each in _operands(name))])


async def _fault(shell: Shell, arguments: argparse.Namespace) -> int:
    if "timeout_s" not in arguments:
        shell = _with_timeout(shell, max(shell.options.timeout_s, TIMEOUT_S_DEFAULT))
    name, words = arguments.name.replace("_", "-"), arguments.words
    flags = {each: value for each in FLAGS if (value := getattr(arguments, each))}
    if name in FAULTS:
        return await _add(shell, name, words, flags)
    if name not in ("list", "clear"):
        raise ConfigError(
            f"fault: {name!r:.80} is not a fault of a running cluster; choose from list, clear, "
            f"{', '.join(FAULTS)}. Faults of a process or a disk need a scenario (chaos run)"
        )
    if flags or len(words) > (name == "clear"):
        raise ConfigError("fault: expected `fault list` or `fault clear [ID]`, without options")
    if words in (["all"], ["*"]):
        raise ConfigError("fault: to end all faults, run `hypercache fault clear` without an ID")
    return await _list_or_clear(shell, words, clears=name == "clear")


def _with_timeout(shell: Shell, timeout_s: float) -> Shell:
    return attrs.evolve(shell, options=attrs.evolve(shell.options, timeout_s=timeout_s))


async def _members(shell: Shell) -> dict[str, SurveyedMember]:
    """Return the members. Unlike the topic `members`, this works while `peers` is frozen."""
    _, body = await first_answer(shell, "faults", {"action": "list"})
    return {name: SurveyedMember(name, at) for name, at in sorted(body["members"].items())}


async def _add(shell: Shell, name: str, words: list[str], flags: dict[str, Any]) -> int:
    if len(words) != len(operands := _operands(name)):
        takes_lists = any(each.annotation is Names for each in operands)
        hint = "; join the nodes of one side with commas, as in n2,n3" if takes_lists else ""
        raise ConfigError(f"fault: expected {_usage(name)}{hint}")
    for_s = flags.pop("for_s", FOR_S_DEFAULT)
    for flag in flags.keys() - inspect.signature(FAULTS[name]).parameters.keys():
        raise ConfigError(f"fault: {name} takes no --{flag}")
    try:
        values = [*map(_value, operands, words)]
        members = await _members(shell)
        order = FAULTS[name](Orders(members), *values, **flags)
    except ValueError as error:
        raise ConfigError(f"fault {name}: {error}") from None
    concerned = [members[each] for each in sorted(order.nodes)]
    _require(await ask_all(shell, concerned, "faults", action="list"), "nothing was changed")
    if order.arguments["action"] == "crash":
        answers = await ask_all(shell, concerned, "faults", **order.arguments)
        _require(answers, "the crash may have cut off the answer")
        _print(shell, {"text": order.text}, order.text)
        return DONE
    row = {"id": os.urandom(ID_BYTES).hex(), "text": order.text}  # noqa: TID251 - never simulated
    sent = {**order.arguments, **row, "for_s": for_s}
    others = [each for each in members.values() if each not in concerned]
    tell_others = partial(ask_all, _with_timeout(shell, NOTE_TIMEOUT_S), others, "faults")
    if sent["action"] != "add":
        note: dict[str, Any] = {"node": concerned[0].id, "kind": sent["action"], "for_s": for_s}
        await tell_others(action=NOTE, **row, **note)
    answers = await ask_all(shell, concerned, "faults", **sent)
    if any(each.error for each in answers):
        undone = await ask_all(shell, concerned, "faults", action="stop", id=row["id"])
        unsure = ", ".join(each.member.id for each in undone if each.error)
        await tell_others(action="stop", id=row["id"], spare=unsure)
        rest = f"it may be active at {unsure} for {for_s:g} s"
        _require(answers, rest if unsure else "the fault is not active on any node")
    shown = row | {"nodes": sorted(order.nodes), "left_s": for_s}
    _print(shell, shown, f"{row['id']}: {fault_text(shown)}")
    return DONE


def _print(shell: Shell, body: Mapping[str, Any], line: str) -> None:
    if shell.output.as_json:
        shell.output.json(body)
    else:
        shell.output.line(line)


def _value(operand: inspect.Parameter, word: str) -> Any:
    if (kind := operand.annotation) not in (int, float):
        return word
    try:
        return kind(word)
    except ValueError:
        what = "an integer" if kind is int else "a number"
        raise ValueError(f"{operand.name.upper()} must be {what}, not {word!r:.80}") from None


def _require(answers: list[Answer], outcome: str) -> None:
    if errors := [f"{each.member.id}: {each.error}" for each in answers if each.error]:
        kind = ConfigError if all(x.is_refusal for x in answers if x.error) else Unavailable
        raise kind(f"{'; '.join(errors)}; {outcome}")


async def _list_or_clear(shell: Shell, ids: list[str], *, clears: bool) -> int:
    members = [*(await _members(shell)).values()]
    answers = await ask_all(shell, members, "faults", action="list")
    active = merged({"faults": each.body.get("active", ())} for each in answers if each.body)
    rows = [each for each in active if not ids or each["id"] in ids]
    if clears:
        order = {"action": "stop", "id": ids[0]} if ids else {"action": "clear", "prefix": ""}
        reached = [each.member for each in answers if each.body]
        first = [x for x in reached if any(x.id in row["nodes"] for row in rows)]
        for some in (first, [x for x in reached if x not in first]):  # notes outlast their faults
            spare = ",".join(_silent(answers))
            answers += await ask_all(shell, some, "faults", **order, spare=spare)
    silent = _silent(answers)
    kept = [each for each in rows if clears and silent.keys() >= {*each["nodes"]}]
    rows = [each for each in rows if each not in kept]
    if shell.output.as_json:
        shell.output.json({"ended" if clears else "faults": rows})
    elif rows and clears:
        shell.output.line("\n".join(f"ended {each['id']}: {each['text']}" for each in rows))
    elif rows:
        shell.output.table(("id", "left", "fault"), [(x["id"], _left(x), x["text"]) for x in rows])
    elif not silent:
        shell.output.remark(f"no active fault has the id {ids[0]}" if ids else "no active faults")
    for node, error in silent.items():
        shell.output.remark(f"{node} may still have faults: {error}")
    for each in kept:
        shell.output.remark(f"not ended: {fault_text(each)}; wait, or use a longer --timeout")
    return UNAVAILABLE if silent else NOT_FOUND if ids and not rows else DONE


def _left(row: Mapping[str, Any]) -> Any:
    return "renewed" if row["renewed"] else row["left_s"] and f"{math.ceil(row['left_s'])}s"


def _silent(answers: list[Answer]) -> dict[str, str]:
    """Return the errors of the nodes that gave no answer, but may be running with `--chaos`."""
    failed = (x for x in answers if x.error and x.detail != FailureDetail.UNKNOWN_TOPIC)
    return {x.member.id: x.error for x in failed if x.cause is not DialCause.NOT_LISTENING}
