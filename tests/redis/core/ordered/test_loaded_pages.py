"""How many pages one transaction may load depends on the node's budget."""

from unittest.mock import Mock

import pytest

from cluster.redis.core.ordered.head import Head
from cluster.redis.core.ordered.leading.checkpoints import LoadedTree
from cluster.redis.core.ordered.runtime.limits import OrderedLimits
from cluster.redis.core.ordered.storing import StoreFailedError

MIB = 1 << 20


@pytest.mark.parametrize(("allowed_mib", "limit_mib"), [(4, 256), (64, 512), (999, 1024)])
def test_the_limit_of_loaded_pages_follows_the_budget(allowed_mib, limit_mib):
    host, shared, store = Mock(limits=OrderedLimits(value_max=MIB, timeout_s=1)), Mock(), Mock()
    shared.budget.cache_bytes.return_value = allowed_mib * MIB
    store.least_bytes.return_value, store.load.return_value = 0, iter(["read"])
    tree = LoadedTree(Mock(), host, shared, store, Head())
    tree._cache.memory_bytes = limit_mib * MIB
    assert next(tree._load([b"page"])) == "read"
    tree._cache.memory_bytes += 1
    with pytest.raises(StoreFailedError):
        next(tree._load([b"page"]))
