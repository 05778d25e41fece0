"""An operator for the table of illnesses, who reads the doctor and does what its words say.

An illness ends only by its own remedy, applied to the sick node. Any remedy for a healthy node is a
mistake, and so is a headline that blames one, or a restart or more nodes that are not needed.
"""

import json
import re
import shlex

from chaos._selftest.failure_matrix.play import WHOLE_S
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.management.diagnosis.kit.clauses import follow, names_in

ROUND_S = 20
ROUNDS_MAX = int(WHOLE_S / ROUND_S)
OF_THE_SETUP = "nobody else gets in"
"""The check that fails in the table's clusters with a node secret, which admit any client."""
OF_LINKS = "every member reaches every other"

REMEDIES = {
    "start": ("dead", "dead_without_disk"),
    "look at the machine": ("frozen",),
    "end the crashes": ("crash_loop_",),
    "restart": ("stuck_replicator",),
    "mend the link": ("broken_link", "one_way_link", "no_peers"),
    "admit clients": ("no_clients",),
    "end delays": ("loss_", "stalling"),
    "free the disk": ("full_disk", "returns_with_full_disk"),
    "relieve the disk": ("slow_disk", "hanging_disk"),
    "raise the memory limit": ("low_memory",),
    "set the clock": ("clock_",),
    "correct the secret": ("secret_",),
}
"""How the names of the illnesses begin that each remedy ends."""


class Ward:
    """Obeys until the illness has ended, and the doctor finds nothing wrong.

    Attributes:
        mistakes: what the doctor should not have said.
        diary: what it has said, for the message of a failed test.
    """

    def __init__(self, case, *, is_lost_for_good=False):
        self._case = case
        self._shell = SimulatedShell(case.world.cluster)
        self._is_lost_for_good = is_lost_for_good
        self._is_ill = True
        self.mistakes = []
        self.diary = []

    async def obey_until_well(self):
        """Follow the first advice; if nothing is wrong, that of the first warning."""
        for _ in range(ROUNDS_MAX):
            findings = await self.findings()
            is_well = not self._is_ill and all(each["ok"] for each in findings)
            if is_well or self.mistakes:
                return
            if findings:
                await follow(findings[0]["advice"], self)
            await self._case.world.sleep(ROUND_S)
        self.mistakes.append(f"the cluster is not well after {ROUNDS_MAX} rounds of advice")

    async def findings(self):
        """Return the problems that the doctor reports, and note its mistakes."""
        ran = await self._command(["doctor", "--json"])
        findings = [
            each
            for each in json.loads(ran.out)["findings"]
            if each["advice"] and each["check"] != OF_THE_SETUP
        ]
        self.diary.append(f"at {self._case.world.now_s():.0f} s")
        for each in findings:
            self.diary.append(f"  {each['headline']} | {each['seen']} | {each['advice']}")
            self._check(each)
        return findings

    def _check(self, finding):
        case, advice = self._case, finding["advice"]
        blamed = names_in(finding["headline"])
        if finding["check"] == "every node owns keys" and self._is_lost_for_good:
            return  # it is about the new node
        is_victim = finding["check"] == OF_LINKS and case.sick in blamed
        if set(blamed) - {case.sick} and not is_victim:
            self.mistakes.append(f"a healthy node is blamed: {finding['headline']}")
        is_restart_needed = self._is_ill and case.illness.name == "low_memory"
        for node in re.findall(r"hypercache drain (\w+)", advice):
            if node != case.sick or not is_restart_needed:
                self.mistakes.append(f"a restart is not needed: {advice}")
        if "add nodes" in advice:
            self.mistakes.append(f"more nodes do not help: {advice}")

    async def _command(self, words):
        members = [each for each in self._case.world.nodes if each not in self._case.retired]
        return await self._shell.run(*words, *(f"--target={each}:7946" for each in members))

    async def _apply(self, remedy, text):
        case = self._case
        if names_in(text) != [case.sick]:
            self.mistakes.append(f"{remedy}: the sick node is {case.sick}, not {text}")
        elif case.illness.name.startswith(REMEDIES[remedy]) and not self._is_lost_for_good:
            self._is_ill = False
            await case.cure()

    # ------------------------------------------------------------------ what the words say

    async def start_again(self, text, _options):
        await self._apply("start", text)

    async def look_for(self, text):
        await self._apply("look at the machine", text)

    async def start_if_exited(self, _options):
        """A node that the table lets fall silent has not exited."""

    async def mend_network(self, text):
        """Either end of a link may be the cause."""
        case = self._case
        await self._apply("mend the link", case.sick if case.sick in names_in(text) else text)

    async def mend_links(self, others, one):
        await self.mend_network(f"between {one} and {others}")

    async def unhide(self, text):
        await self._apply("admit clients", text)

    async def admit_clients(self, text):
        await self._apply("admit clients", text)

    async def end_crashes(self, text):
        await self._apply("end the crashes", text)

    async def end_stall(self, text):
        await self._case.crash(text)
        await self._apply("restart", text)

    async def end_delays(self, text):
        await self._apply("end delays", text)

    async def free_disks(self, text):
        await self._apply("free the disk", text)

    async def relieve_disks(self, text):
        await self._apply("relieve the disk", text)

    async def raise_memory(self, text):
        await self._apply("raise the memory limit", text)

    async def restart(self, text):
        """The cure has restarted the node with its new options."""
        assert text == self._case.sick

    async def lighten(self, command):
        """The lower limit is not intended, but the command for that case has to be accepted."""
        await self._case.world.sleep(ROUND_S)
        await self.run(command.removesuffix(" --commit"))

    async def set_clocks(self, text):
        await self._apply("set the clock", text)

    async def correct_secret(self, text):
        await self._apply("correct the secret", text)

    async def replace(self, text, command):
        if self._is_lost_for_good and text == self._case.sick:
            await self.run(command)
            self._case.retired.add(text)
            self._is_ill = False

    async def run(self, command):
        self.diary.append(f"$ {command}")
        ran = await self._command(shlex.split(command)[1:])
        assert ran.code == 0, f"{command} is refused: {ran.err}{ran.out}"
