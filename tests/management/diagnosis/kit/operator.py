"""An operator who reads the first advice of doctor or console, and does what its words say.

The operator does not think: told to start a node that runs, they kill it and start it. An advice
with words that they do not know fails the test, and so does a command that is refused.
"""

import json
import re
import shlex

import trio

from cluster.client.control.link import TargetsAsker
from tests.management.diagnosis.kit.bad_night import NOTICED_S
from tests.management.diagnosis.kit.clauses import follow, names_in

ROUNDS_MAX = 12


class Operator:
    """Obeys until the doctor finds nothing wrong.

    Attributes:
        mistakes: statements of the advice that were not true.
    """

    def __init__(self, night):
        self._night = night
        self.mistakes = []
        self._targets = []
        self._looked_for = []
        self._imports = []

    async def obey_until_well(self):
        for _ in range(ROUNDS_MAX):
            await trio.sleep(NOTICED_S)
            finding = await self._first_finding() or await self._ask_doctor(self._night.names)
            if finding is None:
                for command in self._imports:
                    await self.run(command)
                return
            await self._obey(finding)
        raise AssertionError(f"the cluster is not well after {ROUNDS_MAX} rounds of advice")

    async def _first_finding(self):
        """Ask the doctor with all targets or with one, or look at the console of some node."""
        night = self._night
        consoles = [each for each in night.awake if each not in night.hidden]
        way = night.rng.choice(("all targets", "one target", "console"))
        if way == "console" and consoles:
            return await self._look_at_console(night.rng.choice(consoles))
        if way == "one target":
            return await self._ask_doctor([night.rng.choice(night.names)])
        return await self._ask_doctor(night.names)

    async def _look_at_console(self, name):
        self._targets = [name]
        self._night.note(f"the console of {name} says")
        findings = (await self._night.cluster.ask(name, "overview"))["findings"]
        return findings[0] if findings[0]["word"] == "WRONG" else None

    async def _ask_doctor(self, targets):
        self._targets = targets
        self._night.note(f"the doctor of {', '.join(targets)} says")
        ran = await self._command(["doctor", "--json"])
        first = json.loads(ran.out)["findings"][0]
        assert (ran.code == 0) == first["ok"]
        return None if first["ok"] else first

    async def _command(self, words):
        shell = self._night.shell
        if "--target" not in words:
            words = [*words, *(f"--target={name}:7946" for name in self._targets)]
        targets = re.findall(r"--target[= ](\S+)", " ".join(words))
        shell.ask = TargetsAsker(targets, environment=shell.environment)
        return await shell.run(*words)

    async def _obey(self, finding):
        self._night.note(f"  {finding['headline']} | {finding['seen']}")
        self._night.note(f"  {finding['advice']}")
        if finding["advice"].startswith("check --target"):
            finding = await self._ask_doctor(self._night.names)
            self._night.note(f"  {finding and finding['advice']}")
        if finding is None or finding["advice"].startswith("not yet"):
            return
        await self._check_warning(finding)
        await follow(finding["advice"], self)

    async def _check_warning(self, finding):
        """The advice about a fault has to warn of each process that alone has some write."""
        is_fault = finding["check"] in ("every member reaches every other", "members answer")
        if not is_fault or self._targets != self._night.names or "from here" in finding["advice"]:
            return
        warning = re.search(r"do not stop (.*), which may hold the last", finding["advice"])
        warned = names_in(warning[1]) if warning else []
        holders = await self._night.holders()
        unwarned = [
            name
            for name in sorted(set(self._night.awake).difference(self._night.hidden, warned))
            if any(holders[key] == [name] for key in await self._night.held_by(name))
        ]
        if unwarned:
            self.mistakes.append(f"no warning names {unwarned}, which hold last replicas")

    # ------------------------------------------------------------------ what the words say

    async def mend_network(self, text):
        night = self._night
        for one, others in re.findall(r"between (\w+) and ((?:[nx]\d(?:, )?)+)", text):
            for other in names_in(others):
                pair = frozenset(f"n{each[1:]}" for each in (one, other))
                if pair not in night.cuts:
                    self.mistakes.append(f"the network between {one} and {other} is well")
                for fault in night.cuts.pop(pair, ()):
                    fault.stop()

    async def mend_links(self, others, one):
        await self.mend_network(f"between {one} and {others}")

    async def unhide(self, text):
        for name in names_in(text):
            if f"n{name[1:]}" not in self._night.running:
                self.mistakes.append(f"{name} does not run")
        await self.connect_to(text)

    async def connect_to(self, text):
        for name in names_in(text):
            for fault in self._night.hidden.pop(f"n{name[1:]}", ()):
                fault.stop()

    async def look_for(self, text):
        """Go to these machines, switch them on, and mend their cables."""
        night = self._night
        self._looked_for = names_in(text)
        for name in self._looked_for:
            faults = [*night.isolated.pop(name, ()), *night.hidden.pop(name, ())]
            for pair in [pair for pair in night.cuts if name in pair]:
                faults += night.cuts.pop(pair)
            for fault in faults:
                fault.stop()

    async def start_if_exited(self, options):
        for name in self._looked_for:
            if name not in self._night.running:
                await self._start(name, options)

    async def start_again(self, text, options):
        for name in names_in(text):
            if name in self._night.running:
                self.mistakes.append(f"{name} runs")
                self._night.kill(name)
            await self._start(name, options)

    async def _start(self, name, options):
        changes = {}
        if "with the same options" not in options and "an empty --data-dir" not in options:
            changes["data_dir"] = None
        if seed := re.search(r"--seed (\w+)", options):
            changes["seeds"] = (*self._night.options[name]["seeds"], seed[1])
        if "no --bootstrap-expect" in options:
            changes["bootstrap_expect"] = None
        if expected := re.search(r"--bootstrap-expect (\d+)", options):
            changes["bootstrap_expect"] = int(expected[1])
        if "empty --data-dir" in options:
            self._night.cluster.set_disk(name)
        await self._night.start(name, **changes)

    async def stop(self, text):
        for name in names_in(text):
            await self._night.cluster.stop(name)

    async def stop_and_start(self, text, options):
        await self.stop(text)
        for name in names_in(text):
            await self._start(f"n{name[1:]}", options)

    async def rejoin(self, name):
        seeds = tuple(each for each in self._night.names if each != name)
        await self.stop(name)
        await self._night.start(name, seeds=seeds, join=True, bootstrap_expect=None)

    async def find_other_nodes(self):
        await self.look_for(" ".join(self._night.names))
        await self.start_if_exited("with the same options")

    async def bootstrap(self, options, count):
        if int(count) == len(self._night.names):
            await self.stop_and_start(" ".join(self._night.cluster.lives), options)

    async def correct_options(self):
        if not self._night.misconfigured:
            self.mistakes.append("no node has a wrong option")
        for name in sorted(self._night.misconfigured):
            self._night.kill(name)
            await self._night.start(name)

    async def free_disks(self, _text):
        while self._night.full_disks:
            self._night.full_disks.popitem()[1]()
        await trio.sleep(NOTICED_S)

    async def add_disks(self):
        """Drain and restart each node that has no disk, one at a time."""
        night = self._night
        diskless = [name for name in night.names if "data_dir" not in night.options[name]]
        if not diskless:
            self.mistakes.append("every node has a disk")
        for name in diskless:
            await night.cluster.ask(name, "drain")
            await night.cluster.stop(name)  # a simulated node has no process that exits
            await night.start(name, data_dir="disk")
            await trio.sleep(NOTICED_S)

    async def end_crashes(self, _text):
        """The crashes of a bad night have no cause that lasts."""

    async def replace(self, _text, _command):
        """No node of a bad night is lost for good."""

    async def import_later(self, command):
        self._imports.append(command)

    async def run(self, command):
        self._night.note(f"$ {command}")
        ran = await self._command(shlex.split(command)[1:])
        assert ran.code == 0, f"{command} is refused: {ran.err}{ran.out}"
