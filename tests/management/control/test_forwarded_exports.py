"""A node that forwards an ordered export passes on which keys its asker may see."""

import attrs

from actors.testing import virtual
from cluster.core.identity.identity import UNRESTRICTED
from tests.cli.backups.test_ordered import with_queue


@virtual()
async def test_no_cursor_points_into_a_key_of_another_identity():
    """Such a cursor has the position of a member, and for sets and hashes its digest."""
    limited = attrs.evolve(UNRESTRICTED, key_prefixes=(b"redis-db16:job:",))
    async with with_queue(3) as cluster:
        arguments = {"database": 16, "export": "n1/"}
        page = await cluster["n2"].node.control.answer("ordered_export", arguments, 5, limited)
    assert (page["pieces"], page["cursor"]) == ([], None)
