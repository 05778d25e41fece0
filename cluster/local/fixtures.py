"""Fixtures for the tests of other projects: each test gets nodes of its own, in threads.

Pytest loads this file in every run of an environment that has the package, and a project may have a
`cluster` of its own. So it is installed as `pytest_hypercache_cluster`, imports nothing of ours
before a fixture is used, and all its fixtures begin with `hypercache`.
"""

import warnings
from collections.abc import Iterator
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest

if TYPE_CHECKING:
    from cluster import local
    from cluster.client.blocking import Cache

PARTITIONS: Final = 256
"""The fewest that a node allows. Each one adds to the time of its start."""

TIMEOUT_S: Final = 30.0
"""For each call of the client: a busy machine must not fail a test."""


def pytest_load_initial_conftests(early_config: "pytest.Config") -> None:
    """Keep pytest from rewriting the assertions in our packages, which takes seconds.

    It marks all packages of a distribution that has a plugin, and has no public way to undo that.
    """
    hook = getattr(early_config.pluginmanager, "rewrite_hook", None)
    getattr(hook, "_must_rewrite", set()).difference_update(("actors", "chaos", "cluster"))


@pytest.fixture
def hypercache_options() -> dict[str, Any]:
    """Arguments of `cluster.local.node` for the nodes of a test; override this to give some."""
    return {}


@pytest.fixture
def hypercache_node(hypercache_options: dict[str, Any]) -> Iterator["local.ThreadNode"]:
    """An empty HyperCache node for this test, which can `stop` and `start` it."""
    with _import_local().node(**_default_options() | hypercache_options) as node:
        yield node


@pytest.fixture
def hypercache(hypercache_node: "local.ThreadNode") -> Iterator["Cache"]:
    """A blocking client of an empty HyperCache store: that of `hypercache_node`."""
    from cluster.client.blocking import connect  # noqa: PLC0415 - see above

    with connect(hypercache_node.address, timeout=TIMEOUT_S) as cache:
        yield cache


@pytest.fixture
def hypercache_address(hypercache_node: "local.ThreadNode") -> str:
    """The address of `hypercache_node`, for `connect` of any client."""
    return hypercache_node.address


@pytest.fixture
def hypercache_redis_url(hypercache_node: "local.ThreadNode") -> str:
    """The URL of `hypercache_node` for clients of Redis; needs the extra `redis`."""
    from cluster.redis.port.parsing import check_parser  # noqa: PLC0415 - see above

    check_parser()
    return hypercache_node.redis_url


@pytest.fixture
def hypercache_ordered_redis_url(hypercache_node: "local.ThreadNode") -> str:
    """The same for applications with queues or scripts: every database is ordered there."""
    from cluster.redis.port.parsing import check_parser  # noqa: PLC0415 - see above

    check_parser("--resp-ordered")
    return hypercache_node.ordered_redis_url


@pytest.fixture
def hypercache_cluster(hypercache_options: dict[str, Any]) -> Iterator["local.ThreadCluster"]:
    """An empty HyperCache cluster of three `nodes`, with `drop`, `delay` and `partition`."""
    with _import_local().nodes(
        3, **_default_options() | {"chaos": True} | hypercache_options
    ) as cluster:
        yield cluster


def _import_local() -> Any:
    """Import `cluster.local`; fail the test if a package of the project hides one of ours."""
    for name, inner in (("cluster", "local/in_thread.py"), ("actors", "testing")):
        origin = getattr(find_spec(name), "origin", None)
        if origin and not (Path(origin).parent / inner).exists():
            pytest.fail(f"{origin} hides HyperCache's package {name!r}: rename it", pytrace=False)
    with warnings.catch_warnings():  # msgpack notices the classes of freezegun
        warnings.filterwarnings("ignore", r"datetime\.\w+ size changed", RuntimeWarning)
        import_module("msgpack")
    return import_module("cluster.local")


def _default_options() -> dict[str, Any]:
    has_parser = find_spec("hiredis") is not None
    return {"virtual_nodes": PARTITIONS, "resp": has_parser, "resp_ordered": has_parser}
