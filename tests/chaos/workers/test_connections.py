"""Undeclared connections are refused before a byte is sent. Each goes to a listener of the test."""

import _socket
import asyncio
import gc
import http.client
import http.server
import os
import queue
import select
import selectors
import smtplib
import socket
import ssl
import threading
import time
import weakref
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from multiprocessing import get_context
from multiprocessing.pool import ThreadPool
from select import select as stored_select

import pytest
import redis
import redis.asyncio
import trio
import trustme

import chaos
from chaos.history.result import Verdict
from chaos.simulated.workers import boundary
from tests.chaos.kit.applications import attempt, holds
from tests.chaos.workers import test_postgres

pytestmark = pytest.mark.slow

postgres_port = test_postgres.port
PING = b"*1\r\n$4\r\nPING\r\n"


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def server(stack):
    return stack.enter_context(socket.create_server(("127.0.0.1", 0)))


def is_silent(end):
    return not select.select([end], [], [], 0)[0]


def run(work, *arguments, allowed=(), **options):
    """Run a worker that swallows all errors."""

    async def scenario(world):
        world.allow_real(*allowed)
        await world.run_worker(time.sleep, 1)
        with suppress(Exception):
            await world.run_worker(work, *arguments)

    return attempt(scenario, nodes=0 if options.get("redis") else 1, **options).run


def check_refused(result, service):
    assert result.verdict is Verdict.USAGE, result.error
    assert f'allow_real("{service}")' in result.error
    assert f"{service} at tests/chaos/workers/test_connections.py:" in result.error


def over_http(host, port):
    with closing(http.client.HTTPConnection(host, port)) as client:
        client.request("DELETE", "/")


def over_https(host, port):
    with closing(http.client.HTTPSConnection(host, port, timeout=1)) as client:
        client.request("DELETE", "/")


def over_smtp(host, port):
    smtplib.SMTP(host, port, "client", timeout=1)


def over_asyncio(host, port, request=b"DELETE /"):
    async def main():
        reader, writer = await asyncio.open_connection(host, port)
        with closing(writer):
            writer.write(request) if request else await reader.read()

    asyncio.run(main())


async def over_trio(host, port):
    async with await trio.open_tcp_stream(host, port) as stream:
        await stream.send_all(b"DELETE /")


def over_a_raw_socket(host, port):
    with closing(_socket.socket()) as end:
        end.connect((host, port))


def over_libpq(driver, host, port):
    driver.connect(host=host, port=port, connect_timeout=2)


@pytest.mark.parametrize("has_redis", [False, True])
@pytest.mark.parametrize(
    "use",
    [
        over_http, over_https, over_smtp, over_asyncio, partial(over_asyncio, request=b""),
        over_trio, over_a_raw_socket, "psycopg", "psycopg2",
    ],
)  # fmt: skip
def test_a_new_connection_is_refused(server, use, has_redis):
    if isinstance(use, str):
        use = partial(over_libpq, pytest.importorskip(use, exc_type=ImportError))
    port = server.getsockname()[1]
    check_refused(run(use, "localhost", port, redis=has_redis), f"localhost:{port}")
    assert is_silent(server)


@pytest.mark.parametrize("has_redis", [False, True])
@pytest.mark.parametrize(
    ("use", "host", "declared"),
    [
        (over_http, "localhost", "127.0.0.1:{}"),
        (over_asyncio, "127.0.0.1", "localhost:{}"),
        (over_trio, "localhost", "localhost:*"),
    ],
)
def test_a_declared_service_is_real_under_any_name(server, use, host, declared, has_redis):
    port = server.getsockname()[1]
    result = run(use, host, port, allowed=[declared.format(port)], redis=has_redis)
    assert result.verdict is Verdict.HELD, result.error
    server.settimeout(0)
    with server.accept()[0] as end:
        assert end.recv(8) == b"DELETE /"


def test_a_declaration_covers_only_its_port_and_its_block(server):
    host, port = server.getsockname()
    check_refused(run(over_http, host, port, allowed=[f"{host}:{port + 1}"]), f"{host}:{port}")
    with chaos.allow_real(f"{host}:{port}"):
        assert run(over_http, host, port).verdict is Verdict.HELD
    check_refused(run(over_http, host, port), f"{host}:{port}")


@pytest.mark.parametrize("has_redis", [False, True])
def test_a_declaration_of_all_ports_does_not_cover_redis(server, has_redis):
    host, port = server.getsockname()

    def work():
        socket.create_connection((host, port)).close()  # a health check
        redis.Redis(host, port, socket_timeout=0.1).flushall()

    result = run(work, allowed=["localhost:*"], redis=has_redis)
    if has_redis:
        assert result.verdict is Verdict.HELD, result.error
    else:
        check_refused(result, f"{host}:{port}")
    server.accept()[0].close()
    assert is_silent(server)


def test_a_worker_cannot_replace_the_test_process(tmp_path):
    result = run(os.execv, tmp_path / "missing", ["missing"])
    assert "refused the subprocess missing" in result.error


@pytest.mark.parametrize("has_redis", [False, True])
def test_unix_sockets_and_datagrams_are_refused(stack, tmp_path, has_redis):
    local = stack.enter_context(socket.create_server(str(tmp_path / "s"), family=socket.AF_UNIX))
    metrics = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
    metrics.bind(("127.0.0.1", 0))

    def stream():
        with socket.socket(socket.AF_UNIX) as end:
            end.connect(local.getsockname())
            end.send(b"stop\n")

    def datagram():
        with socket.socket(type=socket.SOCK_DGRAM) as end:
            end.sendto(b"views:1|c", metrics.getsockname())

    check_refused(run(stream, redis=has_redis), local.getsockname())
    check_refused(run(datagram, redis=has_redis), "{}:{}".format(*metrics.getsockname()))
    assert (is_silent(local), is_silent(metrics)) == (True, True)


@pytest.mark.parametrize("kind", ["plain", "tls", "trio"])
def test_a_connection_from_before_the_run_is_refused(stack, server, kind):
    end = stack.enter_context(socket.create_connection(server.getsockname()))
    other = stack.enter_context(server.accept()[0])
    if kind == "tls":
        authority, ours = trustme.CA(), ssl.create_default_context()
        theirs = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        authority.configure_trust(ours)
        authority.issue_cert("localhost").configure_cert(theirs)
        with ThreadPoolExecutor() as pool:
            accepted = pool.submit(theirs.wrap_socket, other, server_side=True)
            end = stack.enter_context(ours.wrap_socket(end, server_hostname="localhost"))
        other = stack.enter_context(accepted.result())

    def send():
        end.sendall(b"x")

    async def send_on_trio():
        await trio.socket.from_stdlib_socket(end).send(b"x")

    result = run(send_on_trio if kind == "trio" else send)
    check_refused(result, "{}:{}".format(*server.getsockname()))
    assert is_silent(other)


@pytest.mark.nightly
def test_a_connection_of_psycopg_from_before_the_run_is_refused(postgres_port):
    psycopg = pytest.importorskip("psycopg")
    with psycopg.connect(
        host="127.0.0.1", port=postgres_port, user="postgres", autocommit=True
    ) as db:

        def create():
            db.execute("CREATE TABLE t ()")

        check_refused(run(create), f"127.0.0.1:{postgres_port}")
        assert db.execute("SELECT to_regclass('t')").fetchone() == (None,)
        assert run(create, allowed=[f"localhost:{postgres_port}"]).verdict is Verdict.HELD
        assert db.execute("SELECT to_regclass('t')").fetchone() == ("t",)


def test_the_test_function_is_refused_too(server):
    async def scenario(world):
        with suppress(Exception):
            over_http(*server.getsockname())

    check_refused(attempt(scenario).run, "{}:{}".format(*server.getsockname()))
    assert is_silent(server)


@pytest.mark.parametrize("has_redis", [False, True])
def test_a_thread_of_a_scenario_is_refused_without_pytests_guard(server, has_redis):
    async def scenario(world):
        await world.run_worker(time.sleep, 1)
        with ThreadPoolExecutor() as pool:
            pool.submit(lambda: redis.Redis(*server.getsockname(), socket_timeout=0.1).flushall())

    result = attempt(scenario, nodes=0, redis=has_redis).run
    assert is_silent(server)
    check_refused(result, "{}:{}".format(*server.getsockname()))


def started(stack, function, stop):
    thread = threading.Thread(target=function)
    thread.start()
    stack.callback(thread.join)
    stack.callback(stop)
    return thread


def older_executor(stack):
    pool = stack.enter_context(ThreadPoolExecutor(1))
    pool.submit(int).result()
    return pool


def through_an_executor(stack):
    pool = older_executor(stack)
    return lambda job: pool.submit(job).exception()


def through_a_stored_submit(stack):
    submit = older_executor(stack).submit
    return lambda job: submit(job).exception()


def through_a_thread_pool(stack):
    pool = stack.enter_context(ThreadPool(1))
    return lambda job: pool.apply_async(job).wait()


def through_a_queue(stack):
    jobs, done = queue.SimpleQueue(), threading.Event()

    def consume():
        for job in iter(jobs.get, None):
            with suppress(Exception):
                job()
            done.set()

    started(stack, consume, partial(jobs.put, None))
    return lambda job: jobs.put(job) or done.wait()


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    "through",
    [through_an_executor, through_a_stored_submit, through_a_thread_pool, through_a_queue],
)
def test_work_for_a_thread_from_before_the_run_is_refused(stack, server, through, is_async):
    end = stack.enter_context(socket.create_connection(server.getsockname()))
    other, hand_over = stack.enter_context(server.accept()[0]), through(stack)

    def work():
        hand_over(partial(end.sendall, PING))  # it has no frame of the application

    async def work_on_trio():
        work()

    result = run(work_on_trio if is_async else work, allowed=["threads"])
    assert is_silent(other)
    assert "refused a real connection to {}:{}".format(*server.getsockname()) in result.error


def test_a_redis_client_in_an_older_event_loop_is_refused(stack, server):
    loop = stack.enter_context(closing(asyncio.new_event_loop()))
    started(stack, loop.run_forever, partial(loop.call_soon_threadsafe, loop.stop))
    store = redis.asyncio.from_url("redis://{}:{}".format(*server.getsockname()), socket_timeout=1)

    def work():
        asyncio.run_coroutine_threadsafe(store.execute_command("FLUSHALL"), loop).exception()

    result = run(work, allowed=["threads"])
    assert result.verdict is Verdict.USAGE
    retry = asyncio.run_coroutine_threadsafe(store.execute_command("FLUSHALL"), loop)
    assert "has outlived a simulated test" in str(retry.exception())
    assert is_silent(server)


def test_a_job_that_outlasts_the_scenario_is_refused(stack, server):
    pool, jobs = older_executor(stack), []

    async def scenario(world):
        await world.run_worker(time.sleep, 1)
        pool.submit(time.sleep, 0.2)
        jobs.append(pool.submit(over_http, *server.getsockname()))

    attempt(scenario, nodes=0)
    assert "refused a real connection" in str(jobs[0].exception())
    assert is_silent(server)


def test_jobs_that_do_not_end_are_refused_and_cancelled(monkeypatch):
    monkeypatch.setattr(boundary, "JOBS_S", 0.01)
    guard = boundary.Fixtures()
    end = guard.watch_threads()
    guard.jobs.append(job := Future())
    end()
    assert (job.cancelled(), str(guard.refusal)) == (True, boundary.UNFINISHED)


def test_a_process_pool_from_before_the_run_is_refused(stack, server):
    pool = stack.enter_context(ProcessPoolExecutor(1, get_context("spawn")))
    pool.submit(int).result()
    result = run(lambda: pool.submit(socket.create_connection, server.getsockname()))
    pool.shutdown()
    assert is_silent(server)
    assert "cannot use multiprocessing" in result.error


@pytest.mark.parametrize("is_debugger", [False, True])
def test_the_own_work_of_a_library_or_debugger_is_left_alone(stack, server, is_debugger):
    end = stack.enter_context(socket.create_connection(server.getsockname()))
    other, messages = stack.enter_context(server.accept()[0]), queue.SimpleQueue()
    source = "for each in iter(messages.get, None): end.sendall(each)"
    file = "/ide/pydevd_comm.py" if is_debugger else "/site-packages/telemetry.py"
    names = {"__name__": "tool", "messages": messages, "end": end}
    loop = partial(exec, compile(source, file, "exec"), names)
    started(stack, loop, partial(messages.put, None)).is_pydev_daemon_thread = is_debugger

    def work():
        messages.put(b"x")
        assert select.select([other], [], [], 5)[0]

    assert run(work).verdict is Verdict.HELD
    assert other.recv(1) == b"x"


@pytest.mark.parametrize("kind", [http.server.HTTPServer, http.server.ThreadingHTTPServer])
def test_a_declared_server_in_an_older_thread_can_answer(stack, kind):
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_error(418)

    fake = stack.enter_context(kind(("127.0.0.1", 0), Handler))
    started(stack, partial(fake.serve_forever, 0.01), fake.shutdown)
    statuses = []

    def work():
        with closing(http.client.HTTPConnection(*fake.server_address, timeout=5)) as client:
            client.request("GET", "/")
            statuses.append(client.getresponse().status)

    result = run(work, allowed=[f"localhost:{fake.server_port}"])
    assert (result.verdict, statuses) == (Verdict.HELD, [418]), result.error


def with_select(end, timeout_s):
    return stored_select([end], [], [], timeout_s)[0] == [end]


def with_poll(end, timeout_s):
    (poller := select.poll()).register(end, select.POLLIN)
    return poller.poll(timeout_s * 1000) == [(end.fileno(), select.POLLIN)]


def with_selector(kind, end, timeout_s):
    with kind() as selector, ExitStack() as stack:
        real, _ = map(stack.enter_context, socket.socketpair())
        for each in (real, end):
            selector.register(each, selectors.EVENT_READ)
        return [key.fileobj for key, _ in selector.select(timeout_s)] == [end]


@pytest.mark.parametrize(
    "is_readable",
    [
        with_select,
        with_poll,
        partial(with_selector, selectors.DefaultSelector),
        partial(with_selector, selectors.SelectSelector),
    ],
)
def test_any_client_can_wait_for_its_descriptor_in_virtual_time(server, is_readable):
    def work():
        with socket.create_connection(server.getsockname()) as end:
            for byte in b"*3\r\n$5\r\nBLPOP\r\n$1\r\nq\r\n$2\r\n30\r\n":
                end.send(bytes([byte]))
            began_s = time.monotonic()
            assert not is_readable(end, 0)
            assert not is_readable(end, 20)
            assert time.monotonic() - began_s == pytest.approx(20, abs=0.01)
            assert is_readable(end, 20)
            assert time.monotonic() - began_s == pytest.approx(30, abs=0.5)
            assert end.recv(1, socket.MSG_PEEK) + end.recv(99) == b"**-1\r\n"
            end.sendall(PING)
            while not is_readable(end, 0):
                pass
            with end.makefile("rb") as file:
                assert file.readline() == b"+PONG\r\n"

    async def scenario(world):
        await world.run_worker(work)

    result = holds(scenario, redis=True, nodes=0)
    assert [each.call for _, each in result.points if each.result] == ["BLPOP q 30", "PING"]
    assert is_silent(server)


def test_an_open_socket_does_not_keep_its_run_alive(server):
    store, worlds = redis.Redis(*server.getsockname()), []

    async def scenario(world):
        worlds.append(weakref.ref(world))
        await world.run_worker(store.ping)

    for _ in range(2):
        holds(scenario, redis=True, nodes=0)
    gc.collect()
    assert worlds[0]() is None


def test_a_listener_thread_that_never_blocks_lets_time_pass(server):
    store = redis.Redis(*server.getsockname())

    def listen():
        heard, pubsub = [], store.pubsub()
        pubsub.subscribe(news=lambda _: heard.append(time.monotonic()))
        thread = pubsub.run_in_thread()
        time.sleep(30)
        store.publish("news", "hello")
        sent_s = time.monotonic()
        time.sleep(1)
        thread.stop()
        assert heard == [pytest.approx(sent_s, abs=0.01)]

    async def scenario(world):
        await world.run_worker(listen)

    holds(scenario, redis=True, nodes=0)
