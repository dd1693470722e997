"""A large Table that has lost nearly all of its keys returns its memory."""

import pytest

from leftfold import Actor, App, Folded, Rejected, Table, command, state
from leftfold.runtime.replica.config import MIB
from leftfold.runtime.replica.memory_use import sizes_of

KEYS, KEPT_EVERY = 140_000, 100


@state
class Seat:
    cents: int = 0


class Hall(Actor[str]):
    seats: Table[int, Seat] = Table()

    @command
    def fill(self) -> None:
        for key in range(KEYS):
            self.seats[key] = Seat(key)

    @command
    def thin_out(self, first: int, end: int, fails: bool = False) -> None:
        held = self.seats[0]
        for key in range(first, end):
            if key % KEPT_EVERY:
                del self.seats[key]
        held.cents += 1
        if fails:
            raise Rejected("not now")


app = App(actors=[Hall])


@pytest.mark.campaign
def test_deleting_nearly_all_keys_returns_the_memory_and_keeps_the_others():
    fold = Folded(app, strict=False)
    hall = fold.at(Hall, "main")
    hall.fill()
    with pytest.raises(Rejected):
        hall.thin_out(0, KEYS, fails=True)
    hall.thin_out(0, 120_000)
    before = sizes_of("self").address_space

    hall.thin_out(120_000, KEYS)

    assert before - sizes_of("self").address_space > 8 * MIB
    kept = [(key, seat.cents) for key, seat in fold.actor(Hall, "main").seats.items()]
    assert kept == [(key, key or 2) for key in range(0, KEYS, KEPT_EVERY)]
    hall.fill()
    assert len(fold.actor(Hall, "main").seats) == KEYS
