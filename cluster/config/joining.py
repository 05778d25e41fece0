"""Options for the name and addresses of a node, and for how it finds its cluster."""

import attrs

from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.parsing.option_table import count, option, switch
from cluster.parsing.values import OFF, completed, either, host_fixed_port, host_port, name, one_of


@attrs.frozen(kw_only=True, slots=False)
class JoiningOptions:
    """The name of the node, its addresses, and its way into a cluster."""

    node_id: str = option(
        "node-id",
        name,
        "NAME",
        None,
        "stable name of this node",
        unset="host name and port of --bind",
        empty="",
    )
    """Stable name of the node: it owns its partitions under this name, in this boot and the next
    ones. Letters, digits and `. _ : -`, 1 to 64. Two nodes of one cluster must never share it.
    Default: `<host name>-<port of bind>`; with port 0, the process id replaces the port, since
    nothing about such a node is stable."""

    cluster_name: str = option("cluster-name", name, "NAME", "default", "name of the cluster")
    """The handshake refuses nodes and clients with another cluster name, so that a mistyped seed
    never merges two clusters."""

    bind: str = option(
        "bind",
        completed(host_port, 7946),
        "HOST:PORT",
        "127.0.0.1:7946",
        "address at which peers and clients connect; port 0 picks a free one",
    )
    """Address of the websocket port. IPv6 is written as `[::1]:7946`. Port 0 takes a free port,
    which the `listening` line shows."""

    advertise: str = option(
        "advertise",
        completed(host_port, 0),
        "HOST:PORT",
        None,
        "address at which other nodes and clients reach this node",
        unset="the bound address",
        empty="",
    )
    """Address that peers and clients are told. Required if `bind` is a wildcard, which names no
    machine. Port 0 stands for the bound port. If the attribute is empty, it is the bound
    address."""

    seeds: tuple[str, ...] = option(
        "seed",
        completed(host_fixed_port, 7946),
        "HOST:PORT",
        None,
        "another node of the cluster; repeatable",
        unset="none",
        repeatable=True,
        empty=(),
    )
    """Where to look for the cluster. Host names are looked up again and again, and may stand for
    several nodes. Seeds are tried for ever."""

    bootstrap_expect: int | None = count(
        "bootstrap-expect",
        "1",
        str(MEMBERS_MAX),
        None,
        "create a new cluster once N members know each other",
        unset="without seeds, create one alone; else join theirs",
    )
    """Number of members that bootstrap the cluster together. If unset, a node with seeds only
    joins, and a node without seeds becomes a cluster of one."""

    join: bool = switch(
        "join", "ask the cluster for a share of the keys as soon as it is reachable"
    )
    """Without it, a node that finds a cluster owns no partitions until a user adds it to the
    ring."""

    http: str | None = option(
        "http",
        either(OFF, completed(host_port, 8946)),
        "HOST:PORT",
        "127.0.0.1:8946",
        "management port, or off",
    )

    resp: str | None = option(
        "resp",
        either(OFF, completed(host_port, 6379)),
        "HOST:PORT",
        None,
        "also serve clients of Redis, at this address",
        unset="off",
    )
    """Address at which the node understands the protocol of Redis. It needs the extra `redis`."""

    resp_master: str = option(
        "resp-master",
        name,
        "NAME",
        "mymaster",
        "name of the master for clients of Redis that use this node as a sentinel",
    )

    resp_redeliver: str = option(
        "resp-redeliver",
        one_of("kombu", "all", "none"),
        "WHICH",
        "kombu",
        "whose BLPOP and BRPOP are undone if this node dies before their clients go on",
    )
    """Such an element may be delivered twice, but is never lost. `kombu` means the queues of kombu
    and Celery, which expect that."""

    codec: str = option(
        "codec",
        one_of("msgpack", "json"),
        "NAME",
        "msgpack",
        "encoding of frames to peers: msgpack or json",
    )
    """Encoding of frames on the connections that this node dials. On accepted ones, it answers in
    the encoding of the other side."""

    compression: str = option(
        "compression",
        one_of("none", "zstd"),
        "NAME",
        "none",
        "compression of frames, if the other side supports it: none or zstd",
    )
    """Compresses frames of 1 KiB and more if that makes them smaller. It costs processor time, and
    saves network time."""

    @property
    def founders(self) -> int:
        """Number of members that bootstrap the cluster together; 0 if this node only joins one."""
        if self.bootstrap_expect is not None:
            return self.bootstrap_expect
        return 0 if self.seeds else 1
