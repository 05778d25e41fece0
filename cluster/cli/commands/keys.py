"""The command `keys`: it lists what each member has, without the keys that were deleted.

Unlike `Cache.keys`, it goes on with any number of nodes, as behind a tunnel or in an outage. A node
may have missed a delete. So a key is printed when a majority of its owners has listed it, or else
when a read at QUORUM has found it.
"""

import argparse
import os
from collections import Counter, deque
from collections.abc import Mapping
from typing import Any, Final

import trio

from cluster.cli.asking import ask_member, bytes_argument, find_members, find_ring
from cluster.cli.commands.ordered_lookup import refuse_ordered
from cluster.cli.exits import DONE, NOT_FOUND, UNAVAILABLE
from cluster.cli.shell import Shell
from cluster.cli.terminal.quoting import quoted_key
from cluster.client.control.answers import bytes_of, lacks_quorum, replicas_per_key
from cluster.client.control.key_listing import is_covered
from cluster.core.globs import ALL_KEYS, matcher, mistake_in, portable
from cluster.core.key_limits import LISTED_KEYS_MAX
from cluster.core.types import Level
from cluster.core.values import quorum
from cluster.errors import ClusterError, ConfigError, Forbidden, Unauthorized

NO_QUORUM: Final = "keys may be missing: no quorum of their owners has listed them"

READ_AT_ONCE: Final = 64
"""Keys that are read together to see whether they exist; their values may be large."""


async def list_keys(shell: Shell, arguments: argparse.Namespace) -> int:
    """Run the command."""
    filters: dict[str, str] = bytes_argument("prefix", arguments.prefix)
    pattern = os.fsencode(arguments.match)
    if mistake := mistake_in(pattern):
        raise ConfigError(f"keys: {mistake}")
    if (sent := portable(pattern)) != ALL_KEYS:
        filters |= bytes_argument("match", sent)
    ring = await find_ring(shell)
    found = _Found(shell, ring, arguments.limit, ALL_KEYS if sent == pattern else pattern)
    silent = list[str]()
    states = dict[str, Any]()
    """Each member's last page, or the first that it has listed while recovering."""
    next_pages = deque((member, "") for member in await find_members(shell))
    while next_pages and found.room:
        member, cursor = next_pages.popleft()
        try:
            page = await ask_member(
                shell, member, "keys", cursor=cursor, limit=LISTED_KEYS_MAX, **filters
            )
        except Unauthorized, Forbidden:
            raise
        except ClusterError as error:
            states.pop(member.id, None)
            if member.is_owner:
                silent.append(member.id)
                text = f"node {member.id} at {member.address} is {member.silence(str(error))}"
                shell.output.remark(text)
            continue
        await found.add(page, is_of_owner=member.is_owner)
        if not states.get(member.id, {}).get("recovering"):
            states[member.id] = page
        if page["cursor"] is not None:
            next_pages.append((member, page["cursor"]))
    await found.read_doubtful()
    if not found.keys:
        refuse_ordered(arguments.prefix)
    recovering = [node for node, page in states.items() if page.get("recovering")]
    has_gap = lacks_quorum(ring, states.keys() - recovering) and not is_covered(ring, states)
    return _ended(shell, found, silent + recovering, has_gap=has_gap and found.room > 0)


def _ended(shell: Shell, found: "_Found", partial: list[str], *, has_gap: bool) -> int:
    """Say what may be wrong with the list, and return the exit code."""
    if shell.output.as_json:
        shell.output.json({"keys": list(found.keys), "partial": partial})
    if found.failure:
        shell.output.remark(f"some of these keys may have been deleted: {found.failure}")
    if has_gap:
        shell.output.remark(f"{NO_QUORUM} (silent or recovering: {', '.join(partial)})")
    if has_gap or found.failure:
        return UNAVAILABLE
    return DONE if found.keys else NOT_FOUND


class _Found:
    """Prints the keys that exist, each once.

    Attributes:
        keys: those so far.
        failure: why keys could not be read; from then on all listed ones count as existing.
    """

    def __init__(self, shell: Shell, ring: Mapping[str, Any], limit: int, pattern: bytes) -> None:
        self._shell = shell
        self._ring = ring
        self._limit = limit
        self._matches = matcher(pattern)
        self._doubtful = Counter[bytes]()
        """Keys that too few owners have listed so far, with the number of these."""
        self.keys: Final[dict[bytes, None]] = {}
        self.failure = ""

    @property
    def room(self) -> int:
        """How many more keys are wanted."""
        return self._limit - len(self.keys)

    async def add(self, page: Mapping[str, Any], *, is_of_owner: bool) -> None:
        """Count the keys of a page. Replicas that are being moved or recovered prove nothing."""
        epoch = self._ring["epoch"]
        majority = quorum(replicas_per_key(self._ring))
        is_moving = self._ring.get("change") or page.get("epoch", epoch) != epoch
        is_witness = is_of_owner and not (is_moving or page.get("recovering"))
        votes = 1 if is_witness else 0
        for key in map(bytes_of, page["keys"]):
            if key not in self.keys and self._matches(key):
                self._doubtful[key] += votes
                if self._doubtful[key] >= majority:
                    self._print(key)
                    del self._doubtful[key]
        if len(self._doubtful) >= self.room:
            await self.read_doubtful()

    async def read_doubtful(self) -> None:
        """Print those doubtful keys that a read finds; after a failure, also the unread ones."""
        left = deque(self._doubtful)
        self._doubtful = Counter()
        if left and self.room and not self.failure:
            options = self._shell.options
            try:
                async with self._shell.connect(
                    *options.targets, consistency=Level.QUORUM, timeout=options.timeout_s
                ) as cache:
                    while left and self.room and not self.failure:
                        count = min(len(left), READ_AT_ONCE)
                        await self._read(cache, [left.popleft() for _ in range(count)])
            except ClusterError as error:
                self.failure = str(error)
        for key in left:
            self._print(key)

    async def _read(self, cache: Any, keys: list[bytes]) -> None:
        exists = dict.fromkeys(keys, True)

        async def read(key: bytes) -> None:
            try:
                exists[key] = await cache.exists(key)
            except ClusterError as error:
                self.failure = str(error)

        async with trio.open_nursery() as nursery:
            for key in keys:
                nursery.start_soon(read, key)
        for key in filter(exists.__getitem__, keys):
            self._print(key)

    def _print(self, key: bytes) -> None:
        if self.room:
            self.keys[key] = None
            if not self._shell.output.as_json:
                self._shell.output.line(quoted_key(key))
