"""A loop over a dict continues where it was after a call that changed the dict is rolled back."""

from contextlib import suppress

import pytest

from leftfold import Actor, App, Folded, Rejected, command

CHANGES = {
    "delete": lambda orders, id: orders.pop(id),
    "insert": lambda orders, _: orders.update(dict.fromkeys(range(100, 200), 0)),
    "pop last": lambda orders, _: orders.popitem(),
    "clear": lambda orders, _: orders.clear(),
}


class Book(Actor[str]):
    orders: dict[int, int] = {}  # noqa: RUF012

    @command
    def fill(self, count: int) -> None:
        self.orders = {id: id for id in range(count)}

    @command
    def cancel(self, id: int) -> None:
        del self.orders[id]

    @command
    def fail(self, change: str, id: int) -> None:
        CHANGES[change](self.orders, id)
        raise Rejected("no")

    @command
    def try_each(self, change: str) -> list[tuple[int, int, int]]:
        seen = []
        loops = self.orders.items(), self.orders.values(), reversed(self.orders)
        for (id, _), value, from_end in zip(*loops, strict=True):
            seen.append((id, value, from_end))
            with suppress(Rejected):
                self.fail(change, id)
        return seen


@pytest.mark.parametrize("count", [8, 40])
@pytest.mark.parametrize("change", CHANGES)
def test_a_loop_sees_each_key_once(change, count):
    fold = Folded(App(actors=[Book]))
    book = fold.at(Book, "b")
    book.fill(count)
    for id in range(3):  # They leave holes, which a restored replica does not have.
        book.cancel(id)
    ids = range(3, count)
    assert book.try_each(change) == list(zip(ids, ids, reversed(ids), strict=True))
    fold.check_replay()
