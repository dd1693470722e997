"""A batch of queries in C gets the same answers as each query in Python, under the same supervision."""

import decimal
import random
from pathlib import Path

import pytest
from apps import unheard

from leftfold import App, Command, Context, Folded, Rejected, actor, handler, message, query
from leftfold.actors.limits import ANSWER_BYTES_MAX, Limits
from leftfold.actors.machine.machine import Machine, Outputs
from leftfold.actors.message import message_version
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind, SlotType, Status, padded
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.effect_requests import ListEffectsOf, ListGivenUp
from leftfold.actors.system_messages.system_requests import SYSTEM
from leftfold.runtime.logic import query_guard
from leftfold.runtime.logic.query_guard import QueryGuard, QueryInterrupted
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.running_command import (
    IDLE,
    QUERYING,
    RUNNING,
    RunningCommand,
    fingerprint,
)

SESSION = b"s" * 16
BEHAVIORS = ("read", "write", "reject", "raise", "round", "large", "wrong reply", "interrupt")


@message(id=1)
class Put(Command[None]):
    pass


@message(id=2)
class Text:
    text: str


@message(id=3)
class Inspect(Command[Text]):
    behavior: str


@actor(id=1, key=str)
class Box:
    count: int = 0

    @handler
    def put(self, command: Put, context: Context) -> None:
        self.count += 1

    def scribble(self) -> None:
        self.count += 100

    @query
    def inspect(self, query: Inspect, context: Context) -> Text:
        match query.behavior:
            case "write":
                self.scribble()
            case "reject":
                raise Rejected("no")
            case "raise":
                raise ValueError("a bug")
            case "round":
                decimal.getcontext().prec = 3
            case "large":
                return Text("x" * (Limits().reply_bytes_max + 1))
            case "too large":
                return Text("x" * ANSWER_BYTES_MAX)
            case "wrong reply":
                return Put()
            case "interrupt":
                self.scribble()
                raise QueryInterrupted
            case "crash":
                raise MemoryError
        return Text(f"{context.key} {self.count} {context.caller} {decimal.Decimal(1) / 3}")


app = App(actors=[Box])


def machine_with_boxes(**options) -> Machine:
    machine = Machine(app, Limits(), 7, **options)
    build = BuildRecord("a build", NEWEST).encode()
    machine.apply(1, 1, EntryKind.TERM_START, build, outputs=Outputs())
    id, body = app.encode(Put())
    puts = [frames.command(id, SESSION, n, 1, b"box %d" % n, body) for n in range(1, 9)]
    entry = b"".join(padded(bytes(slot)) for slot in (frames.open_session(SESSION), *puts))
    machine.apply(2, 2, EntryKind.COMMANDS, entry, outputs=Outputs())
    return machine


def inspect(number: int, behavior: str = "read", box: int = 1, caller: bytes = b"") -> bytes:
    id, body = app.encode(Inspect(behavior))
    return frames.query(id, SESSION, number, b"box %d" % box, body, caller=caller)


def run_of(*queries: bytes) -> memoryview:
    return memoryview(b"".join(map(padded, queries)))


def answer_all(guard: QueryGuard, machine: Machine, run: memoryview) -> list[bytes]:
    answers = []
    while run:
        batch, done = guard.answer(machine, run)
        answers += [bytes(slot) for _, _, slot in slots.slots_of(memoryview(batch))]
        run = run[done:]
    return answers


def statuses(answers: list[bytes]) -> list[int]:
    return [frames.decode(answer).status for answer in answers]


@pytest.fixture
def guard(tmp_path: Path) -> QueryGuard:
    return QueryGuard(RunningCommand.create(tmp_path / "position"), 50)


@pytest.mark.campaign
def test_a_batch_gets_the_same_answers_as_in_python(guard: QueryGuard) -> None:
    rng, queries = random.Random(1), []
    for number in range(1, 1500):
        behavior = rng.choice(BEHAVIORS) if rng.random() < 0.3 else "read"
        unusual = [
            frames.query(3, SESSION, number, b"box 1", b"\xc1"),
            frames.query(3, SESSION, number, b"box 1", app.encode(Inspect("read"))[1], version=1),
            frames.query(rng.choice((1, 99)), SESSION, number, b"box 1", b"\x80"),
        ]
        usual = inspect(number, behavior, rng.randrange(9), rng.choice((b"", b"ann")))
        queries.append(rng.choice(unusual) if rng.random() < 0.05 else usual)
    queries.append(inspect(1500, "too large"))
    native, python = machine_with_boxes(), machine_with_boxes(watch=lambda _: None)
    before, native_reads, python_reads = native.state_digest(), set(), set()
    native.observe(reads=native_reads)
    python.observe(reads=python_reads)
    with decimal.localcontext():
        expected = run_of(*(guard.answer_one(python, memoryview(slot)) for slot in queries))
    with decimal.localcontext():
        answers = answer_all(guard, native, run_of(*queries))
    assert answers == [bytes(slot) for _, _, slot in slots.slots_of(expected)]
    assert len(set(statuses(answers))) == 7
    assert native_reads == python_reads and len(native_reads) == 8
    assert native.state_digest() == before and guard.running.words[RUNNING] == IDLE


def test_common_case_queries_are_answered_in_c_up_to_the_first_other_slot(
    guard: QueryGuard, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(query_guard, "ANSWERS_NS", 10**12)
    monkeypatch.delattr(QueryGuard, "answer_one")
    queries = [inspect(number, behavior) for number, behavior in enumerate(BEHAVIORS[:4], 1)]
    _, done = guard.answer(machine_with_boxes(), run_of(*queries, slots.pack_drain(), inspect(9)))
    assert done == len(run_of(*queries))


@pytest.mark.parametrize("limit", ["ANSWERS_NS", "ANSWERS_BYTES"])
def test_a_batch_ends_at_its_limit(
    limit: str, guard: QueryGuard, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(query_guard, limit, 0)
    assert guard.answer(machine_with_boxes(), run_of(inspect(1), inspect(2)))[1] == len(
        padded(inspect(1))
    )


def test_a_query_that_crashes_is_recorded_for_the_supervisor_and_refused_later(
    guard: QueryGuard,
) -> None:
    queries = inspect(1), inspect(2, "crash"), inspect(3)
    with pytest.raises(MemoryError):
        answer_all(guard, machine_with_boxes(), run_of(*queries))
    assert guard.running.words[RUNNING] == QUERYING
    assert fingerprint(guard.running.query) == fingerprint(memoryview(queries[1]))
    guard.crashed = {fingerprint(guard.running.query)}
    answers = answer_all(guard, machine_with_boxes(), run_of(*queries))
    assert statuses(answers) == [Status.OK, Status.FAILED, Status.OK]


@pytest.mark.filterwarnings("ignore:.*W209")
@pytest.mark.parametrize("listing", [ListEffectsOf, ListGivenUp])
def test_a_long_page_of_effects_is_sent_in_parts(guard: QueryGuard, listing: type) -> None:
    fold = Folded(unheard.app)
    for number in range(20):
        fold.at(unheard.User, f"user {number}").mail()
    fold.advance(seconds=60 if listing is ListGivenUp else 0)
    body = encode_body(listing(fold.app.id_of(unheard.Mail), 0, 20))
    query = frames.query(SYSTEM, SESSION, 1, b"", body, version=message_version(listing))

    answers, _ = guard.answer(fold.machine, run_of(query), part_bytes=512)

    kinds = [kind for kind, _, _ in slots.slots_of(memoryview(answers))]
    assert len(kinds) > 1 and set(kinds) == {SlotType.ANSWER_PART}
