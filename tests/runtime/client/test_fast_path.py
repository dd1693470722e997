"""The clients' C code gives the same results as the reference implementation in Python, and a task
that awaits a request behaves as if it awaited a future."""

import asyncio
import contextvars
import gc
import random
import struct
import sys
import weakref
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from types import FrameType
from typing import Any

import pytest
import uvloop
from cells import Cell, Write, Written
from cells import app as cells_app
from harnesses.gateway_thread import Fold, RunningGateway
from processes.replica import DEADLINE_S

from leftfold import BlockingClient, Client, Command, Context, Rejected, actor, handler, message
from leftfold import command as plain_command
from leftfold.actors._native import encode_request
from leftfold.actors.ledger import BalanceOf, Deposit, Withdraw, app
from leftfold.actors.limits import Limits
from leftfold.actors.post import POST
from leftfold.actors.protocol.slot_layout import AUDIENCE_SHIFT, EVENT, REPLY, SlotType, Status
from leftfold.actors.replies.rejections import encode_rejection
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.system_requests import Ids
from leftfold.runtime.client import codec
from leftfold.runtime.client.batch import Batch
from leftfold.runtime.client.codec import Codec, EventFilter, call
from leftfold.runtime.client.errors import BadRequest, ClientClosed, Disconnected, Unknown
from leftfold.runtime.client.key_checks import ids_query
from leftfold.runtime.client.session import Session
from leftfold.runtime.protocol import client_frames as frames

WINDOW = 64
DEPOSIT = ("bank", Deposit("alice", 1))


@message(id=9001)
class Flat:
    number: int
    text: str = ""


@message(id=9002)
class Nested:
    items: dict[str, int]


@message(id=9003)
class Ask(Command[Flat | Nested | None]):
    number: int
    text: str


@message(id=9004)
class Nothing(Command[None]):
    pass


@actor(id=901, key=int, emits=(Flat, Nested))
class Numbered:
    @handler
    def take(self, command: Nothing, context: Context) -> None:
        pass


@actor(id=902, key=str, emits=(Flat,))
class Named:
    @handler
    def take(self, command: Nothing, context: Context) -> None:
        pass


@pytest.fixture
def served() -> Iterator[RunningGateway]:
    limits = Limits(session_window=WINDOW)
    with RunningGateway(Fold(app, limits), window=WINDOW, linger_ns=10**8) as served:
        yield served


def opened(caller: bytes = b"") -> Session:
    session = Session(caller=caller)
    session.connected(frames.Welcome(1, bytes(16), 65536, WINDOW, 1))
    session.outgoing()
    session.receive(frames.Reply(0, session.id, 0, 1, 0, Status.OK, b""))
    return session


def attempt(function: Any, *arguments: Any) -> Any:
    """The result, or the comparable parts of the exception."""
    try:
        return function(*arguments)
    except Exception as error:  # noqa: BLE001
        return type(error), str(error), getattr(error, "applied", None)


def random_body(rng: random.Random) -> tuple[int, int, bytes]:
    """A message id, a version and a body, often mismatched."""
    value = rng.choice([Flat(1), Flat(-(1 << 70), "é"), Flat(3, "x" * 600), Nested({"a": 1})])
    body = encode_body(value)
    id = 9001 if isinstance(value, Flat) else 9002
    if rng.random() < 0.2:
        body = body[: rng.randrange(len(body))]
    return rng.choice([id] * 5 + [0, 9001, 9002, 77, POST]), int(rng.random() < 0.1), body


def test_requests_and_replies_match_the_python_implementation() -> None:
    rng, requests, session = random.Random(1), Codec(), opened(b"ann")
    keys = ["a", "é", "", 5, -(1 << 63), 1 << 63, True, b"\xff", None, "\ud800"]
    numbers, key = [0, 0], "a"
    for _ in range(3000):
        key = rng.choice(keys) if rng.random() < 0.3 else key
        command = Ask(rng.choice([0, -5, 1 << 40, 1 << 70]), "é" * rng.choice([0, 3, 400]))
        is_query = rng.random() < 0.3
        expected = attempt(call, key, command)
        request = attempt(requests.request, key, command, is_query)
        if isinstance(expected, tuple):
            assert request == expected
            continue
        assert request.key_type == expected.key_type
        request.key_type = ""
        session.submit(request)
        numbers[is_query] += 1
        number, content = numbers[is_query], (expected.key, expected.body, expected.version)
        assert session.outgoing() == (
            frames.query(9003, session.id, number, *content, b"ann")
            if is_query
            else frames.command(9003, session.id, number, 1, *content)
        )

        id, version, body = random_body(rng)
        status = rng.choice([Status.OK] * 6 + [Status.REJECTED, Status.REPLY_TOO_LARGE])
        kind = SlotType.ANSWER if is_query else SlotType.REPLY
        fields = (kind, id, session.id, number, 9, 2, status, version)
        reply = REPLY.pack(REPLY.size + len(body), *fields) + body
        cut, decoder = rng.randrange(len(reply)), frames.Decoder()
        for part in (reply[:cut], reply[cut:]):
            assert not request.settled
            assert not list(decoder.remaining(part, session.take))
        assert attempt(request.outcome) == attempt(expected.result, frames.decode(reply))
    assert session.answered == numbers[0] and not session.unanswered


@pytest.mark.parametrize("hint", [int, float, str | None, bytes, bool, list[int]])
def test_boxed_replies_match_the_python_implementation(hint: Any) -> None:
    def method() -> None: ...

    method.__annotations__["return"] = hint
    command, requests, session = plain_command(method)(), Codec(), opened()
    requests.ids["method"] = 77
    values = [0, -1 << 63, 1 << 70, 1.5, "", "é" * 400, None, b"\xff", True, [1], {}]
    bodies = [encode_body({"value": value}) for value in values] + [b"", b"\x80"]
    for number, body in enumerate(bodies, 1):
        request = requests.request(b"", command, False)
        session.submit(request)
        fields = (SlotType.REPLY, 78, session.id, number, 9, number, Status.OK, 0)
        reply = REPLY.pack(REPLY.size + len(body), *fields) + body
        assert session.take(bytearray(reply), 0) == len(reply)
        expected = attempt(call(b"", command).result, frames.decode(reply))
        assert repr(attempt(request.outcome)) == repr(expected)


def test_c_encodes_a_plain_command_before_its_id_is_known_and_asks_for_the_id_once() -> None:
    def method() -> None: ...

    command, session = plain_command(method)(), opened()
    requests = BlockingClient(session=session)._codec
    session.submit(requests.request(b"", command, False))
    early = encode_request(requests.routes, b"", command, False, None)
    session.submit(early)
    assert session.outgoing() == ids_query(session.id, 1, ["method"])

    body = encode_body(Ids({"method": 77}, {}))
    fields = (SlotType.ANSWER, 0, session.id, 1, 9, 0, Status.OK, 0)
    session.receive(frames.decode(REPLY.pack(REPLY.size + len(body), *fields) + body))
    for _ in range(2):
        session.submit(requests.request(b"", command, False))
    sent = [frames.command(77, session.id, n, n, b"", early.body) for n in (1, 2, 3, 4)]
    assert session.outgoing() == b"".join(sent)


class Scarce(Rejected):
    left: int


def test_a_batch_returns_the_same_rejections_as_the_python_implementation() -> None:
    typed = encode_rejection(Scarce("too few", left=3), 100, 1000)
    bodies = [b"no", b"no", b"", "é".encode(), b"cut \xc3", typed, b"no", b"odd\xff", b"no"]
    requests, session, command = Codec(), opened(), Nothing()
    batch = Batch(session, requests.request, None, None, requests.routes)
    batch.add([("a", command)] * len(bodies), len(bodies))
    expected = []
    for number, body in enumerate(bodies, 1):
        fields = (SlotType.REPLY, 0, session.id, number, 9, number, Status.REJECTED, 0)
        reply = REPLY.pack(REPLY.size + len(body), *fields) + body
        assert session.take(bytearray(reply), 0) == len(reply)
        with pytest.raises(Rejected) as raised:
            call("a", command).result(frames.decode(reply))
        expected.append((raised.type, raised.value.args, vars(raised.value)))
    batch.take()
    assert [(type(error), error.args, vars(error)) for error in batch.outcomes] == expected
    assert len({*map(id, batch.outcomes)}) == len(bodies)
    assert batch.outcomes[5].left == 3


def test_a_batch_builds_the_same_requests_as_single_calls() -> None:
    rng, session, requests = random.Random(3), opened(), Codec()
    keys = ["a"] * 8 + ["\ud800", 5, 1 << 63, None]
    strings = ["", "é", "x" * 600, "\ud800"]
    pairs = [
        rng.choice([tuple, list])(
            (rng.choice(keys), Ask(rng.choice([1, 1 << 70]), rng.choice(strings)))
        )
        for _ in range(500)
    ]
    batch = Batch(session, requests.request, None, None, requests.routes)
    batch.add(iter(pairs), len(pairs))
    for pair, request in zip(pairs, batch.requests, strict=True):
        expected = attempt(call, *pair)
        if isinstance(expected, tuple):
            assert attempt(request.outcome) == expected
        else:
            assert (request.key, request.body) == (expected.key, expected.body)
            assert request in session.waiting()


def test_a_batch_leaves_the_callers_messages_intact() -> None:
    requests, kept = Codec(), Ask(7, "kept")
    batch = Batch(opened(), requests.request, None, None, requests.routes)
    batch.add((("a", Ask(n, "new") if n % 2 else kept) for n in range(10)), 10)
    bodies = [encode_body(Ask(n, "new") if n % 2 else Ask(7, "kept")) for n in range(10)]
    assert [request.body for request in batch.requests] == bodies
    assert (kept.number, kept.text) == (7, "kept")


@pytest.mark.parametrize("is_awaited", [False, True])
def test_a_cycle_through_a_request_of_a_batch_is_collected(is_awaited: bool) -> None:
    requests = Codec()
    batch = Batch(opened(), requests.request, None, None, requests.routes)
    holder = Alarm(batch.add([("a", Ask(1, ""))] * 2, 2)[-1])
    if is_awaited:
        holder.args[0].add_done_callback(holder, None)
    else:
        holder.args[0](None, holder)
    reference = weakref.ref(holder)
    del batch, holder
    gc.collect()
    assert reference() is None


@pytest.mark.parametrize(
    ("actor_class", "classes"), [(None, None), (None, Flat), (Numbered, None), (Named, Flat)]
)
def test_events_match_the_python_implementation(
    actor_class: type | None, classes: type | None
) -> None:
    rng, session = random.Random(2), opened()
    wanted = EventFilter.of(actor_class, None, classes)
    subscription = session.subscribe(0, b"", frames.BEFORE_ALL, lambda: None, all_private=True)
    session.receive(frames.Subscribed(session.id, subscription.number, 0, 0, 0, False))
    for index in range(1, 500):
        id, version, body = random_body(rng)
        key = rng.choice([b"", b"abc", b"\xff", struct.pack("<q", -7)])
        audience = rng.choice([b"", b"ann"])
        version, body = version | len(audience) << AUDIENCE_SHIFT, body + audience
        fields = (SlotType.EVENT, id, index << 40, 2, 3, 901, len(key), version, -index)
        data = EVENT.pack(EVENT.size + len(key) + len(body), *fields) + key + body
        assert session.take(bytearray(data), 0) == len(data)
        (frame,) = session.subscriptions.next_events(subscription)
        assert frame == frames.decode(data) and frame.position in {(index << 40, 2, 3)}
        expected = attempt(lambda f: [wanted.event(f)] if wanted.wants(f) else [], frame)
        assert attempt(list, wanted.events([frame])) == expected
        assert attempt(list, wanted.events([frames.decode(data)])) == expected


def test_reading_events_leaves_nothing_for_the_garbage_collector() -> None:
    session, wanted = opened(), EventFilter.of(None, None, Flat)
    subscription = session.subscribe(0, b"", frames.BEFORE_ALL, lambda: None)
    session.receive(frames.Subscribed(session.id, subscription.number, 0, 0, 0, False))
    body = encode_body(Flat(1))
    for index in range(1, 4_000):
        head = EVENT.pack(EVENT.size + len(body), SlotType.EVENT, 9001, index, 0, 0, 1, 0, 0, 0)
        session.take(bytearray(head + body), 0)
    received = session.subscriptions.next_events(subscription)
    gc.collect()
    collections = gc.get_stats()[0]["collections"]
    events = wanted.events(received, session.cluster_id)
    pairs = zip(events, received, strict=True)
    assert sum(event.position is frame.position for event, frame in pairs) == 3_999
    assert gc.get_stats()[0]["collections"] == collections


def test_frames_that_are_too_short_are_protocol_errors() -> None:
    session = opened()
    long_key = EVENT.pack(EVENT.size, SlotType.EVENT, 1, 1, 0, 0, 1, 9, 0, 0)
    no_length = EVENT.pack(0, SlotType.EVENT, 1, 1, 0, 0, 1, 0, 0, 0)
    short_reply = struct.pack("<IHH", 44, SlotType.ANSWER, 0) + bytes(36)
    long_audience = EVENT.pack(EVENT.size, SlotType.EVENT, 1, 1, 0, 0, 1, 0, 1 << AUDIENCE_SHIFT, 0)
    for data in (long_key, long_audience, no_length, short_reply):
        with pytest.raises(frames.ProtocolError):
            list(frames.Decoder().remaining(data, session.take))


def test_a_closed_client_is_freed(served: RunningGateway) -> None:
    async def run() -> "weakref.ref[Session]":
        async with Client(served.host, served.port) as client:
            await client.ask_many([DEPOSIT] * 3)
        return weakref.ref(client.session)

    session = asyncio.run(run())
    gc.collect()
    assert session() is None


@pytest.mark.parametrize("runner", [asyncio.run, uvloop.run])
@pytest.mark.parametrize("task_class", [asyncio.Task, asyncio.tasks._PyTask])  # type: ignore[attr-defined]
def test_tasks_keep_their_context_and_can_be_cancelled(
    served: RunningGateway, runner: Any, task_class: Any
) -> None:
    name: contextvars.ContextVar[int] = contextvars.ContextVar("name")

    async def ask(client: Client, number: int) -> int:
        name.set(number)
        await client.ask(*DEPOSIT)
        return name.get()

    async def run() -> None:
        async with Client(served.host, served.port) as client:
            await client.ask(*DEPOSIT)
            served.frozen.set()
            tasks = [task_class(ask(client, number)) for number in range(2 * WINDOW)]
            await asyncio.sleep(0)
            sent, unsent = tasks.pop(3), tasks.pop()
            for task in (sent, unsent):
                task.cancel("stop")
                with pytest.raises(asyncio.CancelledError, match="stop"):
                    await task
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.01):
                    await client.query("bank", BalanceOf("alice"))
            served.frozen.clear()
            assert await asyncio.gather(*tasks) == [n for n in range(2 * WINDOW - 1) if n != 3]
            assert (await client.resolve(5)).cents == 5
            assert (await client.ask(*DEPOSIT)).cents == 2 * WINDOW + 1

    runner(run())


def test_a_task_that_raises_system_exit_does_not_strand_the_others(served: RunningGateway) -> None:
    async def ask(client: Client, exits: bool) -> None:
        await client.ask(*DEPOSIT)
        if exits:
            raise SystemExit

    with asyncio.Runner() as runner:
        client = runner.run(Client(served.host, served.port).__aenter__())
        runner.run(client.ask(*DEPOSIT))
        loop = runner.get_loop()
        tasks = [loop.create_task(ask(client, number % 3 == 0)) for number in range(9)]
        waiting = asyncio.gather(*tasks, return_exceptions=True)
        for _ in range(3):
            with pytest.raises(SystemExit):
                loop.run_until_complete(waiting)
        assert loop.run_until_complete(waiting).count(None) == 6
        runner.run(client.aclose())


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
@pytest.mark.parametrize("error", [SystemExit, KeyboardInterrupt])
def test_a_task_that_exits_after_its_reply_stops_the_event_loop(
    served: RunningGateway, new_loop: Any, error: type[BaseException]
) -> None:
    async def ask_and_exit(client: Client) -> None:
        await client.ask(*DEPOSIT)
        raise error

    with asyncio.Runner(loop_factory=new_loop) as runner:
        client = runner.run(Client(served.host, served.port).__aenter__())
        runner.run(client.ask(*DEPOSIT))
        loop = runner.get_loop()
        watchdog = loop.call_later(DEADLINE_S, loop.stop)
        with pytest.raises(error):
            runner.run(ask_and_exit(client))
        assert loop.time() < watchdog.when() - 1, "the event loop kept running"
        watchdog.cancel()
        assert runner.run(client.ask(*DEPOSIT)).cents == 3
        runner.run(client.aclose())


def test_each_call_has_its_own_deadline(served: RunningGateway) -> None:
    async def run() -> None:
        async with Client(served.host, served.port) as client:
            served.frozen.set()
            patient = [asyncio.create_task(client.ask(*DEPOSIT)) for _ in range(WINDOW - 2)]
            hasty = [client.ask(*DEPOSIT, deadline_s=limit_s) for limit_s in (0.06, 0.02, 0.04)]
            errors = await asyncio.gather(*hasty, return_exceptions=True)
            assert [type(error) for error in errors] == [Unknown, Unknown, Disconnected]
            assert not any(task.done() for task in patient)
            served.frozen.clear()
            await asyncio.gather(*patient)
            assert (await client.ask(*DEPOSIT)).cents == WINDOW + 1

    asyncio.run(run())


def test_calls_share_one_timer_and_start_no_tasks(served: RunningGateway) -> None:
    class CountingLoop(asyncio.SelectorEventLoop):
        scheduled = 0
        now_s: float | None = None
        """Once set, the clock advances only when it is read, so no timer fires on a slow machine."""

        def time(self) -> float:
            if self.now_s is None:
                return super().time()
            self.now_s += 1e-6
            return self.now_s

        def call_at(self, *arguments: Any, **options: Any) -> Any:
            self.scheduled += 1
            return super().call_at(*arguments, **options)

        def create_task(self, *arguments: Any, **options: Any) -> Any:
            self.scheduled += 1
            return super().create_task(*arguments, **options)

    async def run(loop: CountingLoop) -> None:
        async with Client(served.host, served.port) as client:
            before, loop.now_s = loop.scheduled, loop.time()
            for _ in range(50):
                await client.ask(*DEPOSIT)
                await client.query("bank", BalanceOf("alice"))
                await client.ask_many([DEPOSIT] * 2)
            loop.now_s = None
            assert loop.scheduled - before < 10

    with asyncio.Runner(loop_factory=CountingLoop) as runner:
        runner.run(run(runner.get_loop()))


def test_a_request_that_is_too_large_fails_at_once_before_the_session_is_open(
    served: RunningGateway,
) -> None:
    client = BlockingClient(served.host, served.port)
    with pytest.raises(BadRequest):
        client.ask("k" * 1025, DEPOSIT[1])
    assert client.ask(*DEPOSIT).cents == 1
    client.close()


# ask_many


async def asynchronous(pairs: Any) -> AsyncIterator[Any]:
    for pair in pairs:
        yield pair


def summary(replies: list[Any]) -> list[Any]:
    return [getattr(reply, "cents", type(reply)) for reply in replies]


@pytest.mark.parametrize("source", [iter, asynchronous])
def test_asyncio_ask_many_returns_or_streams_replies_in_order(
    served: RunningGateway, source: Any
) -> None:
    pairs = [DEPOSIT] * 200 + [("bank", Withdraw("alice", 10**9)), (None, DEPOSIT[1]), DEPOSIT]

    def expected(first: int) -> list[Any]:
        return [*range(first, first + 200), Rejected, TypeError, first + 200]

    async def run() -> None:
        async with Client(served.host, served.port) as client:
            assert summary(await client.ask_many(source(pairs))) == expected(1)
            streamed = [reply async for reply in client.ask_many(source(pairs))]
            assert summary(streamed) == expected(202)
            task = asyncio.create_task(client.ask_many(source(pairs)))
            assert summary(await task) == expected(403)
            assert await client.ask_many(source([])) == []

    asyncio.run(run())


@pytest.mark.parametrize("source", [iter, asynchronous])
def test_a_stream_reads_at_most_a_window_ahead(served: RunningGateway, source: Any) -> None:
    read = 0

    def endless() -> Iterator[Any]:
        nonlocal read
        while True:
            read += 1
            yield DEPOSIT

    async def run() -> None:
        async with Client(served.host, served.port) as client:
            async for reply in client.ask_many(source(endless())):
                assert read <= reply.cents + 2 * WINDOW
                if reply.cents == 10 * WINDOW:
                    break
            assert (await client.ask("bank", Deposit("bob", 1))).cents == 1

    asyncio.run(run())


def test_a_stream_yields_a_reply_while_its_input_is_idle(served: RunningGateway) -> None:
    async def run() -> None:
        answered = asyncio.Event()

        async def lockstep() -> AsyncIterator[Any]:
            for _ in range(3):
                answered.clear()
                yield DEPOSIT
                await answered.wait()
            raise LookupError

        async with Client(served.host, served.port) as client:
            balances: list[int] = []
            with pytest.raises(LookupError):
                async for reply in client.ask_many(lockstep()):
                    balances.append(reply.cents)
                    answered.set()
            assert balances == [1, 2, 3]

    asyncio.run(run())


def test_after_the_deadline_ask_many_says_which_commands_were_sent(served: RunningGateway) -> None:
    pairs, expected = [DEPOSIT] * 2000, [Unknown] * WINDOW + [Disconnected] * (2000 - WINDOW)

    async def run() -> None:
        async with Client(served.host, served.port) as client:
            served.frozen.set()
            replies = await client.ask_many(pairs, deadline_s=0.05)
            served.frozen.clear()
            assert summary(replies) == expected
            assert (await client.resolve(replies[WINDOW - 1])).cents == WINDOW
        assert summary(await client.ask_many(pairs)) == [ClientClosed] * 2000

    asyncio.run(run())
    with BlockingClient(served.host, served.port) as client:
        served.frozen.set()
        replies = client.ask_many(pairs, deadline_s=0.05)
        served.frozen.clear()
        assert summary(replies) == expected
        assert client.resolve(replies[WINDOW - 1]).cents == 2 * WINDOW
        assert client.ask(*DEPOSIT).cents == 2 * WINDOW + 1


class Alarm(Exception):
    """What a signal handler raises."""


def test_an_interrupt_at_any_line_ends_ask_many_and_loses_no_event() -> None:
    folder, left = str(Path(codec.__file__).parent), 0

    def trace(frame: FrameType, event: str, _: object) -> Any:
        nonlocal left
        if not frame.f_code.co_filename.startswith(folder):
            return None
        left -= event == "line"
        if left == 0:
            sys.settrace(None)
            raise Alarm
        return trace

    limits = Limits(session_window=WINDOW)
    with (
        RunningGateway(Fold(cells_app, limits), window=WINDOW, linger_ns=10**8) as cells,
        BlockingClient(cells.host, cells.port, deadline_s=20) as client,
    ):
        events = client.events(message=Written, actor=Cell, after=None)
        for line in range(1, 10_000):
            left = line
            sys.settrace(trace)
            try:
                client.ask_many([("a", Write(-1)), ("a", Write(-2))])
            except Alarm:
                pass
            else:
                assert left > 0, "the exception became an outcome"
                break
            finally:
                sys.settrace(None)
            assert client.ask("a", Write(line)).value == line
            values = list(iter(lambda: next(events).message.value, line))
            assert values in ([], [-1], [-1, -2])
        assert line > 100
