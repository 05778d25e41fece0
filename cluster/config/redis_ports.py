"""Options for clients of Redis. Their two ports differ only in how they number the databases."""

from enum import StrEnum
from typing import ClassVar

import attrs

from cluster.core.reserved_keys import DATABASES, EVENT_LETTERS, database_label
from cluster.parsing.option_table import option, size, switch
from cluster.parsing.values import OFF, completed, either, host_port, name, one_of


class PortKind(StrEnum):
    """A port for clients of Redis, by the name of its option and of its field in the status."""

    ALL = "resp"
    ORDERED = "resp_ordered"

    @property
    def flag(self) -> str:
        """The flag that opens it."""
        return "--" + self.replace("_", "-")

    @property
    def databases(self) -> range:
        """The databases of the cluster that its clients select by 0, 1 and so on."""
        return DATABASES if self is PortKind.ORDERED else range(DATABASES.stop)


def database_number(text: str) -> int:
    """Parse a database as tools name it, such as `ordered 0`, or its number from 0 to 31."""
    for number in range(DATABASES.stop):
        if text in {str(number), database_label(number)}:
            return number
    raise ValueError("give 'ordered 0' to 'ordered 15', or a database of the cache port, 0 to 31")


def _event_letters(text: str) -> str:
    if not set(text).issubset(EVENT_LETTERS):
        raise ValueError(f"use only the letters {EVENT_LETTERS}, as in KEA")
    return text


def _cache_databases(text: str) -> tuple[int, ...]:
    known = {str(number): number for number in range(DATABASES.start)}
    words = known if text == "all" else [word.strip() for word in text.split(",")]
    if not known.keys() >= set(words):
        raise ValueError("give databases from 0 to 15, such as 1,2, or all")
    return tuple(sorted({known[word] for word in words}))


@attrs.frozen(kw_only=True, slots=False)
class RedisOptions:
    """The ports for clients of Redis, and how these clients are served."""

    TITLE: ClassVar[str] = "Redis clients"

    resp: str | None = option(
        "resp",
        either(OFF, completed(host_port, 6379)),
        "HOST:PORT",
        None,
        "address of the cache port, for Redis clients that only need a large cache",
        unset="off",
    )
    """Requires the `redis` extra. Its databases 16 to 31 need `--data-dir` or `--memory-only`."""

    resp_evict: tuple[int, ...] = option(
        "resp-evict",
        either({"none": ()}, _cache_databases),
        "DATABASES",
        "none",
        "databases of the cache port in which every key may be evicted, such as 1,2 or all",
    )
    """This includes their locks and counters, as with `allkeys-lfu` in Redis, but not what other
    clients write to database 0. Set it on all nodes; it also applies to existing keys."""

    resp_ordered: str | None = option(
        "resp-ordered",
        either(OFF, completed(host_port, 6379)),
        "HOST:PORT",
        None,
        "address of the ordered port, which Redis applications use",
        unset="off",
    )
    """Its 16 databases support transactions, scripts and blocking pops on any keys. Metrics,
    identities, backups and the cache port number them 16 to 31. Requires the `redis` extra, and
    `--data-dir` or `--memory-only`."""

    resp_ordered_evict: tuple[int, ...] = option(
        "resp-ordered-evict",
        either({"none": ()}, _cache_databases),
        "DATABASES",
        "none",
        "databases of the ordered port that are caches, such as 1,2",
    )
    """When memory or a disk fills up, their least popular keys are evicted, as with `allkeys-lfu`
    in Redis. This includes their locks and counters, and does not depend on `--eviction`. Set it on
    all nodes: while the owners of a database have different values, nothing is evicted."""

    resp_master: str = option(
        "resp-master",
        name,
        "NAME",
        "mymaster",
        "master name reported to Redis Sentinel clients",
    )

    resp_spread: bool = switch("resp-spread", "distribute Sentinel clients across all nodes")
    """Set it on all nodes, and only if every client can reach every node's Redis ports."""

    resp_request_max_bytes: int = size(
        "resp-request-max",
        "1MiB",
        "64GiB",
        "512MiB",
        "memory limit for one Redis command or transaction",
    )
    """It is never less than 256 times `--value-max`. It also limits each connection's subscriptions
    and watched keys, and the node's buffered commands."""

    resp_redeliver: str = option(
        "resp-redeliver",
        one_of("kombu", "all", "none"),
        "WHICH",
        "kombu",
        "which popped jobs to requeue if their worker's node dies: kombu, all or none",
    )
    """A job is requeued if the node dies before the worker has moved on, so it may be delivered
    twice instead of being lost. `kombu` covers only kombu and Celery queues, which expect this."""

    notify_keyspace_events: str | None = option(
        "notify-keyspace-events",
        either(OFF, _event_letters),
        "LETTERS",
        None,
        "keyspace event flags for ordered databases, as in Redis, such as KEA",
        unset="off",
    )
    """Use the same flags on all nodes. `CONFIG SET notify-keyspace-events` overrides them
    cluster-wide."""

    @property
    def ordered_caches(self) -> tuple[int, ...]:
        """The databases of `--resp-ordered-evict`, by their numbers in the cluster."""
        return tuple([DATABASES[number] for number in self.resp_ordered_evict])

    @property
    def resp_addresses(self) -> dict[PortKind, str]:
        """The addresses of the ports for clients of Redis that are to be opened."""
        given = {PortKind.ALL: self.resp, PortKind.ORDERED: self.resp_ordered}
        return {kind: address for kind, address in given.items() if address is not None}
