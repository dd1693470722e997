"""The app of idioms.py: a plain model with one method for each everyday idiom, and an actor that holds it.

Each method leaves the model about as it has found it, so that it can be timed again and again.
"""

import heapq
from collections import OrderedDict, deque
from dataclasses import dataclass, field
from random import Random
from typing import Any

from leftfold import Actor, App, Rejected, command

USED = 1_000
"""How many objects an idiom uses, unless it takes a number."""


@dataclass(frozen=True)
class Position:
    """A key whose hash may collide with another's, since -1 and -2 have one hash."""

    x: int
    y: int


class Task:
    """A plain object, which is hashed by its address."""

    def __init__(self, number: int) -> None:
        self.number, self.size = number, 1


class Model:
    """The objects that the idioms use, beside any number of others."""

    def __init__(self) -> None:
        self.others: dict[int, Task] = {}
        self.tasks = [Task(number) for number in range(USED)]
        self.members, self.chosen = {*self.tasks}, set[Task]()
        self.line, self.recent = deque(self.tasks), OrderedDict(enumerate(self.tasks))
        self.heap = [(number * 7919 % USED, number) for number in range(USED)]
        heapq.heapify(self.heap)
        self.tiles = {Position(x, 0): 0 for x in range(-2, 2)}
        self.dice, self.turn, self.listed = Random(1), 0, list[Task]()

    def count_a_turn(self) -> None:
        """Write one number, beside keys whose hashes collide."""
        self.turn += 1

    def empty_a_local_set(self) -> None:
        """Pop all members."""
        todo = set(self.tasks)
        while todo:
            todo.pop()

    def empty_a_large_local_set(self) -> None:
        """Pop up to 100,000 members."""
        todo = {self.others[number] for number in range(min(100 * USED, len(self.others)))}
        while todo:
            todo.pop()

    def search_with_a_worklist(self) -> None:
        """Add members while popping them."""
        todo = set(self.tasks[:10])
        while todo:
            if (following := todo.pop().number + 10) < USED:
                todo.add(self.tasks[following])

    def loop_over_a_local_set(self) -> int:
        """Sum an attribute."""
        return sum(task.size for task in set(self.tasks))

    def loop_over_a_copy_of_a_set(self) -> int:
        """Sum an attribute."""
        return sum(task.size for task in self.members.copy())

    def store_a_set_of_stored_objects(self) -> None:
        """Replace a set."""
        self.chosen = set(self.tasks)

    def store_a_set_of_new_objects(self) -> None:
        """Replace a set."""
        self.chosen = {Task(number) for number in range(USED)}

    def store_a_list_of_new_objects(self) -> None:
        """Replace a list, for comparison with the set."""
        self.listed = [Task(number) for number in range(USED)]

    def draw_floats(self) -> None:
        """Draw from a stored Random."""
        for _ in range(USED):
            self.dice.random()

    def draw_integers(self) -> None:
        """Draw from a stored Random."""
        for _ in range(USED):
            self.dice.randint(1, 6)

    def push_and_pop_a_heap(self) -> None:
        """Postpone the earliest item."""
        for _ in range(USED):
            due, number = heapq.heappop(self.heap)
            heapq.heappush(self.heap, (due + USED, number))

    def rotate_a_deque(self) -> None:
        """Move each object from the front to the back."""
        for _ in range(USED):
            self.line.append(self.line.popleft())

    def touch_recent_keys(self) -> None:
        """Use an OrderedDict as a cache does."""
        for number in range(USED):
            self.recent.move_to_end(number)

    def evict_old_keys(self) -> None:
        """Take the oldest key out of an OrderedDict, and add it again."""
        for _ in range(USED):
            number, task = self.recent.popitem(last=False)
            self.recent[number] = task

    def sort_a_list(self) -> None:
        """Sort objects in place."""
        self.tasks.sort(key=lambda task: task.number)

    def remove_a_key(self) -> None:
        """Remove one of the other objects. The command then fails, so this is undone."""
        self.others[0] = self.others.pop(0)


class Keeper(Actor[str]):
    """An actor that holds a model."""

    model: Model = field(default_factory=Model)

    @command
    def grow(self, first: int, end: int) -> None:
        """Add other objects."""
        self.model.others.update({number: Task(number) for number in range(first, end)})

    @command
    def perform(self, idiom: str, fails: bool) -> None:
        """Call a method of the model."""
        getattr(self.model, idiom)()
        if fails:
            raise Rejected("undone")

    @command
    def hand_over(self, number: int, receiver: str) -> None:
        """Move one of the other objects to another actor."""
        Keeper.at(receiver).receive(self.model.others.pop(number))

    @command
    def receive(self, task: Any) -> None:
        """Take an object from another actor."""
        self.model.others[task.number] = task


app = App(actors=[Keeper])
