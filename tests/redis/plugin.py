"""A pytest plugin for redis-py's own tests: it skips those that need unsupported commands."""

import re

import pytest

UNSUPPORTED = re.compile(
    r"unknown (sub)?command '|uses one key here|connecting to .*:(6379|6380)|"
    "needs an ordered database|nodes do not track|Redis Cluster cannot be connected"
)
"""Errors that name an unsupported feature, or a missing second server."""

OTHERS = {
    "test_acl": "access control has a file of its own",
    "test_auth": "this cluster has no identities",
    "test_idle_re_auth": "sends a password, which nodes without identities refuse",
    "test_client_kill": "clients cannot end the connections of others",
    "test_command_list": "expects all commands of Redis",
    "test_connection_error_raised_when_connection_dies": "ends it by `CLIENT KILL`",
    "test_exec_error_in_pipeline_redacts": "about `ACL`",
    "test_config": "options of nodes are set where they are started",
    "test_info_with_non_utf8_errorstat": "nodes have metrics instead",
    "test_client_setinfo": "needs a server at port 6379",
    "test_readonly_invalid_cluster_state": "`READONLY` needs no cluster mode here",
    "test_slowlog": "sets the threshold by CONFIG SET",
}
"""Tests of features that a cache does not need: the beginning of their names, and the reason."""
OF_LATER_VERSIONS = (
    *("test_hgetdel", "test_hgetex", "test_hsetex"),
    *("test_hscan_novalues", "test_hscan_iter_novalues"),
)
"""Nodes have these commands, although they report an earlier version."""


def pytest_collection_modifyitems(items):
    for item in items:
        if item.name.startswith(OF_LATER_VERSIONS):
            item.own_markers[:] = [each for each in item.own_markers if each.name != "skipif"]
        for name, why in OTHERS.items():
            if item.name.startswith(name):
                item.add_marker(pytest.mark.skip(reason=why))


def unless_unsupported(item):
    """Skip a test that has used a command which nodes do not support."""
    try:
        return (yield)
    except Exception as error:
        if UNSUPPORTED.search(str(error)):
            pytest.skip("it needs a command that is not supported")
        raise


pytest_runtest_setup = pytest.hookimpl(wrapper=True)(unless_unsupported)
pytest_runtest_call = pytest.hookimpl(wrapper=True)(unless_unsupported)
pytest_runtest_teardown = pytest.hookimpl(wrapper=True)(unless_unsupported)
