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
        "clear": "delete all keys with a prefix, except held locks",
        "mget": "print the values of several keys",
        "mset": "set several keys to strings",
        "incr": "increment a counter (0 if absent) and print the result",
        "decr": "decrement a counter (0 if absent) and print the result",
        "add": "set a key if it is absent",
        "replace": "set a key if it exists",
        "ttl": "print the remaining time to live of a key, in seconds",
        "expire": "set the time to live of a key, or remove it (never)",
        "touch": "extend the time to live of a key; prints unchanged if it is long enough",
        "watch": "print a key's value whenever it changes, until Ctrl-C",
    },
    "Inspect a cluster": {
        "status": "show the status of every member",
        "doctor": "diagnose problems and suggest fixes",
        "story": "print a timeline of recent cluster events",
        "actors": "show the actors of each member and their mailboxes, or the state of one actor",
        "top": "watch requests, latency, load, memory, queues, clients and hot keys",
        "ring": "show how the keys are distributed over the members",
        "replicas": "show the version of a key at each of its replicas",
        "clients": "list the connected clients",
        "hot-keys": "list the most frequently used keys, based on sampling",
        "large-keys": "list the largest keys",
        "slow-requests": "list the slowest requests of the last ten minutes, with their causes",
    },
    "Test, trace and measure": {
        "fault": "add, list and clear temporary faults in nodes that run with --chaos",
        "chaos": "test a cluster or your code under faults",
        "trace": "read trace files to explain slow or failed calls",
        "bench": "measure throughput, latency and memory",
    },
    "Change a cluster": {
        "plan": "preview a ring change, or start it with --commit",
        "cancel": "cancel the current ring change",
        "drain": "shut a member down once it is safe, waiting up to --timeout",
        "sync": "compare the replicas of all members now, and repair differences",
        "acknowledge-loss": "clear the possible data loss finding and alert on all members",
        "token": "create a client token and its identity file entry",
    },
    "Back up and restore": {
        "export": "export all keys to a file",
        "import": "import keys from a file or a running Redis",
        "restore": "restore keys from quarantined records (.old files) or disk snapshots",
    },
}
"""All commands and programs as the help lists them: the most used ones first."""

SUMMARIES: Final = {name: text for group in GROUPS.values() for name, text in group.items()}
