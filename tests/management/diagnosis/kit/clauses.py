"""The meaning of each clause of an advice, for the operators that obey it."""

import re

_NAME = re.compile(r"\b[nx]\d\b")

CLAUSES = {
    r"fix the network (between .*): check .*firewalls.*": "mend_network",
    r"do not restart (.*): check the network from here.*": "unhide",
    r"do not restart (.*): check the network from ([nx]\d) .*": "mend_links",
    r"do not stop .*, which may hold the last replicas of writes": None,
    r"(?:if none answers, )?check on (.*): if the process is running.*": "look_for",
    r"if it has exited, start it (.*)": "start_if_exited",
    r"(?:if none answers, )?start (.*) again, (with the same .*)": "start_again",
    r"stop (\w+), which has taken the address of \w+": "stop",
    r"check --target.*": None,
    r"if there is no such node, correct --\w+.*": None,
    r"if (\w+) is permanently lost, run this instead: (.*)": "replace",
    r"clusters never merge.*": None,
    r"work on a machine that can connect to (.*)": "connect_to",
    r"save its keys using (.*)": "run",
    r"only then stop (.*), and start \w+ (with .*)": "stop_and_start",
    r"later, when all nodes are ready, run (hypercache import .*)": "import_later",
    r"a key that exists in both clusters .*": None,
    r"if a process is still running there, do not stop it.*": None,
    r"nodes refuse each other: correct the option.*": "correct_options",
    r"restart only the misconfigured node, .*": None,
    r"if the cluster has more nodes, start them or fix their network": "find_other_nodes",
    r"otherwise, restart all nodes (with --bootstrap-expect (\d+)) .*": "bootstrap",
    r"leave .* running": None,
    r"run (hypercache .*)": "run",
    r"restart (\w+) with --seed and --join, and without --bootstrap-expect 1": "rejoin",
    r"if you do not need the data, start all N nodes with --bootstrap-expect N instead": None,
    r"free space on the disk of (.*?), or .*": "free_disks",
    r"check the disk of (.*?), and replace it if it is broken.*": "free_disks",
    r"(?:find out what is blocking|look for other users of) the disk of (.*?), or .*": (
        "relieve_disks"
    ),
    r"fix the crashes of (.*): check the end of the log.*": "end_crashes",
    r"check (\w+): save its log and .* actors, then restart that node \(.*": "end_stall",
    r"nodes refuse each other: give (.*) the secret of .*": "correct_secret",
    r"if this persists, give .* in the secret_file .*": None,
    r"look for packet loss, .* or a lack of bandwidth (?:at|between) (.*)": "end_delays",
    r"unless .*, check the network from the clients to (.*) \(.*": "admit_clients",
    r"run a time service .* on (.*)": "set_clocks",
    r"give (.*) the --memory-max of the other nodes": "raise_memory",
    r"to lower it on all nodes, reduce it by at most half per rolling restart": None,
    r"give --data-dir to the nodes that lack it": "add_disks",
    r"stop one node at a time, using hypercache drain NODE": None,
    r"stop only (\w+), using hypercache drain \1": "restart",
    r"if the lower limit is intended, run this instead: (.*)": "lighten",
    r"or, to finish shrinking the cluster, run .*": None,
    r"do not restart any node.*": None,
    r"if they are meant to use only the other nodes, do nothing": None,
    r"find out why these owners exited.*": None,
    r"the disks have all earlier writes.*": None,
    r"import --skip-existing restores missing keys from a backup.*": None,
    r"the running node then saves everything": None,
    r"meanwhile .*": None,
    r"wait\b.*": None,
}
"""The method of an operator for each clause; None: the clause only informs."""


def names_in(text):
    return list(dict.fromkeys(_NAME.findall(text)))


async def follow(advice, operator):
    """Let an operator do what each clause says. Unknown words fail the test."""
    for clause in advice.split("; "):
        act, arguments = _meaning_of(clause.removeprefix("then "))
        if act is not None:
            await getattr(operator, act)(*arguments)


def _meaning_of(clause):
    for pattern, act in CLAUSES.items():
        if match := re.fullmatch(pattern, clause):
            return act, match.groups()
    raise AssertionError(f"the operator does not know what to do: {clause}")
