"""asyncio runs in simulated workers, in virtual time."""

import asyncio
import gc
import os
import signal
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial

import pytest
import trio

import chaos
from chaos.history.result import Verdict
from chaos.simulated.workers import watchdog
from chaos.simulated.workers.loop import Loop
from chaos.simulated.workers.loop_bridge import in_trio
from tests.chaos.kit.applications import attempt, holds

pytestmark = pytest.mark.slow


def run(function, *arguments):
    return asyncio.run(function(*arguments))


def in_worker(*call, results=None):
    async def scenario(world):
        await world.run_worker(time.sleep, 0)  # a run without a fault point tests nothing
        (results if results is not None else []).append(await world.run_worker(*call))

    return scenario


def result_of(function, *arguments, **options):
    holds(in_worker(run, function, *arguments, results=(results := [])), **options)
    return results[0]


def escapes_of(scenario):
    async def observed(world):
        await scenario(world)
        found.extend(each.what for each in world.supervisor.simulation.escapes)

    found = []
    holds(observed)
    return found


def test_in_trio_passes_on_results_errors_and_cancellation():
    async def forever():
        try:
            await trio.sleep_forever()
        finally:
            log.append("cancelled")

    async def note(number):
        log.append(number)

    async def main():
        began = time.monotonic()
        await asyncio.gather(*(in_trio(partial(note, number)) for number in range(9)))
        await in_trio(partial(trio.sleep, 60))
        with pytest.raises(ValueError, match="negative"):
            await in_trio(partial(trio.sleep, -1))
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(in_trio(forever), 5)
        await asyncio.sleep(1)
        return time.monotonic() - began, list(log)

    log = []
    assert result_of(main) == (pytest.approx(66, abs=0.01), [*range(9), "cancelled"])


def test_tasks_timeouts_queues_and_threads_share_the_clock():
    async def produce(queue, lock):
        async with lock:
            await queue.put(await asyncio.sleep(10, "task"))

    def report(loop, queue):
        time.sleep(25)
        loop.call_soon_threadsafe(queue.put_nowait, "thread")
        time.sleep(5)
        asyncio.run_coroutine_threadsafe(queue.put("coroutine"), loop).result()

    async def main():
        queue, lock, loop, log = asyncio.Queue(), asyncio.Lock(), asyncio.get_running_loop(), []
        began = loop.time()
        async with asyncio.TaskGroup() as group:
            for each in (produce(queue, lock), produce(queue, lock)):
                group.create_task(each)
            group.create_task(asyncio.to_thread(report, loop, queue))
            with suppress(TimeoutError):
                async with asyncio.timeout(40):
                    while True:
                        log.append((await queue.get(), round(loop.time() - began)))
        return log, round(loop.time() - began)

    assert result_of(main) == ([("task", 10), ("task", 20), ("thread", 25), ("coroutine", 30)], 40)


@pytest.mark.parametrize("pause", [partial(asyncio.sleep, 0), partial(asyncio.to_thread, int)])
def test_a_polling_loop_lets_time_pass(pause):
    async def main():
        task = asyncio.create_task(asyncio.sleep(0.01, "done"))
        while not task.done():
            await pause()
        return task.result()

    assert result_of(main) == "done"


def with_runner(coroutine):
    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        return runner.run(coroutine)


def with_uvloop(coroutine):
    return sys.modules["uvloop"].run(coroutine)


def with_unclosed_loop(coroutine):
    return asyncio.new_event_loop().run_until_complete(coroutine)


@pytest.mark.parametrize("start", [with_runner, with_uvloop, with_unclosed_loop])
def test_other_ways_to_run_a_loop(start):
    if start is with_uvloop:
        pytest.importorskip("uvloop")

    async def main():
        return await asyncio.sleep(600, asyncio.get_running_loop())

    holds(in_worker(lambda: start(main()), results=(loops := [])))
    assert (type(loops[0]), loops[0].is_closed()) == (Loop, True)


def test_tasks_are_paused_and_killed_with_their_worker_and_end_with_the_run():
    async def tick():
        try:
            while True:
                await asyncio.sleep(1)
                log.append("tick")
        finally:
            log.append("finally")
            await asyncio.sleep(1)

    async def main():
        await asyncio.gather(tick(), tick())

    async def scenario(world):
        worker = world.start_worker(run, main)
        await world.sleep(1.5)
        world.pause(worker.name)
        await world.sleep(10)
        assert log == ["tick"] * 2
        world.resume(worker.name)
        await world.sleep(0.5)
        await world.crash(worker.name)
        await world.sleep(10)
        gc.collect()
        assert log == ["tick"] * 4

    log, before = [], set(threading.enumerate())
    holds(scenario)
    assert log[4:] == ["finally"] * 2
    assert set(threading.enumerate()) <= before  # threads of earlier tests may have ended


def test_a_task_that_waits_for_ever_is_reported_with_its_stack():
    async def waits_for_nobody():
        await asyncio.Event().wait()

    result = attempt(in_worker(run, waits_for_nobody), horizon_s=30)
    assert result.run.verdict is Verdict.NOT_LIVE
    assert "in waits_for_nobody" in result.run.error


def test_the_order_of_tasks_does_not_depend_on_addresses():
    anyio = pytest.importorskip("anyio")

    async def job(log, name, seconds=100):
        log.append(name)
        try:
            with anyio.CancelScope():
                await asyncio.sleep(seconds)
        finally:
            log.append(name)

    async def numbers(log, name):
        try:
            yield
        finally:
            log.append(name)

    async def main(log):
        for each in asyncio.as_completed([job(log, name, 1) for name in range(20)]):
            await each
        done, _ = await asyncio.wait([asyncio.create_task(asyncio.sleep(1, n)) for n in range(20)])
        log += [each.result() for each in done]
        async with anyio.create_task_group() as group:
            for name in range(20):
                group.start_soon(job, log, name)
            await asyncio.sleep(1)
            group.cancel_scope.cancel()
        kept.extend(asyncio.create_task(job(log, name)) for name in range(20))
        for name in range(20):
            kept.append(generator := numbers(log, name))
            await anext(generator)
        return log

    kept = []
    assert result_of(main, []) == result_of(main, [])


def test_each_worker_has_its_own_module_level_locks():
    lock, slots, queue = asyncio.Lock(), asyncio.Semaphore(1), asyncio.Queue()

    async def job():
        async with lock, slots:
            queue.put_nowait(await asyncio.sleep(10))

    async def main():
        began = time.monotonic()
        await asyncio.gather(job(), job())
        return round(time.monotonic() - began), queue.qsize()

    async def scenario(world):
        assert await world.run_workers(run, main) == [(20, 2), (20, 2)]

    holds(scenario, 1)
    holds(scenario, 2)
    assert (lock.locked(), slots.locked(), queue.qsize()) == (False, False, 0)


async def fails():
    raise ZeroDivisionError


async def drops_a_task(_):
    asyncio.create_task(fails())  # noqa: RUF006 - the mistake


async def keeps_a_task(kept):
    kept.append(asyncio.create_task(fails()))


async def keeps_a_gather(kept):
    kept.append(asyncio.gather(fails()))


async def keeps_a_task_in_a_cycle(_):
    cycle = [asyncio.create_task(fails())]
    cycle.append(cycle)


async def fails_in_a_callback(_):
    asyncio.get_running_loop().call_soon(divmod, 1, 0)


async def fails_in_an_executor(kept):
    kept.append(asyncio.get_running_loop().run_in_executor(None, divmod, 1, 0))


async def fails_in_a_wrapped_future(kept):
    kept.append(asyncio.wrap_future(ThreadPoolExecutor().submit(divmod, 1, 0)))


async def then_sleeps(mistake, kept):
    await mistake(kept)
    await asyncio.sleep(10)


def killed_in(*call):
    async def scenario(world):
        worker = world.start_worker(run, *call)
        await world.sleep(5)
        await world.crash(worker.name)

    return scenario


@pytest.mark.parametrize(
    "mistake",
    [
        drops_a_task,
        keeps_a_task,
        keeps_a_task_in_a_cycle,
        fails_in_a_callback,
        fails_in_an_executor,
        fails_in_a_wrapped_future,
    ],
)
def test_an_exception_that_nobody_retrieves_fails_the_run(mistake):
    assert attempt(in_worker(run, then_sleeps, mistake, [])).origin.startswith("ZeroDivisionError")


def test_a_failed_check_counts_but_an_exit_and_an_abandoned_future_do_not():
    async def checks(_):
        asyncio.get_running_loop().call_soon(pytest.fail, "wrong")

    async def exits():
        for future in (asyncio.Future(), asyncio.get_running_loop().create_future()):
            future.set_exception(ZeroDivisionError())
        del future
        sys.exit(0)

    assert attempt(in_worker(run, then_sleeps, checks, [])).origin.startswith("Failed")
    assert result_of(exits) is None


def test_a_spinning_task_is_reported(monkeypatch):
    async def spins():
        while True:
            pass

    async def main():
        await asyncio.gather(spins(), asyncio.sleep(1))

    monkeypatch.setattr(watchdog, "HANG_S", 0.2)
    result = attempt(in_worker(run, main))
    assert (result.run.verdict, "in spins" in result.run.error) == (Verdict.NOT_LIVE, True)


def test_a_killed_worker_is_excused_only_if_it_could_have_retrieved_the_exception():
    lost = attempt(killed_in(then_sleeps, drops_a_task, []))
    assert lost.origin.startswith("ZeroDivisionError")
    [warning] = escapes_of(killed_in(then_sleeps, keeps_a_task, []))
    assert "ZeroDivisionError" in warning


def test_retrieved_and_handled_exceptions_pass():
    async def main():
        asyncio.get_running_loop().set_exception_handler(lambda _, c: seen.append(c["exception"]))
        await then_sleeps(fails_in_a_callback, [])
        await then_sleeps(keeps_a_task, kept := [])
        return [*map(type, seen), type(kept[0].exception())]

    seen = []
    assert result_of(main) == [ZeroDivisionError] * 2


def test_an_applications_own_handler_gets_the_exception_of_a_kept_task():
    async def main():
        asyncio.get_running_loop().set_exception_handler(lambda _, c: seen.append(c["exception"]))
        await then_sleeps(keeps_a_task, kept)

    seen, kept = [], []
    result_of(main)
    assert [*map(type, seen)] == [ZeroDivisionError]


async def uses_asyncio_on_trio(use):
    with suppress(Exception):
        await use()


def starts_a_subprocess():
    with suppress(Exception):
        asyncio.run(asyncio.create_subprocess_exec(sys.executable, "-V"))


def runs_uvloop():
    with suppress(Exception), closing(sys.modules["uvloop"].Loop()) as loop:
        loop.run_forever()


@pytest.mark.parametrize(
    ("call", "advice"),
    [
        ((uses_asyncio_on_trio, partial(asyncio.sleep, 1)), "asyncio.run(main())"),
        ((uses_asyncio_on_trio, asyncio.gather), "asyncio.run(main())"),
        ((uses_asyncio_on_trio, asyncio.Event().wait), "asyncio.run(main())"),
        ((uses_asyncio_on_trio, partial(in_trio, trio.sleep_forever)), "asyncio.run(main())"),
        ((starts_a_subprocess,), "subprocess.run"),
        ((runs_uvloop,), "uvloop"),
    ],
)
def test_what_cannot_be_simulated_is_refused_even_if_the_worker_catches_it(call, advice):
    if advice == "uvloop":
        pytest.importorskip("uvloop")
    result = attempt(in_worker(*call))
    assert (result.run.verdict, advice in result.run.error) == (Verdict.USAGE, True)


def test_a_loop_from_before_the_run_is_refused_and_stays_usable():
    with closing(asyncio.new_event_loop()) as loop:
        assert attempt(in_worker(loop.run_forever)).run.verdict is Verdict.USAGE
        assert loop.run_until_complete(asyncio.sleep(0, 1)) == 1


def test_a_trio_worker_may_ask_whether_asyncio_is_running():
    async def asks():
        for ask in (asyncio.get_running_loop, asyncio.current_task):
            with pytest.raises(RuntimeError):
                ask()

    holds(in_worker(asks))


def test_a_workers_signal_reaches_its_own_handler():
    async def main():
        stop = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGWINCH, stop.set)
        os.kill(os.getpid(), signal.SIGWINCH)
        return await stop.wait()

    before = signal.getsignal(signal.SIGWINCH)
    assert (result_of(main), signal.getsignal(signal.SIGWINCH)) == (True, before)


def test_a_real_server_has_time_to_answer():
    def serve():
        with server.accept()[0] as connection:
            while data := connection.recv(10):
                time.sleep(0.05)
                connection.sendall(data)

    async def main():
        reader, writer = await asyncio.open_connection(*server.getsockname())
        for _ in range(2):
            writer.write(b"x")
            assert await asyncio.wait_for(reader.read(1), 0.5) == b"x"
        left_open.append(writer)
        await asyncio.sleep(60)

    left_open = []
    with socket.create_server(("127.0.0.1", 0)) as server:
        (thread := threading.Thread(target=serve, daemon=True)).start()
        with chaos.allow_real("localhost:*"):
            holds(in_worker(run, main))
        thread.join()


def test_a_connection_of_a_driver_in_c_is_refused():
    async def main():
        loop, readable = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(end.fileno(), readable.set)
        await readable.wait()
        loop.remove_reader(end.fileno())
        assert os.read(end.fileno(), 1) == b"x"

    with socket.create_server(("127.0.0.1", 0)) as server:
        end = socket.create_connection(address := server.getsockname())
        with end, server.accept()[0] as other:
            other.send(b"x")
            assert f"to 127.0.0.1:{address[1]} " in attempt(in_worker(run, main)).run.error
