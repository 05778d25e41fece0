"""The django-redis extensions: compared with django-redis, and combined with our own features.

The reference runs on the Redis named by `REDIS_SERVER` or found on the path. Without one, it uses
a node's ordered Redis port.
"""

import os
import random
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import pytest

pytest.importorskip("django_redis")

import django_redis.cache
import django_redis.client.default
import django_redis.pool
from django.core.exceptions import ImproperlyConfigured
from redis.exceptions import LockNotOwnedError

from cluster.client import django
from cluster.client.blocking import Near
from cluster.client.django import Cache
from cluster.client.near.fresh_reads import current_blocks
from cluster.core.messages.operations import AtomicKind
from cluster.errors import Timeout, Unavailable
from tests.kit.waiting import block_until

pytestmark = pytest.mark.slow

KEYS = ["a", "b", "ab", "a:1", "a:2:x", "a*", "[a]", "^", "!", "é", "a\\", "job"]
PATTERNS = [
    *KEYS,
    "*",
    "?",
    "??",
    "a:*:x",
    "*b",
    "[^a]",
    "[!a]",
    "[b-a]*",
    r"a\*",
    r"\[*",
    "[a",
    "",
]
SPARING_THE_LOCK = [each for each in PATTERNS if each not in ("job", "*", "*b")]
"""Unlike django-redis, `delete_pattern` leaves a held lock."""
SETTINGS = [
    {},
    {"KEY_PREFIX": "s[h]o*p", "VERSION": 2},
    {
        "KEY_PREFIX": "own",
        "KEY_FUNCTION": lambda key, prefix, version: f"{prefix}#{key}#{version}",
        "REVERSE_KEY_FUNCTION": lambda key: key.split("#")[1],
    },
]


@pytest.fixture
def backend(hypercache_node, monkeypatch):
    monkeypatch.setattr(django, "_locations", {})
    made = []

    def make(params=(), **options):
        options = {"timeout": 60, **options}
        made.append(Cache(hypercache_node.address, {**dict(params), "OPTIONS": options}))
        return made[-1]

    yield make
    for block in current_blocks():  # of locks that were never released
        block.__exit__()
    for cache in made:
        cache._client.close()


@pytest.fixture
def redis_url(request, tmp_path_factory, monkeypatch):
    for module in (django_redis.cache, django_redis.client.default, django_redis.pool):
        monkeypatch.setattr(module, "settings", None)  # Django stays unconfigured for other tests
    server = os.environ.get("REDIS_SERVER") or shutil.which("redis-server")
    if server is None:
        yield request.getfixturevalue("hypercache_ordered_redis_url")
        return
    socket = tmp_path_factory.mktemp("redis") / "socket"
    command = [server, "--port", "0", "--unixsocket", socket, "--save", ""]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            block_until(socket.exists)
            yield f"unix://{socket}"
        finally:
            process.kill()


def enter(lock):
    with lock as entered:
        return entered.owned()


def take_over(lock, token):
    lock.local.token = token if isinstance(token, bytes) else str(token).encode()


def outcomes(cache, seed):
    """Yield random calls with their results. TTLs are rounded, so that timing does not matter."""
    pick = random.Random(seed).choice
    locks = [cache.lock("job", timeout=each, blocking=False) for each in (None, 1000, 3000)]

    def ttl(key, version):
        seconds = cache.ttl(key, version)
        return type(seconds), seconds and round(seconds, -3)

    for step in range(600):
        key, version, lock = pick(KEYS[:-1]), pick([None, None, 7]), pick(locks)
        timeout = pick([None, 0, -1, 1000, 2000, 5000])
        unrenewed = {} if lock.timeout else {"token": f"step {step}"}  # redis-py renews no lock
        call, args, kwargs = pick(
            [
                *[(cache.set, (key, [step], timeout, version), {"nx": pick([True, False])})] * 5,
                (cache.get, (key, None, version), {}),
                (cache.delete, (pick(KEYS), version), {}),
                (cache.has_key, ("job",), {}),
                (ttl, (key, version), {}),
                (ttl, ("job", None), {}),
                *[(cache.keys, (pick(PATTERNS), version), {})] * 3,
                (cache.delete_pattern, (pick(PATTERNS), 7), {"itersize": 100}),
                (
                    cache.delete_pattern,
                    (pick(SPARING_THE_LOCK),),
                    {"prefix": pick([None, "own", "*"])},
                ),
                (
                    lock.acquire,
                    (),
                    unrenewed | pick([{}, {"blocking": True, "blocking_timeout": 0}]),
                ),
                (lock.acquire, (0, False, None, token := pick(["a", b"a", "b" * 500, 7])), {}),
                (lock.do_acquire, (token,), {}),
                (lock.do_release, (token,), {}),
                (take_over, (lock, token), {}),
                (lock.extend, (2000, pick([True, False])), {}),
                (enter, (lock,), {}),
                *[
                    (each, (), {})
                    for each in (lock.release, lock.reacquire, lock.owned, lock.locked)
                ],
            ]
        )
        try:
            result = call(*args, **kwargs)
        except ValueError as error:
            result = type(error)
        yield step, call.__name__, repr(sorted(result) if isinstance(result, list) else result)


@pytest.mark.parametrize(
    "seed", [*range(3), *(pytest.param(n, marks=pytest.mark.nightly) for n in range(3, 30))]
)
def test_random_calls_have_the_results_of_django_redis(backend, redis_url, seed):
    params = SETTINGS[seed % len(SETTINGS)]
    reference = django_redis.cache.RedisCache(redis_url, params)
    expected = list(outcomes(reference, seed))
    reference.client.do_close_clients()
    assert list(outcomes(backend(params, prefix="ours:"), seed)) == expected


def test_an_expired_holder_cannot_release_its_successor(backend):
    first, second = backend().lock("job", timeout=0.05), backend().lock("job", sleep=0)
    assert first.acquire()
    with second:
        for call in (lambda: first.extend(5), first.release):
            with pytest.raises(LockNotOwnedError):
                call()
        assert second.owned()


def test_reacquire_gives_a_ttl_to_a_lock_without_one(backend):
    cache = backend()
    assert cache.lock("endless").acquire(token="job-7")
    lock = cache.lock("endless", timeout=600)
    lock.local.token = "job-7"
    assert lock.reacquire()
    assert cache.ttl("endless") == pytest.approx(600, abs=60)


def test_another_client_can_extend_and_release_a_lock_by_its_token(backend):
    view, task = backend(), backend(near=60)
    taken, handed = view.lock("job", None, 600), task.lock("job", None, 600, 0.1, False)
    assert taken.acquire()
    handed.local.token = taken.local.token.decode()
    assert handed.extend(600)
    assert 1100 < view.ttl("job") <= 1200
    with pytest.raises(LockNotOwnedError) as raised:
        handed.do_release("another token")
    assert raised.value.lock_name == handed.name
    handed.release()
    assert not taken.locked()
    taken.raise_on_release_error = False
    taken.__exit__()
    assert taken.local.token is None


@pytest.mark.parametrize("near", [None, 60])
def test_a_lock_is_not_a_value(backend, near):
    cache, other = backend(near=near), backend()
    with other.lock("job") as lock:
        assert (cache.get("job", 1), cache.get_many(["job"]), "job" in cache) == (1, {}, True)
        assert cache.get_or_set("job", 2) == 2
        assert lock.owned()
    assert "job" not in cache


def test_a_lock_of_release_0_8_excludes_ours(backend):
    cache = backend()
    assert cache.add("job", "0123456789abcdef", None)
    assert not cache.lock("job").acquire(blocking=False)
    cache.delete("job")
    with cache.lock("job"):
        assert cache.add("job", "0123456789abcdef", None) is False


def test_concurrent_first_calls_share_one_client(backend, monkeypatch):
    cache, location, both = backend(), django.Location, threading.Barrier(2, timeout=60)

    def create_together(*arguments):
        both.wait()
        return location(*arguments)

    monkeypatch.setattr(django, "Location", create_together)
    with ThreadPoolExecutor(2) as threads:
        one, other = threads.map(lambda _: cache._client, range(2))
    assert one is other


def test_threads_can_share_a_lock(backend):
    cache = backend()
    lock = cache.lock("job", sleep=0.005)

    def count(_):
        with lock:
            cache.set("n", cache.get("n", 0) + 1)

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(count, range(20)))
        with lock:
            assert not threads.submit(lock.owned).result()
    assert cache.get("n") == 20


@pytest.mark.parametrize("near", [Near(lease=60, follow=False), Near(age=5, shared=True)])
def test_reads_under_a_lock_are_fresh(backend, near):
    cache, other_host = backend(near=near), backend()
    other_host.set("n", 0)

    def make_stale():
        block_until(lambda: cache.get("n") < other_host.incr("n") > cache.get("n"))
        return other_host.get("n")

    current = make_stale()
    with cache.lock("job"):
        assert cache.get("n") == current

    current = make_stale()
    first, second = cache.lock("first"), other_host.lock("second", thread_local=False)
    assert first.acquire()
    assert second.acquire()
    blocks = current_blocks()[-2:]
    first.release()
    assert cache.get_many(["n"]) == {"n": current}
    with ThreadPoolExecutor(1) as thread:
        thread.submit(second.release).result()
    assert [block.is_open for block in blocks] == [False, False]


@pytest.mark.parametrize("failing", [AtomicKind.ADD, AtomicKind.REPLACE, AtomicKind.DELETE])
@pytest.mark.parametrize("error", [Timeout("no response"), KeyboardInterrupt()])
def test_a_lost_reply_leaves_no_lock_behind(backend, monkeypatch, failing, error):
    cache = backend(ignore_errors=True, timeout=2)
    session = cache._client._session
    decide, failures = session._decide, [error]

    async def fail_once(key, kind, **arguments):
        outcome = await decide(key, kind, **arguments)
        if kind is failing and failures:
            raise failures.pop()
        return outcome

    monkeypatch.setattr(session, "_decide", fail_once)
    with nullcontext() if isinstance(error, Timeout) else pytest.raises(KeyboardInterrupt):
        assert enter(cache.lock("job", timeout=600))
    assert not failures
    assert not cache.lock("job").locked()


@pytest.mark.parametrize("hypercache_options", [{"memory_max": "256KiB", "value_max": "16KiB"}])
def test_locks_survive_a_full_cache(backend):
    cache = backend()
    pages = [f"page{number}" for number in range(100)]
    with cache.lock("forever"), cache.lock("extended", timeout=600) as lock:
        lock.extend(600)
        for page in pages:
            cache.set(page, "x" * 8000)
            cache.get(page)
        assert len(cache.get_many(pages)) < 50


def test_delete_pattern_reaches_near_caches_and_running_loads(backend):
    cache = backend(near=60)
    cache.set_many({"price:1": 1, "name": "tea"})
    assert cache.get("price:1") == 1
    assert cache.get_or_set("price:2", lambda: cache.delete_pattern("price:*")) == 1
    assert cache.get_many(["price:1", "price:2", "name"]) == {"name": "tea"}


def test_keys_are_reversed_correctly_or_not_at_all(backend):
    colon = backend({"KEY_PREFIX": "a:b"})
    custom = backend({"KEY_FUNCTION": SETTINGS[2]["KEY_FUNCTION"]})
    assert colon.set("k", 1) is custom.set("k", 1) is True
    assert colon.keys("*") == ["k"]
    with pytest.raises(ImproperlyConfigured, match="REVERSE_KEY_FUNCTION"):
        custom.keys("*")


def test_only_locks_raise_ignored_errors(backend, hypercache_node):
    cache = backend(ignore_errors=True, timeout=0.2)
    hypercache_node.stop()
    assert [cache.ttl("k"), cache.keys("*"), cache.delete_pattern("*")] == [0, [], None]
    assert cache.set("k", 1) is cache.set("k", 1, nx=True) is None
    with pytest.raises((Timeout, Unavailable)):
        cache.lock("job").acquire()


@pytest.mark.parametrize(
    ("location", "options", "advice"),
    [
        ("redis://:secret@n1:6379", {}, "hypercache://"),
        ("hypercache://secret@n1:7946/1", {}, "KEY_PREFIX"),
        ("n1:7946", {"db": 1}, "KEY_PREFIX"),
        ("n1:7946", {"PASSWORD": "secret", "IGNORE_EXCEPTIONS": True}, "(?s)token.*ignore_errors"),
        ("n1:7946", {"token": ["secret"]}, "'token'"),
    ],
)
def test_redis_settings_are_refused_before_the_first_call(location, options, advice):
    with pytest.raises(ImproperlyConfigured, match=advice) as raised:
        Cache(location, {"OPTIONS": options})
    assert "secret" not in str(raised.value)


def test_the_check_command_warns_about_a_setting_of_django_redis(tmp_path):
    base = {"BACKEND": "cluster.client.django.Cache", "OPTIONS": {"ignore_errors": False}}
    caches = {"default": base, "other": base | {"OPTIONS": {}}}
    (tmp_path / "project.py").write_text(
        f"CACHES = {caches}\nDJANGO_REDIS_IGNORE_EXCEPTIONS = True"
    )
    command = [sys.executable, "-m", "django", "check", "--settings", "project"]
    output = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, check=True
    ).stderr
    assert [line.split("'")[1::2] for line in output.splitlines()] == [["other", "ignore_errors"]]
