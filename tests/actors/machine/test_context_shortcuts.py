"""The context's shortcuts in C give what its general methods give."""

from contextlib import suppress
from datetime import timedelta
from random import Random
from uuid import UUID

import pytest

from leftfold import (
    Actor,
    ActorFailed,
    App,
    Effect,
    Folded,
    Rejected,
    command,
    effect,
    event,
    index,
    timer,
)
from leftfold.actors import _native
from leftfold.actors.context import Context
from leftfold.actors.machine.transaction_context import TransactionContext

DELAYS = [
    *({"after": timedelta(days, 3, 7)} for days in (-1, 0, 1, 99_999, 100_000, 999_999_999)),
    *({"after_ns": ns} for ns in (-5, 0, 10**9, 2**63 - 1, 2**70, True, 1.5)),
    {"after": timedelta(0)},
    {"after": 5},
    {"at_ns": 7},
    {},
]
NOTES = ["", "é", "x" * 600, 5]


@effect
class Send(Effect[str]):
    note: str


@event
class Noted:
    note: str


class Ticket(Actor[UUID]):
    group: int = index(0)

    @command
    def stamp(self, group: int) -> None:
        self.group = group

    @command
    def tear(self) -> None:
        self.context.delete()


class Alarm(Actor[int]):
    ids: list[int] = []  # noqa: RUF012
    seen: list[str] = []  # noqa: RUF012

    @command
    def act(self, seed: int) -> None:
        rng, context = Random(seed), self.context
        for _ in range(rng.randrange(6)):
            try:
                match rng.randrange(13):
                    case 0 | 1:
                        message = Alarm.ring(rng.choice(NOTES))
                        self.ids.append(context.set_timer(message, **rng.choice(DELAYS)))
                    case 2:
                        ids = Alarm.at(rng.choice([self.key, 0])).ids
                        context.cancel_timer(rng.choice([0, *ids[-3:]]))
                    case 3:
                        self.seen.append(context.start(Send(rng.choice(NOTES))))
                    case 4:
                        self.seen.append(repr(Ticket.at(context.uuid()).key))
                    case 5:
                        self.seen.append(repr(context.rng.random()))
                    case 6:
                        Alarm.at(rng.randrange(3)).act(rng.getrandbits(32))
                    case 7:
                        Ticket.at(UUID(int=rng.randrange(4))).stamp(rng.randrange(2))
                        self.seen.append(repr([ticket.key for ticket in Ticket.find(group=1)]))
                    case 8:
                        Ticket.at(UUID(int=rng.randrange(4))).tear()
                    case 9 | 10:
                        call = rng.choice([context.send, context.ask])
                        key = rng.choice([UUID(int=0), UUID(int=1), "no UUID"])
                        self.seen.append(repr(call(key, Ticket.stamp(rng.choice([0, 1, "x"])))))
                    case 11:
                        context.emit(Noted(rng.choice(NOTES)))
                    case _:
                        context.schedule(Alarm.ring("again"), every=timedelta(days=400))
            except Exception as error:  # noqa: BLE001
                self.seen.append(repr(error))
        if rng.random() < 0.2:
            raise Rejected("undo it")
        if rng.random() < 0.1:
            context.delete()

    @timer
    def ring(self, note: str) -> None:
        self.seen.append(f"{note} {self.context.due} {self.context.uuid()}")
        self.context.start(Send(note))


def history(seed):
    fold, rng, digests = Folded(App(actors=[Alarm, Ticket]), strict=False), Random(seed), []
    for _ in range(150):
        with suppress(Rejected, ActorFailed):
            fold.ask(rng.randrange(3), Alarm.act(rng.getrandbits(32)))
        with suppress(ActorFailed):
            fold.advance(seconds=rng.choice([0, 1, 50_000]))
        digests.append(fold.machine.digest)
    return digests, fold.machine.state_digest()


@pytest.mark.later_cases_long
@pytest.mark.parametrize("seed", range(3))
def test_the_shortcuts_change_no_output_and_no_state(seed, monkeypatch):
    fast = history(seed)
    for name in ("set_timer", "uuid"):
        monkeypatch.setattr(TransactionContext, name, getattr(Context, name))
    for name in ("delete", "start", "send", "ask", "emit", "cancel_timer"):
        monkeypatch.setattr(TransactionContext, name, getattr(TransactionContext, f"_{name}"))

    assert history(seed) == fast


@event
class Rang:
    seed: int


class Clock(Actor[int]):
    """It has only the outputs that C buffers, and a private event, which ends the buffering."""

    ids: list[int] = []  # noqa: RUF012

    @command
    def wind(self, seed: int) -> None:
        rng, context = Random(seed), self.context
        for _ in range(rng.randrange(6)):
            match rng.randrange(12):
                case 0 | 1 | 2 | 3:
                    message = Clock.ring(rng.getrandbits(32))
                    self.ids.append(context.set_timer(message, after_ns=rng.randrange(3) * 10**9))
                case 4 | 5 | 6 | 7:  # Perhaps another actor's, or one that is not set yet.
                    ids = Clock.at(rng.choice([0, self.key])).ids[-3:] or [0]
                    with suppress(TypeError):
                        context.cancel_timer(rng.choice(ids) + rng.choice([0, 0, 1]))
                case 8 | 9:
                    context.emit(Rang(seed))
                case 10:
                    with suppress(Rejected):
                        Clock.at(rng.randrange(3)).wind(rng.getrandbits(32))
                case _:
                    context.emit(Rang(seed), to=["ann"])
        if rng.random() < 0.2:
            raise Rejected("undo it")

    @timer
    def ring(self, seed: int) -> None:
        self.wind(seed)


def clock_history(seed):
    fold, rng, digests = Folded(App(actors=[Clock]), strict=False), Random(seed), []
    for _ in range(300):
        with suppress(Rejected):
            fold.ask(rng.randrange(3), Clock.wind(rng.getrandbits(32)))
        fold.advance(seconds=rng.choice([0, 0, 1]))
        digests.append((fold.machine.digest, list(fold.machine.state.timers.by_id.values())))
    return digests, fold.machine.state_digest()


@pytest.mark.filterwarnings("ignore:W202")
@pytest.mark.parametrize("seed", range(2))
def test_buffered_timers_and_events_take_effect_in_their_order(seed, monkeypatch):
    fast = clock_history(seed)
    for name in ("set_timer", "cancel_timer", "emit"):
        monkeypatch.setattr(TransactionContext, name, getattr(Context, name))

    assert clock_history(seed) == fast


def test_the_text_of_a_key_is_that_of_its_uuid():
    rng = Random(1)
    for data in bytes(16), b"\xff" * 16, *(rng.randbytes(16) for _ in range(20)):
        assert _native.uuid4_text(data) == str(UUID(bytes=data, version=4))
