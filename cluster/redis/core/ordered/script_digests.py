"""Lets the source of a script travel from a node to a leader only once.

A leader keeps the sources that other nodes send, and says so in its answers. A node then replaces
such a source by its **digest** in the copies of batches that are bound to that term. The leader
puts the sources back before it takes a batch, so execution and limits never see a digest.

If it has evicted a source, it drops the copy as if that had been lost, and says `ScriptsMissing`.
The node then sends the sources again. If that message is lost, the unbound copy brings them.
"""

from collections.abc import Callable, Iterator
from hashlib import sha256
from typing import Final

import attrs

from cluster.redis.core.ordered.runtime.host import OrderedHost
from cluster.redis.core.ordered.transactions import BatchCommitted, TransactionBatch, Words
from cluster.redis.core.script_cache import ScriptCache

_WITH_DIGEST: Final = {b"eval": b"evalsha", b"eval_ro": b"evalsha_ro"}
_WITH_SOURCE: Final = {short: full for full, short in _WITH_DIGEST.items()}
"""The two forms of a command."""


class SentScripts:
    """The scripts that a node has sent to one term of a leader which keeps them."""

    def __init__(self, host: OrderedHost) -> None:
        self._counts: Final = host.counts
        self._term = 0
        """0: the last answer came from a leader that keeps no scripts."""
        self._digests: Final = ScriptCache(host.limits.scripts_bytes)

    def note_answer(self, batch: TransactionBatch, answer: BatchCommitted) -> None:
        """Note that a leader has the scripts of a batch, if its answer says so."""
        term = answer.term if answer.keeps_scripts else 0
        if term != self._term:
            self._term = term
            self._digests.clear()
        if not term:
            return
        for words in _scripts_in(batch):
            source = words[1]
            if self._digests.get(source) is None:
                self._digests.add(source, _digest_of(source))

    def note_missing(self) -> None:
        """Note that the leader has evicted scripts, so that each source is sent again."""
        self._counts.script_misses += 1
        self._digests.clear()

    def shortened(self, copy: TransactionBatch) -> TransactionBatch:
        """Return a copy of a batch with digests for the sources that its leader has."""
        if self._term and copy.term == self._term:
            return _with_scripts_changed(copy, self._with_digest)
        return copy

    def _with_digest(self, words: Words) -> Words:
        """Put the digest in place of a script's source, if the leader has that script."""
        digest = self._digests.get(words[1])
        if digest is None:
            return words
        self._counts.script_digests += 1
        return [_WITH_DIGEST[words[0]], digest, *words[2:]]


class KeptScripts:
    """The sources that other nodes have sent to a leader."""

    def __init__(self, host: OrderedHost) -> None:
        self._sources: Final = ScriptCache(host.limits.scripts_bytes)

    def completed(self, copy: TransactionBatch) -> TransactionBatch | None:
        """Keep the sources in a batch, and return it with all its sources; None if one is gone."""
        try:
            return _with_scripts_changed(copy, self._with_source)
        except _MissingScriptError:
            return None

    def _with_source(self, words: Words) -> Words:
        """Put the source in place of a script's digest; a source that is given is remembered."""
        command, script = words[:2]
        if command not in _WITH_SOURCE:
            self._sources.add(_digest_of(script), script)
            return words
        source = self._sources.get(script)
        if source is None:
            raise _MissingScriptError
        return [_WITH_SOURCE[command], source, *words[2:]]


class _MissingScriptError(Exception):
    """Raised for a digest whose source the leader lacks."""


def _digest_of(source: bytes) -> bytes:
    """Use SHA-256, since a client could make two scripts with the same SHA-1."""
    return sha256(source).digest()


def _is_script(words: Words) -> bool:
    return len(words) > 1 and (words[0] in _WITH_DIGEST or words[0] in _WITH_SOURCE)


def _scripts_in(batch: TransactionBatch) -> Iterator[Words]:
    for transaction in batch.transactions:
        yield from filter(_is_script, transaction.commands)


def _with_scripts_changed(
    batch: TransactionBatch, change: Callable[[Words], Words]
) -> TransactionBatch:
    """Return a batch with each script changed. The given one stays as it is, for later copies."""
    if not any(_scripts_in(batch)):
        return batch
    transactions = []
    for transaction in batch.transactions:
        commands = [change(words) if _is_script(words) else words for words in transaction.commands]
        transactions.append(attrs.evolve(transaction, commands=commands))
    return attrs.evolve(batch, transactions=transactions)
