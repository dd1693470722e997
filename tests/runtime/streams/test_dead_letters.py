"""Every failed message is stored, no matter when the importer dies, and is retried exactly once."""

import asyncio
import json
import random
import tracemalloc

import attrs
import pytest
from campaign_length import in_long, rounds
from services.external_services import FoldedCluster, Killed, MortalCluster
from simulated_cluster import build_of

from leftfold import App, Command, Context, Fields, actor, handler, message, upcast
from leftfold.actors import ledger
from leftfold.actors.limits import Limits
from leftfold.actors.system_messages.system_requests import ForgetSource, ReadSource
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.streams.dead_letter_file import DeadLetterFile, Letter
from leftfold.runtime.streams.dead_letters import Retrier, waiting
from leftfold.runtime.streams.importer import Importer
from leftfold.runtime.streams.records import MessageReader
from leftfold.runtime.streams.stream import stream_at


class Import:
    """An import of messages that are rejected until their account has money."""

    def __init__(self, directory, count):
        self.cluster = MortalCluster(ledger.app, strict=False, limits=Limits(events_kept_max=5))
        self.path, self.file = directory / "in.jsonl", DeadLetterFile(directory / "letters")
        lines = (
            {"key": "a", "message": "PayOut", "fields": {"cents": n + 1}} for n in range(count)
        )
        self.path.write_text("".join(f"{json.dumps(line)}\n" for line in lines))

    def importer(self, file=None):
        source, read = stream_at(str(self.path), "", readable=True), MessageReader(ledger.app)
        return Importer(self.cluster, source, read, "in", False, True, file or self.file)

    def retrier(self):
        return Retrier(self.cluster, self.file, MessageReader(ledger.app), "in")

    def waiting(self):
        return waiting(self.file, "in", self.cluster.fold.ask_system(ReadSource("in")))

    def pay_in(self, cents):
        return self.cluster.fold.ask("a", ledger.PayIn(cents)).cents

    def run_through_kills(self, make, rng):
        while True:
            self.cluster.steps_left = rng.choice([*range(1, 9), *range(198, 216), 500])
            try:
                return run(make())
            except Killed:
                continue


def run(*processes):
    async def together():
        await asyncio.gather(*(process.run() for process in processes))

    asyncio.run(together())


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("seed", [0, 1, *in_long(2)])
def test_no_dead_letter_is_lost_or_retried_twice_despite_kills(tmp_path, seed):
    job, rng = Import(tmp_path, 350), random.Random(seed)
    job.run_through_kills(job.importer, rng)
    assert [letter.data for letter in job.waiting()] == job.path.read_text().splitlines()

    job.pay_in(sum(range(201)))
    job.run_through_kills(job.retrier, rng)
    assert sorted(int(letter.position) for letter in job.waiting()) == [*range(201, 351)]
    job.pay_in(sum(range(201, 351)))
    job.run_through_kills(job.retrier, rng)

    assert [*job.waiting()] == [] and job.pay_in(1) == 1
    job.cluster.fold.check_replay(every=97)


@pytest.mark.long
def test_two_importers_and_two_retries_share_one_file(tmp_path):
    job = Import(tmp_path, 250)
    run(job.importer(), job.importer())
    assert [letter.number for letter in job.waiting()] == [*range(1, 251)]
    job.pay_in(10**6)
    run(job.retrier(), job.retrier())

    assert job.pay_in(1) == 10**6 + 1 - sum(range(251))


PAYER = """
from leftfold import *

@effect
class Transfer(Effect[None]):
    pass

class Payer(Actor[str]):
    blocked: int = 0
    keys: dict[int, str] = {}

    @command
    def block(self, invoice: int) -> None:
        self.blocked = invoice

    @command
    def pay(self, invoice: int) -> None:
        if invoice == self.blocked:
            raise Rejected("blocked")
        self.keys[invoice] = self.context.start(Transfer())

app = App(actors=[Payer])
"""


@pytest.mark.campaign
def test_the_keys_of_effects_do_not_depend_on_which_messages_were_retried(tmp_path):
    """A restored cluster imports the same stream again, and may reject other messages."""
    build = build_of(PAYER)
    read = MessageReader(build.app)
    path = tmp_path / "in.jsonl"
    lines = ({"key": "a", "message": "Payer.pay", "fields": {"invoice": n}} for n in (1, 2))
    path.write_text("".join(f"{json.dumps(line)}\n" for line in lines))

    def keys_after_retrying(invoice):
        cluster = FoldedCluster(build.app)
        file = DeadLetterFile(tmp_path / f"letters-{invoice}")
        payer = cluster.fold.at(build.Payer, "a")
        payer.block(invoice)
        run(
            Importer(
                cluster, stream_at(str(path), "", readable=True), read, "in", False, True, file
            )
        )
        run(Retrier(cluster, file, read, "in"))  # It fails again, and gets another number.
        payer.block(0)
        run(Retrier(cluster, file, read, "in"))
        return cluster.fold.actor(build.Payer, "a").keys

    keys = keys_after_retrying(1)
    assert keys == keys_after_retrying(2)
    assert keys[1] != keys[2]


@pytest.mark.campaign
def test_an_import_stops_when_it_cannot_store_and_loses_nothing(tmp_path):
    job = Import(tmp_path, 250)
    with pytest.raises(OperatorError, match="--dead-letters"):
        run(job.importer(DeadLetterFile(tmp_path / "no" / "letters")))
    run(job.importer())

    assert len([*job.waiting()]) == 250


def test_a_retry_stops_at_dead_letters_stored_in_another_file(tmp_path):
    job = Import(tmp_path, 2)
    run(job.importer(DeadLetterFile(tmp_path / "other")))
    with job.path.open("ab") as file:
        file.write(b"\xff\n")
    run(job.importer())

    assert [letter.message for letter in job.waiting()] == [b"\xff"]
    with pytest.raises(OperatorError, match=r"1 to 2 .* --discard 2"):
        run(job.retrier())


def test_dead_letters_of_a_forgotten_source_are_not_mixed_with_new_ones(tmp_path):
    job = Import(tmp_path, 3)
    run(job.importer())
    job.cluster.fold.ask_system(ForgetSource("in"))
    job.cluster.fold.advance(seconds=1)
    job.path.write_text("new\n")
    run(job.importer())

    assert [letter.data for letter in job.waiting()] == ["new"]


def test_later_lines_replace_earlier_ones_and_a_torn_line_is_skipped(tmp_path):
    async def write(*numbers):
        async with file.locked() as locked:
            file.append(locked, [Letter("in", 1, n, f"{numbers[0]}", "") for n in numbers])

    file = DeadLetterFile(tmp_path / "letters")
    asyncio.run(write(1, 2, 3, 4, 5))
    file.path.write_bytes(file.path.read_bytes()[:-9])
    asyncio.run(write(3, 4))

    stored = [(letter.number, letter.position) for letter in file.letters("in", 1, 1, 9)]
    assert stored == [(2, "1"), (3, "3"), (4, "3")]


@pytest.mark.long
@pytest.mark.timeout(1_200)
def test_memory_does_not_grow_with_the_number_of_dead_letters(tmp_path):
    def peak_bytes(count):
        (tmp_path / str(count)).mkdir()
        job = Import(tmp_path / str(count), count)
        job.cluster.fold.log = job.cluster.fold.events = job.cluster.logged = Forgetful()
        job.cluster.fold.machine._executor.indirect = Forgetful()
        run(job.importer())
        job.pay_in(10**12)
        tracemalloc.start()
        try:
            assert sum(1 for _ in job.waiting()) == count
            run(retrier := job.retrier())
            assert (retrier.retried, retrier.failed) == (count, 0)
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    class Forgetful(list):
        """Replaces the histories that the in-process cluster keeps."""

        def append(self, _):
            pass

    assert peak_bytes(rounds(100_000)) < 1.5 * peak_bytes(3_500)


@attrs.frozen
class Line:
    item: str = ""


@message(id=1, version=1)
class Order(Command[None]):
    cents: int = 0
    lines: tuple[Line, ...] = ()
    gifts: dict[int, Line | None] = attrs.field(factory=dict)

    @upcast(from_version=0)
    @staticmethod
    def from_euros(fields: Fields) -> Fields:
        return {"cents": 100 * fields.pop("euros")} | fields


@actor(id=1, key=str)
class Shop:
    @handler
    def order(self, command: Order, context: Context) -> None: ...


@pytest.mark.parametrize(
    ("extra", "expected"),
    [
        ({"version": 0, "fields": {"euros": 5}}, Order(500)),
        (
            {"version": 1, "fields": {"gifts": {"1": {}, "2": None}}},
            Order(gifts={1: Line(), 2: None}),
        ),
        ({"version": 2}, "run the newer code"),
        ({"version": 0, "fields": {"euros": 5, "fee": 1}}, "Order has no field fee"),
        ({"fields": {"lines": [{}, {"itme": "a"}]}}, "Order.lines.1 has no field itme"),
        ({"fields": {"gifts": {"7": {"itme": "a"}}}}, "Order.gifts.7 has no field itme"),
        ({"feilds": {"cents": 5}}, "unknown field `feilds`"),
    ],
)
def test_older_versions_are_upcast_and_unknown_fields_are_refused_at_every_level(extra, expected):
    app = App(actors=[Shop])
    content = MessageReader(app)(json.dumps({"key": "a", "message": "Order", **extra}).encode())

    if isinstance(expected, str):
        assert expected in content.unreadable
    else:
        assert app.decode(1, content.command.body, content.command.version) == expected
