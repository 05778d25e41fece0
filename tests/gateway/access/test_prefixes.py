"""An identity that may use only some keys sees no others, in any listing."""

import pytest

from actors.testing import virtual
from cluster.core.identity.identity import ALL_SCOPES, Identity
from cluster.errors import InvalidValue
from tests.gateway.kit.fake_node import fake_node
from tests.management.control.test_api import put

KEYS = [f"{name}:{number}" for name in ("a", "b", "c") for number in range(40)]


def asker(*prefixes):
    return Identity("x", ALL_SCOPES, tuple(each.encode() for each in prefixes))


async def browse(node, who, **arguments):
    """Return the keys of all pages, and the cursors between the pages."""
    found, cursors = [], [""]
    while cursors[-1] is not None:
        page = {"cursor": cursors[-1], "limit": 7, **arguments}
        body = await node.control.answer("keys", page, 1, who)
        assert len(body["keys"]) <= 7
        found += body["keys"]
        cursors.append(body["cursor"])
    return sorted(found), cursors


@pytest.mark.parametrize(
    ("prefixes", "prefix", "seen"),
    [
        ([], "", "abc"),
        (["a:"], "", "a"),
        (["a:", "c:"], "", "ac"),
        (["c:", "a:", "a:1"], "", "ac"),
        (["a:", "c:"], "c", "c"),
        (["a:", "c:"], "b:", ""),
        (["a:"], "a:1", "a"),
    ],
)
@virtual()
async def test_keys_of_others_are_in_no_page_and_no_cursor(prefixes, prefix, seen):
    """`prefixes` limit the identity, `prefix` the search; found keys begin as in `seen`."""
    async with fake_node() as node:
        for key in KEYS:
            put(node, key.encode())
        found, cursors = await browse(node, asker(*prefixes), prefix=prefix)
    assert found == sorted(k for k in KEYS if k[0] in seen and k.startswith(prefix))
    hidden = [key.encode().hex() for key in KEYS if key[0] not in seen]
    assert not any(key in (cursor or "") for key in hidden for cursor in cursors)


@pytest.mark.parametrize("cursor", ["9/0.", "x/0.", "1/", "/"])
@virtual()
async def test_a_cursor_that_nobody_gave_out_is_refused(cursor):
    async with fake_node() as node:
        with pytest.raises(InvalidValue, match="cursor"):
            await node.control.answer("keys", {"cursor": cursor}, 1, asker("a:"))


@virtual()
async def test_evictions_of_other_keys_are_not_told():
    async with fake_node() as node:
        everything = await node.control.answer("evictions", {}, 1)
        assert [each["key"] for each in everything["evictions"]] == ["own:k", "k"]
        own = await node.control.answer("evictions", {}, 1, asker("own:"))
        assert [each["key"] for each in own["evictions"]] == ["own:k"]
        assert own["last"] == 2
