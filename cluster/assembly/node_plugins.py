"""The plug-ins that the flags of a node name. They are made once, and serve all its boots."""

import attrs

from cluster.config import Config
from cluster.parsing.plugin_classes import plugin_of
from cluster.plugins import SeedSource, StreamTransport


@attrs.frozen
class NodePlugins:
    """The objects of `--transport` and `--seed-source`; None without that flag."""

    transport: StreamTransport | None
    seed_source: SeedSource | None


def plugins_of(config: Config) -> NodePlugins:
    """Make the plug-ins of a node. Raises `ConfigError`."""
    return NodePlugins(
        plugin_of(StreamTransport, "--transport", config.transport),
        plugin_of(SeedSource, "--seed-source", config.seed_source),
    )
