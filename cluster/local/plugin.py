"""The name of the plugin in release 0.2.0, for `-p` and `pytest_plugins`; see `fixtures`."""

from importlib.util import find_spec

if find_spec("cluster.local.fixtures"):
    from cluster.local.fixtures import *  # noqa: F403 - whatever pytest looks for
else:  # the wheel has that file only under this name
    from pytest_hypercache_cluster import *  # noqa: F403 - as above
