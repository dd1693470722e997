"""A rollback takes time for what the command has changed, however large the state is."""

import pytest

from leftfold import Actor, App, Rejected, Table, command
from leftfold.tools.benchmarks.load.driver import Driver


class Holder(Actor[str]):
    table: Table[int, int] = Table()

    @command
    def fill(self, count: int) -> None:
        self.table = Table((key, 0) for key in range(count))

    @command
    def delete_and_reject(self, key: int) -> None:
        del self.table[key]
        raise Rejected("on purpose")


@pytest.mark.campaign
def test_the_rollback_of_a_deletion_does_not_rebuild_a_nearly_full_table():
    def first_rollback_ns():
        driver = Driver(App(actors=[Holder]))
        driver.apply([("large", Holder.fill(510_000))])
        return driver.apply([("large", Holder.delete_and_reject(3))])

    # CPU time, and the best of several tries: it takes microseconds, and a rebuild over 5 ms.
    assert any(first_rollback_ns() < 1_000_000 for _ in range(5))
