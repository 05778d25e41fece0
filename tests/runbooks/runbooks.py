"""The procedures of docs/operating, as an operator carries them out."""

import json

import trio

from chaos.simulated.watch import void_members
from tests.cli.backups.test_restore import copy_disk
from tests.runbooks.deployment import MEMBERS, SPARE


class Refusal(Exception):
    """A command has not done its job; the argument is the reason that it gave."""


async def must(deployment, *arguments):
    ran = await deployment.run(*arguments)
    if ran.code:
        raise Refusal(ran.err)
    return ran


async def ring_members(deployment):
    ring = json.loads((await must(deployment, "ring", "--json")).out)
    assert ring["change"] is None
    return {each["id"] for each in ring["nodes"] if each["copies"]}


async def start_spare(deployment):
    if SPARE not in deployment.cluster.lives:
        await deployment.start(SPARE)
        await deployment.wait_until_ready(SPARE)
        await trio.sleep(5)


async def drain(deployment):
    """Restart all nodes in turn."""
    for name in MEMBERS:
        await must(deployment, "drain", name, "--timeout", "2m")
        assert name not in deployment.cluster.lives
        await trio.sleep(1)
        await deployment.start(name, bootstrap_expect=len(MEMBERS))
    await deployment.wait_until_ready(*MEMBERS)


async def join(deployment):
    await start_spare(deployment)
    await must(deployment, "plan", "join", SPARE, "--commit")
    assert await ring_members(deployment) == {*MEMBERS, SPARE}
    assert (await deployment.cluster.ask(SPARE, "status"))["keys"] > 0


async def leave(deployment):
    if "n4" in await ring_members(deployment):  # unless an earlier attempt got this far
        await must(deployment, "plan", "leave", "n4", "--commit")
    await must(deployment, "drain", "n4")
    assert await ring_members(deployment) == {"n1", "n2", "n3"}


async def replace(deployment):
    """Replace a lost machine under a new ID."""
    if "n3" in deployment.cluster.lives:
        await deployment.destroy("n3")
    await start_spare(deployment)
    await must(deployment, "plan", "replace", "n3", "--with", SPARE, "--commit")
    assert await ring_members(deployment) == {"n1", "n2", "n4", SPARE}


async def replace_in_place(deployment):
    """Replace a lost machine under the same ID."""
    for fault in await deployment.destroy("n3"):
        fault.stop()
    await deployment.start("n3", bootstrap_expect=len(MEMBERS))
    await deployment.wait_until_ready("n3")
    assert await ring_members(deployment) == {*MEMBERS}


async def backup(deployment):
    """Export the data; return the command that loads it into a new cluster."""
    ran = await must(deployment, "export", deployment.folder / "backup.hc")
    if not void_members(deployment.cluster):
        assert not ran.err, "cron would report this every night"
    return "import", deployment.folder / "backup.hc"


async def restore(deployment):
    """Take disk snapshots a second apart; return the command that restores them."""
    await trio.sleep(deployment.options["fsync_interval_s"] + 1)
    for name in MEMBERS:
        await copy_disk(deployment.cluster.copy_of_disk(name), deployment.folder / name)
        await trio.sleep(1)
    return "restore", "--snapshots", *(deployment.folder / name for name in MEMBERS)


async def doctor(deployment):
    condition = deployment.condition
    await trio.sleep(30)
    ran = await deployment.run("doctor", "--json")
    findings = {each["check"]: each for each in json.loads(ran.out)["findings"] if each["advice"]}
    if silent := findings.get("members answer"):
        raise Refusal(silent["advice"])
    assert findings.keys() - {*condition.possible_findings} == {*condition.findings}, findings
    assert ran.code == any(not each["ok"] for each in findings.values())


RUNBOOKS = {
    each.__name__: each
    for each in (drain, join, leave, replace, replace_in_place, backup, restore, doctor)
}
