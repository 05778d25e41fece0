"""Options for the name and addresses of a node, and for how it finds its cluster."""

import attrs

from cluster.config.redis_ports import PortKind
from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.parsing.option_table import count, option, size, switch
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
    """The node owns its partitions under this name, also after a restart, and no other node of the
    cluster may have it. 1 to 64 letters, digits and `. _ : -`. With port 0, the default has the
    process id in place of the port."""

    cluster_name: str = option("cluster-name", name, "NAME", "default", "name of the cluster")
    """The handshake refuses nodes with another cluster name, so that a mistyped seed never merges
    two clusters. A client keeps to the name that it has found first."""

    bind: str = option(
        "bind",
        completed(host_port, 7946),
        "HOST:PORT",
        "127.0.0.1:7946",
        "address at which peers and clients connect; port 0 picks a free one",
    )
    """IPv6 is written as `[::1]:7946`. The `listening` line shows the port that was picked."""

    advertise: str = option(
        "advertise",
        completed(host_port, 0),
        "HOST:PORT",
        None,
        "address at which other nodes and clients reach this node",
        unset="the bound address",
        empty="",
    )
    """Required if `--bind` is a wildcard, which names no machine. Port 0 stands for the bound
    port."""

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
    """Host names are looked up again and again, and may stand for several nodes. Seeds are tried
    for ever."""

    bootstrap_expect: int | None = count(
        "bootstrap-expect",
        "1",
        str(MEMBERS_MAX),
        None,
        "create a new cluster once N members know each other",
        unset="without seeds, create one alone; else join theirs",
    )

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
    """It needs the extra `redis`."""

    resp_ordered: str | None = option(
        "resp-ordered",
        either(OFF, completed(host_port, 6379)),
        "HOST:PORT",
        None,
        "serve applications of Redis at this address, where every database is ordered",
        unset="off",
    )
    """Its database n is database 16 + n of `--resp`. It needs the extra `redis`."""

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
        "resp-request-max", "1MiB", "64GiB", "512MiB", "most memory of a Redis command or MULTI"
    )
    """It counts as 256 times `--value-max` if it is less. It also limits the subscriptions and the
    watched keys of a connection, and the commands that wait at the node."""

    resp_redeliver: str = option(
        "resp-redeliver",
        one_of("kombu", "all", "none"),
        "WHICH",
        "kombu",
        "whose pops are undone if this node dies before their clients go on",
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
    """On connections that it has accepted, a node answers in the encoding of the other side."""

    compression: str = option(
        "compression",
        one_of("none", "zstd"),
        "NAME",
        "none",
        "compression of frames, if the other side supports it: none or zstd",
    )
    """Frames of 1 KiB and more are compressed if that makes them smaller. It costs CPU time, and
    saves network time."""

    @property
    def resp_addresses(self) -> dict[PortKind, str]:
        """The addresses of the ports for clients of Redis that are to be opened."""
        given = {PortKind.ALL: self.resp, PortKind.ORDERED: self.resp_ordered}
        return {kind: address for kind, address in given.items() if address is not None}

    @property
    def founders(self) -> int:
        """Number of members that bootstrap the cluster together; 0 if this node only joins one."""
        if self.bootstrap_expect is not None:
            return self.bootstrap_expect
        return 0 if self.seeds else 1
