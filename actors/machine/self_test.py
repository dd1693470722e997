"""Exercises each of leftfold's patches to CPython once in a process, before a machine relies on them.

ARCHITECTURE.md lists the patches. native/type_object.c has checked the layouts before anything was
written. This checks the effects, which a new Python can defeat with a shortcut of its own.

Most checks are of two kinds. One kind runs code in a *call mode*, which turns on the patches that
make a handler deterministic, and compares the result. The other writes to an object in a
transaction, rolls that back, and expects the object to be as it was.
"""

import _random
import decimal
import heapq
import sys
from collections import deque
from collections.abc import Callable
from functools import cache
from typing import Any

from .. import _native
from ..codec import set_order
from ..declared.shapes import prepare_process
from ..determinism import handler_calls
from ..protocol.failure import RefusedCall
from ..undeclared.naming.names import Names
from ..undeclared.tracking.undeclared_shapes import UndeclaredShapes

REPEATS = 20
"""Often enough for the interpreter to specialize an instruction."""


def _is_refused(call: Callable[[], object]) -> bool:
    """Return whether a call is refused under the checks that apply in handlers."""
    try:
        _native.create_in_mode(_native.CHECKED_CALLS, call)
    except RefusedCall:
        return True
    return False


def _always(mode: int, compute: Callable[[], object], expected: object) -> bool:
    """Return whether `compute` gives the expected result in this call mode, even once the
    interpreter has specialized it."""
    return all(_native.create_in_mode(mode, compute) == expected for _ in range(REPEATS))


def _roll_back(value: object, write: Callable[[], object]) -> None:
    """Call `write` repeatedly in a transaction that tracks `value`, and roll that transaction
    back."""
    _native.trial_rollback(value, lambda: [write() for _ in range(REPEATS)], decimal.getcontext)


def _functions() -> bool:
    """Check that a built-in function is intercepted: seeding from the system must be refused."""
    generator = _random.Random(0)
    return _is_refused(lambda: generator.seed())


def _audit_events() -> bool:
    """Check that the audit hook refuses what a handler may not do."""
    return _is_refused(lambda: sys.audit("Thread.start"))


def _power() -> bool:
    base = 2.759  # glibc rounds its square the wrong way.
    return _always(_native.PORTABLE_FLOATS, lambda: base**2, base * base)


def _sum() -> bool:
    """Check that each mode sums floats as its version of Python does. Later versions compensate for
    rounding errors, and 3.11 does not."""
    results = {_native.SUM_3_11: 0.1 + 0.2 + 0.3, _native.SUM_3_14: 0.6}
    return all(_always(mode, lambda: sum([0.1, 0.2, 0.3]), results[mode]) for mode in results)


def _fields() -> bool:
    class Slotted:
        __slots__ = ("count",)
        count: int

    def write() -> None:
        instance.count += 1

    _native.track_slot(vars(Slotted)["count"])
    instance = Slotted()
    instance.count = 0
    _roll_back(None, write)
    return instance.count == 0


def _containers() -> bool:
    items, entries, members = [1, 2], {1: 1}, {1}

    def write() -> None:
        items.append(3)
        items[0] = entries[1] = 0
        heapq.heappush(items, -1)
        members.add(2)

    _roll_back((items, entries, members), write)
    return (items, entries, members) == ([1, 2], {1: 1}, {1}) and type(items) is list


def _list_loops() -> bool:
    """Check that a loop which began before a list was tracked goes on correctly while it is
    tracked, and afterwards. The transaction takes REPEATS items, which leaves only the last."""
    items = list(range(REPEATS + 2))

    def walk() -> Any:
        for item in items:  # noqa: UP028
            yield item

    loop = walk()
    next(loop)
    _roll_back(items, lambda: next(loop))
    return list(loop) == items[-1:]


def _dict_loops() -> bool:
    """Check that an open loop over a dict keeps its position when a rollback puts back a key that
    the loop has passed."""
    entries = dict.fromkeys("abcd")
    loop = iter(entries)
    next(loop)
    _roll_back(entries, lambda: entries.pop("a", None))
    return list(loop) == ["b", "c", "d"]


def _decimal_context() -> bool:
    with decimal.localcontext(prec=9) as context:
        _roll_back(None, lambda: setattr(context, "prec", 3))
        _roll_back(None, lambda: decimal.setcontext(decimal.Context(prec=3)))
        return decimal.getcontext().prec == 9


def _messages() -> bool:
    """Check that a message class whose instances are constructed in C sets their fields."""
    cls: Any = type("Sample", (_native.Message,), {"__slots__": ("field",)})
    _native.set_by_position(cls, ("field",))
    return all(cls(number).field == number for number in range(REPEATS))


def _read_set() -> list[object]:
    """Read sets in each of the ways that show their order. The first seven results are lists."""
    numbers = {8, 1}  # The set's hash table has them in this order.
    extended, added, assigned = list[int](), list[int](), list[int]()
    extended.extend(numbers)
    added += numbers
    assigned[:] = numbers
    lists = [list(numbers), extended, added, assigned, list(dict.fromkeys(numbers))]
    lists += [list(iter(numbers)), sorted(numbers, key=bool)]
    return [*lists, repr(numbers), "".join(set("fedcba")), numbers.pop()]


def _sets() -> bool:
    """Check that a handler sees the members of a set in sorted order, however it reads them."""
    sorted_lists = [[1, 8]] * 7
    return _always(_native.SORTED_SETS, _read_set, [*sorted_lists, "{1, 8}", "abcdef", 1])


class _Plain:
    def __init__(self, value: Any) -> None:
        self.first = self.second = self.third = value


class _Slotted:
    __slots__ = ("value",)
    value: Any


def _undeclared_shapes() -> UndeclaredShapes:
    """Return the *shapes* of the two classes above: the descriptions by which C tracks objects
    that an actor holds without a declared type."""
    shapes = UndeclaredShapes(Names((), lambda _: True), {})
    for cls in _Plain, _Slotted:
        shapes[cls] = shapes.object_shape(cls)
    return shapes


def _attributes() -> bool:
    """Check that a rollback undoes each way of writing to the attributes of a plain object."""

    def write(target: Any) -> None:
        target.first += 1
        vars(target)["second"] += 1
        target.__dict__.update(third=1)
        target.fourth = 1
        del target.fourth

    # Let the interpreter specialize `write` for untracked objects. The patch must work even then.
    for _ in range(REPEATS):
        write(_Plain(0))
    stored = _Plain(0)
    _native.trial_rollback(
        stored,
        lambda: [write(stored) for _ in range(REPEATS)],
        decimal.getcontext,
        _undeclared_shapes().dict,
    )
    return vars(stored) == vars(_Plain(0))


def _freeing() -> bool:
    """Check that a new object at the address of a freed one does not inherit its owner.

    Each object of a graph has a record of the actor that owns it, which must go when the object
    does. That is easy to miss: Python keeps some lists and dicts for reuse, and those never reach
    the type's slot for freeing.
    """
    shapes = _undeclared_shapes()
    shape = shapes[_Slotted]
    assert shape is not None
    makers: list[Callable[[], object]] = [list, dict, set, deque, _Slotted, lambda: _Plain(0)]
    for make in makers:
        holder = _Slotted()
        holder.value = make()
        shape.adopt_loaded(holder)
        owned_before = _native.count_owned()
        # A plain object also has a __dict__.
        expected_freed = 2 if type(holder.value) is _Plain else 1
        del holder.value
        if owned_before - _native.count_owned() < expected_freed:
            return False
    return True


CHECKS: dict[str, Callable[[], bool]] = {
    "built-in functions": _functions,
    "audit events": _audit_events,
    "`**`": _power,
    "`sum`": _sum,
    "fields": _fields,
    "containers": _containers,
    "loops over lists": _list_loops,
    "loops over dicts": _dict_loops,
    "the decimal context": _decimal_context,
    "message classes": _messages,
}
"""The checks, by the name that an error gives their patch. Each returns whether its patch works."""
GRAPH_CHECKS: dict[str, Callable[[], bool]] = {
    "attributes": _attributes,
    "freed objects": _freeing,
}


@cache
def check_interpreter(*, with_sets: bool, with_graphs: bool) -> None:
    """Check the patches, and raise RuntimeError, naming the supported versions, if one does not
    work.

    Sets are patched only for apps that declare one. `with_graphs` is only for apps with undeclared
    values: once any object has had an owner, each commit of the process has to look for owners.
    """
    handler_calls.patch_interpreter()
    prepare_process()
    if with_sets:
        set_order.install()
    checks = CHECKS | ({"sets": _sets} if with_sets else {})
    if with_graphs:
        checks |= GRAPH_CHECKS
    for name, works in checks.items():
        try:
            has_passed = works()
        except Exception as error:  # noqa: BLE001
            _native.refuse_python(f"the self-test of its patch for {name} raised {error!r}")
        if not has_passed:
            _native.refuse_python(f"its patch for {name} has no effect")
