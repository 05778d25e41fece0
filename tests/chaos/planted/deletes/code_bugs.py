"""Planted bugs that bring deleted one-time codes back."""

from unittest.mock import patch

from cluster.cli.backups.importing import Importer
from cluster.client.machine.operation import AtomicOperation
from cluster.core.messages.operations import AtomicKind
from cluster.core.storage.record import body_of
from cluster.core.types import Level
from cluster.services.replicator.held_replies import HeldReplies


def listings_that_wait_for_no_disk():
    return patch.object(HeldReplies, "may_hold_listings", False)


def imports_that_write_twice():
    """The import adds each key again after it has stored it."""
    store = Importer._store

    async def twice(importer):
        keys = [*importer._records]
        bodies = [*map(body_of, importer._records.values())]
        await store(importer)
        driver, conditions = importer._driver, [b""] * len(keys)
        level, deadline = Level.LINEARIZABLE, driver.deadline(1.0)
        await driver.run(AtomicOperation(level, deadline, keys, AtomicKind.ADD, bodies, conditions))

    return patch.object(Importer, "_store", twice)
