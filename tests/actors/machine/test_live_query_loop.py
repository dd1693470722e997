"""C reports for a live query what Python reports, whatever the query reads and however it ends."""

import gc
import sys
from random import Random
from unittest import mock

import msgspec
import pytest
from attrs import evolve

from leftfold import Actor, App, Folded, Index, Rejected, command, query
from leftfold.actors.machine.execution import Executor
from leftfold.actors.machine.recording import read_log
from leftfold.actors.message import message_version
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import REPLY, SlotType, Status, pack_command, padded
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.web_requests import ReadChanges, Tracked, TrackQuery

pytestmark = pytest.mark.filterwarnings("ignore:W")  # The app makes mistakes on purpose.


class Closed(Rejected):
    room: str


class Note(Actor[int], indexes=[Index("room", "rank")]):
    room: str = ""
    rank: int = 0

    @command
    def put(self, room: str, rank: int) -> None:
        self.room, self.rank = room, rank


def read_anything(context, seed):
    rng = Random(seed)
    room = rng.choice("abc")
    reads = [
        lambda: Note.find(room=room, order_by="-rank", limit=2),
        lambda: Note.find(room__in=["a", room], rank__lt=5),
        lambda: Note.find(rank=3),
        lambda: Note.count(room=room),
        lambda: Note.count(),
        lambda: Note.exists(rng.randrange(20)),
        lambda: Note.at(rng.randrange(20)),
        lambda: Team.exists(room),
        lambda: context.now,
        lambda: context.caller,
        lambda: room * rng.choice([20_000, 270_000]),
    ]
    seen = repr([read() for read in rng.sample(reads, rng.randrange(4))])
    if rng.random() < 0.2:
        raise rng.choice([Rejected("closed"), Closed(room=room), KeyError(room)])
    return seen


def members(team):
    if team.key == "timed":
        return [team.context.caller] * (team.context.time_ns > 0)
    return ["ann", *(note.room for note in Note.find(room=team.key, limit=2))]


class Team(Actor[str], allow=members):
    @command(allow="anyone")
    def found(self) -> None: ...

    @query
    def look(self, seed: int) -> str:
        return read_anything(self.context, seed)

    @query(allow="owner")
    def own(self, seed: int) -> None:
        read_anything(self.context, seed)


@query
def survey(seed: int) -> int:
    return Note.count(room="a") + Note.exists(seed % 20)


app = App(actors=[Note, Team])
TEAMS = ["a", "ann", "timed"]


def started(rules=NEWEST):
    fold = Folded(app, strict=False, rules=rules)
    for key in TEAMS:
        fold.at(Team, key).found()
    return fold


def answer(fold, number, body):
    """The status and the body of the answer to a system query."""
    slot = padded(pack_command(0, bytes(16), 1, 1, b"", body, number, SlotType.QUERY))
    with fold._turn():
        reply = fold.machine.query(slot, 0)
    length, *_, status, _ = REPLY.unpack_from(reply)
    return status, reply[REPLY.size : length]


def report(fold, body):
    status, text = answer(fold, message_version(TrackQuery), body)
    if status != Status.OK:
        return status, text
    tracked = msgspec.msgpack.decode(text, type=Tracked)
    names = "actors", "actor_types", "whole_types"  # They come in any order.
    return evolve(tracked, **{name: sorted(getattr(tracked, name)) for name in names})


def any_request(fold, rng):
    method = rng.choice([Team.look, Team.look, Team.own, survey])
    id, body = fold.app.encode(method(rng.getrandbits(32)))
    key = b"" if method is survey else rng.choice([*TEAMS, "missing"]).encode()
    caller = rng.choice(["ann", "ann", "ann", "a", "eve", ""])
    request = TrackQuery(id, 0, key, body, caller, rng.random() < 0.5, rng.random() < 0.8)
    if rng.random() < 0.15:
        wrong = {"message_id": id + 2**16, "version": -1, "key": b"\xff", "body": b"\x80"}
        name, value = rng.choice([*wrong.items(), ("other_callers", ("a",)), ("message_id", 0)])
        request = evolve(request, **{name: value})
    encoded = bytearray(encode_body(request))
    if rng.random() < 0.1:
        encoded[rng.randrange(len(encoded))] = rng.randrange(256)
    return bytes(encoded)


def reports(fold, seed):
    """It includes the changes, since a query has those of its indexes recorded."""
    rng, seen = Random(seed), []
    for _ in range(60):
        before = encode_body(ReadChanges(fold.machine.state.index))
        fold.at(Note, rng.randrange(15)).put(rng.choice("abc"), rng.randrange(10))
        seen.append(answer(fold, message_version(ReadChanges), before))
        seen += [report(fold, any_request(fold, rng)) for _ in range(10)]
    return seen


@pytest.mark.later_cases_long
@pytest.mark.parametrize(("rules", "reads_max"), [(6, 2048), (NEWEST, 2048), (NEWEST, 3)])
def test_c_reports_what_python_reports(rules, reads_max, monkeypatch):
    monkeypatch.setattr(read_log, "READS_MAX", reads_max)
    with mock.patch.object(Executor, "describe_live_queries", return_value=None):
        in_python = started(rules)
    expected = reports(in_python, rules + reads_max)
    calls, original = [], Executor.answer_system_query

    def counted(*arguments):
        calls.append(arguments)
        return original(*arguments)

    monkeypatch.setattr(Executor, "answer_system_query", counted)

    assert reports(started(rules), rules + reads_max) == expected
    assert 100 < len(expected) - len(calls) < 500  # Both have had their share.


def test_live_queries_keep_no_memory():
    fold, rng = started(), Random(1)
    reports(fold, 1)
    requests = [any_request(fold, rng) for _ in range(300)]

    def blocks_after_all():
        for body in requests:
            report(fold, body)
        # That cache keeps the names by which C has looked methods up.
        (getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache)()
        gc.collect()
        # The interpreter's cache of methods keeps the names that C has looked up.
        (getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache)()
        return sys.getallocatedblocks()

    blocks_after_all()
    before = blocks_after_all()
    assert min(blocks_after_all() for _ in range(3)) - before < 100
