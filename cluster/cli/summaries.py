"""The one-line description of each command.

They are kept apart from the commands, so that `hypercache --help` does not have to import those.
"""

from collections.abc import Mapping
from typing import Final

GROUPS: Final[Mapping[str, Mapping[str, str]]] = {
    "Run nodes": {
        "dev": "run a local cluster of real processes until Ctrl-C",
        "node": "run one node in the foreground",
    },
    "Read and write keys": {
        "get": "print the value of a key",
        "set": "set a key to a string, or to standard input",
        "del": "delete keys",
        "keys": "list the keys of the whole cluster",
        "clear": "delete all keys with a prefix, including locks",
        "mget": "print the values of several keys",
        "mset": "set several keys to strings",
        "incr": "add to the number of a key, 0 if absent; print the result",
        "decr": "subtract from the number of a key, 0 if absent; print the result",
        "add": "set a key if it is absent",
        "replace": "set a key if it exists",
        "ttl": "print the remaining time to live of a key, in seconds",
        "expire": "set the time to live of a key, or remove it (never)",
        "touch": "extend the time to live of a key; prints unchanged if it is long enough",
        "watch": "print the value of a key and then newer ones, until Ctrl-C",
    },
    "See how a cluster is doing": {
        "status": "show the status of every member",
        "doctor": "check a cluster and say what to do",
        "story": "tell what the nodes have decided lately, in order of time",
        "top": "watch requests, latency, load, memory, queues, clients and hot keys",
        "ring": "show how the keys are distributed over the members",
        "clients": "list the connected clients",
        "hot-keys": "list the keys that clients use most, by a sample",
        "large-keys": "list the keys whose records are largest",
        "slow-requests": "list the slowest requests of the last ten minutes, with their causes",
    },
    "Break, trace and measure": {
        "chaos": "test a cluster, and your code, under faults",
        "trace": "read trace files: why a call was slow, or failed",
        "bench": "measure throughput, latency and memory",
    },
    "Change a cluster": {
        "plan": "show what a ring change would move, or begin it (--commit)",
        "cancel": "cancel the current ring change",
        "drain": "shut a member down cleanly once the others can do without it "
        "(--timeout: longest wait)",
        "sync": "compare the replicas of all members now, and repair differences",
        "acknowledge-loss": "clear the doctor's finding and the alert that writes may be lost, on "
        "all members",
        "token": "make a token for a client, and its entry for the nodes",
    },
    "Back up and restore": {
        "export": "write all keys of the cluster into a file",
        "import": "store the keys of a file or a running Redis, in place of their present values",
        "restore": "bring back missing keys from the records that nodes have set aside "
        "(.old files)",
    },
}
"""All commands and programs as the help lists them: the most used ones first."""

SUMMARIES: Final = {name: text for group in GROUPS.values() for name, text in group.items()}
