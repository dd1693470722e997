"""Entries of cluster version 17 leave a stored heap as Python's `heapq` would."""

import heapq
from dataclasses import field

import pytest

from leftfold import Actor, App, Folded, Rejected, command
from leftfold.actors.protocol.rules import BUILTINS_FOLLOWED


def shuffle(heap, numbers):
    heap += numbers
    heapq.heapify(heap)
    for number in numbers:
        heapq.heappush(heap, number + 3)
        heapq.heappushpop(heap, number - 2)
        heapq.heapreplace(heap, number * 2)
        heapq.heappop(heap)
    return [*heap]


class Backlog(Actor[str]):
    heap: list[int] = field(default_factory=list)

    @command
    def add(self, numbers: list[int], is_rejected: bool = False) -> list[int]:
        heap = shuffle(self.heap, numbers)
        if is_rejected:
            raise Rejected("no")
        return heap


def test_a_heap_is_ordered_and_rolled_back_as_in_plain_python():
    backlog = Folded(App(actors=[Backlog]), rules=BUILTINS_FOLLOWED - 1).at(Backlog, "main")
    plain = []

    for numbers in [5, 1, 9, 3], [7, 7, 0], [4, 8]:
        assert backlog.add(numbers) == shuffle(plain, numbers)
        with pytest.raises(Rejected):
            backlog.add([2, 6], is_rejected=True)
