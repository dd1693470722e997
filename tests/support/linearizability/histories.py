"""Generates histories for tests of the linearizability checker: correct ones by simulation, and
variants of those with a specific fault."""

import random
from collections.abc import Callable
from heapq import heappop, heappush

from attrs import evolve

from linearizability.checker import NEVER, Counter, Model, Operation, Register, Sequence

Make = Callable[[random.Random, int], tuple[str, object]]


def register_operation(rng: random.Random, number: int) -> tuple[str, object]:
    """A random operation on a register. Written values are unique, so that each read shows which
    write it saw."""
    kind = rng.random()
    if kind < 0.5:
        return "read", None
    if kind < 0.8:
        return "write", number
    return "cas", (rng.randrange(max(1, number)), number)


def counter_operation(rng: random.Random, number: int) -> tuple[str, object]:
    return ("add", 1 + rng.randrange(1000)) if rng.random() < 0.7 else ("read", None)


def sequence_operation(rng: random.Random, number: int) -> tuple[str, object]:
    return ("append", number) if rng.random() < 0.7 else ("read", None)


MODELS: dict[str, tuple[Model, Make]] = {
    "register": (Register(), register_operation),
    "counter": (Counter(), counter_operation),
    "sequence": (Sequence(), sequence_operation),
}


def result_of(model: Model, state: object, operation: Operation) -> object:
    """The result of an operation on an object in this state."""
    after, _ = model.step(state, operation)
    length = len(after) if isinstance(after, tuple) else 0
    for result in (state, after, True, False, length):
        if model.step(state, evolve(operation, result=result))[1]:
            return result
    raise AssertionError(operation)


def simulate(
    rng: random.Random,
    kind: str,
    operations: int,
    processes: int,
    *,
    unknown: float = 0.0,
    keys: int = 1,
) -> list[Operation]:
    """Simulate processes that send one operation at a time; each takes effect at some point between
    its call and its return. An operation of unknown outcome may or may not take effect; its process
    stops, and a new process replaces it."""
    model, make = MODELS[kind]
    states: dict[object, object] = {key: model.initial for key in range(keys)}
    moments: list[tuple[float, int, str, int]] = []
    history: list[Operation] = []
    names = processes
    for process in range(processes):
        heappush(moments, (rng.random(), len(moments), "call", process))
    serial = processes
    effects: dict[int, tuple[int, bool]] = {}
    while moments:
        at, _, event, process = heappop(moments)
        now_ns = int(at * 1e6)
        serial += 1
        if event == "call" and len(history) < operations:
            f, value = make(rng, len(history) + 1)
            key = rng.randrange(keys)
            history.append(Operation(f, value, None, now_ns, NEVER, key, process))
            is_unknown = rng.random() < unknown
            effects[process] = (len(history) - 1, is_unknown)
            if is_unknown and rng.random() < 0.5:
                heappush(moments, (at + rng.random(), serial, "call", names))
                names += 1
            else:
                late = 20.0 if is_unknown and rng.random() < 0.5 else 1.0
                heappush(moments, (at + late * rng.random(), serial, "effect", process))
        elif event == "effect":
            number, is_unknown = effects[process]
            operation = history[number]
            result = result_of(model, states[operation.key], operation)
            states[operation.key], _ = model.step(states[operation.key], operation)
            if is_unknown:
                heappush(moments, (at + rng.random(), serial, "call", names))
                names += 1
            else:
                history[number] = evolve(operation, result=result)
                heappush(moments, (at + rng.random(), serial, "return", process))
        elif event == "return":
            number, _ = effects[process]
            history[number] = evolve(history[number], returned_ns=now_ns)
            heappush(moments, (at + rng.random(), serial, "call", process))
    return history


def with_last_read(history: list[Operation], kind: str) -> list[Operation]:
    """Append a final read to a history whose outcomes are all known."""
    assert all(operation.is_known for operation in history)
    model, _ = MODELS[kind]
    end_ns = max(operation.returned_ns for operation in history)
    state = model.initial
    if kind == "counter":
        state = sum(operation.value for operation in history if operation.f == "add")
    return [*history, Operation("read", None, state, end_ns + 1, end_ns + 2, 0, 1 << 20)]


def stale_read(rng: random.Random, history: list[Operation]) -> list[Operation] | None:
    """Make a register's read return a value that was definitely overwritten before the read was
    called."""
    writes = [operation for operation in history if operation.f == "write" and operation.is_known]
    reads = [
        index
        for index, operation in enumerate(history)
        if operation.f == "read" and operation.is_known
    ]
    for index in rng.sample(reads, len(reads)):
        read = history[index]
        completed = [operation for operation in writes if operation.returned_ns < read.called_ns]
        newest_ns = max((operation.called_ns for operation in completed), default=0)
        stale = [operation for operation in completed if operation.returned_ns < newest_ns]
        if stale:
            changed = evolve(read, result=rng.choice(stale).value)
            return [*history[:index], changed, *history[index + 1 :]]
    return None


def shifted(rng: random.Random, history: list[Operation], factor: int) -> list[Operation]:
    """Make one add to a counter have no effect (-1) or take effect twice (1): every later result
    lacks its amount, or includes it twice."""
    adds = [operation for operation in history if operation.f == "add"]
    chosen = rng.choice(adds)
    return [
        evolve(operation, result=operation.result + factor * chosen.value)
        if operation.called_ns > chosen.returned_ns
        else operation
        for operation in history
    ]


def reordered(rng: random.Random, history: list[Operation]) -> list[Operation] | None:
    """Make a sequence's read return two elements in the wrong order, although the first was
    appended before the second was requested."""
    appends = {operation.value: operation for operation in history if operation.f == "append"}
    reads = [
        index
        for index, operation in enumerate(history)
        if operation.f == "read" and len(operation.result) > 1
    ]
    for index in rng.sample(reads, len(reads)):
        elements = list(history[index].result)
        for position in rng.sample(range(len(elements) - 1), len(elements) - 1):
            first, second = elements[position], elements[position + 1]
            if appends[first].returned_ns < appends[second].called_ns:
                elements[position : position + 2] = [second, first]
                changed = evolve(history[index], result=tuple(elements))
                return [*history[:index], changed, *history[index + 1 :]]
    return None
