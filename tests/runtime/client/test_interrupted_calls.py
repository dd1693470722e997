"""However a call ends, its caller can learn what was applied; and every wait ends by its deadline,
or when the client is closed."""

import asyncio
import copy
import gc
import pickle
import select
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from os.path import dirname
from types import SimpleNamespace

import pytest
from harnesses.gateway_thread import Fold, RunningGateway, until

import leftfold
from leftfold import (
    BEFORE_ALL,
    Actor,
    App,
    BlockingClient,
    Client,
    ClientClosed,
    ClientError,
    Disconnected,
    EventsLost,
    Rejected,
    RequestFailed,
    TimedOut,
    Unknown,
    command,
    event,
    outcomes_of,
    query,
)
from leftfold.actors.limits import Limits
from leftfold.actors.machine.machine import Outputs
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.client import batch, blocking_client
from leftfold.runtime.client.transport import blocking_socket

WINDOW = 16
NEVER_S = 3_600


@event
class Added:
    total: int


class Tally(Actor[str]):
    total: int = 0

    @command
    def add(self, amount: int, *, notes: set[str] | None = None) -> int:
        """The set keeps this message out of C, so that the tests reach the clients' Python."""
        if amount < 0:
            raise Rejected("negative")
        self.total += amount
        self.context.emit(Added(self.total))
        return self.total

    @query
    def read(self) -> int:
        return self.total


@command
def add_to_both(amount: int) -> None:
    Tally.at("a").add(amount)
    Tally.at("b").add(amount)


app = App(actors=[Tally], functions=[add_to_both])


@pytest.fixture
def served():
    limits = Limits(session_window=WINDOW, events_kept_max=5)
    fold = Fold(app, limits)
    fold.index = 1
    fold.machine.apply(
        1, 0, EntryKind.TERM_START, BuildRecord("", NEWEST).encode(), outputs=Outputs()
    )
    with RunningGateway(fold, window=WINDOW, linger_ns=10**8) as served:
        yield served


@pytest.fixture
def client(served):
    with BlockingClient(served.host, served.port, deadline_s=NEVER_S) as client:
        client.ask("a", Tally.add(0))  # The client learns the ids.
        client.query("a", Tally.read())
        yield client


def rows():
    """Forty good rows, one that is rejected, and one that cannot be read."""
    for text in ["1"] * 40 + ["-1", "one"]:
        yield "a", Tally.add(int(text))


async def async_rows():
    for row in rows():
        yield row


def assert_all_rows(outcomes):
    assert outcomes[:-1] == list(range(1, 41)) and isinstance(outcomes[-1], Rejected)


def test_a_list_carries_its_outcomes_on_the_error_of_its_input(client):
    with pytest.raises(ValueError, match="'one'") as raised:
        client.ask_many(rows())
    assert_all_rows(outcomes_of(raised.value))
    assert outcomes_of(ValueError()) == []


@pytest.mark.parametrize("source", [rows, async_rows])
@pytest.mark.parametrize("streams", [True, False])
def test_asyncio_reports_every_outcome_before_the_error_of_its_input(served, source, streams):
    async def run():
        seen = []
        async with Client(served.host, served.port) as client:
            with pytest.raises(ValueError, match="'one'") as raised:
                if not streams:
                    await client.ask_many(source())
                async for outcome in client.ask_many(source()):
                    seen.append(outcome)
        assert_all_rows(seen if streams else outcomes_of(raised.value))
        assert not (streams and outcomes_of(raised.value))

    asyncio.run(run())


@pytest.mark.parametrize("is_async", [False, True])
def test_a_stream_that_is_stopped_returns_what_it_had_sent(served, is_async):
    def endless():
        while True:
            yield "a", Tally.add(1)

    async def async_endless():
        for row in endless():
            yield row

    async def run():
        async with Client(served.host, served.port) as client:
            replies = client.ask_many(async_endless() if is_async else endless())
            async for total in replies:
                if total == 20:
                    break
            rest = await replies.stop()
            assert rest == list(range(21, await client.query("a", Tally.read()) + 1))

    asyncio.run(run())


@pytest.mark.parametrize("many", [False, True])
def test_a_cancelled_call_names_its_commands_in_flight(served, many):
    async def run():
        async with Client(served.host, served.port) as client:
            await client.ask("a", Tally.add(0))
            served.frozen.set()
            with pytest.raises(TimeoutError) as raised:
                async with asyncio.timeout(0):
                    await (
                        client.ask_many([("a", Tally.add(1))] * 3)
                        if many
                        else client.ask("a", Tally.add(1))
                    )
            served.frozen.clear()
            totals = [await client.resolve(unknown) for unknown in outcomes_of(raised.value)]
            assert totals == ([1, 2, 3] if many else [1])

    asyncio.run(run())


def test_an_interrupted_batch_reports_each_command_once_at_any_line(client):
    left = 0

    def trace(frame, kind, _):
        nonlocal left
        if frame.f_code.co_filename != batch.__file__:
            return None
        if kind == "line" and (left := left - 1) == 0:
            sys.settrace(None)
            raise KeyboardInterrupt
        return trace

    for line in range(1, 1_000):
        key, left = f"interrupted at {line}", line
        client.ask(key, Tally.add(0))
        sys.settrace(trace)
        try:
            client.ask_many((key, Tally.add(amount)) for amount in (1, -1, 1))
        except KeyboardInterrupt as error:
            outcomes = outcomes_of(error)
        else:
            break
        finally:
            sys.settrace(None)
        assert len(outcomes) <= 3
        applied = 0
        for outcome in outcomes:
            try:
                applied += (
                    type(client.resolve(outcome) if type(outcome) is Unknown else outcome) is int
                )
            except Rejected:
                pass
        assert applied == client.query(key, Tally.read())
    assert 20 < line < 999


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::ResourceWarning")  # For a socket that was not stored yet.
def test_a_client_that_resumes_a_session_survives_an_interrupt_at_any_line(served):
    address, folder, interrupted = [(served.host, served.port)], dirname(batch.__file__), set()

    def trace(frame, kind, _):
        if not frame.f_code.co_filename.startswith(folder):
            return None
        if kind == "line" and (frame.f_code, frame.f_lineno) not in interrupted:
            interrupted.add((frame.f_code, frame.f_lineno))
            raise KeyboardInterrupt
        return trace

    for attempt in range(5_000):
        key = str(attempt)
        with BlockingClient.connect(address, keep=True, connect_s=60, deadline_s=60) as earlier:
            earlier.ask(key, Tally.add(1))
        heir = BlockingClient.connect(address, session=earlier.session_id, deadline_s=60)
        gc.disable()  # Another client's finalizer would swallow the interrupt.
        sys.settrace(trace)
        try:
            with suppress(KeyboardInterrupt):
                heir.resolve(1, key, Tally.add(1))
        finally:
            sys.settrace(None)
            gc.enable()
        assert heir.resolve(1, key, Tally.add(1)) == 1
        assert heir.ask(key, Tally.add(1)) == 2
        heir.close()
        if len(interrupted) == attempt:
            break
    assert 200 < attempt < 4_999


def blocked(pool, served, client, call):
    """Start a call that holds the client's lock until the cluster thaws."""
    served.frozen.set()
    future = pool.submit(call)
    until(lambda: client.session.unanswered, "the other thread waits for its reply")
    return future


def test_no_call_waits_for_another_thread_past_its_deadline(served, client):
    with ThreadPoolExecutor(1) as pool:
        patient = blocked(pool, served, client, lambda: client.ask("a", Tally.add(1)))
        try:
            for read in (client.query, client.query_with_position):
                with pytest.raises(TimedOut):
                    read("a", Tally.read(), deadline_s=0.01)
            (unsent,) = client.ask_many([("a", Tally.add(100))], deadline_s=0.01)
            assert type(unsent) is Disconnected
            with pytest.raises((Unknown, Disconnected)) as raised:
                client.ask("a", Tally.add(10), deadline_s=0.15)
            if was_sent := raised.type is Unknown:
                with pytest.raises(Unknown):
                    client.resolve(raised.value, deadline_s=0.01)
        finally:
            served.frozen.clear()
        assert patient.result() == 1
    if was_sent:
        assert client.resolve(raised.value) == 11
    assert client.query("a", Tally.read()) == (11 if was_sent else 1)


def test_a_name_lookup_ends_at_the_deadline(monkeypatch):
    answered = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: answered.wait() and [])
    try:
        with pytest.raises(Disconnected), BlockingClient("localhost", 1, connect_s=0.05):
            pass
    finally:
        answered.set()


def test_a_name_whose_first_address_never_answers_is_reached_at_its_second(served, monkeypatch):
    connect, look_up, silent = socket.create_connection, socket.getaddrinfo, "127.0.0.99"
    attempts, skipped_s, attempt_s = [], [], NEVER_S / 10
    clock = SimpleNamespace(monotonic=lambda: time.monotonic() + sum(skipped_s))

    def two_addresses(host, *rest, **named):
        hosts = (silent, served.host) if host == "localhost" else (host,)
        return [found for each in hosts for found in look_up(each, *rest, **named)]

    def connect_unless_silent(address, timeout_s):
        attempts.append((address[0], timeout_s))
        if address[0] != silent:
            return connect(address, timeout_s)
        skipped_s.append(timeout_s)
        raise TimeoutError

    monkeypatch.setattr(socket, "getaddrinfo", two_addresses)
    monkeypatch.setattr(socket, "create_connection", connect_unless_silent)
    monkeypatch.setattr(blocking_socket, "time", clock)
    monkeypatch.setattr(blocking_client, "ATTEMPT_S", attempt_s)
    addresses = [("localhost", served.port), (silent, served.port)]
    with BlockingClient.connect(addresses, connect_s=NEVER_S, deadline_s=NEVER_S) as client:
        assert client.ask("a", Tally.add(1)) == 1
    assert attempts == [(silent, attempt_s), (served.host, attempt_s)]


@contextmanager
def stuck_in_its_input(client):
    """Another thread has the client, until the block ends or calls what this yields."""
    is_stuck, may_go_on = threading.Event(), threading.Event()

    def rows():
        is_stuck.set()
        may_go_on.wait()
        yield "a", Tally.add(1)

    with ThreadPoolExecutor(1) as pool:
        asking = pool.submit(client.ask_many, rows())
        is_stuck.wait()
        try:
            yield lambda: may_go_on.set() or asking.result()
        finally:
            may_go_on.set()


def test_closing_does_not_wait_for_the_input_of_a_batch(client):
    client.connect_s = 0.01
    with stuck_in_its_input(client) as finish:
        client.close()
        assert [type(outcome) for outcome in finish()] == [ClientClosed]


def test_events_that_another_thread_has_received_are_no_silence(client):
    events = client.events(actor=Tally, after=None, silence_s=0.01)
    client.ask("a", Tally.add(5))
    client.query("a", Tally.read())
    with ThreadPoolExecutor(1) as pool, stuck_in_its_input(client) as finish:
        reading = pool.submit(next, events, None)
        assert not wait([reading], timeout=0.15).done
        finish()
    assert reading.result().message.total == 5


def test_closing_wakes_other_threads_and_names_their_commands(served, client):
    events = client.events(actor=Tally, after=None)
    with ThreadPoolExecutor(2) as pool:
        asking = blocked(pool, served, client, lambda: client.ask("a", Tally.add(7)))
        reading = pool.submit(next, events)
        client.close()
        closed = asking.exception()
        assert type(closed) is type(reading.exception()) is ClientClosed
    served.frozen.clear()
    with BlockingClient.connect([(served.host, served.port)], session=client.session_id) as heir:
        assert heir.resolve(closed.request, "a", Tally.add(7)) == 7
        assert heir.query("a", Tally.read()) == 7


def test_closing_completes_in_a_task_whose_every_await_is_cancelled(served):
    async def run():
        opened = asyncio.get_running_loop().create_future()

        async def owner():
            async with Client(served.host, served.port) as client:
                opened.set_result((client, client.subscribe(actor=Tally)))
                await asyncio.Event().wait()

        task = asyncio.create_task(owner())
        client, events = await opened
        while task.cancel():
            await asyncio.sleep(0)
        for call in (anext(events), client.ask("a", Tally.add(1))):
            with pytest.raises(ClientClosed):
                await call

    asyncio.run(run())


def test_the_blocking_client_works_without_poll(served, monkeypatch):
    monkeypatch.delattr(select, "poll")
    with BlockingClient(served.host, served.port) as client:
        assert client.ask_many([("a", Tally.add(1))] * 100) == list(range(1, 101))


def test_events_begin_at_the_oldest_retained_unless_a_position_is_given(served, client):
    client.ask_many([("a", Tally.add(1))] * 20)
    events = client.events(actor=Tally)
    assert [next(events).message.total for _ in range(5)] == [16, 17, 18, 19, 20]
    client.ask("a", Tally.add(1))
    assert next(events).message.total == 21
    with pytest.raises(EventsLost):
        next(client.events(actor=Tally, after=BEFORE_ALL))

    async def oldest():
        async with Client(served.host, served.port) as other:
            return await anext(other.subscribe(actor=Tally))

    assert asyncio.run(oldest()).message.total == 17


def copies(value):
    pickled = (pickle.dumps(value, protocol) for protocol in (2, pickle.HIGHEST_PROTOCOL))
    return [copy.copy(value), copy.deepcopy(value), *map(pickle.loads, pickled)]


def test_commands_and_events_survive_pickle_and_copy(client):
    received = next(client.events(actor=Tally))
    for value in (Tally.add(5, notes={"x"}), Tally.read(), add_to_both(1), Tally.add, received):
        assert all(each == value and type(each) is type(value) for each in copies(value))
    assert [client.ask("a", each) for each in copies(Tally.add(1))] == [1, 2, 3, 4]


def test_a_command_of_a_local_class_can_still_be_copied():
    class Local(Actor[str]):
        @command
        def put(self, items: list[int]) -> None: ...

    original = Local.put([1])
    assert (
        copy.deepcopy(original) == original and copy.deepcopy(original).items is not original.items
    )


ERRORS = [
    value
    for value in (getattr(leftfold, name) for name in leftfold.__all__)
    if isinstance(value, type) and issubclass(value, (ClientError, Rejected))
]


@pytest.mark.parametrize("cls", ERRORS, ids=lambda cls: cls.__name__)
def test_errors_survive_pickle_and_copy(cls):
    arguments = {Unknown: (7, "no leader"), EventsLost: ((1, 2, 3),)}.get(cls, ("why",))
    error = cls(*arguments, *((3, 4) if issubclass(cls, RequestFailed) else ()))
    for each in copies(error):
        assert (type(each), str(each), vars(each)) == (cls, str(error), vars(error))
