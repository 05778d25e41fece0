"""Planted bugs of cached functions."""

from contextlib import contextmanager
from unittest.mock import patch

from chaos.clients.cached_function import NAMED
from cluster.client import caching
from cluster.client.caching.results import annotations, forms, shapes
from cluster.client.methods import calls
from cluster.client.methods.data import DataCache
from cluster.client.methods.loading.caller_context import CallerContext
from cluster.client.methods.loading.misses import Miss
from cluster.client.methods.loading.single_flight import SingleFlight
from cluster.client.values import PassOn, ValueCodec, record_of
from cluster.core.storage import scanning
from cluster.redis.core.commands import cell
from cluster.redis.port.keyspace import Keyspace


def results_stored_by_a_plain_set():
    async def store(miss, body, ttl_s):
        return bool(
            await miss._calls.set(miss._key, ValueCodec(PassOn()).decode(record_of(body)), ttl_s)
        )

    return patch.object(Miss, "store", store)


def late_callers_that_share_a_result():
    begin_loader = SingleFlight.begin_loader

    def begin(flights, flight):
        begin_loader(flights, flight)
        flight.ticket = float("inf")

    return patch.object(SingleFlight, "begin_loader", begin)


@contextmanager
def classes_that_are_known_by_name_alone():
    forms.form_of_class.cache_clear()
    try:
        with (
            patch.object(shapes, "digest", lambda _shape: ""),
            patch.object(annotations, "digest", lambda _shape: ""),
        ):
            yield
    finally:
        forms.form_of_class.cache_clear()


def invalidations_that_spare_absent_keys():
    real_delete = caching._Results._delete

    async def delete(results, args, kwargs, cache):
        if results._name == NAMED or await cache.exists(results.key_of(*args, **kwargs)):
            await real_delete(results, args, kwargs, cache)

    return patch.object(caching._Results, "_delete", delete)


def members_that_keep_their_values_when_they_join_a_group():
    real_delete = DataCache.delete

    async def delete(cache, key, **options):
        is_member = isinstance(key, bytes) and key.startswith(NAMED.encode())
        return bytes(16) if is_member else await real_delete(cache, key, **options)

    return patch.object(DataCache, "delete", delete)


def invalidations_of_all_results_that_leave_claims():
    async def delete_all(cache, names):
        await cache.delete_many([key async for key in cache.keys(names[0])])

    return patch.object(caching, "delete_all_results", delete_all)


def pops_that_leave_claims():
    return patch.object(calls, "is_claim", lambda *_, **__: False)


def redis_deletes_that_leave_claims():
    return patch.object(cell, "is_claim", lambda *_: False)


def clears_that_leave_claims():
    return patch.object(scanning, "_deletable", scanning.visible_keys)


def flushes_that_leave_claims():
    page = Keyspace._page
    return patch.object(Keyspace, "_page", lambda *arguments, **_: page(*arguments))


@contextmanager
def refreshes_in_the_context_of_the_first_caller():
    start = CallerContext.start
    contexts = []

    def start_in_first(context, *arguments):
        contexts.append(context)
        start(contexts[0], *arguments)

    with (
        patch.object(CallerContext, "start", start_in_first),
        patch.object(caching._Results, "_check_key"),
    ):
        yield
