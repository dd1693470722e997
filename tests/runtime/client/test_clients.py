"""Both clients return typed replies and apply each command once, even if connections break at any
byte.

They are tested against a real gateway and the real machine.
"""

import asyncio
import os
import random
import signal
import socket
import sys
import threading
import warnings
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import FrameType
from typing import Any

import pytest
import uvloop
from cells import Cell, Look, Swapped, Value, Write, Written
from cells import app as cells_app
from faults.cutting_proxy import CuttingProxy
from harnesses.gateway_thread import Fold, RunningGateway, until
from patience import assert_times_out, events_until_silence

from leftfold.actors import Command, Rejected, message
from leftfold.actors.ledger import BalanceOf, Deposit, Transfer, Withdraw, app
from leftfold.actors.limits import Limits
from leftfold.runtime.client import codec, subscriptions
from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.client.blocking_client import BlockingClient
from leftfold.runtime.client.codec import Call
from leftfold.runtime.client.errors import (
    BadRequest,
    ClientClosed,
    Disconnected,
    EventsLost,
    NoSuchActor,
    ReplyTooLarge,
    TimedOut,
    Unknown,
    Unreadable,
)
from leftfold.runtime.client.transport.turns import Turns
from leftfold.runtime.protocol.client_frames import BEFORE_ALL, Answer, Reply

WINDOW = 64


@pytest.fixture
def served() -> Iterator[RunningGateway]:
    limits = Limits(session_window=WINDOW)
    with RunningGateway(Fold(app, limits), window=WINDOW, linger_ns=10**8) as served:
        yield served


@pytest.fixture
def cells() -> Iterator[RunningGateway]:
    """Actors that emit events."""
    limits = Limits(session_window=WINDOW)
    with RunningGateway(Fold(cells_app, limits), window=WINDOW, linger_ns=10**8) as served:
        yield served


async def ask_typed(served: RunningGateway) -> None:
    async with Client(served.host, served.port) as client:
        balance = await client.ask("bank", Deposit("alice", 100))
        assert balance.cents == 100
        with pytest.raises(Rejected):
            await client.ask("bank", Withdraw("alice", 101))
        assert (await client.query("bank", BalanceOf("alice"))).cents == 100


def test_replies_have_the_declared_classes_and_a_rejection_raises(served: RunningGateway) -> None:
    asyncio.run(ask_typed(served))
    with BlockingClient(served.host, served.port) as client:
        assert client.ask("bank", Deposit("alice", 1)).cents == 101
        with pytest.raises(Rejected):
            client.ask("bank", Withdraw("alice", 102))
        assert client.query("bank", BalanceOf("alice")).cents == 101


def test_many_tasks_share_the_window_and_their_commands_keep_their_order(
    served: RunningGateway,
) -> None:
    async def run() -> None:
        async with Client(served.host, served.port) as client:
            asked = [client.ask("bank", Deposit("alice", 1)) for _ in range(WINDOW * 20)]
            balances = await asyncio.gather(*asked)
        assert [balance.cents for balance in balances] == list(range(1, WINDOW * 20 + 1))

    asyncio.run(run())


def test_ask_many_fills_the_window_and_returns_replies_in_order(served: RunningGateway) -> None:
    with BlockingClient(served.host, served.port) as client:
        commands = [
            Deposit("alice", 1) if n % 10 else Withdraw("alice", 10**9) for n in range(1000)
        ]
        replies = client.ask_many(("bank", command) for command in commands)

    assert sum(isinstance(reply, Rejected) for reply in replies) == 100
    assert [reply.cents for reply in replies if not isinstance(reply, Exception)] == list(
        range(1, 901)
    )


@pytest.mark.long
def test_every_command_is_applied_once_despite_cut_connections(
    served: RunningGateway,
) -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)

    async def run() -> None:
        proxy = CuttingProxy(served.port, rng, 6000)
        async with proxy.running() as port:
            async with Client("127.0.0.1", port) as client:
                asked = [client.ask("bank", Deposit("alice", 1)) for _ in range(1500)]
                balances = await asyncio.gather(*asked)
            assert [balance.cents for balance in balances] == list(range(1, 1501))
            assert proxy.cuts > 3, "the proxy never cut"

    asyncio.run(run())


def test_the_blocking_client_applies_each_command_once_despite_cut_connections(
    served: RunningGateway,
) -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    proxy = CuttingProxy(served.port, random.Random(seed), 6000)
    with proxy.in_thread() as port, BlockingClient("127.0.0.1", port) as client:
        replies = client.ask_many(("bank", Deposit("alice", 1)) for _ in range(1000))

    assert [getattr(reply, "cents", reply) for reply in replies] == list(range(1, 1001))
    assert proxy.cuts > 3, "the proxy never cut"


def test_a_late_answer_is_unknown_and_can_be_resolved(served: RunningGateway) -> None:
    async def run() -> None:
        async with Client(served.host, served.port) as client:
            await client.ask("bank", Deposit("alice", 1))
            served.frozen.set()
            with pytest.raises(Unknown) as unknown:
                await client.ask("bank", Deposit("alice", 10), deadline_s=0.05)
            with pytest.raises(TimedOut):
                await client.query("bank", BalanceOf("alice"), deadline_s=0.05)
            with pytest.raises(Unknown):
                await client.resolve(unknown.value.request, deadline_s=0.05)
            served.frozen.clear()
            assert (await client.resolve(unknown.value)).cents == 11
            assert (await client.ask("bank", Deposit("alice", 1))).cents == 12

    asyncio.run(run())
    with BlockingClient(served.host, served.port) as client:
        served.frozen.set()
        with pytest.raises(Unknown) as unknown:
            client.ask("bank", Deposit("alice", 10), deadline_s=0.05)
        served.frozen.clear()
        assert client.ask("bank", Deposit("alice", 1)).cents == 23
        assert client.resolve(unknown.value).cents == 22


def test_cancelling_a_call_while_its_reply_is_decoded_affects_no_other_call(
    served: RunningGateway, monkeypatch: pytest.MonkeyPatch
) -> None:
    """asyncio cancels the main task from a signal handler: here while the client reads that task's
    reply."""
    decode = Call.decode
    faults: list[dict[str, object]] = []

    async def run() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, fault: faults.append(fault))
        async with Client(served.host, served.port) as client:
            interrupted = asyncio.create_task(client.ask("bank", Deposit("alice", 1)))

            def interrupt_first(self: Call, reply: Reply | Answer) -> object:
                interrupted.cancel()
                return decode(self, reply)

            monkeypatch.setattr(Call, "decode", interrupt_first)
            with pytest.raises(asyncio.CancelledError):
                await interrupted
            monkeypatch.setattr(Call, "decode", decode)
            assert (await client.ask("bank", Deposit("alice", 1))).cents == 2

    asyncio.run(run())
    assert not faults


class Unsent:
    """Not a message."""


UNSENDABLE = [
    (5, Deposit("alice", 1), TypeError, "Deposit goes to Ledger, whose keys are str: 5 is int"),
    (None, Deposit("alice", 1), TypeError, "str, int or bytes, not NoneType"),
    (1 << 63, Deposit("alice", 1), OverflowError, "does not fit into 64 bits"),
    (1 << 63, Deposit("alice", 1), BadRequest, "does not fit into 64 bits"),
    ("\ud800", Deposit("alice", 1), UnicodeEncodeError, "surrogates not allowed"),
    ("\ud800", Deposit("alice", 1), BadRequest, "surrogates not allowed"),
    ("bank", Deposit("\ud800", 1), BadRequest, "surrogates not allowed"),
    ("bank", Unsent(), TypeError, "Unsent is not a message"),
    (Deposit("alice", 1), "bank", TypeError, "give the key and then the message"),
    ("k" * 1025, Deposit("alice", 1), BadRequest, "the key has 1025 bytes"),
    ("bank", Deposit("a" * 70_000, 1), BadRequest, "and 65536 are allowed"),
]


@pytest.mark.parametrize(("key", "command", "error", "pattern"), UNSENDABLE)
def test_a_request_that_cannot_be_sent_fails_alone(
    served: RunningGateway, key: Any, command: Any, error: type[Exception], pattern: str
) -> None:
    async def run() -> None:
        async with Client(served.host, served.port) as client:
            for ask in (client.ask, client.query):
                with pytest.raises(error, match=pattern):
                    await ask(key, command)
            assert (await client.ask("bank", Deposit("alice", 1))).cents == 1
            assert client.last_request == 1

    asyncio.run(run())
    with BlockingClient(served.host, served.port) as client:
        for ask in (client.ask, client.query):
            with pytest.raises(error, match=pattern):
                ask(key, command)
        good = ("bank", Deposit("alice", 1))
        first, failed, last = client.ask_many([good, (key, command), good])
        assert isinstance(failed, error)
        assert [getattr(reply, "cents", reply) for reply in (first, last)] == [2, 3]


def test_a_forked_child_has_its_own_session(served: RunningGateway) -> None:
    assert isinstance(served.backend, Fold)
    with BlockingClient(served.host, served.port) as client:
        client.ask("bank", Deposit("alice", 1))
        reading, writing = os.pipe()
        with warnings.catch_warnings():
            # Python warns of forking while the gateway's thread runs.
            warnings.simplefilter("ignore", DeprecationWarning)
            child = os.fork()
        if not child:
            try:
                with client:
                    client.ask("bank", Deposit("alice", 10))
                    os.write(writing, client.session_id)
            finally:
                os._exit(0)
        os.close(writing)
        with open(reading, "rb") as pipe:
            childs_session = pipe.read()
        os.waitpid(child, 0)

        assert len(childs_session) == 16 and childs_session != client.session_id
        assert client.ask("bank", Deposit("alice", 100)).cents == 111


@pytest.mark.parametrize("meanwhile", ["another thread asks", "an interrupt"])
def test_a_child_gets_one_new_session_despite_a_race_or_an_interrupt(
    meanwhile: str, served: RunningGateway, monkeypatch: pytest.MonkeyPatch
) -> None:
    sessions: list[bytes] = []

    def ask() -> None:
        client.ask("bank", Deposit("alice", 1))
        sessions.append(client.session_id)

    def waits_or_has_ended() -> bool:
        frame = sys._current_frames().get(other.ident or 0)
        return frame is None or frame.f_code is Turns.run.__code__

    def drop(client: BlockingClient) -> None:
        monkeypatch.undo()
        if meanwhile == "an interrupt":
            raise KeyboardInterrupt
        other.start()
        until(waits_or_has_ended, "the other thread has asked")
        client._drop()

    with BlockingClient(served.host, served.port) as client:
        parents, other = client.session_id, threading.Thread(target=ask)
        client._ownership._process = 0  # As after a fork.
        monkeypatch.setattr(BlockingClient, "_drop", drop)
        try:
            ask()
            other.join()
        except KeyboardInterrupt:
            ask()
            ask()
    assert sessions[0] == sessions[1] != parents


def test_a_forked_child_receives_events_on_its_own_connection(cells: RunningGateway) -> None:
    with BlockingClient(cells.host, cells.port) as client:
        client.ask("a", Write(1))
        parents = client.events(actor=Cell)
        assert next(parents).message.value == 1
        reading, writing = os.pipe()
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)
            child = os.fork()
        if not child:
            signal.signal(signal.SIGALRM, signal.SIG_DFL)
            signal.alarm(20)  # Kills the child if it hangs.
            try:
                own = next(client.events(actor=Cell))
                os.write(writing, b"%d, " % own.message.value)
                next(parents)
            except Disconnected as error:
                os.write(writing, str(error).encode())
            finally:
                os._exit(0)
        os.close(writing)
        with open(reading, "rb") as pipe:
            assert pipe.read() == b"1, the request was made by the parent process"
        os.waitpid(child, 0)

        assert client.ask("a", Write(2)).value == 2
        assert next(parents).message.value == 2


class Alarm(Exception):
    """Raised by a signal handler to abort a call."""


@pytest.mark.parametrize("interrupt", [KeyboardInterrupt, Alarm])
def test_a_client_recovers_from_an_interrupt_at_any_line(
    interrupt: type[BaseException], served: RunningGateway
) -> None:
    """A signal handler can raise between any two lines of the client."""
    folder = str(Path(codec.__file__).parent)
    left = 0

    def trace(frame: FrameType, event: str, _: object) -> Any:
        nonlocal left
        if not frame.f_code.co_filename.startswith(folder):
            return None
        if event == "line":
            left -= 1
            if left == 0:
                sys.settrace(None)
                raise interrupt
        return trace

    with BlockingClient(served.host, served.port, deadline_s=20) as client:
        interrupted = 0
        while True:
            left = 1 + interrupted
            sys.settrace(trace)
            try:
                client.ask("bank", Deposit("alice", 1))
            except interrupt:
                interrupted += 1
            else:
                break
            finally:
                sys.settrace(None)
            assert client.ask("bank", Deposit("bob", 1)).cents == interrupted
        assert interrupted > 100
        assert client.query("bank", BalanceOf("alice")).cents <= interrupted + 1


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_an_asyncio_client_recovers_from_an_exception_at_any_line(served: RunningGateway) -> None:
    """A signal handler may also raise in a callback of the event loop, or in the client's task."""
    folder = str(Path(codec.__file__).parent)
    left = 0

    def trace(frame: FrameType, event: str, _: object) -> Any:
        nonlocal left
        if not frame.f_code.co_filename.startswith(folder):
            return None
        if event == "line":
            left -= 1
            if left == 0:
                sys.settrace(None)
                raise Alarm
        return trace

    async def run() -> None:
        nonlocal left
        asyncio.get_running_loop().set_exception_handler(lambda _, fault: None)
        async with Client(served.host, served.port, deadline_s=20) as client:
            interrupted = 0
            while True:
                await asyncio.sleep(0)  # Leave the client's callback, which was entered untraced.
                left = 1 + interrupted
                sys.settrace(trace)
                try:
                    await client.ask("bank", Deposit("alice", 1))
                    await client.query("bank", BalanceOf("alice"))
                except Alarm:
                    pass
                finally:
                    sys.settrace(None)
                if left > 0:
                    break
                interrupted += 1
                assert (await client.ask("bank", Deposit("bob", 1))).cents == interrupted
            assert interrupted > 100
            assert (await client.query("bank", BalanceOf("alice"))).cents <= interrupted + 1

    asyncio.run(run())


def test_an_alarm_ends_ask_many(served: RunningGateway) -> None:
    def ring(number: int, frame: object) -> None:
        raise Alarm

    def send_signal() -> None:
        until(lambda: client.session.unanswered == WINDOW, "the window is full")
        os.kill(os.getpid(), signal.SIGUSR1)

    before = signal.signal(signal.SIGUSR1, ring)
    timer = threading.Thread(target=send_signal)
    try:
        with BlockingClient(served.host, served.port) as client:
            served.frozen.set()
            timer.start()
            with pytest.raises(Alarm):
                client.ask_many([("bank", Deposit("alice", 1))] * (2 * WINDOW))
            served.frozen.clear()
            assert client.ask("bank", Deposit("alice", 1)).cents == WINDOW + 1
    finally:
        timer.join()
        signal.signal(signal.SIGUSR1, before)


def test_threads_may_share_a_blocking_client(served: RunningGateway) -> None:
    def ask(client: BlockingClient, account: str, balances: list[int]) -> None:
        for _ in range(100):
            balances.append(client.ask("bank", Deposit(account, 1)).cents)

    by_account: dict[str, list[int]] = {name: [] for name in "abcdefgh"}
    with BlockingClient(served.host, served.port) as client:
        threads = [
            threading.Thread(target=ask, args=(client, *item)) for item in by_account.items()
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    assert all(balances == list(range(1, 101)) for balances in by_account.values())


def test_the_next_turn_sends_the_commands_of_all_waiting_threads(served: RunningGateway) -> None:
    """They arrive while the lock is taken but the socket is idle, as between two turns."""
    with BlockingClient(served.host, served.port) as client, ThreadPoolExecutor(8) as pool:

        def line_up() -> list[Any]:
            asked = [pool.submit(client.ask, "bank", Deposit("alice", 1)) for _ in range(8)]
            until(lambda: len(client.session.waiting()) == 8, "all threads wait for a turn")
            return asked

        served.frozen.set()
        asked = client._turns.run(line_up)
        until(
            lambda: sum(request.in_flight for request in client.session.waiting()) == 8,
            "all commands are sent before one is answered",
        )
        served.frozen.clear()
        assert sorted(each.result().cents for each in asked) == list(range(1, 9))


def test_threads_may_ask_while_another_waits_for_events(cells: RunningGateway) -> None:
    values: list[int] = []

    def follow(client: BlockingClient) -> None:
        for event in client.events(message=Written, actor=Cell):
            values.append(event.message.value)
            if event.message.value == 30:
                return

    with BlockingClient(cells.host, cells.port) as client:
        following = threading.Thread(target=follow, args=(client,))
        following.start()
        answers = [client.ask("a", Write(value)).value for value in range(1, 31)]
        following.join()
    assert answers == values == list(range(1, 31))


def test_an_unreadable_reply_says_that_the_command_was_applied(
    cells: RunningGateway,
) -> None:
    """The client's classes differ from the cluster's, but have the same ids."""

    @message(id=950)
    class Text:
        text: str

    @message(id=951)
    class WriteText(Command[Text]):
        value: int

    @message(id=955)
    class LookAtText(Command[Text]):
        pass

    @message(id=951)
    class WriteSwapped(Command[Swapped]):
        value: int

    @message(id=956)
    class WrittenText:
        text: str

    async def run() -> None:
        async with Client(cells.host, cells.port) as client:
            with pytest.raises(Unreadable, match="The command was applied") as unreadable:
                await client.ask("a", WriteText(4))
            assert unreadable.value.applied
            assert (await client.query("a", Look())).value == 4

    with BlockingClient(cells.host, cells.port) as client:
        for value, wrong in ((2, WriteText), (3, WriteSwapped)):
            with pytest.raises(Unreadable, match="The command was applied") as unreadable:
                client.ask("a", wrong(value))
            assert unreadable.value.applied
            assert client.query("a", Look()).value == value
        with pytest.raises(
            Unreadable, match="Text has different fields in this client's code"
        ) as unreadable:
            client.query("a", LookAtText())
        assert not unreadable.value.applied
        with pytest.raises(Unreadable) as unreadable:
            next(client.events(message=WrittenText))
        assert unreadable.value.position is not None
        later = client.events(message=Written, after=unreadable.value.position)
        assert next(later).message.value == 3
    asyncio.run(run())


def test_reply_too_large_says_that_the_command_was_applied() -> None:
    limits = Limits(session_window=WINDOW, reply_bytes_max=16, reason_bytes_max=16)
    with (
        RunningGateway(Fold(app, limits), window=WINDOW, linger_ns=10**8) as served,
        BlockingClient(served.host, served.port) as client,
    ):
        client.ask("bank", Deposit("alice", 10**6))
        with pytest.raises(ReplyTooLarge, match="the command was applied nevertheless"):
            client.ask("bank", Transfer("alice", "bob", 1))
        assert client.query("bank", BalanceOf("bob")).cents == 1


def test_using_a_client_in_another_event_loop_raises_an_error(served: RunningGateway) -> None:
    async def opened() -> Client:
        return await Client(served.host, served.port).__aenter__()

    client = asyncio.run(opened())
    for ask in (client.ask, client.query):
        with pytest.raises(RuntimeError, match="opened in another event loop"):
            asyncio.run(ask("bank", Deposit("alice", 1)))


def test_an_asyncio_client_rejects_a_call_from_another_thread_and_stays_usable(
    served: RunningGateway,
) -> None:
    async def run() -> None:
        async with Client(served.host, served.port) as client:
            with pytest.raises(RuntimeError, match="opened in another event loop"):
                await asyncio.to_thread(asyncio.run, client.ask("bank", Deposit("alice", 5)))
            assert (await client.ask("bank", Deposit("alice", 1))).cents == 1

    asyncio.run(run())


def test_the_asyncio_client_works_under_uvloop(served: RunningGateway) -> None:
    async def run() -> None:
        async with Client(served.host, served.port) as client:
            assert (await client.ask("bank", Deposit("alice", 1))).cents == 1

    uvloop.run(run())


def test_under_uvloop_commands_and_events_survive_cut_connections(cells: RunningGateway) -> None:
    async def run(port: int) -> None:
        async with Client("127.0.0.1", port) as client:
            events = client.subscribe(actor=Cell, key="a", after=None)
            for value in range(40):
                await client.ask("a", Write(value))
                assert (await anext(events)).message.value == value

    proxy = CuttingProxy(cells.port, random.Random(1), 1500)
    with proxy.in_thread() as port:
        uvloop.run(run(port))
    assert proxy.cuts


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_a_client_asks_and_closes_quietly_on_a_connection_that_was_just_lost(served, run) -> None:
    async def main() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, error: errors.append(error))
        async with Client(served.host, served.port) as client:
            client._link.transport.abort()
            assert (await client.ask("bank", Deposit("alice", 1))).cents == 1
            client._link.transport.abort()

    errors = []
    run(main())
    assert not errors


def test_a_subscription_from_now_on_begins_with_its_call(cells: RunningGateway) -> None:
    async def run() -> None:
        async with Client(cells.host, cells.port) as client:
            await client.ask("a", Write(1))
            events = client.subscribe(actor=Cell, key="a", after=None)
            await client.ask("a", Write(2))
            event = await asyncio.wait_for(anext(events), 10)
            assert event.position[0] > 0 and event.message.value == 2

    asyncio.run(run())
    with (
        BlockingClient(cells.host, cells.port) as client,
        BlockingClient(cells.host, cells.port) as other,
    ):
        events = client.events(actor=Cell, key="a", after=None)
        other.ask("a", Write(3))
        assert next(events).message.value == 3


def test_closing_an_unread_subscription_unsubscribes(cells: RunningGateway) -> None:
    async def run() -> None:
        async with Client(cells.host, cells.port) as client:
            await client.subscribe(actor=Cell).aclose()
            assert not len(client.session.subscriptions)

    asyncio.run(run())
    with BlockingClient(cells.host, cells.port) as client:
        client.events(actor=Cell, after=None).close()
        assert not len(client.session.subscriptions)


def test_a_query_and_the_events_after_its_position_have_no_gap(cells: RunningGateway) -> None:
    """While another client writes 1, 2, 3 …, the first event after an answer is the next number."""
    stop = threading.Event()

    def write() -> None:
        with BlockingClient(cells.host, cells.port) as writer:
            number = 1
            while not stop.is_set():
                writer.ask_many(("a", Write(number + more)) for more in range(10))
                number += 10

    async def read() -> None:
        async with Client(cells.host, cells.port) as client:
            for _ in range(20):
                answer, position = await client.query_with_position("a", Look())
                events = client.subscribe(actor=Cell, key="a", after=position)
                later = [(await anext(events)).message.value for _ in range(3)]
                await events.aclose()
                assert later == [answer.value + more for more in (1, 2, 3)]

    with BlockingClient(cells.host, cells.port) as client:
        with pytest.raises(NoSuchActor) as missing:
            client.query_with_position("a", Look())
        writing = threading.Thread(target=write)
        writing.start()
        try:
            first = next(client.events(actor=Cell, key="a", after=missing.value.position))
            assert first.message.value == 1
            asyncio.run(read())
            for _ in range(20):
                answer, position = client.query_with_position("a", Look())
                event = next(client.events(actor=Cell, key="a", after=position))
                assert event.message.value == answer.value + 1
        finally:
            stop.set()
            writing.join()


def test_a_subscriber_can_filter_events_by_class(cells: RunningGateway) -> None:
    async def run() -> None:
        async with Client(cells.host, cells.port) as client:
            events = client.subscribe(message=(Written, Value))
            assert (await anext(events)).message == Written(1)

    with BlockingClient(cells.host, cells.port) as client:
        client.ask("a", Write(1))
        client.ask("b", Write(2))
        written = events_until_silence(client, 1, message=Written, actor=Cell, key="b")
        assert [event.message for event in written] == [Written(2)]
        assert not list(client.events(message=Value, silence_s=0.2))
        for wrong, pattern in (
            ({"message": Value, "actor": Cell}, "does not emit Value"),
            ({"message": int}, "is not a message"),
            ({"message": Written, "key": "b"}, "key= needs the actor's class too"),
        ):
            with pytest.raises(TypeError, match=pattern):
                client.events(**wrong)  # type: ignore[arg-type]
    asyncio.run(run())


def test_another_process_resumes_the_session_and_resolves_the_last_command(
    served: RunningGateway,
) -> None:
    with BlockingClient(served.host, served.port, keep=True) as first:
        first.ask("bank", Deposit("alice", 5))
        served.frozen.set()
        with pytest.raises(Unknown):
            first.ask("bank", Deposit("alice", 6), deadline_s=0.05)
        session_id, unknown = first.session_id, first.last_request
        served.frozen.clear()
    here = [(served.host, served.port)]
    with BlockingClient.connect(here, session=session_id) as second:
        assert second.resolve(unknown, "bank", Deposit("alice", 6)).cents == 11
        assert second.ask("bank", Deposit("alice", 1)).cents == 12


def test_a_client_without_unknown_outcomes_closes_its_session(served: RunningGateway) -> None:
    assert isinstance(served.backend, Fold)
    sessions = served.backend.machine.state.sessions
    with BlockingClient(served.host, served.port) as client:
        client.ask("bank", Deposit("alice", 5))
        assert sessions.find(client.session_id) is not None
    until(lambda: not len(sessions), "the session is closed")


def test_events_arrive_in_order_and_a_subscriber_can_resume_after_any(
    cells: RunningGateway,
) -> None:
    async def run() -> None:
        async with Client(cells.host, cells.port) as client:
            for cents in range(1, 6):
                await client.ask("a", Write(cents))
            await client.ask("b", Write(1))
            stream = client.subscribe(actor=Cell, key="a")
            first = [await anext(stream) for _ in range(3)]
            await stream.aclose()
            rest = client.subscribe(actor=Cell, key="a", after=first[-1].position)
            second = [await anext(rest) for _ in range(2)]
            await client.ask("a", Write(6))
            second.append(await anext(rest))
            await rest.aclose()
        assert [event.message.value for event in first + second] == [1, 2, 3, 4, 5, 6]
        assert {event.key for event in first + second} == {"a"}

    asyncio.run(run())


def test_the_blocking_client_iterates_over_events_until_the_silence_timeout(
    cells: RunningGateway,
) -> None:
    with BlockingClient(cells.host, cells.port) as client:
        client.ask_many(("a", Write(cents)) for cents in range(1, 30))
        events = events_until_silence(client, 29, actor=Cell)
    assert [event.message.value for event in events] == list(range(1, 30))


def test_no_event_is_missed_or_repeated_despite_cut_connections(cells: RunningGateway) -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)

    async def run() -> None:
        proxy = CuttingProxy(cells.port, rng, 4000)
        async with proxy.running() as port:
            async with (
                Client("127.0.0.1", port) as watcher,
                Client(cells.host, cells.port) as client,
            ):
                values: list[int] = []

                async def watch() -> None:
                    async for event in watcher.subscribe(actor=Cell):
                        values.append(event.message.value)
                        if len(values) == 400:
                            return

                watching = asyncio.create_task(watch())
                for cents in range(1, 401):
                    await client.ask("a", Write(cents))
                await watching
            assert values == list(range(1, 401))
            assert proxy.cuts > 1, "the proxy never cut"

    asyncio.run(run())


def test_subscribing_to_events_that_are_no_longer_retained_raises() -> None:
    limits = Limits(session_window=WINDOW, events_kept_max=5)
    with (
        RunningGateway(Fold(cells_app, limits), window=WINDOW) as cells,
        BlockingClient(cells.host, cells.port) as client,
    ):
        client.ask_many(("a", Write(1)) for _ in range(20))
        with pytest.raises(EventsLost) as lost:
            next(client.events(actor=Cell, after=BEFORE_ALL))
        events_until_silence(client, 5, actor=Cell, after=lost.value.floor)


@pytest.fixture
def short_queues(monkeypatch: pytest.MonkeyPatch) -> Iterator[RunningGateway]:
    """A subscription queues 3 events and the cluster retains 2. A reader that takes a full queue
    prefetches the next page."""
    monkeypatch.setattr(subscriptions, "EVENTS_QUEUED_MAX", 3)
    limits = Limits(session_window=WINDOW, events_kept_max=2)
    with RunningGateway(Fold(cells_app, limits), window=WINDOW) as cells:
        yield cells


@pytest.mark.parametrize(
    ("error", "is_interrupted"),
    [(EventsLost, False), (ClientClosed, False), (ClientClosed, True)],
)
def test_the_blocking_client_yields_queued_events_before_a_fatal_error(
    short_queues: RunningGateway,
    monkeypatch: pytest.MonkeyPatch,
    error: type[Exception],
    is_interrupted: bool,
) -> None:
    pump = BlockingClient._pump

    def pump_until_lost(client: BlockingClient, deadline: float, *, wait: bool = True) -> bool:
        """Make the prefetch itself receive LOST."""
        while not wait and len(client.session.subscriptions):
            pump(client, deadline + 10)
        return pump(client, deadline, wait=wait)

    assert isinstance(short_queues.backend, Fold)
    with BlockingClient(short_queues.host, short_queues.port) as client:
        events = client.events(actor=Cell, after=None)
        for value in range(10):
            client.ask("a", Write(value))
        if error is EventsLost:
            monkeypatch.setattr(BlockingClient, "_pump", pump_until_lost)
        else:
            client.close()
        client._in_step = is_interrupted  # As after an exception from a signal handler.

        assert [next(events).message.value for _ in range(3)] == [0, 1, 2]
        with pytest.raises(error):
            next(events)


@pytest.mark.parametrize(
    ("error", "is_interrupted"),
    [(EventsLost, False), (ClientClosed, False), (ClientClosed, True)],
)
def test_the_asyncio_client_yields_queued_events_before_a_fatal_error(
    short_queues: RunningGateway, error: type[Exception], is_interrupted: bool
) -> None:
    async def run() -> None:
        assert isinstance(short_queues.backend, Fold)
        async with Client(short_queues.host, short_queues.port) as client:
            events = client.subscribe(actor=Cell, after=None)
            for value in range(10):
                await client.ask("a", Write(value))
            if error is ClientClosed:
                await client.aclose()
            client._in_step = is_interrupted

            assert (await anext(events)).message.value == 0
            while error is EventsLost and len(client.session.subscriptions):
                await asyncio.sleep(0.001)
            assert [(await anext(events)).message.value for _ in range(2)] == [1, 2]
            with pytest.raises(error):
                await anext(events)

    asyncio.run(run())


def test_a_client_that_finds_no_replica_raises_an_error_with_the_reason() -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        port = unused.getsockname()[1]

        async def run() -> None:
            with pytest.raises(Disconnected, match=f"No replica answers at 127.0.0.1:{port}"):
                async with Client("127.0.0.1", port, connect_s=0.2):
                    pass

        asyncio.run(run())
        with pytest.raises(Disconnected, match=f"No replica answers at 127.0.0.1:{port}"):
            BlockingClient("127.0.0.1", port, connect_s=0.2).__enter__()
        with pytest.raises(TimedOut, match=f"No replica answers at 127.0.0.1:{port}"):
            BlockingClient("127.0.0.1", port).query("bank", BalanceOf("alice"), deadline_s=0.05)


def test_cancelling_a_connect_leaves_no_task_behind() -> None:
    async def run() -> None:
        with socket.create_server(("127.0.0.1", 0)) as silent:
            client = Client(*silent.getsockname(), connect_s=60.0)
            connecting = asyncio.create_task(client.__aenter__())
            while len(asyncio.all_tasks()) < 3:
                await asyncio.sleep(0)
            connecting.cancel()
            with pytest.raises(asyncio.CancelledError):
                await connecting
            left = asyncio.all_tasks() - {asyncio.current_task()}
            assert not left or not (await asyncio.wait(left, timeout=5))[1]

    asyncio.run(run())


def test_a_client_skips_an_invalid_host_name(served: RunningGateway) -> None:
    addresses = [("127.0.0..1", 7700), (served.host, served.port)]

    async def run() -> None:
        async with Client.connect(addresses) as client:
            assert (await client.ask("bank", Deposit("alice", 1))).cents == 1

    async def open_invalid(connect_s: float) -> None:
        async with Client.connect(addresses[:1], connect_s=connect_s):
            pass

    asyncio.run(run())
    with BlockingClient.connect(addresses) as client:
        assert client.ask("bank", Deposit("alice", 1)).cents == 2
    for attempt in (
        lambda limit_s: asyncio.run(open_invalid(limit_s)),
        lambda limit_s: BlockingClient.connect(addresses[:1], connect_s=limit_s).__enter__(),
    ):
        assert_times_out(attempt, Disconnected, "this is not a valid host name")


def test_a_client_with_many_large_replies_acknowledges_them_and_continues() -> None:
    """The cluster limits the size of a session's stored replies. Beyond the limit, commands are
    refused and resent."""
    limits = Limits(
        session_window=WINDOW,
        session_replies_bytes_max=600,
        reply_bytes_max=600,
        reason_bytes_max=100,
    )
    with (
        RunningGateway(Fold(app, limits), window=WINDOW) as served,
        BlockingClient(served.host, served.port) as client,
    ):
        replies = client.ask_many(("bank", Deposit("alice", 1)) for _ in range(500))
    assert [getattr(reply, "cents", reply) for reply in replies] == list(range(1, 501))
