"""Clearing a cache takes only the rights to read and write."""

from base64 import b64decode

import pytest

from cluster.client.adapters.clearing import delete_prefixed
from cluster.core.identity.identity import Scope
from cluster.errors import BatchError, Forbidden, Unavailable
from cluster.gateway.access.permissions import permission_of_topic

RING = {"epoch": 1, "nodes": [{"id": f"n{n}", "copies": 513, "primaries": 171} for n in (1, 2, 3)]}


class Cache:
    """A client with some scopes, whose nodes hold a few keys; nodes in `silent` do not answer."""

    def __init__(self, scopes, silent=(), ring=RING):
        self.scopes, self.silent, self.ring = scopes, silent, ring
        self.keys = {b"pages:1", b"pages:2", b"other"}

    def control(self, topic, **arguments):
        if not permission_of_topic(topic).scopes <= self.scopes:
            raise Forbidden(topic)
        if topic == "ring":
            return self.ring
        if arguments["node"] in self.silent:
            raise Unavailable("silent")
        prefix = b64decode(arguments["prefix_b64"])
        return {
            "keys": sorted(each.decode() for each in self.keys if each.startswith(prefix)),
            "cursor": None,
        }

    def delete_many(self, keys):
        self.keys -= set(keys)


def test_read_and_write_scopes_suffice_to_clear_a_prefix():
    cache = Cache({Scope.READ, Scope.WRITE}, silent=["n2"])
    delete_prefixed(cache, "pages:")
    assert cache.keys == {b"other"}


def test_keys_may_be_left_if_a_majority_of_their_owners_is_silent():
    cache = Cache({Scope.READ, Scope.WRITE}, silent=["n1", "n2"])
    with pytest.raises(Unavailable, match="may be left"):
        delete_prefixed(cache, "pages:")
    assert cache.keys == {b"other"}, "the keys that were found are deleted"


def test_a_failed_delete_is_reported_as_keys_that_may_be_left():
    def fail(keys):
        raise BatchError("n3 is down", {}, dict.fromkeys(keys, Unavailable("n3")))

    cache = Cache({Scope.READ, Scope.WRITE})
    cache.delete_many = fail
    with pytest.raises(Unavailable, match=r"may be left.*n3 is down"):
        delete_prefixed(cache, "pages:")


def test_clearing_without_the_read_scope_raises_forbidden():
    with pytest.raises(Forbidden):
        delete_prefixed(Cache({Scope.WRITE}), "pages:")


def test_without_a_ring_nothing_is_cleared():
    with pytest.raises(Unavailable, match="no ring yet"):
        delete_prefixed(Cache({Scope.READ, Scope.WRITE}, ring={"nodes": []}), "pages:")
