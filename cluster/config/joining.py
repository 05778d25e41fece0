"""Options for the name and addresses of a node, and for how it finds its cluster."""

from typing import ClassVar

import attrs

from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.parsing.option_table import count, option, switch
from cluster.parsing.plugin_classes import class_with_options
from cluster.parsing.values import OFF, completed, either, host_fixed_port, host_port, name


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
    """It must be unique, stay the same across restarts, and consist of 1 to 64 letters, digits and
    `. _ : -`. With port 0, the default uses the process id instead of the port."""

    cluster_name: str = option("cluster-name", name, "NAME", "default", "name of the cluster")
    """Nodes with a different name are rejected, so a mistyped seed cannot merge two clusters.
    Clients stay with the first name they see."""

    bind: str = option(
        "bind",
        completed(host_port, 7946),
        "HOST:PORT",
        "127.0.0.1:7946",
        "listen address for peers and clients; port 0 picks a free port",
    )
    """Quote IPv6 addresses for the shell: `'[::1]:7946'`. The `listening` line shows the port."""

    advertise: str = option(
        "advertise",
        completed(host_port, 0),
        "HOST:PORT",
        None,
        "address at which other nodes and clients reach this node",
        unset="the bound address",
        empty="",
    )
    """Required if `--bind` is a wildcard address. Port 0 means the bound port."""

    seeds: tuple[str, ...] = option(
        "seed",
        completed(host_fixed_port, 7946),
        "HOST:PORT",
        None,
        "address of another node in the cluster; repeatable",
        unset="none",
        repeatable=True,
        empty=(),
    )
    """Host names are resolved periodically and can have several addresses. Seeds are retried
    indefinitely."""

    seed_source: str | None = option(
        "seed-source",
        class_with_options,
        "MODULE:CLASS",
        None,
        "custom class that is polled for seeds",
        unset="none",
        is_secret=True,
    )
    """Append its options, as in `my_module:MyClass,name=value`. See docs/plugins.md."""

    bootstrap_expect: int | None = count(
        "bootstrap-expect",
        "1",
        str(MEMBERS_MAX),
        None,
        "create a new cluster once N nodes have connected",
        unset="look for a running cluster at --seed; without a seed, create a cluster of one node",
    )
    """Set N to the exact number of initial nodes, on each of them. A node that finds a running
    cluster does not create another."""

    join: bool = switch(
        "join", "join the ring of the running cluster at --seed and take a share of its keys"
    )
    """Without it, the node logs a warning and holds no keys until you add it to the ring."""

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
        "custom transport class for peer and client connections",
        unset="TCP",
        is_secret=True,
    )
    """It uses the `--seed-source` syntax. HTTP and Redis always use TCP. See docs/plugins.md."""

    also_tcp: bool = switch("also-tcp", "with --transport, also accept TCP connections at --bind")
    """The blocking and asyncio clients, Django and Flask need this, since they only use TCP. The
    node still dials other nodes through the transport."""

    @property
    def has_seeds(self) -> bool:
        """Whether this node looks for other nodes."""
        return bool(self.seeds or self.seed_source)
