"""Options for the name and addresses of a node, and for how it finds its cluster."""

from typing import ClassVar

import attrs

from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.core.ring_keeper.founding import FoundingOptions
from cluster.parsing.option_table import count, option, switch
from cluster.parsing.plugin_classes import class_with_options
from cluster.parsing.values import OFF, completed, either, host_fixed_port, host_port, name, port_of


@attrs.frozen(kw_only=True, slots=False)
class JoiningOptions:
    """The name of the node, its addresses, and its way into a cluster."""

    TITLE: ClassVar[str] = "Name, addresses and joining"

    node_id: str = option(
        "node-id",
        name,
        "NAME",
        None,
        "stable name of this node",
        unset="host name and port of --bind",
        empty="",
    )
    """The ring knows the node by this name, so keep it when the node restarts. No other node of the
    cluster may have it. It has 1 to 64 letters, digits and `. _ : -`. With port 0, the default has
    the process id in place of the port."""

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
    """IPv6 is written as `'[::1]:7946'`, with the quotes for the shell. The `listening` line
    shows the port that was picked."""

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

    seed_source: str | None = option(
        "seed-source",
        class_with_options,
        "MODULE:CLASS",
        None,
        "your own class that is asked for seeds again and again",
        unset="none",
        is_secret=True,
    )
    """Its options follow, as in `my_module:MyClass,name=value`. See docs/plugins.md."""

    bootstrap_expect: int | None = count(
        "bootstrap-expect",
        "1",
        str(MEMBERS_MAX),
        None,
        "wait until N nodes have met, and create a new cluster with them",
        unset="look for a running cluster at --seed; without a seed, create a cluster of one node",
    )
    """Give all the first nodes the same N, which has to be their exact number. A node that finds a
    running cluster does not create another one."""

    join: bool = switch("join", "take a share of the keys in the running cluster of --seed")
    """Without it, a node that finds a cluster holds no keys until a user adds it to the ring, and
    logs a warning."""

    http: str | None = option(
        "http",
        either(OFF, completed(host_port, 8946)),
        "HOST:PORT",
        "127.0.0.1:8946",
        "address for the console, metrics and HTTP clients, or off",
    )

    transport: str | None = option(
        "transport",
        class_with_options,
        "MODULE:CLASS",
        None,
        "your own class that carries the bytes of peers and clients",
        unset="TCP",
        is_secret=True,
    )
    """It is written like `--seed-source`. The ports for HTTP and Redis stay on TCP. See
    docs/plugins.md."""

    also_tcp: bool = switch("also-tcp", "with --transport, also accept TCP connections at --bind")
    """The blocking and asyncio clients, Django and Flask need this, since they only use TCP. The
    node still dials other nodes through the transport."""

    @property
    def has_seeds(self) -> bool:
        """Whether this node looks for other nodes."""
        return bool(self.seeds or self.seed_source)

    @property
    def founding(self) -> FoundingOptions:
        """The options that decide whether this node founds a cluster."""
        return FoundingOptions(
            bootstrap_expect=self.bootstrap_expect,
            has_seeds=self.has_seeds,
            has_fixed_port=bool(port_of(self.advertise or self.bind)),
        )
