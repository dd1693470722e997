"""Checks whether a recorded history is linearizable: Wing and Gong's search with Lowe's cache of
configurations, key by key.

A history is a list of operations with their call and return times. It is linearizable if every
operation can be assigned an instant between its call and its return, such that the results match
those of a single object executing the operations in that order. An operation of unknown outcome may
take effect at any time after its call, or never.

The search orders the operations one by one: the next can be any that was called before the earliest
return among those remaining. Two orders of the same operations that leave the object in the same
state are one configuration, and are searched once. Objects under different keys are independent, so
each key is checked separately. Three rules shorten the search without changing any verdict:

* The operation that returns first is tried first.
* Operations of unknown outcome are tried last and skipped if they change nothing; of two equal
  ones, the earlier is used.
* A configuration is skipped if it differs from a searched one only in having used more operations
  of unknown outcome, since it cannot reach anything new.

A history is rejected only after an exhaustive search; beyond `configurations_max` the checker
raises Undecided.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Any, Protocol

from attrs import define, field, frozen

NEVER = 1 << 62
"""The return time of an operation whose outcome is unknown."""

CONFIGURATIONS_MAX = 5_000_000


@frozen
class Operation:
    """One operation on the object under one key."""

    f: str
    value: Any
    result: Any = None
    called_ns: int = 0
    returned_ns: int = NEVER
    key: Hashable = ""
    process: int = 0

    @property
    def is_known(self) -> bool:
        """Whether its outcome is known."""
        return self.returned_ns != NEVER


class Model(Protocol):
    """The object's specification: a function from a hashable state and an operation to the next
    state."""

    initial: Hashable

    def step(self, state: Any, operation: Operation) -> tuple[Hashable, bool]:
        """The state after the operation, and whether its recorded result is possible. Callers
        ignore the latter if the outcome is not known."""
        ...


class Register:
    """A register with read, write and cas. The value of cas is (old, new), its result whether the
    register held `old`."""

    def __init__(self, initial: Hashable = None) -> None:
        self.initial = initial

    def step(self, state: Any, operation: Operation) -> tuple[Hashable, bool]:
        if operation.f == "read":
            return state, operation.result == state
        if operation.f == "write":
            return operation.value, True
        assert operation.f == "cas", operation
        old, new = operation.value
        matches = state == old
        return new if matches else state, operation.result == matches


class Counter:
    """A counter with add, whose result is the new total, and read."""

    initial = 0

    def step(self, state: Any, operation: Operation) -> tuple[Hashable, bool]:
        assert operation.f in ("add", "read"), operation
        total = state + operation.value if operation.f == "add" else state
        return total, operation.result == total


class Sequence:
    """A list with append, whose result is the new length, and read, whose result is all elements in
    order."""

    initial = ()

    def step(self, state: Any, operation: Operation) -> tuple[Hashable, bool]:
        if operation.f == "append":
            after = (*state, operation.value)
            return after, operation.result == len(after)
        assert operation.f == "read", operation
        return state, operation.result is not None and tuple(operation.result) == state


@frozen
class Verdict:
    """Whether a history is linearizable; if not, how far the search got."""

    ok: bool
    key: Hashable = ""
    state: Any = None
    placed: int = 0
    stuck: tuple[Operation, ...] = ()
    configurations: int = 0

    def __bool__(self) -> bool:
        return self.ok

    def __str__(self) -> str:
        if self.ok:
            return f"linearizable ({self.configurations} configurations)"
        return (
            f"key {self.key!r} is not linearizable: with {self.placed} operations ordered, the state is "
            f"{self.state!r}, and none of these can be next: {', '.join(map(str, self.stuck))}"
        )


class Undecided(Exception):
    """The history has too many possible orders to search all of them."""


def check(
    history: Iterable[Operation], model: Model, configurations_max: int = CONFIGURATIONS_MAX
) -> Verdict:
    """Whether the history is linearizable; if not, the verdict names the first key that is not."""
    by_key: dict[Hashable, list[Operation]] = defaultdict(list)
    for operation in history:
        by_key[operation.key].append(operation)
    configurations = 0
    for key, operations in by_key.items():
        search = _Search(key, operations, model, configurations_max)
        verdict = search.run()
        configurations += verdict.configurations
        if not verdict:
            return verdict
    return Verdict(True, configurations=configurations)


# (low, mask, extra, state). Of the operations with a known outcome, those before `low` are
# linearized, as are the later ones in `mask`; of the unknown ones, those in `extra`.
Configuration = tuple[int, int, int, Hashable]


@define
class _Search:
    key: Hashable
    operations: list[Operation]
    model: Model
    configurations_max: int
    _known: list[Operation] = field(init=False)
    _unknown: list[Operation] = field(init=False)

    def __attrs_post_init__(self) -> None:
        in_order = sorted(self.operations, key=lambda operation: operation.called_ns)
        self._known = [operation for operation in in_order if operation.is_known]
        self._unknown = [operation for operation in in_order if not operation.is_known]

    def run(self) -> Verdict:
        """Search depth first with an explicit stack, since histories exceed the recursion limit."""
        start: Configuration = (0, 0, 0, self.model.initial)
        configurations = 1
        seen: dict[tuple[int, int, Hashable], list[int]] = {}
        stack = [self._next(start)]
        deepest = start
        total = len(self._known)
        while stack:
            for configuration in stack[-1]:
                low, mask, extra, state = configuration
                searched = seen.setdefault((low, mask, state), [])
                if any(earlier & ~extra == 0 for earlier in searched):
                    continue
                searched.append(extra)
                configurations += 1
                if low == total:
                    return Verdict(True, self.key, configurations=configurations)
                if configurations > self.configurations_max:
                    raise Undecided(f"key {self.key!r}: {configurations} configurations")
                if _placed(configuration) > _placed(deepest):
                    deepest = configuration
                stack.append(self._next(configuration))
                break
            else:
                stack.pop()
        if not total:
            return Verdict(True, self.key, configurations=configurations)
        return Verdict(
            False,
            self.key,
            deepest[3],
            _placed(deepest),
            tuple(self._known[at] for at in self._candidates(deepest)[0]),
            configurations,
        )

    def _next(self, configuration: Configuration) -> Iterator[Configuration]:
        low, mask, extra, state = configuration
        candidates, first_return_ns = self._candidates(configuration)
        for at in candidates:
            after, fits = self.model.step(state, self._known[at])
            if fits:
                yield (*_place(low, mask, at), extra, after)
        tried: set[tuple[str, Any]] = set()
        for at, operation in enumerate(self._unknown):
            if operation.called_ns > first_return_ns:
                break
            signature = (operation.f, operation.value)
            if extra >> at & 1 or signature in tried:
                continue
            tried.add(signature)
            after, _ = self.model.step(state, operation)
            if after != state:
                yield (low, mask, extra | 1 << at, after)

    def _candidates(self, configuration: Configuration) -> tuple[list[int], int]:
        """The operations that may be next, ordered by their return; and the time of the first
        return."""
        low, mask, _, _ = configuration
        known = self._known
        first_return_ns = NEVER
        candidates: list[int] = []
        for at in range(low, len(known)):
            operation = known[at]
            if operation.called_ns > first_return_ns:
                break
            if not mask >> (at - low) & 1:
                candidates.append(at)
                first_return_ns = min(first_return_ns, operation.returned_ns)
        candidates.sort(key=lambda at: known[at].returned_ns)
        return candidates, first_return_ns


def _place(low: int, mask: int, at: int) -> tuple[int, int]:
    mask |= 1 << (at - low)
    while mask & 1:
        mask >>= 1
        low += 1
    return low, mask


def _placed(configuration: Configuration) -> int:
    low, mask, extra, _ = configuration
    return low + mask.bit_count() + extra.bit_count()


Read = Callable[[str, Any, Any], tuple[str, Any, Any]]


def read_history(
    lines: Iterable[str | bytes], read: Read = lambda f, value, result: (f, value, result)
) -> list[Operation]:
    """Parse a recorded history (JSON lines from runtime/client/history.py, with processes in any
    order). `read` converts a record's f, value and result. A failed operation did not take effect;
    one that never completed, or completed with `info`, may have."""
    events = [json.loads(line) for line in lines]
    events.sort(key=lambda event: event["time"])
    open_: dict[int, dict[str, Any]] = {}
    operations: list[Operation] = []

    def end(call: dict[str, Any], result: Any, returned_ns: int) -> None:
        f, value, outcome = read(call["f"], call["value"], result)
        key, process = call["key"], call["process"]
        operations.append(Operation(f, value, outcome, call["time"], returned_ns, key, process))

    for event in events:
        process, kind = event["process"], event["type"]
        if kind == "invoke":
            assert process not in open_, f"process {process} has two operations in flight"
            open_[process] = event
        elif kind == "ok":
            end(open_.pop(process), event["value"], event["time"])
        elif kind == "fail":
            del open_[process]
        else:
            assert kind == "info", event
    for call in open_.values():
        end(call, None, NEVER)
    return operations
