"""Rejections, which C handles for a replica, end as they do in strict mode, where Python does."""

from datetime import datetime, timedelta

import pytest

from leftfold import Actor, App, Folded, Rejected, command
from leftfold.actors.limits import Limits


class Loud(str):
    def __str__(self) -> str:
        return self.upper()


ROOM = Limits().reason_bytes_max
REASONS = ["", "é\0", "\ud800", "x" * ROOM, "x" * (ROOM + 1), "x" + "é" * ROOM, Loud("no"), 7, None]


class Shop(Actor[str]):
    writes: int = 0

    def writing_late(self):
        try:
            yield
        finally:
            self.writes += 1

    def fail(self, keeps_locals):
        next(generator := self.writing_late())
        if keeps_locals:
            locals()
        error = Rejected("inner")  # Its traceback makes a cycle.
        assert generator
        raise error

    @command
    def refuse(self, number: int) -> None:
        self.writes += 1
        raise Rejected(REASONS[number])

    @command
    def refuse_late(self, keeps_locals: bool, is_chained: bool) -> None:
        try:
            self.fail(keeps_locals)
        except Rejected as error:
            if is_chained:
                raise Rejected("outer") from error
            raise

    @command
    def read(self) -> tuple[int, datetime]:
        return self.writes, self.context.now


app = App(actors=[Shop])


def reason_for(message, strict):
    fold = Folded(app, strict=strict)
    fold.ask("a", Shop.read())
    with pytest.raises(Rejected) as raised:
        fold.ask("a", message)
    assert fold.ask("a", Shop.read())[0] == 0
    return raised.value.reason, fold.machine.digest


@pytest.mark.parametrize("number", range(len(REASONS)))
def test_any_reason_gives_the_same_reply(number):
    assert reason_for(Shop.refuse(number), False) == reason_for(Shop.refuse(number), True)


@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize("keeps_locals", [False, True])
@pytest.mark.parametrize("is_chained", [False, True])
def test_finalizers_run_before_the_rollback(strict, keeps_locals, is_chained):
    reason, _ = reason_for(Shop.refuse_late(keeps_locals, is_chained), strict)
    assert reason == ("outer" if is_chained else "inner")


def test_now_follows_log_time():
    fold = Folded(app, strict=False)
    for microseconds in (0, 1, 0, 10**9):
        fold.advance(timedelta(microseconds=microseconds))
        assert fold.ask("a", Shop.read())[1] == fold.now
