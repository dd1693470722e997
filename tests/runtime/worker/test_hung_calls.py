"""Calls that hang are named, and never stop a worker for good."""

import asyncio
import importlib.util
import re
import signal
import subprocess
import sys
import threading
import time
import types
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
from apps.charging import Buy, Charge, Charged, Order, app
from processes.replica import wait_until
from services.external_services import FoldedCluster, until

from leftfold import runs
from leftfold.actors.system_messages.system_requests import ListEffects
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.worker import places, process
from leftfold.runtime.worker.hung_calls import WorkerHangs


@pytest.fixture
def release(monkeypatch):
    """Ends the calls that hang. Until then, each is lost soon after its lease."""
    monkeypatch.setattr(process, "HUNG_LEASES", 1)
    monkeypatch.setattr(process, "LOST_LEASES", 1.1)
    event = threading.Event()
    yield event
    event.set()


def worker_with(function, orders, concurrency):
    cluster = FoldedCluster(app)
    for order in orders:
        cluster.fold.ask(order, Buy(1))
    return process.Worker(app, {3: function}, cluster, concurrency)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("is_async", [False, True])
def test_a_hung_call_loses_its_slot_and_its_late_result_counts(release, is_async):
    def charge(effect, key):
        if effect.order == "a":
            release.wait()
        return Charged(key)

    async def charge_stubbornly(effect, key):
        while effect.order == "a" and not release.is_set():
            try:
                await asyncio.sleep(0.01)
            except asyncio.CancelledError:
                continue
        return Charged(key)

    async def main():
        task = asyncio.create_task(worker.run())
        try:
            await until(lambda: worker.finished == 1, task)
            [row] = worker.cluster.fold.ask_system(ListEffects()).rows
            assert re.search(place, row.last_error)
        finally:
            release.set()
        await until(lambda: worker.finished == 2, task)

    function = charge_stubbornly if is_async else charge
    place = rf"in {function.__name__} \(test_hung_calls.py:\d+\) > (wait|sleep) "
    worker = worker_with(function, "ab", 1)
    asyncio.run(main())

    assert re.search(f"hangs {place}", worker.cluster.logged[1])
    assert len(worker.cluster.fold.actor(Order, "a").results) == 1


@pytest.mark.campaign
def test_an_async_function_that_times_out_is_reported_with_its_line():
    async def charge(effect, key):
        await asyncio.Event().wait()

    async def main():
        await until(lambda: worker.cluster.logged, asyncio.create_task(worker.run()))

    worker = worker_with(charge, "a", 1)
    asyncio.run(main())

    assert f"test_hung_calls.py:{charge.__code__.co_firstlineno + 1})" in worker.cluster.logged[0]


@pytest.mark.campaign
def test_a_declared_concurrency_is_never_exceeded_so_the_worker_exits(release):
    entered = []

    @runs(Charge, concurrency=2)
    def charge(effect, key):
        entered.append(key)
        release.wait()

    with pytest.raises(WorkerHangs, match=r"No Charge can run.* in charge \(test_hung_calls"):
        asyncio.run(worker_with(charge, "abc", 10).run())

    assert len(entered) == 2


@pytest.mark.long
def test_too_many_hung_calls_end_the_worker(release, monkeypatch):
    monkeypatch.setattr(process, "HUNG_MAX", 1)

    with pytest.raises(WorkerHangs, match="calls hang, most of them in <lambda>"):
        asyncio.run(worker_with(lambda *_: release.wait(), "ab", 1).run())


WATCHED = """
import asyncio, signal, threading
from leftfold.runtime.worker import watchdog

watchdog.TICK_S, watchdog.LEASE_MIN_S, watchdog.EXIT_S = 0.05, 0, 0.1

def hang():
    print(flush=True)
    threading.Event().wait()

async def main():
    watchdog.install_pool(4)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    async with watchdog.Watchdog([hang], {lease_s}, print).watching():
        {work}

asyncio.run(main())
"""
IN_THREADS = "await asyncio.gather(*(asyncio.to_thread(hang) for _ in range(40)))"
OTHER_LOOP = "(other := asyncio.new_event_loop()).run_in_executor(None, int)"
"""Its idle thread is of no use to the worker's loop."""


@pytest.mark.long
@pytest.mark.parametrize(
    ("work", "what"),
    [
        ("hang()", "event loop"),
        (IN_THREADS, "thread of asyncio.to_thread"),
        (f"{OTHER_LOOP}; {IN_THREADS}", "thread of asyncio.to_thread"),
    ],
)
def test_the_watchdog_ends_a_worker_whose_loop_or_threads_are_blocked(work, what):
    command = [sys.executable, "-uc", WATCHED.format(work=work, lease_s=0.1)]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    assert ended.returncode == 1
    for output in ended.stdout, ended.stderr:
        assert re.search(rf"{what} has been blocked for \d+ s, in .*hang \(<string>:9\)", output)


@pytest.mark.long
@pytest.mark.parametrize("work", ["hang()", IN_THREADS])
def test_sigterm_ends_it_in_bounded_time(work):
    command = [sys.executable, "-c", WATCHED.format(work=work, lease_s=1)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as worker:
        try:
            worker.stdout.readline()
            worker.send_signal(signal.SIGTERM)
            _, errors = worker.communicate(timeout=60)
        finally:
            worker.kill()

    assert worker.returncode == 0 and b"without waiting for the calls that hang" in errors


def test_the_function_that_keeps_a_core_busy_is_found_even_if_it_returns(monkeypatch):
    def compute():
        while not has_computed.is_set():
            used.seconds = time.thread_time()

    def let_it_compute(seconds):
        """On a busy machine, a thread may get no core at all during a sleep."""
        goal_s = used.seconds + seconds
        wait_until(lambda: used.seconds > goal_s, "it has computed")

    def sample(seconds):
        let_it_compute(seconds)
        has_computed.set()
        computing.result()

    def wait():
        is_done.wait()

    has_computed, is_done = threading.Event(), threading.Event()
    used = types.SimpleNamespace(seconds=0)
    monkeypatch.setattr(places, "time", types.SimpleNamespace(sleep=sample))
    with ThreadPoolExecutor(3, thread_name_prefix="effect") as pool:
        _, computing, _ = map(pool.submit, (wait, compute, wait))
        threads = [each for each in threading.enumerate() if each.name.startswith("effect_")]
        try:
            let_it_compute(0)
            with mock.patch.object(threading, "enumerate", lambda: threads):
                stack = places.busiest_stack([compute])
        finally:
            has_computed.set()
            is_done.set()

    assert places.place_of(stack, [compute]).startswith("compute (")


def test_a_function_that_has_waited_first_is_found_where_it_computes(monkeypatch):
    def effect():
        is_sampled.wait()
        compute()

    def compute():
        while not is_done.is_set():
            used.seconds = time.thread_time()

    def sample(_):
        is_sampled.set()
        wait_until(lambda: used.seconds, "it computes")

    is_sampled, is_done = threading.Event(), threading.Event()
    used, thread = types.SimpleNamespace(seconds=0), threading.Thread(target=effect)
    monkeypatch.setattr(places, "time", types.SimpleNamespace(sleep=sample))
    thread.start()
    try:
        wait_until(lambda: places.is_in(places.stack_of_thread(thread.ident), [effect]), "it waits")
        with mock.patch.object(threading, "enumerate", lambda: [thread]):
            stack = places.busiest_stack([effect])
    finally:
        is_sampled.set()
        is_done.set()

    assert " > compute (" in places.place_of(stack, [effect])


def test_a_thread_that_ends_during_the_sample_ranks_above_an_idle_one(monkeypatch):
    def wait():
        is_done.wait()

    def end():
        is_sampled.wait()

    def sample(_):
        is_sampled.set()
        threads[1].join()

    def cpu_time_ns(native_id):
        if not any(each.native_id == native_id and each.is_alive() for each in threads):
            raise OSError
        return 1_000

    is_sampled, is_done = threading.Event(), threading.Event()
    threads = [threading.Thread(target=function) for function in (wait, end)]
    monkeypatch.setattr(places, "time", types.SimpleNamespace(sleep=sample))
    monkeypatch.setattr(places, "thread_cpu_time_ns", cpu_time_ns)
    for thread in threads:
        thread.start()
    try:
        wait_until(
            lambda: all(places.is_in(places.stack_of_thread(t.ident), [end]) for t in threads),
            "both wait",
        )
        with mock.patch.object(threading, "enumerate", lambda: threads):
            stack = places.busiest_stack([end])
    finally:
        is_sampled.set()
        is_done.set()

    assert places.place_of(stack, [end]).startswith("end (")


def test_the_search_for_a_busy_function_gives_the_others_no_turns(monkeypatch):
    """With many busy threads, turns for each of them would delay the warning by minutes."""

    def take_turns():
        while not is_done.is_set():
            turns.append(None)
            time.sleep(0)

    is_done, turns, usual_s = threading.Event(), [], sys.getswitchinterval()
    monkeypatch.setattr(places, "time", types.SimpleNamespace(sleep=lambda _: None))
    threads = [threading.Thread(target=take_turns) for _ in range(20)]
    sys.setswitchinterval(60)
    try:
        for thread in threads:
            thread.start()
        turns.clear()
        assert places.busiest_stack([take_turns])
        assert not turns
    finally:
        is_done.set()
        sys.setswitchinterval(usual_s)


LATE_POOL = """
import asyncio
from leftfold.runtime.worker import watchdog

watchdog.TICK_S = 0.01
checks = []

class Watchdog(watchdog.Watchdog):
    def _check_probes(self):
        checks.append(super()._check_probes())

async def main():
    watchdog.install_pool(4)
    await asyncio.to_thread(print, "It has an idle thread.")
    asyncio.to_thread = lambda _: asyncio.Event().wait()  # As if it never got the GIL.
    async with Watchdog([main], 600, print).watching():
        while len(checks) < 5 * watchdog.USUAL_TICKS:
            await asyncio.sleep(0)

asyncio.run(main())
"""


def test_a_pool_with_an_idle_thread_is_not_blamed():
    command = [sys.executable, "-c", LATE_POOL]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)

    assert "idle thread" in ended.stdout and "to_thread" not in ended.stdout


def test_an_httpx_without_an_async_client_is_named(monkeypatch):
    """Such as the previews of 1.0."""
    importlib.import_module("leftfold.runtime.worker.transcripts")  # It needs the real httpx.
    httpx = types.ModuleType("httpx")
    httpx.__version__, httpx.URL = "1.0.dev6", str
    monkeypatch.setitem(sys.modules, "httpx", httpx)
    spec = importlib.util.find_spec("leftfold.runtime.worker.webhook")
    monkeypatch.setitem(sys.modules, f"{spec.name}_secrets", types.SimpleNamespace(Secrets=None))
    webhook = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(webhook)

    with pytest.raises(OperatorError, match=r"httpx 1\.0\.dev6 lacks: install 'httpx<1'"):
        webhook.new_client()
