"""Options for clients of Redis. Their two ports differ only in how they number the databases."""

from enum import StrEnum
from typing import ClassVar

import attrs

from cluster.core.reserved_keys import DATABASES, EVENT_LETTERS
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


def _event_letters(text: str) -> str:
    if not set(text).issubset(EVENT_LETTERS):
        raise ValueError(f"use only the letters {EVENT_LETTERS}, as in KEA")
    return text


@attrs.frozen(kw_only=True, slots=False)
class RedisOptions:
    """The ports for clients of Redis, and how these clients are served."""

    TITLE: ClassVar[str] = "Clients of Redis"

    resp: str | None = option(
        "resp",
        either(OFF, completed(host_port, 6379)),
        "HOST:PORT",
        None,
        "address of the cache port, for Redis clients that only need a large cache",
        unset="off",
    )
    """It needs the extra `redis`."""

    resp_ordered: str | None = option(
        "resp-ordered",
        either(OFF, completed(host_port, 6379)),
        "HOST:PORT",
        None,
        "address of the ordered port, which Redis applications use",
        unset="off",
    )
    """Each of its 16 databases behaves as one Redis does, with transactions, scripts and blocking
    pops on any keys. Metrics, identities, backups and the cache port number these databases 16 to
    31. It needs the extra `redis`."""

    resp_master: str = option(
        "resp-master",
        name,
        "NAME",
        "mymaster",
        "name of the master for clients of Redis that use this node as a sentinel",
    )

    resp_spread: bool = switch("resp-spread", "as a sentinel, spread clients over all nodes")
    """Give it to all nodes, and only if every client can reach the Redis ports of each."""

    resp_request_max_bytes: int = size(
        "resp-request-max",
        "1MiB",
        "64GiB",
        "512MiB",
        "most memory for one Redis command or transaction",
    )
    """The limit is never below 256 times `--value-max`. It also limits the subscriptions and the
    watched keys of a connection, and the commands that wait at the node."""

    resp_redeliver: str = option(
        "resp-redeliver",
        one_of("kombu", "all", "none"),
        "WHICH",
        "kombu",
        "which popped jobs to put back if the node of their worker dies: kombu, all or none",
    )
    """A job is put back if the node died before the worker went on with it. It may then be
    delivered twice, but is not lost with the node. `kombu` means only the queues of kombu and
    Celery, which expect that."""

    notify_keyspace_events: str | None = option(
        "notify-keyspace-events",
        either(OFF, _event_letters),
        "LETTERS",
        None,
        "keyspace events of ordered databases, in the letters of Redis, such as KEA",
        unset="off",
    )
    """Give all nodes the same letters. If a client sends `CONFIG SET notify-keyspace-events`, the
    cluster stores that setting, and uses it instead."""

    @property
    def resp_addresses(self) -> dict[PortKind, str]:
        """The addresses of the ports for clients of Redis that are to be opened."""
        given = {PortKind.ALL: self.resp, PortKind.ORDERED: self.resp_ordered}
        return {kind: address for kind, address in given.items() if address is not None}
