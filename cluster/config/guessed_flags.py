"""Flags that users of Redis, etcd, Cassandra, Consul and memcached try, with the right ones.

A node accepts none of them. The advice repeats no value, since that may be a password.
"""

from collections.abc import Sequence
from typing import Final

from cluster.parsing.option_table import Option
from cluster.parsing.values import truth

_GUESSES: Final = {
    "node-id": "id name node node-name nodename member-id server-id n",
    "cluster-name": "cluster cluster-id initial-cluster-token",
    "bind": (
        "port p host hostname address addr ip listen l listen-address listen-addr listen-port "
        "bind-addr bind-address listen-peer-urls listen-client-urls rpc-address cluster-port"
    ),
    "advertise": (
        "advertise-addr advertise-address advertise-client-urls initial-advertise-peer-urls "
        "broadcast-address cluster-announce-ip announce"
    ),
    "seed": (
        "seeds peer peers members retry-join join-addr initial-cluster replicaof slaveof master "
        "leader connect contact-points endpoints target"
    ),
    "bootstrap-expect": "bootstrap expect nodes cluster-size initial-cluster-state",
    "http": "http-port http-addr admin-port metrics-port listen-metrics-urls console ui",
    "resp": "redis redis-port resp-port",
    "memory-max": "maxmemory max-memory memory memory-limit mem m quota-backend-bytes",
    "eviction": "maxmemory-policy eviction-policy disable-evictions",
    "data-dir": "dir data datadir data-file-directories appendonly save dbfilename persist",
    "fsync-interval": "appendfsync fsync commitlog-sync",
    "replication-factor": "replicas replication copies rf cluster-replicas",
    "virtual-nodes": "vnodes num-tokens partitions shards slots",
    "zone": "rack dc datacenter region",
    "auth-file": "requirepass masterauth password aclfile auth auth-token token",
    "tls-cert": "tls ssl cert cert-file tls-cert-file peer-cert-file tls-port encrypt",
    "tls-key": "key key-file tls-key-file peer-key-file",
    "tls-ca": "ca cacert ca-file trusted-ca-file tls-ca-cert-file",
    "log-level": "loglevel verbose debug quiet v vv",
    "value-max": "max-item-size proto-max-bulk-len max-request-bytes",
}
"""The names of options, with the names that they have elsewhere."""

_OTHER_GUESSES: Final = {
    "use --config FILE": "c conf config-file config-dir",
    "a node runs in the foreground: let systemd or Docker run it": "d daemon daemonize pidfile",
    "a node logs to standard error: redirect that with 2>FILE": "log logfile log-file log-outputs",
    "leave it out: every node is part of a cluster": "cluster-enabled server",
    "leave it out: snapshots need no history": "journal-history",
    "a node uses one core: start one node for each": "t threads io-threads workers",
    "hypercache dev runs a cluster for development": "dev",
}
"""Advice for flags that no option of the table stands for."""

_TO_HOLD_KEYS: Final = "with --join, or with --bootstrap-expect N on the first N nodes"
_SEED_TO_JOIN: Final = "--join: takes no address; write --seed HOST:PORT --join"


def mistakes_in(words: Sequence[str], options: Sequence[Option]) -> list[str]:
    """Return the advice for each guessed flag in a command line."""
    found: list[str] = []
    if words and words[0].endswith((".toml", ".conf")) and not words[0].startswith("-"):
        found.append("a configuration file needs a flag: use --config FILE")
    for at, word in enumerate(words):
        if not word.startswith("-"):
            continue
        flag, equals, value = word.partition("=")
        if flag.lstrip("-") == "join":
            following = value if equals else "".join(words[at + 1 : at + 2])
            if _may_be_address(following):
                found.append(_SEED_TO_JOIN)
        elif advice := _advice(flag, options):
            found.append(f"there is no option {flag}; {advice}")
    return list(dict.fromkeys(found))


def option_meant(name: str, options: Sequence[Option]) -> Option | None:
    """Return the option that other stores know by this name, which may be a flag or a TOML key."""
    guess = _plain(name)
    return next((each for each in options if guess in _GUESSES.get(each.name, "").split()), None)


def _advice(flag: str, options: Sequence[Option]) -> str:
    """Return what to do in place of a flag; empty if it is no known guess."""
    meant = option_meant(flag, options)
    if meant is None:
        others = (text for text, names in _OTHER_GUESSES.items() if _plain(flag) in names.split())
        return next(others, "")
    advice = f"use {meant.flag} {meant.metavar}"
    return f"{advice} {_TO_HOLD_KEYS}" if meant.name == "seed" else advice


def _plain(name: str) -> str:
    return name.lstrip("-").lower().replace("_", "-")


def _may_be_address(word: str) -> bool:
    """Whether the word after a switch is neither another flag, nor a word such as `true`."""
    try:
        truth(word)
    except ValueError:
        return bool(word) and not word.startswith("-")
    return False
